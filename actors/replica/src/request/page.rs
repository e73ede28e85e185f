//! A request for one page of key states: its admission, its bounds and its reply.

use crate::feed::changes::ChangeFilter;
use crate::queries::listing;
use crate::queries::pins::{UnreadablePin, admit_read};
use crate::queries::resume::{self, Resume};
use crate::quorum::admission::{admit_listing, admit_transfer, check_intact};
use crate::requester::Requester;
use crate::shard::Shard;
use crate::shard::assignment::ShardAssignment;
use crate::span;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::Now;
use anser_model::merkle::{Fingerprint, TreeId, short};
use anser_model::ring::KeyPosition;
use anser_model::state::BadState;
use anser_model::{GcGeneration, Key, KeyspaceId, PartitionId};
use anser_proto::Refusal;
use anser_proto::queries::pin::PinToken;
use anser_proto::queries::range::{KeyBounds, LISTED_KEYS_MAX, ListRange, ListingWithResume};
use anser_proto::queries::scan::{KeySelection, ListKeys};
use anser_proto::quorum::sync::KeyRange;
use anser_proto::replicate::{HolePage, KeySet, KeySpan, PageEntry, PageKey, ReadHole, ReplicaReply};
use anser_storage::{EntryPage, Scan, StoreKey, Stored, hash_of_key};
use bytes::Bytes;

/// Maximum number of keys in a page. [`crate::ShardLimits::page_bytes`] limits its size.
const PAGE_ENTRIES_MAX: usize = LISTED_KEYS_MAX as usize;

/// A request for a page of the requester's partition.
#[derive(Debug)]
pub(super) struct PageRequest {
    pub requester: Requester,
    pub gc_generation: GcGeneration,
    pub filter: PageFilter,
    /// The pin to read. `None` for the current data.
    pub pin: Option<PinToken>,
    /// Set if the listing belongs to a change feed.
    pub changes: Option<ChangeFilter>,
}

/// Selects the keys of a page.
#[derive(Debug)]
pub(super) enum PageFilter {
    /// All keys after the end of the previous page, or from the start of the partition.
    After(Option<PageKey>),
    /// The keys between two stored keys.
    Span(KeySpan),
    /// The keys that the requester's hole misses.
    Hole(ReadHole),
    /// The keys of a range, except those with these fingerprints.
    Range { range: KeyRange, except: BTreeSet<u64> },
    /// The keys that a quorum scan selects. In a grouped keyspace it has key bounds.
    Listing(ListKeys, Option<KeyBounds>),
}

/// An inclusive lower and an exclusive upper bound on stored keys.
pub(super) struct Bounds {
    pub from: Bytes,
    pub to: Option<Bytes>,
}

/// The first stored key after a partition, or `None` for the highest partition ID.
pub(crate) fn partition_end(partition: PartitionId) -> Option<Bytes> {
    partition.0.checked_add(1).map(|next| StoreKey::before(PartitionId(next), KeyspaceId(0), KeyPosition(0)))
}

impl PageRequest {
    /// A request for the current data.
    pub fn new(requester: Requester, gc_generation: GcGeneration, filter: PageFilter) -> PageRequest {
        PageRequest { requester, gc_generation, filter, pin: None, changes: None }
    }

    pub fn listing(requester: Requester, list: ListKeys, bounds: Option<KeyBounds>) -> PageRequest {
        PageRequest::new(requester, list.gc_generation, PageFilter::Listing(list, bounds))
    }

    /// A listing of a pin. It is never in the foreground, and has no GC generation.
    pub fn pinned(requester: Requester, token: PinToken, range: ListRange) -> PageRequest {
        let bounds = KeyBounds { is_foreground: false, ..range.bounds };
        let filter = PageFilter::Listing(range.list, Some(bounds));
        PageRequest { requester, gc_generation: GcGeneration(0), filter, pin: Some(token), changes: None }
    }

    pub fn is_listing(&self) -> bool {
        matches!(self.filter, PageFilter::Listing(..))
    }

    /// Whether the page has everything that is readable, even in a lost replica or beneath a hole.
    fn is_loss_accepted(&self) -> bool {
        matches!(self.filter, PageFilter::Hole(ReadHole { is_loss_accepted: true, .. }))
    }

    pub fn is_foreground(&self) -> bool {
        matches!(self.filter, PageFilter::Listing(_, Some(KeyBounds { is_foreground: true, .. })))
    }

    pub fn omits_unchanged(&self) -> bool {
        self.changes.is_some_and(|changes| changes.omits_through.is_some())
    }

    /// A scan whose first page answers the request.
    pub fn scan(&self, bounds: Bounds, page_bytes: usize) -> Scan {
        let scan = self.scan_of_keys(bounds, page_bytes);
        match &self.changes {
            Some(changes) => scan.with_lsns(changes.omits_through),
            None => scan,
        }
    }

    fn scan_of_keys(&self, Bounds { from, to }: Bounds, page_bytes: usize) -> Scan {
        let PageFilter::Listing(_, Some(keys)) = &self.filter else {
            let scan = Scan::between(from, to, PAGE_ENTRIES_MAX, page_bytes);
            let scan = if self.is_loss_accepted() { scan.with_hidden_entries() } else { scan };
            return if self.is_listing() { scan.with_whole_positions() } else { scan };
        };
        let scan = Scan::between(from, to, PAGE_ENTRIES_MAX.min(keys.listed_max as usize), page_bytes);
        let scan = if keys.is_reverse { scan.reversed() } else { scan };
        if keys.is_foreground { scan.in_foreground() } else { scan }
    }

    pub fn admit(&self, shard: &Shard) -> Result<(), UnreadablePin> {
        if let Some(changes) = &self.changes {
            changes.admit(shard).map_err(UnreadablePin::Refused)?;
        }
        let (Some(token), PageFilter::Listing(request, _)) = (self.pin, &self.filter) else {
            return self.admit_current(shard).map_err(UnreadablePin::Refused);
        };
        let KeySelection { keyspace, partition, .. } = request.keys;
        if partition != self.requester.partition {
            return Err(UnreadablePin::Refused(Refusal::NotAllowed));
        }
        admit_read(shard, token, TreeId { partition, keyspace })
    }

    fn admit_current(&self, shard: &Shard) -> Result<(), Refusal> {
        let keyspace = match &self.filter {
            PageFilter::After(_) | PageFilter::Span(_) | PageFilter::Hole(_) => None,
            PageFilter::Range { range, .. } => Some(range.keyspace),
            PageFilter::Listing(request, _) => {
                return admit_listing(shard, &self.requester, request.keys.keyspace, self.gc_generation);
            }
        };
        // A rebuild lists the keys that it already has, to ask a remote source only for the rest.
        let must_be_intact = keyspace.is_none() || !self.is_from_self();
        if must_be_intact && !self.is_loss_accepted() {
            check_intact(shard, &self.requester, keyspace)?;
        }
        admit_transfer(shard, &self.requester, keyspace, self.gc_generation)
    }

    pub fn bounds(&self, ring: &ShardAssignment) -> Bounds {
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
            PageFilter::Span(keys) | PageFilter::Hole(ReadHole { span: keys, .. }) => {
                let KeySpan { from, to, .. } = span::within(partition, &keys.from, Some(&keys.to));
                Bounds { from, to: Some(to) }
            }
            PageFilter::Range { range: KeyRange { keyspace, from, to, after, until }, .. } => {
                let start = after.as_ref().map_or_else(|| at(*keyspace, *from), |key| behind(*keyspace, key));
                Bounds {
                    from: start,
                    to: until.as_ref().map(|key| behind(*keyspace, key)).or_else(|| past(*keyspace, *to)),
                }
            }
            PageFilter::Listing(request, keys) => {
                let KeySelection { keyspace, first, last, .. } = request.keys;
                let Some(KeyBounds { from, to, .. }) = keys else {
                    return Bounds { from: at(keyspace, first), to: past(keyspace, last) };
                };
                let bound =
                    |within, key: &Bytes| StoreKey::bound(partition, keyspace, KeyPosition(within), key);
                Bounds {
                    from: bound(first, from),
                    to: to.as_ref().map(|to| bound(last, to)).or_else(|| past(keyspace, last)),
                }
            }
        }
    }

    /// Whether the shard reads its own keys for their fingerprints and expiry times. It never merges such a
    /// page.
    fn is_from_self(&self) -> bool {
        self.requester.from == self.requester.to && !self.is_loss_accepted()
    }

    /// Whether another replica asks, in order to merge the page. It gets the states that are due as stubs.
    pub fn is_transfer(&self) -> bool {
        !self.is_listing() && !self.is_from_self()
    }

    /// Whether the reply includes the values of a key. States that were due by `due_by_ms` are shrunk.
    pub fn needs_values(&self, key: &StoreKey, entry: &Stored, due_by_ms: Option<u64>) -> bool {
        if due_by_ms.and_then(|ms| entry.shrunk(ms)).is_some() {
            return false;
        }
        match &self.filter {
            PageFilter::After(_) | PageFilter::Span(_) => !self.is_from_self(),
            PageFilter::Range { except, .. } => !self.is_from_self() && is_missing(except, key, entry),
            PageFilter::Hole(read) => read.keys.contains(hash_of_key(key.as_bytes())),
            PageFilter::Listing(request, _) => listing::needs_values(request, key, entry),
        }
    }

    fn page_entries(
        &self,
        stored: impl Iterator<Item = (StoreKey, Stored)>,
        due_by_ms: Option<u64>,
    ) -> Result<Vec<PageEntry>, BadState> {
        let mut entries = Vec::new();
        for (key, entry) in stored {
            let Some((_, keyspace, key)) = key.parts() else { continue };
            let shrunk = due_by_ms.and_then(|ms| entry.shrunk(ms));
            let entry = shrunk.map_or(entry, Stored::State);
            let state = match entry {
                Stored::State(state) => state,
                Stored::Head(_) if self.is_from_self() => entry.without_values()?.encode(),
                Stored::Head(_) => return Err(BadState::Malformed),
            };
            entries.push(PageEntry { place: PageKey { keyspace, key }, state });
        }
        Ok(entries)
    }

    /// The resume point of a page, if it belongs to a range query and starts with dead keys.
    pub fn resume(&self, page: &EntryPage<Stored>, shard: &mut Shard, now: Now) -> Option<Resume> {
        match &self.filter {
            PageFilter::Listing(request, Some(bounds)) if self.pin.is_none() && self.changes.is_none() => {
                resume::of_page(shard, now, &request.keys, bounds, page)
            }
            _ => None,
        }
    }

    /// The reply with a page. `with_hole` is the range of the page, if some keys in it may be lost.
    pub fn reply(
        &self,
        page: EntryPage<Stored>,
        with_hole: Option<&KeySpan>,
        shard: &Shard,
        due_by_ms: Option<u64>,
    ) -> Result<ReplicaReply, Refusal> {
        let has_hole = with_hole.is_some() && !self.is_loss_accepted();
        let reply = match has_hole && !self.is_from_self() {
            true if self.is_listing() => return Err(Refusal::NotServing),
            true => self.partial_reply(page, with_hole, shard, due_by_ms),
            false => self.complete_reply(page, shard, due_by_ms),
        };
        reply.map_err(|_| Refusal::DiskFailed)
    }

    /// Sends what lies outside the holes, in a form that the requester cannot take for everything (I-143).
    fn partial_reply(
        &self,
        page: EntryPage<Stored>,
        with_hole: Option<&KeySpan>,
        shard: &Shard,
        due_by_ms: Option<u64>,
    ) -> Result<ReplicaReply, BadState> {
        let last = if page.more { page.entries.last() } else { None };
        let more = last.and_then(|(key, _)| key.parts()).map(|(_, keyspace, key)| PageKey { keyspace, key });
        let is_sent = |(key, entry): &(StoreKey, Stored)| {
            let is_wanted = match &self.filter {
                PageFilter::Range { except, .. } => is_missing(except, key, entry),
                PageFilter::Hole(read) => read.keys.contains(hash_of_key(key.as_bytes())),
                PageFilter::After(_) | PageFilter::Span(_) | PageFilter::Listing(..) => true,
            };
            let is_refused =
                with_hole.is_some() && shard.status.holes.lacks_key(self.requester.partition, key);
            is_wanted && !is_refused
        };
        let entries = self.page_entries(page.entries.into_iter().filter(is_sent), due_by_ms)?;
        let PageFilter::Hole(read) = &self.filter else {
            return Ok(ReplicaReply::PartialPage { entries, more });
        };
        let lacking =
            with_hole.map_or_else(KeySet::none, |keys| shard.status.holes.lacking(keys, &read.keys));
        Ok(ReplicaReply::HolePage(Box::new(HolePage { entries, more, lacking })))
    }

    fn complete_reply(
        &self,
        page: EntryPage<Stored>,
        shard: &Shard,
        due_by_ms: Option<u64>,
    ) -> Result<ReplicaReply, BadState> {
        Ok(match &self.filter {
            PageFilter::After(_) | PageFilter::Span(_) => ReplicaReply::Page {
                entries: self.page_entries(page.entries.into_iter(), due_by_ms)?,
                more: page.more,
            },
            PageFilter::Hole(_) => self.partial_reply(page, None, shard, due_by_ms)?,
            PageFilter::Range { except, .. } => {
                let last = if page.more { page.entries.last() } else { None };
                let more = last.and_then(|(key, _)| key.parts()).map(|(_, _, key)| key);
                let missing = page.entries.into_iter().filter(|(key, entry)| is_missing(except, key, entry));
                ReplicaReply::Range { entries: self.page_entries(missing, due_by_ms)?, more }
            }
            PageFilter::Listing(request, keys) => {
                let order = KeyBounds::order(keys.as_ref());
                if let Some(changes) = &self.changes {
                    return Ok(ReplicaReply::Changes(Box::new(changes.list(shard, request, order, page)?)));
                }
                let KeySelection { keyspace, partition, .. } = request.keys;
                let owner = shard.owner(TreeId { partition, keyspace });
                let listing = listing::list(request, order, page, owner)?;
                match keys {
                    Some(_) => ReplicaReply::Listed(Box::new(listing)),
                    None => ReplicaReply::Keys(listing.into()),
                }
            }
        })
    }
}

/// Adds a resume point to the reply with a listing.
pub(super) fn with_resume(reply: ReplicaReply, resume: Option<Resume>) -> ReplicaReply {
    match (reply, resume) {
        (ReplicaReply::Listed(listing), Some(resume)) => {
            ReplicaReply::ListedWithResume(Box::new(ListingWithResume {
                listing: *listing,
                resume: resume.at,
            }))
        }
        (reply, _) => reply,
    }
}

/// Whether a replica that has the fingerprints `known` lacks a state.
fn is_missing(known: &BTreeSet<u64>, key: &StoreKey, entry: &Stored) -> bool {
    // A key without versions or cells is not in the Merkle tree, so no replica lacks it.
    let fingerprint = entry.fingerprint(key.as_bytes()).unwrap_or_default();
    fingerprint != Fingerprint::NONE && !known.contains(&short(fingerprint.0))
}
