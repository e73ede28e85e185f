//! Writer IDs, under which a shard updates merged types. There is one per partition, and it survives
//! restarts, so that a counter does not gain a share at every start.
//!
//! A state that has seen a writer's newest timestamp removes all of that writer's cells that it lacks. An ID
//! may therefore be reused only while the shard still has everything that it sent out under that ID.
//!
//! Invariant (I-45): a state with cells leaves the shard only once it is durable there.
//!
//! Invariant (I-42): an ID is discarded before any data of its partition is dropped or lost, and the save
//! that records this precedes the drop on disk.
//!
//! Erasure by tombstone GC keeps the ID: it removes only keys without live cells, and only up to the durable
//! GC floor, which every later timestamp exceeds.

use alloc::collections::BTreeMap;
use anser_model::{DotAuthor, PartitionId};

/// The IDs, as stored in the slot.
pub(super) type StoredWriters = BTreeMap<PartitionId, u64>;

/// The IDs of the partitions in which this shard has written cells.
#[derive(Debug, Default)]
pub(crate) struct Writers {
    ids: StoredWriters,
    /// The number of IDs that this actor generation has added.
    added: u64,
    has_unsaved_change: bool,
}

impl Writers {
    pub(super) fn restored(ids: StoredWriters) -> Writers {
        Writers { ids, ..Writers::default() }
    }

    pub fn get(&self, partition: PartitionId) -> Option<u64> {
        self.ids.get(&partition).copied()
    }

    /// The partition's ID, or else a new one, which must be [kept](Writers::keep) if a state comes to contain
    /// it. A new ID is as random as the instance ID of `author`.
    pub fn get_or_new(&self, partition: PartitionId, author: DotAuthor) -> u64 {
        self.get(partition).unwrap_or_else(|| {
            let unique = u128::from(author.life.0) << u64::BITS | u128::from(self.added);
            let input = [author.node.0, unique.to_le_bytes()];
            xxhash_rust::xxh3::xxh3_64_with_seed(input.as_flattened(), partition.0.into())
        })
    }

    /// Records an ID from [`Writers::get_or_new`] as the partition's.
    pub fn keep(&mut self, partition: PartitionId, id: u64) {
        if self.ids.insert(partition, id).is_none() {
            self.added += 1;
            self.has_unsaved_change = true;
        }
    }

    pub fn discard(&mut self, partition: PartitionId) {
        self.has_unsaved_change |= self.ids.remove(&partition).is_some();
    }

    pub fn discard_all(&mut self) {
        self.has_unsaved_change |= !core::mem::take(&mut self.ids).is_empty();
    }

    /// Whether the IDs differ from those in the last save that was started.
    pub(super) fn has_unsaved_change(&self) -> bool {
        self.has_unsaved_change
    }

    pub(super) fn begin_save(&mut self) -> StoredWriters {
        self.has_unsaved_change = false;
        self.ids.clone()
    }
}
