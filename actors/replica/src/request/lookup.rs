//! Looks up the state of an admitted operation's key, and executes the operation on it.
//!
//! A state in a memtable or in the block cache is at hand. Otherwise the operation waits while the disk reads
//! a block. If the state is in a value table, the operation is first attempted on its head.

use super::{ShardRequests, apply};
use crate::damage::holes::on_corruption;
use crate::quorum::admission;
use crate::quorum::operation::{KeyAction, KeyOperation, OperationError};
use crate::shard::{Shard, ShardNotice, StoredState};
use alloc::vec::Vec;
use anser_machine::{Count, Now, Outbox};
use anser_model::ring::KeyPosition;
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Body, Envelope, Refusal};
use anser_storage::{Lookup, PendingLookup, StoreKey, Stored};
use bytes::Bytes;

/// The outcome of one step of a key lookup.
enum LookupStep {
    /// The entry of the key. If it is a head, the search continues to the complete state.
    Found(StoredState, Option<PendingLookup>),
    NeedsBlock(PendingLookup),
    /// An SSTable was corrupt. If the loss was recorded, a new lookup avoids the damage.
    Corrupt {
        is_recorded: bool,
    },
}

impl LookupStep {
    fn new(shard: &mut Shard, lookup: Lookup, out: &mut Outbox) -> LookupStep {
        let stored = match lookup {
            Lookup::Memory { state, lsn, fingerprint } => StoredState {
                entry: Some(Stored::State(state)),
                lsn: Some(lsn),
                fingerprint: Some(fingerprint),
            },
            Lookup::Table { state } => StoredState::flushed(Stored::State(state)),
            Lookup::Absent => StoredState::default(),
            Lookup::Fetch(search) => {
                // A head is a state whose values are in a value table. Many operations need no more, such as
                // a digest read or an overwrite, and so save the second read.
                let Some(head) = search.head().cloned() else { return LookupStep::NeedsBlock(search) };
                return LookupStep::Found(StoredState::flushed(Stored::Head(head)), Some(search));
            }
            Lookup::Corrupt(damage) => {
                return LookupStep::Corrupt { is_recorded: on_corruption(shard, &[damage], out) };
            }
        };
        LookupStep::Found(stored, None)
    }
}

/// The outcome of an attempt to execute an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
enum Execution {
    /// The operation was applied or refused.
    Finished,
    /// Nothing happened, since the head does not suffice.
    NeedsValues,
}

/// Warms the CPU cache for the key lookups of a batch of messages.
pub(crate) fn prefetch(shard: &Shard, messages: &[Envelope]) {
    let Some(ring) = &shard.assignment else { return };
    let mut words = Vec::with_capacity(messages.len());
    for message in messages {
        if let Body::Replicate(
            ReplicaRequest::ReadState { place, key, .. }
            | ReplicaRequest::StoreState { place, key, .. }
            | ReplicaRequest::MintRemote { place, key, .. }
            | ReplicaRequest::MintVersion { place, key, .. },
        ) = &message.body
        {
            words.push(ring.first_word(place.keyspace, key));
        } else if let Body::Replicate(ReplicaRequest::Register(request)) = &message.body {
            words.push(ring.first_word(request.place.keyspace, &request.key));
        }
    }
    shard.engine.prefetch(&words);
}

impl ShardRequests {
    /// Executes an operation now, or queues it until its key has been read from disk.
    pub(super) fn look_up(
        &mut self,
        shard: &mut Shard,
        now: Now,
        operation: KeyOperation,
        position: KeyPosition,
        out: &mut Outbox,
    ) {
        let key =
            StoreKey::new(operation.place.partition, operation.place.keyspace, position, &operation.key);
        // Earlier operations on this key wait for a block. A write that overtook them would make the state in
        // that block outdated, so this operation queues behind them.
        if self.fetches.is_pending(&key) {
            self.fetches.enqueue(shard, key, operation, out);
            return;
        }
        let lookup = shard.engine.lookup(&key, out);
        let search = match LookupStep::new(shard, lookup, out) {
            LookupStep::Found(mut stored, rest) => {
                match self.execute(shard, now, &operation, &key, &mut stored, out) {
                    Execution::Finished => return,
                    Execution::NeedsValues => rest,
                }
            }
            LookupStep::NeedsBlock(search) => Some(search),
            // The key may now lie in a hole, so admission must decide again.
            LookupStep::Corrupt { is_recorded: true } => return self.submit(shard, now, operation, out),
            LookupStep::Corrupt { is_recorded: false } => {
                return shard.refuse(&operation.requester, Refusal::DiskFailed, out);
            }
        };
        // The queue refuses the operation if too many are pending. The block is then not needed.
        if let Some(search) = search
            && self.fetches.enqueue(shard, key, operation, out)
        {
            self.fetches.read_block(shard, search, out);
        }
    }

    /// Continues a lookup with the block that the disk has read, and executes the key's queued operations.
    pub(super) fn resume_lookup(
        &mut self,
        shard: &mut Shard,
        now: Now,
        search: PendingLookup,
        blocks: Vec<Bytes>,
        out: &mut Outbox,
    ) {
        let key = search.key().clone();
        let mut lookup = match blocks.into_iter().next() {
            Some(block) if self.fetches.has_write(&key) => shard.engine.resume_for_write(search, block, out),
            Some(block) => shard.engine.resume(search, block, out),
            // The block was compacted away, or is now part of a hole. The search starts over.
            None => shard.engine.again(&search, out),
        };
        let (mut stored, rest) = loop {
            lookup = match LookupStep::new(shard, lookup, out) {
                LookupStep::Found(stored, rest) => break (stored, rest),
                LookupStep::NeedsBlock(search) => return self.fetches.read_block(shard, search, out),
                // Each repetition avoids one more of the key's few blocks.
                LookupStep::Corrupt { is_recorded: true } => shard.engine.lookup(&key, out),
                LookupStep::Corrupt { is_recorded: false } => return self.fetches.fail(shard, &key, out),
            };
        };
        let mut operations = self.fetches.dequeue(shard, &key);
        // A hold may have begun during the read, and its keyspace must not change.
        self.held.take_writes(shard, &mut operations, out);
        // The ring may have changed too, or a hole opened. Each operation that is still admitted updates
        // `stored`, so the next one builds on its result without another lookup.
        let finishes = |operation: &KeyOperation| {
            self.admit(shard, now, operation, out).is_none()
                || self.execute(shard, now, operation, &key, &mut stored, out) == Execution::Finished
        };
        // The operations behind one that needs the values wait with it, which keeps their order.
        let waiting: Vec<KeyOperation> = operations.into_iter().skip_while(finishes).collect();
        if let Some(search) = rest
            && !waiting.is_empty()
        {
            self.fetches.requeue(shard, key, waiting);
            self.fetches.read_block(shard, search, out);
        }
    }

    /// Returns the key's position if an operation may run now, and refuses it if not. Repeated after a wait,
    /// since the ring may change.
    pub(super) fn admit(
        &self,
        shard: &Shard,
        now: Now,
        operation: &KeyOperation,
        out: &mut Outbox,
    ) -> Option<KeyPosition> {
        if operation.requester.has_expired(now) {
            return None;
        }
        admission::admit_operation(shard, &self.hints, operation)
            .and_then(|position| admission::admit_adoption(&self.peer_reads, operation).map(|()| position))
            .inspect_err(|refusal| shard.refuse(&operation.requester, *refusal, out))
            .ok()
    }

    /// Executes an admitted operation, and updates `stored` to the resulting state.
    fn execute(
        &mut self,
        shard: &mut Shard,
        now: Now,
        operation: &KeyOperation,
        key: &StoreKey,
        stored: &mut StoredState,
        out: &mut Outbox,
    ) -> Execution {
        let KeyOperation { requester, action, .. } = operation;
        let old_lsn = stored.lsn;
        let is_head = matches!(stored.entry, Some(Stored::Head(_)));
        let result = apply(operation, shard, now, key, stored, out);
        // A new log position means that the operation has changed the key.
        if let Some(lsn) = stored.lsn
            && stored.lsn != old_lsn
        {
            let tree = operation.tree();
            if shard.assignment.as_ref().is_some_and(|ring| ring.is_hinted(tree.keyspace, tree.partition)) {
                // A handoff that began before this write may have missed it, and must not drop the tree.
                self.hints.on_write(tree, lsn, matches!(action, KeyAction::Mint(_) | KeyAction::Update(_)));
            }
            if requester.from == requester.to {
                // A transfer merges by requests to its own shard, and counts the keys that were stale.
                shard.notify(ShardNotice::KeyRepaired(requester.op));
            }
        }
        match result {
            Ok(()) if is_head => out.count(Count::ValueReadAvoided),
            Ok(()) => {}
            Err(OperationError::NeedsValues) => return Execution::NeedsValues,
            Err(OperationError::Refused(refusal)) => requester.refuse(refusal, requester.ring_version, out),
            Err(OperationError::CorruptState) => {
                // A state with a log position is in a memtable. A hole can hide only a part of an SSTable.
                if stored.lsn.is_some() {
                    shard.stop(Refusal::DiskFailed, out);
                } else if let Some(damage) = shard.engine.damage_at(key) {
                    let _ = on_corruption(shard, &[damage], out);
                }
                shard.refuse(requester, Refusal::DiskFailed, out);
            }
            Err(OperationError::DuplicateInstance) => {
                // The shard has met one of its dots that it never minted. Further mints could repeat a dot.
                shard.stop(Refusal::NotServing, out);
                shard.refuse(requester, Refusal::NotServing, out);
            }
        }
        Execution::Finished
    }
}
