//! Reads the pages of a large collection from a pin, with one batched lookup per request.
//!
//! Invariant: states are sent only once they are durable. The number of lookups, their keys and the size of
//! their replies are bounded.

use super::pins::{UnreadablePin, admit_read};
use crate::requester::Requester;
use crate::shard::Shard;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedPart, FetchId, Now, Outbox, PinEnd};
use anser_model::merkle::TreeId;
use anser_model::pages::{STEP_BYTES_MAX, STEP_PAGES_MAX, is_page_key};
use anser_model::{Key, KeyspaceId};
use anser_proto::Refusal;
use anser_proto::pin::{PinReply, PinToken};
use anser_proto::replicate::ReplicaReply;
use anser_storage::{BatchStep, BlockRange, FoundState, LookupBatch};
use bytes::Bytes;

/// Maximum number of lookups that wait for blocks.
const LOOKUPS_MAX: usize = 32;
/// Maximum size of a reply without its largest state: one step of pages, and their registers.
const REPLY_BYTES_MAX: usize = 2 * STEP_BYTES_MAX;

/// A request for pages of the requester's partition.
#[derive(Debug)]
pub(super) struct PagesRequest {
    pub requester: Requester,
    pub token: PinToken,
    pub keyspace: KeyspaceId,
}

#[derive(Debug)]
struct Lookup {
    request: PagesRequest,
    batch: LookupBatch,
    /// The block reads in flight.
    reads: BTreeMap<FetchId, BlockRange>,
}

/// The lookups that wait for blocks.
#[derive(Debug, Default)]
pub(super) struct PinnedLookups {
    lookups: Vec<Lookup>,
}

impl PagesRequest {
    fn admit(&self, shard: &Shard) -> Result<(), UnreadablePin> {
        admit_read(shard, self.token, TreeId { partition: self.requester.partition, keyspace: self.keyspace })
    }

    /// The lookup of the keys, which must be one step of the pages of the partition.
    fn batch(&self, shard: &Shard, keys: &[Key]) -> Option<LookupBatch> {
        let ring = shard.assignment.as_ref()?;
        let partition = self.requester.partition;
        let is_page =
            |key: &Key| is_page_key(key.as_bytes()) && ring.partition_of(self.keyspace, key) == partition;
        if keys.len() > STEP_PAGES_MAX || !keys.iter().all(is_page) {
            return None;
        }
        LookupBatch::new(keys.iter().map(|key| ring.store_key(partition, self.keyspace, key)).collect())
    }

    fn reply(&self, shard: &mut Shard, found: Vec<FoundState>, out: &mut Outbox) {
        let lsn = found.iter().filter_map(|found| found.lsn).max();
        // A key that tombstone GC has erased is the same as an absent key.
        let present = |found: FoundState| found.state.filter(|state| *state != shard.empty_state);
        let states: Vec<Option<Bytes>> = found.into_iter().map(present).collect();
        let sizes = || states.iter().flatten().map(Bytes::len);
        if sizes().sum::<usize>() - sizes().max().unwrap_or(0) > REPLY_BYTES_MAX {
            return shard.refuse(&self.requester, Refusal::NotAllowed, out);
        }
        shard.log.return_when_synced(&self.requester, ReplicaReply::Pin(PinReply::States(states)), lsn, out);
    }
}

impl PinnedLookups {
    pub fn on_request(&mut self, shard: &mut Shard, request: PagesRequest, keys: &[Key], out: &mut Outbox) {
        if let Err(unreadable) = request.admit(shard) {
            return unreadable.answer(shard, &request.requester, out);
        }
        match request.batch(shard, keys) {
            None => shard.refuse(&request.requester, Refusal::NotAllowed, out),
            Some(_) if self.lookups.len() >= LOOKUPS_MAX => {
                shard.refuse(&request.requester, Refusal::Busy, out)
            }
            Some(batch) => self.advance(shard, Lookup { request, batch, reads: BTreeMap::new() }, out),
        }
    }

    /// Answers a lookup, or requests the blocks that it lacks.
    fn advance(&mut self, shard: &mut Shard, mut lookup: Lookup, out: &mut Outbox) {
        let PagesRequest { requester, token, .. } = lookup.request;
        if let Err(unreadable) = lookup.request.admit(shard) {
            return unreadable.answer(shard, &requester, out);
        }
        match shard.pins.data(token).map(|data| data.batch(&mut lookup.batch, out)) {
            Some(BatchStep::Done(found)) => lookup.request.reply(shard, found, out),
            Some(BatchStep::Fetch(ranges)) => {
                for range in ranges {
                    let ticket = shard.ids.ticket();
                    out.disk(range.request(ticket));
                    lookup.reads.insert(ticket, range);
                }
                self.lookups.push(lookup);
            }
            Some(BatchStep::Corrupt { .. }) | None => {
                shard.end_pin(token, PinEnd::Corruption, out);
                UnreadablePin::Gone.answer(shard, &requester, out);
            }
        }
    }

    /// The pin for which a block is read with `ticket`.
    pub fn pin_of(&self, ticket: FetchId) -> Option<PinToken> {
        self.lookups
            .iter()
            .find(|lookup| lookup.reads.contains_key(&ticket))
            .map(|lookup| lookup.request.token)
    }

    /// The damage, should the first block that is read with `ticket` be bad. No page is in a value table.
    pub fn damage_of(&self, ticket: FetchId) -> Option<Damage> {
        let block = self.lookups.iter().find_map(|lookup| lookup.reads.get(&ticket))?.first();
        Some(Damage { sstable: block.sstable, part: DamagedPart::Block(block.number) })
    }

    /// Continues the lookup that waited for `blocks`. If there are none, its pin has ended.
    pub fn on_fetched(
        &mut self,
        shard: &mut Shard,
        now: Now,
        ticket: FetchId,
        blocks: Vec<Bytes>,
        out: &mut Outbox,
    ) {
        let waiting = self.lookups.extract_if(.., |lookup| lookup.reads.contains_key(&ticket)).next();
        let Some(mut lookup) = waiting else { return };
        if let Some(range) = lookup.reads.remove(&ticket) {
            lookup.batch.hold(&range, blocks);
        }
        if !lookup.reads.is_empty() {
            self.lookups.push(lookup);
        } else if !lookup.request.requester.has_expired(now) {
            self.advance(shard, lookup, out);
        }
    }

    pub fn abort(&mut self) -> impl Iterator<Item = Requester> + use<> {
        core::mem::take(&mut self.lookups).into_iter().map(|lookup| lookup.request.requester)
    }
}
