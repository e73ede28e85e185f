//! The operations that wait while a snapshot holds their keyspaces.
//!
//! Invariant: the writes to one key leave the queue in the order in which they reached the shard.
//!
//! The queue has its own budget, so that it never makes the shard refuse requests for other keyspaces. If it
//! fills up, the holds are broken. Not a refusal as busy, since that makes proposers step aside.

use crate::config::ShardLimits;
use crate::quorum::operation::KeyOperation;
use crate::shard::Shard;
use alloc::vec::Vec;
use anser_machine::{Outbox, PinEnd, charged_bytes};

/// The queue takes this share (one in n) of the limits on pending requests. Its operations all start at
/// once, and must then fit into those limits beside others.
const PENDING_SHARE: usize = 2;

/// The held operations, oldest first.
#[derive(Debug, Default)]
pub(crate) struct HeldOperations {
    operations: Vec<KeyOperation>,
    bytes: usize,
}

impl HeldOperations {
    /// Whether an operation must wait for a hold.
    pub fn must_wait(shard: &Shard, operation: &KeyOperation) -> bool {
        shard.pins.holds(operation.place.keyspace) && operation.may_write()
    }

    pub fn len(&self) -> usize {
        self.operations.len()
    }

    /// Queues an operation that has just arrived.
    pub fn push(&mut self, shard: &mut Shard, operation: KeyOperation, out: &mut Outbox) {
        self.insert(shard, self.operations.len(), [operation], out);
    }

    /// Takes over the writes among some operations that have waited for a block since before the hold.
    pub fn take_writes(&mut self, shard: &mut Shard, operations: &mut Vec<KeyOperation>, out: &mut Outbox) {
        let writes: Vec<KeyOperation> =
            operations.extract_if(.., |operation| HeldOperations::must_wait(shard, operation)).collect();
        if !writes.is_empty() {
            self.insert(shard, 0, writes, out);
        }
    }

    fn insert(
        &mut self,
        shard: &mut Shard,
        position: usize,
        operations: impl IntoIterator<Item = KeyOperation>,
        out: &mut Outbox,
    ) {
        let ShardLimits { pending_max, pending_bytes_max, .. } = shard.config.limits;
        let bytes_max = pending_bytes_max / PENDING_SHARE;
        let charged = operations.into_iter().inspect(|operation| {
            self.bytes += charged_bytes(operation.payload_bytes(), bytes_max);
        });
        self.operations.splice(position..position, charged);
        if self.operations.len() > pending_max / PENDING_SHARE || self.bytes > bytes_max {
            shard.break_holds(PinEnd::HoldOverflowed, out);
        }
    }

    /// Empties the queue.
    pub fn take(&mut self) -> Vec<KeyOperation> {
        core::mem::take(self).operations
    }
}
