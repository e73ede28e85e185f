//! Operations that wait while their key is read from an SSTable.
//!
//! Invariant: all operations on such a key queue behind the read, in order. The state that the read returns
//! is therefore still current when it arrives.

use super::operation::KeyOperation;
use crate::requester::Requester;
use crate::shard::Shard;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{Damage, FetchId, Outbox};
use anser_proto::Refusal;
use anser_storage::{PendingLookup, StoreKey};

/// The lookups in flight, and the operations queued behind each.
#[derive(Default)]
pub(crate) struct Fetches {
    searches: BTreeMap<FetchId, PendingLookup>,
    queues: BTreeMap<StoreKey, Vec<KeyOperation>>,
}

impl Fetches {
    pub fn is_pending(&self, key: &StoreKey) -> bool {
        !self.queues.is_empty() && self.queues.contains_key(key)
    }

    /// Whether an operation that may change the key is queued.
    pub fn has_write(&self, key: &StoreKey) -> bool {
        self.queues.get(key).is_some_and(|queue| queue.iter().any(KeyOperation::may_write))
    }

    /// Queues an operation. Refuses it and returns `false` if too many requests are pending.
    pub fn enqueue(
        &mut self,
        shard: &mut Shard,
        key: StoreKey,
        operation: KeyOperation,
        out: &mut Outbox,
    ) -> bool {
        if !shard.log.budget.admits(operation.payload_bytes()) {
            shard.refuse(&operation.requester, Refusal::Busy, out);
            return false;
        }
        shard.log.budget.acquire(operation.payload_bytes());
        self.queues.entry(key).or_default().push(operation);
        true
    }

    /// Queues dequeued operations again, since the first of them needs another block.
    pub fn requeue(&mut self, shard: &mut Shard, key: StoreKey, operations: Vec<KeyOperation>) {
        operations.iter().for_each(|operation| shard.log.budget.acquire(operation.payload_bytes()));
        self.queues.insert(key, operations);
    }

    /// Requests the next block that a lookup needs.
    pub fn read_block(&mut self, shard: &mut Shard, search: PendingLookup, out: &mut Outbox) {
        let ticket = shard.ids.ticket();
        out.disk(search.request(ticket));
        self.searches.insert(ticket, search);
    }

    pub fn damage_of(&self, ticket: FetchId) -> Option<Damage> {
        self.searches.get(&ticket).map(PendingLookup::damage)
    }

    pub fn take_search(&mut self, ticket: FetchId) -> Option<PendingLookup> {
        self.searches.remove(&ticket)
    }

    /// Removes the operations queued for a key, oldest first.
    pub fn dequeue(&mut self, shard: &mut Shard, key: &StoreKey) -> Vec<KeyOperation> {
        let operations = self.queues.remove(key).unwrap_or_default();
        operations.iter().for_each(|operation| shard.log.budget.release(operation.payload_bytes()));
        operations
    }

    /// Refuses the operations queued for a key that cannot be read.
    pub fn fail(&mut self, shard: &mut Shard, key: &StoreKey, out: &mut Outbox) {
        for operation in self.dequeue(shard, key) {
            shard.refuse(&operation.requester, Refusal::DiskFailed, out);
        }
    }

    pub fn abort(&mut self, shard: &mut Shard) -> impl Iterator<Item = Requester> + use<> {
        let queues = core::mem::take(self).queues;
        queues.values().flatten().for_each(|operation| shard.log.budget.release(operation.payload_bytes()));
        queues.into_values().flatten().map(|operation| operation.requester)
    }
}
