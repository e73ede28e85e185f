//! Dropping Merkle trees with all their data: removes it from the memtable, and hides it in SSTables.
//!
//! Invariant: once a drop is requested, no earlier data of its trees is visible, even if flushes or
//! compactions were in flight. The disk replies in the order of its manifest changes, so SSTables reported
//! before the drop's reply predate the drop. For later ones, the disk lists the dropped trees.
//!
//! Deliberately absent: refusing writes between request and reply, which is the caller's duty.

use super::{DropSet, Engine};
use crate::merkle_deltas::tree_of;
use crate::store_key::partitions_of;
use alloc::vec::Vec;
use anser_machine::{DiskRequest, Lsn, PartitionGroup};
use anser_model::merkle::TreeId;
use anser_model::{KeyspaceId, PartitionId};

/// After this many drops a memtable is flushed regardless of its size. That releases the log records of the
/// dropped keys, and with them the drop markers.
pub(super) const DROPS_MAX: usize = 256;

/// Whether a key belongs to one of the dropped trees.
pub(super) fn is_dropped(dropped: &[DropSet], key: &[u8]) -> bool {
    !dropped.is_empty()
        && tree_of(key).is_some_and(|(tree, _)| dropped.iter().any(|trees| trees.contains(&tree)))
}

/// The dropped trees that belong to a partition group.
pub(super) fn trees_in<'a>(dropped: impl Iterator<Item = &'a DropSet>, group: PartitionGroup) -> Vec<TreeId> {
    let first = |partition: PartitionId| TreeId { partition, keyspace: KeyspaceId(0) };
    let last = |partition: PartitionId| TreeId { partition, keyspace: KeyspaceId(u32::MAX) };
    let ends = partitions_of(group).next().zip(partitions_of(group).last());
    let Some((from, to)) = ends.map(|(from, to)| (first(from), last(to))) else { return Vec::new() };
    dropped.flat_map(|trees| trees.range(from..=to)).copied().collect()
}

impl Engine {
    /// The trees that have data, according to SSTables and memtables. A tree whose keys have no live version
    /// may be omitted, since reads return none of them.
    pub fn trees(&self) -> impl Iterator<Item = TreeId> + '_ {
        self.trees.ids()
    }

    /// Drops the trees, and returns the disk request that makes the drop durable. `through` is the last LSN.
    /// The caller must not insert into these trees until [`Engine::trees_dropped`].
    #[must_use]
    pub fn drop_trees(&mut self, trees: DropSet, through: Lsn) -> DiskRequest {
        self.generation += 1;
        self.active.drop_trees(&trees);
        self.flushing.iter_mut().for_each(|flushing| flushing.dropped.push(trees.clone()));
        self.tables.drop_trees(|group| trees_in(core::iter::once(&trees), group));
        self.trees.remove(&trees);
        self.feeds.on_dropped(&trees);
        self.dropping.push_back(trees.clone());
        DiskRequest::DropTrees { trees, through, is_log_done: self.active.is_empty() }
    }

    /// Records that the oldest drop in flight is durable.
    pub fn trees_dropped(&mut self) {
        self.dropping.pop_front();
    }
}
