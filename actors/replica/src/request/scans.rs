//! Scans of partitions or parts of them, each for a copy that is being refilled or catches up: a page at a time, as it asks for them.
//!
//! Keeps: few pages are gathered at once, and few scans are kept. Deliberately absent: who may see a page, and when it leaves.

use crate::ids::{BlockPlace, Tickets};
use crate::request::operation::{Asker, PagePart, PageRequest};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{Outbox, TableId, Ticket};
use anser_model::merkle::{Fingerprint, short};
use anser_model::ring::Within;
use anser_model::{Key, KeyspaceId, PartitionId};
use anser_proto::Tick;
use anser_proto::replicate::{PageEntry, PagePlace, ReplicaReply};
use anser_proto::sync::KeyRange;
use anser_storage::{BlockRange, Engine, Page, Scan, Scanned, StoreKey, fingerprint_of};
use bytes::Bytes;

/// Most pages that are gathered at once.
const GATHERS_MAX: usize = 8;
/// Most scans, with those whose next page is still to be asked for, and for how long they wait for that.
const SCANS_MAX: usize = 12;
const IDLE_MS: u64 = 10_000;
/// A page ends with so many keys, or the configured bytes.
const PAGE_ENTRIES_MAX: usize = 1024;

/// A scan of a partition.
#[derive(Debug)]
struct Line {
    scan: Scan,
    /// Who waits for its next page. Nobody, while the one before is on its way: the disk reads on meanwhile.
    request: Option<PageRequest>,
    /// When a page of it was asked for last.
    used: Tick,
}

/// All scans under way.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    lines: BTreeMap<u64, Line>,
    tickets: BTreeMap<Ticket, (u64, BlockRange)>,
    next: u64,
}

/// The bytes of keys from which a page is gathered, and those that are past it.
#[derive(Debug)]
pub(crate) struct Bounds {
    from: Bytes,
    to: Option<Bytes>,
}

impl Bounds {
    /// Those of a request. `stored` tells how a key is stored.
    pub fn of(request: &PageRequest, stored: impl Fn(KeyspaceId, &Key) -> StoreKey) -> Bounds {
        let partition = request.partition;
        let start = |partition| StoreKey::before(partition, KeyspaceId(0), Within(0));
        let end = behind(partition);
        match &request.part {
            PagePart::After(after) => {
                let after = after.as_ref().map(|place| stored(place.keyspace, &place.key).behind());
                Bounds { from: after.unwrap_or_else(|| start(partition)), to: end }
            }
            PagePart::Range { range: KeyRange { keyspace, from, to, after, until }, .. } => {
                let at = |within| StoreKey::before(partition, *keyspace, Within(within));
                let behind = |key: &Option<Key>| key.as_ref().map(|key| stored(*keyspace, key).behind());
                let next_keyspace = || keyspace.0.checked_add(1).map(KeyspaceId);
                let past = || match (to.checked_add(1), next_keyspace()) {
                    (Some(next), _) => Some(at(next)),
                    (None, Some(next)) => Some(StoreKey::before(partition, next, Within(0))),
                    (None, None) => end.clone(),
                };
                Bounds { from: behind(after).unwrap_or_else(|| at(*from)), to: behind(until).or_else(past) }
            }
        }
    }
}

impl Bounds {
    /// All of a partition from some bytes on.
    pub fn from(from: Bytes, partition: PartitionId) -> Bounds {
        Bounds { from, to: behind(partition) }
    }
}

/// Where the next partition begins; none behind the last one.
pub(crate) fn behind(partition: PartitionId) -> Option<Bytes> {
    let next = partition.0.checked_add(1).map(PartitionId);
    next.map(|next| StoreKey::before(next, KeyspaceId(0), Within(0)))
}

/// How it stands with a page.
#[derive(Debug)]
pub(crate) enum Gathered {
    /// Some of its blocks are on their way.
    Waits,
    /// All of it, and which part of the partition was asked for.
    Page(Page, PagePart),
    /// It needs a table that can't be trusted: its scan ends.
    Damaged(TableId),
}

impl Pages {
    /// Whether no more pages are gathered for now.
    pub fn is_full(&self) -> bool {
        self.lines.values().filter(|line| line.request.is_some()).count() >= GATHERS_MAX
    }

    /// A page is asked for. It is gathered by the scan that goes on there, if nobody waits for that; or by a new one. The scan's number.
    pub fn ask(&mut self, now: Tick, request: PageRequest, bounds: Bounds, bytes_max: usize) -> u64 {
        let Bounds { from, to } = bounds;
        let goes_on = |line: &Line| line.request.is_none() && line.scan.is_between(&from, to.as_ref());
        let found = self.lines.iter_mut().find(|(_, line)| goes_on(line));
        if let Some((number, line)) = found {
            (line.request, line.used) = (Some(request), now);
            return *number;
        }
        self.make_room(now);
        let number = self.next;
        self.next += 1;
        let scan = Scan::between(from, to, PAGE_ENTRIES_MAX, bytes_max);
        self.lines.insert(number, Line { scan, request: Some(request), used: now });
        number
    }

    /// Lets go of scans that nobody goes on with: those that have waited for long, and the one that has waited longest if there
    /// are many.
    fn make_room(&mut self, now: Tick) {
        self.lines.retain(|_, line| line.request.is_some() || now < line.used.plus_ms(IDLE_MS));
        let idle = self.lines.iter().filter(|(_, line)| line.request.is_none());
        let longest = idle.min_by_key(|(_, line)| line.used).map(|(number, _)| *number);
        if let Some(longest) = longest.filter(|_| self.lines.len() >= SCANS_MAX) {
            self.lines.remove(&longest);
        }
    }

    /// The first block that a fetch was of, if it was for a page.
    pub fn place_of(&self, ticket: Ticket) -> Option<BlockPlace> {
        self.tickets.get(&ticket).map(|(_, range)| range.place())
    }

    /// Who waits for a scan's page.
    pub fn request(&self, number: u64) -> Option<&PageRequest> {
        self.lines.get(&number)?.request.as_ref()
    }

    /// A scan ends.
    pub fn end(&mut self, number: u64) {
        self.lines.remove(&number);
    }

    /// Goes on with a scan's page, of what is in the engine now: asks for the blocks that it lacks.
    pub fn gather(
        &mut self,
        number: u64,
        engine: &mut Engine,
        tickets: &mut Tickets,
        out: &mut Outbox,
    ) -> Gathered {
        let Some(Line { scan, request, .. }) = self.lines.get_mut(&number) else { return Gathered::Waits };
        loop {
            match engine.scan(scan) {
                Scanned::Page(page) => {
                    let Some(request) = request.take() else { return Gathered::Waits };
                    if !page.more {
                        self.end(number);
                    }
                    return Gathered::Page(page, request.part);
                }
                Scanned::Fetch(ranges) => {
                    for range in ranges {
                        let ticket = tickets.draw();
                        out.disk(range.request(ticket));
                        self.tickets.insert(ticket, (number, range));
                    }
                    if !scan.is_ready() {
                        return Gathered::Waits;
                    }
                }
                Scanned::Damaged { table, .. } => {
                    self.end(number);
                    return Gathered::Damaged(table);
                }
            }
        }
    }

    /// A range of blocks came; none of them if its table is gone. The scan whose page can go on.
    pub fn answered(&mut self, ticket: Ticket, contents: Vec<Bytes>) -> Option<u64> {
        let (number, range) = self.tickets.remove(&ticket)?;
        let line = self.lines.get_mut(&number)?;
        line.scan.hold(&range, contents);
        (line.request.is_some() && line.scan.is_ready()).then_some(number)
    }

    /// A range of blocks can't be read: its scan ends. Who waited for it.
    pub fn failed(&mut self, ticket: Ticket) -> Option<Asker> {
        let (number, _) = self.tickets.remove(&ticket)?;
        self.lines.remove(&number)?.request.map(|request| request.asker)
    }

    /// Nothing is fetched any more: who waited.
    pub fn abandon(&mut self) -> impl Iterator<Item = Asker> + use<> {
        self.tickets.clear();
        let lines = core::mem::take(&mut self.lines).into_values();
        lines.filter_map(|line| line.request).map(|request| request.asker)
    }

    #[cfg(test)]
    pub fn scans_kept(&self) -> usize {
        self.lines.len()
    }
}

/// What is answered with a page.
pub(crate) fn reply(page: Page, part: PagePart) -> ReplicaReply {
    let entry = |(key, state): (StoreKey, Bytes)| {
        let (_, keyspace, key) = key.parts()?;
        Some(PageEntry { place: PagePlace { keyspace, key }, state })
    };
    match part {
        PagePart::After(_) => {
            let entries = page.entries.into_iter().filter_map(entry).collect();
            ReplicaReply::Page { entries, more: page.more }
        }
        PagePart::Range { except, .. } => {
            let last = page.entries.last().filter(|_| page.more);
            let more = last.and_then(|(key, _)| key.parts()).map(|(_, _, key)| key);
            let is_missing = |(key, state): &(StoreKey, Bytes)| {
                // What counts as nothing is shown to nobody, and so lacked by nobody.
                let print = fingerprint_of(key.as_bytes(), state).unwrap_or_default();
                print != Fingerprint::NONE && !except.contains(&short(print.0))
            };
            let entries = page.entries.into_iter().filter(is_missing).filter_map(entry).collect();
            ReplicaReply::Range { entries, more }
        }
    }
}
