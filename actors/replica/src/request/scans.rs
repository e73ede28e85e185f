//! Serves pages of key states: the source side of every transfer, and the replica's side of quorum scans
//! and of snapshots.
//!
//! A scan stays open between pages and reads ahead, so consecutive pages read no block twice.
//!
//! Invariant: only an intact replica returns pages to other nodes, unless an operator has accepted a loss. A
//! page says whether it has a hole, and is sent only once all of it is durable. The numbers of active, idle
//! and waiting scans are bounded.

use super::page::{Bounds, PageFilter, PageRequest, partition_end, with_resume};
use crate::damage::holes::on_corruption;
use crate::queries::pins::{UnreadablePin, fail_read};
use crate::queries::throttle::ScanThrottle;
use crate::requester::Requester;
use crate::shard::Shard;
use crate::span;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use anser_machine::{Damage, FetchId, Now, Outbox};
use anser_proto::queries::pin::PinToken;
use anser_proto::replicate::KeySpan;
use anser_proto::{Refusal, Tick};
use anser_storage::{BlockRange, Scan, ScanStep, StoreKey, Stored};
use bytes::Bytes;

/// Maximum number of pages assembled concurrently.
const ACTIVE_MAX: usize = 8;
/// The same for foreground pages, which hold few blocks.
const FOREGROUND_MAX: usize = 64;
/// The same for listings of changes, of which one consumer requests many at once.
const CHANGES_MAX: usize = 32;
/// Maximum number of requests that wait for the [`ScanThrottle`].
const WAITING_MAX: usize = 32;
/// Maximum number of open scans, including idle ones.
const OPEN_MAX: usize = 12;
/// How long an idle scan waits for the request for its next page.
const IDLE_MS: u64 = 10_000;
/// A quorum scan that holds more blocks is closed after its page: its client may never ask for another.
const IDLE_LISTING_BYTES_MAX: usize = 2 << 20;

#[derive(Debug)]
struct OpenScan {
    scan: Scan,
    /// The request for the page being assembled. `None` while the scan is idle.
    request: Option<PageRequest>,
    /// The time by which the page's states are shrunk. It is fixed, since their values are not read.
    due_by_ms: Option<u64>,
    last_used: Tick,
}

/// A block read in flight.
#[derive(Debug)]
struct BlockRead {
    /// The ID of its scan.
    scan: u64,
    range: BlockRange,
    /// The pin for which it was requested, if any.
    pin: Option<PinToken>,
}

/// Takes the next step of a scan, in the current data or in the request's pin. `None` if that has ended.
fn step(shard: &mut Shard, open: &mut OpenScan, request: &PageRequest) -> Option<ScanStep<Stored>> {
    let due_by_ms = open.due_by_ms;
    let needs_values = |key: &StoreKey, head: &Stored| request.needs_values(key, head, due_by_ms);
    Some(match request.pin {
        Some(token) => shard.pins.data(token)?.scan_heads(&mut open.scan, &needs_values),
        None => shard.engine.scan_heads(&mut open.scan, &needs_values),
    })
}

/// The keys that a page covers, given those that remained before it, and after it unless it is the last.
fn covered(before: KeySpan, after: Option<KeySpan>) -> KeySpan {
    match after {
        None => before,
        Some(after) if after.from != before.from => KeySpan { to: after.from, ..before },
        Some(after) => KeySpan { from: after.to, ..before },
    }
}

/// The open scans of a shard.
#[derive(Debug, Default)]
pub(crate) struct Scans {
    open: BTreeMap<u64, OpenScan>,
    reads: BTreeMap<FetchId, BlockRead>,
    last_id: u64,
    pub(super) throttle: ScanThrottle,
    /// The requests that the throttle delays, oldest first.
    waiting: VecDeque<PageRequest>,
}

impl Scans {
    /// Whether further page requests would be refused as busy.
    pub fn is_full(&self) -> bool {
        self.open.values().filter(|open| open.request.is_some()).count() >= ACTIVE_MAX
    }

    fn has_room_for(&self, request: &PageRequest) -> bool {
        if request.omits_unchanged() {
            return self.open.values().filter(|open| open.request.is_some()).count() < CHANGES_MAX;
        }
        if request.is_foreground() { self.open.len() < FOREGROUND_MAX } else { !self.is_full() }
    }

    pub(super) fn on_request(&mut self, shard: &mut Shard, now: Now, request: PageRequest, out: &mut Outbox) {
        shard.follow_gc_generation(&request.requester.from.node, request.gc_generation, out);
        if self.waiting.len() >= WAITING_MAX {
            return shard.refuse(&request.requester, Refusal::Busy, out);
        }
        self.waiting.push_back(request);
        self.start_due(shard, now, out);
    }

    /// When the next waiting request may start.
    pub fn due_at(&self) -> Option<Tick> {
        (!self.waiting.is_empty()).then(|| self.throttle.opens_at())
    }

    /// Starts the waiting requests that the throttle permits.
    pub fn start_due(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) {
        while let Some(request) = self.waiting.pop_front_if(|_| self.throttle.opens_at() <= now.tick) {
            match &shard.assignment {
                _ if request.requester.has_expired(now) => {}
                _ if !self.has_room_for(&request) => shard.refuse(&request.requester, Refusal::Busy, out),
                None => shard.refuse(&request.requester, Refusal::NotServing, out),
                Some(ring) => {
                    let bounds = request.bounds(ring);
                    self.start(shard, now, request, bounds, out);
                }
            }
        }
    }

    /// Reads a page for the shard itself, starting at the stored key `from`. Large values are omitted.
    pub fn read_from(
        &mut self,
        shard: &mut Shard,
        now: Now,
        requester: Requester,
        from: Bytes,
        out: &mut Outbox,
    ) {
        let request = PageRequest::new(requester, shard.gc_generation(), PageFilter::After(None));
        self.start(shard, now, request, Bounds { from, to: partition_end(requester.partition) }, out);
    }

    /// Continues an idle scan that stopped at these bounds, or opens a new one.
    fn start(&mut self, shard: &mut Shard, now: Now, request: PageRequest, bounds: Bounds, out: &mut Outbox) {
        let page_bytes = self.throttle.page_bytes(now.tick, shard.config.limits.page_bytes);
        let mut scan = request.scan(bounds, page_bytes);
        let continues = |open: &OpenScan| open.request.is_none() && scan.continues(&open.scan);
        let id = self.open.iter().find(|(_, open)| continues(open)).map(|(id, _)| *id).unwrap_or_else(|| {
            self.evict_idle(now.tick);
            self.last_id += 1;
            self.last_id
        });
        if let Some(earlier) = self.open.remove(&id) {
            scan = scan.with_blocks_of(earlier.scan);
        }
        let due_by_ms = if request.is_transfer() { shard.due_by_ms(now) } else { None };
        self.open.insert(id, OpenScan { scan, request: Some(request), due_by_ms, last_used: now.tick });
        self.throttle.on_page_started(now.tick);
        self.advance(shard, now, id, out);
    }

    /// Closes the scans that have been idle too long, and the least recently used one if too many are open.
    fn evict_idle(&mut self, now: Tick) {
        self.open.retain(|_, open| open.request.is_some() || now < open.last_used.plus_ms(IDLE_MS));
        let idle = self.open.iter().filter(|(_, open)| open.request.is_none());
        let oldest = idle.min_by_key(|(_, open)| open.last_used).map(|(id, _)| *id);
        if let Some(oldest) = oldest
            && self.open.len() >= OPEN_MAX
        {
            self.open.remove(&oldest);
        }
    }

    /// Assembles a scan's page until it is complete or needs blocks. Admission is checked after every wait.
    fn advance(&mut self, shard: &mut Shard, now: Now, id: u64, out: &mut Outbox) {
        let Some(mut open) = self.open.remove(&id) else { return };
        let Some(request) = open.request.take().filter(|request| !request.requester.has_expired(now)) else {
            return;
        };
        let requester = request.requester;
        if let Err(unreadable) = request.admit(shard) {
            return unreadable.answer(shard, &requester, out);
        }
        let due_by_ms = open.due_by_ms;
        let remaining = |scan: &Scan| {
            let (from, to) = scan.remaining();
            span::within(requester.partition, from, to)
        };
        // A pinned replica has no holes.
        let before = (request.pin.is_none() && !shard.status.holes.is_empty()).then(|| remaining(&open.scan));
        let stays_open = loop {
            let Some(step) = step(shard, &mut open, &request) else {
                return UnreadablePin::Gone.answer(shard, &requester, out);
            };
            match step {
                ScanStep::Page(page) => {
                    self.throttle.on_page_read(now.tick, &page, request.changes.is_some());
                    let is_too_large =
                        request.is_listing() && open.scan.held_bytes() > IDLE_LISTING_BYTES_MAX;
                    let resume = request.resume(&page, shard, now);
                    // A crash could undo a skipped tombstone as well as a listed one.
                    let lsn = page.lsn.max(resume.as_ref().and_then(|resume| resume.lsn));
                    let continues = page.more && !is_too_large && !request.is_foreground();
                    let covered =
                        before.map(|before| covered(before, page.more.then(|| remaining(&open.scan))));
                    let with_hole = covered.filter(|keys| shard.status.holes.lacks_part_of(keys));
                    match request.reply(page, with_hole.as_ref(), shard, due_by_ms) {
                        Ok(reply) => {
                            shard.log.return_when_synced(&requester, with_resume(reply, resume), lsn, out)
                        }
                        Err(refusal) => return fail_read(shard, &requester, request.pin, refusal, out),
                    }
                    break continues;
                }
                ScanStep::Fetch(ranges) => {
                    for range in ranges {
                        let ticket = shard.ids.ticket();
                        out.disk(range.request(ticket));
                        self.reads.insert(ticket, BlockRead { scan: id, range, pin: request.pin });
                    }
                    if !open.scan.is_ready() {
                        open.request = Some(request);
                        break true;
                    }
                }
                ScanStep::Corrupt(damage) => {
                    // The page fails whether or not the loss can be recorded.
                    let _ = on_corruption(shard, &[damage], out);
                    return fail_read(shard, &requester, request.pin, Refusal::NotServing, out);
                }
            }
        };
        if stays_open {
            self.open.insert(id, open);
        }
    }

    pub(super) fn has_issued(&self, ticket: FetchId) -> bool {
        self.reads.contains_key(&ticket)
    }

    /// The pin for which a block is read with `ticket`.
    pub(super) fn pin_of(&self, ticket: FetchId) -> Option<PinToken> {
        self.reads.get(&ticket)?.pin
    }

    /// The damage, should the first block that a scan reads with `ticket` be bad.
    pub(super) fn damage_of(&self, ticket: FetchId) -> Option<Damage> {
        let read = self.reads.get(&ticket)?;
        self.open.get(&read.scan)?.scan.damage_in(&read.range)
    }

    pub(super) fn on_fetched(
        &mut self,
        shard: &mut Shard,
        now: Now,
        ticket: FetchId,
        blocks: Vec<Bytes>,
        out: &mut Outbox,
    ) {
        let Some(BlockRead { scan: id, range, .. }) = self.reads.remove(&ticket) else { return };
        let Some(open) = self.open.get_mut(&id) else { return };
        open.scan.hold(&range, blocks);
        if open.request.is_some() && open.scan.is_ready() {
            self.advance(shard, now, id, out);
        }
    }

    pub(super) fn on_fetch_failed(&mut self, shard: &mut Shard, ticket: FetchId, out: &mut Outbox) {
        if let Some(request) =
            self.reads.remove(&ticket).and_then(|read| self.open.remove(&read.scan)?.request)
        {
            fail_read(shard, &request.requester, request.pin, Refusal::DiskFailed, out);
        }
    }

    pub(super) fn abort(&mut self) -> impl Iterator<Item = Requester> + use<> {
        let Scans { open, waiting, .. } = core::mem::take(self);
        open.into_values().filter_map(|open| open.request).chain(waiting).map(|request| request.requester)
    }

    #[cfg(test)]
    pub fn open_count(&self) -> usize {
        self.open.len()
    }
}
