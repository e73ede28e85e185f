//! Serves the requests that need a batched lookup: for the pages of a large collection in a pin, and for the
//! keys of a change feed.
//!
//! Invariant: states are sent only once they are durable. The number of lookups, their keys and the size of
//! their replies are bounded.

use super::changes;
use crate::damage::holes::on_corruption;
use crate::queries::pins::{UnreadablePin, admit_read, fail_read};
use crate::quorum::admission::admit_listing;
use crate::requester::Requester;
use crate::shard::Shard;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{Damage, FetchId, Now, Outbox};
use anser_model::merkle::TreeId;
use anser_model::types::pages::{STEP_BYTES_MAX, STEP_PAGES_MAX, is_page_key};
use anser_model::{Key, KeyspaceId};
use anser_proto::Refusal;
use anser_proto::feed::changes::{LOOKUP_KEYS_MAX, LookUpChanges};
use anser_proto::queries::pin::{PinReply, PinToken};
use anser_proto::replicate::ReplicaReply;
use anser_storage::{BatchStep, BlockRange, FoundState, LookupBatch, StoreKey};
use bytes::Bytes;

/// Maximum number of lookups that wait for blocks.
const LOOKUPS_MAX: usize = 32;
/// Maximum size of a reply without its largest state: one step of pages, and their registers.
const REPLY_BYTES_MAX: usize = 2 * STEP_BYTES_MAX;

/// A request for keys of the requester's partition.
#[derive(Debug)]
pub(crate) struct LookupRequest {
    pub requester: Requester,
    pub target: LookupTarget,
}

#[derive(Debug)]
pub(crate) enum LookupTarget {
    Pages { token: PinToken, keyspace: KeyspaceId, keys: Vec<Key> },
    Changes(Box<LookUpChanges>),
}

#[derive(Debug)]
struct Lookup {
    request: LookupRequest,
    batch: LookupBatch,
    /// The block reads in flight.
    reads: BTreeMap<FetchId, BlockRange>,
}

/// The lookups that wait for blocks.
#[derive(Debug, Default)]
pub(crate) struct BatchedLookups {
    lookups: Vec<Lookup>,
}

impl LookupRequest {
    fn pin(&self) -> Option<PinToken> {
        match &self.target {
            LookupTarget::Pages { token, .. } => Some(*token),
            LookupTarget::Changes(request) => request.pin,
        }
    }

    /// Checks that the replica, and these keys of it, can be read. Repeated after every wait.
    fn admit(&self, shard: &Shard, keys: &[StoreKey]) -> Result<(), UnreadablePin> {
        let partition = self.requester.partition;
        let admit_pinned = |token, keyspace| admit_read(shard, token, TreeId { partition, keyspace });
        let request = match &self.target {
            LookupTarget::Pages { token, keyspace, .. } => return admit_pinned(*token, *keyspace),
            LookupTarget::Changes(request) => request,
        };
        if let Some(token) = request.pin {
            return admit_pinned(token, request.keyspace);
        }
        if keys.iter().any(|key| shard.status.holes.lacks_key(partition, key)) {
            return Err(UnreadablePin::Refused(Refusal::NotServing));
        }
        admit_listing(shard, &self.requester, request.keyspace, request.gc_generation)
            .map_err(UnreadablePin::Refused)
    }

    /// The lookup of the keys; `None` if the request is invalid.
    fn batch(&self, shard: &Shard) -> Option<LookupBatch> {
        let ring = shard.assignment.as_ref()?;
        let partition = self.requester.partition;
        let place = |keyspace: KeyspaceId, key: &Key| {
            (ring.partition_of(keyspace, key) == partition).then(|| ring.store_key(partition, keyspace, key))
        };
        match &self.target {
            LookupTarget::Pages { keyspace, keys, .. } => {
                if keys.len() > STEP_PAGES_MAX || !keys.iter().all(|key| is_page_key(key.as_bytes())) {
                    return None;
                }
                LookupBatch::new(keys.iter().map(|key| place(*keyspace, key)).collect::<Option<_>>()?)
            }
            LookupTarget::Changes(request) => {
                let places =
                    request.keys.iter().take(LOOKUP_KEYS_MAX).map(|key| place(request.keyspace, key));
                let batch = LookupBatch::new(places.collect::<Option<_>>()?)?;
                Some(batch.with_bytes_max(shard.config.limits.page_bytes))
            }
        }
    }

    fn reply(&self, shard: &mut Shard, keys: &[StoreKey], found: Vec<FoundState>, out: &mut Outbox) {
        let lsn = found.iter().filter_map(|found| found.lsn).max();
        let reply = match &self.target {
            LookupTarget::Pages { .. } => pages_reply(shard, found),
            LookupTarget::Changes(request) => changes::looked_up(shard, request, keys, found)
                .map(|listing| ReplicaReply::Changes(Box::new(listing)))
                .map_err(|_| Refusal::DiskFailed),
        };
        match reply {
            Ok(reply) => shard.log.return_when_synced(&self.requester, reply, lsn, out),
            Err(refusal) => shard.refuse(&self.requester, refusal, out),
        }
    }
}

fn pages_reply(shard: &Shard, found: Vec<FoundState>) -> Result<ReplicaReply, Refusal> {
    // A key that tombstone GC has erased is the same as an absent key.
    let present = |found: FoundState| found.state.filter(|state| *state != shard.empty_state);
    let states: Vec<Option<Bytes>> = found.into_iter().map(present).collect();
    let sizes = || states.iter().flatten().map(Bytes::len);
    if sizes().sum::<usize>() - sizes().max().unwrap_or(0) > REPLY_BYTES_MAX {
        return Err(Refusal::NotAllowed);
    }
    Ok(ReplicaReply::Pin(PinReply::States(states)))
}

impl BatchedLookups {
    pub fn on_request(&mut self, shard: &mut Shard, request: LookupRequest, out: &mut Outbox) {
        if let Err(unreadable) = request.admit(shard, &[]) {
            return unreadable.answer(shard, &request.requester, out);
        }
        match request.batch(shard) {
            None => shard.refuse(&request.requester, Refusal::NotAllowed, out),
            Some(_) if self.lookups.len() >= LOOKUPS_MAX => {
                shard.refuse(&request.requester, Refusal::Busy, out)
            }
            Some(batch) => self.advance(shard, Lookup { request, batch, reads: BTreeMap::new() }, out),
        }
    }

    /// Answers a lookup, or requests the blocks that it lacks.
    fn advance(&mut self, shard: &mut Shard, mut lookup: Lookup, out: &mut Outbox) {
        let requester = lookup.request.requester;
        if let Err(unreadable) = lookup.request.admit(shard, lookup.batch.keys()) {
            return unreadable.answer(shard, &requester, out);
        }
        let step = match lookup.request.pin() {
            Some(token) => shard.pins.data(token).map(|data| data.batch(&mut lookup.batch, out)),
            None => Some(shard.engine.batch(&mut lookup.batch, out)),
        };
        match step {
            Some(BatchStep::Done(found)) => lookup.request.reply(shard, lookup.batch.keys(), found, out),
            Some(BatchStep::Fetch(ranges)) => {
                for range in ranges {
                    let ticket = shard.ids.ticket();
                    out.disk(range.request(ticket));
                    lookup.reads.insert(ticket, range);
                }
                self.lookups.push(lookup);
            }
            Some(BatchStep::Corrupt(damage)) => {
                // The lookup fails whether or not the loss can be recorded.
                let _ = on_corruption(shard, &[damage], out);
                fail_read(shard, &requester, lookup.request.pin(), Refusal::NotServing, out);
            }
            None => UnreadablePin::Gone.answer(shard, &requester, out),
        }
    }

    fn waiting_for(&self, ticket: FetchId) -> Option<&Lookup> {
        self.lookups.iter().find(|lookup| lookup.reads.contains_key(&ticket))
    }

    fn take(&mut self, ticket: FetchId) -> Option<Lookup> {
        self.lookups.extract_if(.., |lookup| lookup.reads.contains_key(&ticket)).next()
    }

    pub fn has_issued(&self, ticket: FetchId) -> bool {
        self.waiting_for(ticket).is_some()
    }

    /// The pin for which a block is read with `ticket`.
    pub fn pin_of(&self, ticket: FetchId) -> Option<PinToken> {
        self.waiting_for(ticket)?.request.pin()
    }

    /// The damage, should the first block that is read with `ticket` be bad.
    pub fn damage_of(&self, ticket: FetchId) -> Option<Damage> {
        let lookup = self.waiting_for(ticket)?;
        Some(lookup.batch.damage_in(lookup.reads.get(&ticket)?))
    }

    /// Continues the lookup that waited for `blocks`, which is empty if they are no longer to be read.
    pub fn on_fetched(
        &mut self,
        shard: &mut Shard,
        now: Now,
        ticket: FetchId,
        blocks: Vec<Bytes>,
        out: &mut Outbox,
    ) {
        let Some(mut lookup) = self.take(ticket) else { return };
        if let Some(range) = lookup.reads.remove(&ticket) {
            lookup.batch.hold(&range, blocks);
        }
        if !lookup.reads.is_empty() {
            self.lookups.push(lookup);
        } else if !lookup.request.requester.has_expired(now) {
            self.advance(shard, lookup, out);
        }
    }

    pub fn on_fetch_failed(&mut self, shard: &mut Shard, ticket: FetchId, out: &mut Outbox) {
        if let Some(Lookup { request, .. }) = self.take(ticket) {
            fail_read(shard, &request.requester, request.pin(), Refusal::DiskFailed, out);
        }
    }

    pub fn abort(&mut self) -> impl Iterator<Item = Requester> + use<> {
        core::mem::take(&mut self.lookups).into_iter().map(|lookup| lookup.request.requester)
    }
}
