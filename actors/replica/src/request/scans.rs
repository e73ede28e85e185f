//! Serves pages of key states: the source side of every transfer, and the replica's side of quorum scans.
//!
//! A scan stays open between pages and reads ahead, so consecutive pages read no block twice.
//!
//! Invariant: only an intact replica returns pages to other nodes, and a page is sent only once all of it is
//! durable. The numbers of active, idle and waiting scans are bounded.

use super::admission::{admit_listing, admit_transfer, check_intact};
use super::listing;
use super::throttle::Throttle;
use crate::recovery::discard_table;
use crate::requester::Requester;
use crate::shard::Shard;
use crate::shard::assignment::Assignment;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use anser_machine::{Now, Outbox, Ticket};
use anser_model::merkle::{Fingerprint, TreeId, short};
use anser_model::ring::KeyPosition;
use anser_model::state::BadState;
use anser_model::{GcGeneration, Key, KeyspaceId, PartitionId};
use anser_proto::replicate::{PageEntry, PageKey, ReplicaReply};
use anser_proto::scan::{KeySelection, ListKeys};
use anser_proto::sync::KeyRange;
use anser_proto::{Refusal, Tick};
use anser_storage::{BlockId, BlockRange, Page, Scan, ScanStep, StoreKey, Stored};
use bytes::Bytes;

/// Maximum number of pages assembled concurrently.
const ACTIVE_MAX: usize = 8;
/// Maximum number of requests that wait for the [`Throttle`].
const WAITING_MAX: usize = 32;
/// Maximum number of open scans, including idle ones.
const OPEN_MAX: usize = 12;
/// How long an idle scan waits for the request for its next page.
const IDLE_MS: u64 = 10_000;
/// A quorum scan that holds more blocks is closed after its page: its client may never ask for another.
const IDLE_LISTING_BYTES_MAX: usize = 2 << 20;
/// Maximum number of keys in a page. [`crate::Limits::page_bytes`] limits its size.
const PAGE_ENTRIES_MAX: usize = 1024;

/// A request for a page of the requester's partition.
#[derive(Debug)]
pub(super) struct PageRequest {
    pub requester: Requester,
    pub gc_generation: GcGeneration,
    pub filter: PageFilter,
}

/// Selects the keys of a page.
#[derive(Debug)]
pub(super) enum PageFilter {
    /// All keys after the end of the previous page, or from the start of the partition.
    After(Option<PageKey>),
    /// The keys of a range, except those with these fingerprints.
    Range { range: KeyRange, except: BTreeSet<u64> },
    /// The keys that a quorum scan selects.
    Listing(Box<ListKeys>),
}

/// An inclusive lower and an exclusive upper bound on stored keys.
struct Bounds {
    from: Bytes,
    to: Option<Bytes>,
}

#[derive(Debug)]
struct OpenScan {
    scan: Scan,
    /// The request for the page being assembled. `None` while the scan is idle.
    request: Option<PageRequest>,
    last_used: Tick,
}

/// The open scans of a shard.
#[derive(Debug, Default)]
pub(crate) struct Scans {
    open: BTreeMap<u64, OpenScan>,
    /// The block reads in flight, each with the ID of its scan.
    reads: BTreeMap<Ticket, (u64, BlockRange)>,
    last_id: u64,
    pub(super) throttle: Throttle,
    /// The requests that the throttle delays, oldest first.
    waiting: VecDeque<PageRequest>,
}

/// The first stored key after a partition, or `None` for the highest partition ID.
pub(crate) fn partition_end(partition: PartitionId) -> Option<Bytes> {
    partition.0.checked_add(1).map(|next| StoreKey::before(PartitionId(next), KeyspaceId(0), KeyPosition(0)))
}

impl Scans {
    /// Whether further page requests would be refused as busy.
    pub fn is_full(&self) -> bool {
        self.open.values().filter(|open| open.request.is_some()).count() >= ACTIVE_MAX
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
                _ if self.is_full() => shard.refuse(&request.requester, Refusal::Busy, out),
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
        let request =
            PageRequest { requester, gc_generation: shard.gc_generation(), filter: PageFilter::After(None) };
        self.start(shard, now, request, Bounds { from, to: partition_end(requester.partition) }, out);
    }

    /// Continues an idle scan that stopped at these bounds, or opens a new one.
    fn start(&mut self, shard: &mut Shard, now: Now, request: PageRequest, bounds: Bounds, out: &mut Outbox) {
        let Bounds { from, to } = bounds;
        let continues = |open: &OpenScan| open.request.is_none() && open.scan.is_between(&from, to.as_ref());
        let id = self.open.iter().find(|(_, open)| continues(open)).map(|(id, _)| *id).unwrap_or_else(|| {
            self.evict_idle(now.tick);
            self.last_id += 1;
            self.last_id
        });
        let page_bytes = self.throttle.page_bytes(now.tick, shard.config.limits.page_bytes);
        let new = || {
            let scan = Scan::between(from, to, PAGE_ENTRIES_MAX, page_bytes);
            if request.is_listing() { scan.with_whole_positions() } else { scan }
        };
        let scan = self.open.remove(&id).map_or_else(new, |open| open.scan);
        self.open.insert(id, OpenScan { scan, request: Some(request), last_used: now.tick });
        self.throttle.on_page_started(now.tick);
        self.advance(shard, now, id, out);
    }

    /// Closes the scans that have been idle too long, and the least recently used one if too many are open.
    fn evict_idle(&mut self, now: Tick) {
        self.open.retain(|_, open| open.request.is_some() || now < open.last_used.plus_ms(IDLE_MS));
        let idle = self.open.iter().filter(|(_, open)| open.request.is_none());
        let oldest = idle.min_by_key(|(_, open)| open.last_used).map(|(id, _)| *id);
        if let Some(oldest) = oldest.filter(|_| self.open.len() >= OPEN_MAX) {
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
        if let Err(refusal) = request.admit(shard) {
            return shard.refuse(&requester, refusal, out);
        }
        let stays_open = loop {
            match shard.engine.scan_heads(&mut open.scan, &|key, head| request.needs_values(key, head)) {
                ScanStep::Page(page) => {
                    self.throttle.on_page_read(now.tick, &page);
                    let is_too_large =
                        request.is_listing() && open.scan.held_bytes() > IDLE_LISTING_BYTES_MAX;
                    let lsn = page.lsn;
                    let continues = page.more && !is_too_large;
                    let Ok(reply) = request.reply(page, shard) else {
                        return shard.refuse(&requester, Refusal::DiskFailed, out);
                    };
                    shard.log.return_when_synced(&requester, reply, lsn, out);
                    break continues;
                }
                ScanStep::Fetch(ranges) => {
                    for range in ranges {
                        let ticket = shard.ids.ticket();
                        out.disk(range.request(ticket));
                        self.reads.insert(ticket, (id, range));
                    }
                    if !open.scan.is_ready() {
                        open.request = Some(request);
                        break true;
                    }
                }
                ScanStep::Corrupt { table, .. } => {
                    // The page fails whether or not the SSTable can be discarded.
                    let _ = discard_table(shard, table, out);
                    return shard.refuse(&requester, Refusal::NotServing, out);
                }
            }
        };
        if stays_open {
            self.open.insert(id, open);
        }
    }

    /// The first block that `ticket` reads, if it belongs to a scan.
    pub(super) fn block_of(&self, ticket: Ticket) -> Option<BlockId> {
        self.reads.get(&ticket).map(|(_, range)| range.first())
    }

    pub(super) fn on_fetched(
        &mut self,
        shard: &mut Shard,
        now: Now,
        ticket: Ticket,
        blocks: Vec<Bytes>,
        out: &mut Outbox,
    ) {
        let Some((id, range)) = self.reads.remove(&ticket) else { return };
        let Some(open) = self.open.get_mut(&id) else { return };
        open.scan.hold(&range, blocks);
        if open.request.is_some() && open.scan.is_ready() {
            self.advance(shard, now, id, out);
        }
    }

    pub(super) fn on_fetch_failed(&mut self, shard: &Shard, ticket: Ticket, out: &mut Outbox) {
        if let Some(request) = self.reads.remove(&ticket).and_then(|(id, _)| self.open.remove(&id)?.request) {
            shard.refuse(&request.requester, Refusal::DiskFailed, out);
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

impl PageRequest {
    fn is_listing(&self) -> bool {
        matches!(self.filter, PageFilter::Listing(_))
    }

    fn admit(&self, shard: &Shard) -> Result<(), Refusal> {
        let keyspace = match &self.filter {
            PageFilter::After(_) => None,
            PageFilter::Range { range, .. } => Some(range.keyspace),
            PageFilter::Listing(request) => {
                return admit_listing(shard, &self.requester, request.keys.keyspace, self.gc_generation);
            }
        };
        // A rebuild lists the keys that it already has, to ask a remote source only for the rest.
        if keyspace.is_none() || !self.is_from_self() {
            check_intact(shard, &self.requester, keyspace)?;
        }
        admit_transfer(shard, &self.requester, keyspace, self.gc_generation)
    }

    fn bounds(&self, ring: &Assignment) -> Bounds {
        let partition = self.requester.partition;
        let at = |keyspace, within| StoreKey::before(partition, keyspace, KeyPosition(within));
        let behind = |keyspace, key: &Key| ring.store_key(partition, keyspace, key).behind();
        let past = |keyspace: KeyspaceId, last: u32| {
            (last.checked_add(1).map(|next| at(keyspace, next)))
                .or_else(|| keyspace.0.checked_add(1).map(|next| at(KeyspaceId(next), 0)))
                .or_else(|| partition_end(partition))
        };
        match &self.filter {
            PageFilter::After(None) => Bounds { from: at(KeyspaceId(0), 0), to: partition_end(partition) },
            PageFilter::After(Some(last)) => {
                Bounds { from: behind(last.keyspace, &last.key), to: partition_end(partition) }
            }
            PageFilter::Range { range: KeyRange { keyspace, from, to, after, until }, .. } => {
                let start = after.as_ref().map_or_else(|| at(*keyspace, *from), |key| behind(*keyspace, key));
                Bounds {
                    from: start,
                    to: until.as_ref().map(|key| behind(*keyspace, key)).or_else(|| past(*keyspace, *to)),
                }
            }
            PageFilter::Listing(request) => {
                let KeySelection { keyspace, first, last, .. } = request.keys;
                Bounds { from: at(keyspace, first), to: past(keyspace, last) }
            }
        }
    }

    /// Whether the shard reads its own keys. It does so only for fingerprints and expiry times, and never
    /// merges such a page.
    fn is_from_self(&self) -> bool {
        self.requester.from == self.requester.to
    }

    /// Whether the reply includes the values of a key.
    fn needs_values(&self, key: &StoreKey, entry: &Stored) -> bool {
        match &self.filter {
            PageFilter::After(_) => !self.is_from_self(),
            PageFilter::Range { except, .. } => !self.is_from_self() && is_missing(except, key, entry),
            PageFilter::Listing(request) => listing::needs_values(request, key, entry),
        }
    }

    fn page_entries(
        &self,
        stored: impl Iterator<Item = (StoreKey, Stored)>,
    ) -> Result<Vec<PageEntry>, BadState> {
        let mut entries = Vec::new();
        for (key, entry) in stored {
            let Some((_, keyspace, key)) = key.parts() else { continue };
            let state = match entry {
                Stored::State(state) => state,
                Stored::Head(_) if self.is_from_self() => entry.without_values()?.encode(),
                Stored::Head(_) => return Err(BadState::Malformed),
            };
            entries.push(PageEntry { place: PageKey { keyspace, key }, state });
        }
        Ok(entries)
    }

    fn reply(&self, page: Page<Stored>, shard: &Shard) -> Result<ReplicaReply, BadState> {
        Ok(match &self.filter {
            PageFilter::After(_) => {
                ReplicaReply::Page { entries: self.page_entries(page.entries.into_iter())?, more: page.more }
            }
            PageFilter::Range { except, .. } => {
                let last = page.entries.last().filter(|_| page.more);
                let more = last.and_then(|(key, _)| key.parts()).map(|(_, _, key)| key);
                let missing = page.entries.into_iter().filter(|(key, entry)| is_missing(except, key, entry));
                ReplicaReply::Range { entries: self.page_entries(missing)?, more }
            }
            PageFilter::Listing(request) => {
                let KeySelection { keyspace, partition, .. } = request.keys;
                ReplicaReply::Keys(listing::list(request, page, shard.owner(TreeId { partition, keyspace }))?)
            }
        })
    }
}

/// Whether a replica that has the fingerprints `known` lacks a state.
fn is_missing(known: &BTreeSet<u64>, key: &StoreKey, entry: &Stored) -> bool {
    // A key without versions or cells is not in the Merkle tree, so no replica lacks it.
    let fingerprint = entry.fingerprint(key.as_bytes()).unwrap_or_default();
    fingerprint != Fingerprint::NONE && !known.contains(&short(fingerprint.0))
}
