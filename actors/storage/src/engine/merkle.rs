//! A shard's in-memory Merkle trees, maintained as the sum of the deltas of its SSTables and memtables.
//!
//! A tree's depth follows its key count, but is limited by its SSTables, because a delta can be coarsened but
//! not refined. SSTable deltas that are finer than the tree stay in memory until the tree reaches their
//! depth; the rest are discarded once applied.
//!
//! Invariant: each tree always matches the results of lookups. Deliberately absent: building a tree by
//! reading an SSTable's keys.

use super::tables::Tables;
use super::{Engine, PendingFlush};
use crate::merkle_deltas::{count, keys_at, prefix_of, tree_of};
use crate::store_key::{StoreKey, group_of};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{Depths, MemtableEntry, MemtableKey, MemtableMap, PartitionGroup, Superseded};
use anser_model::merkle::{Fingerprint, HashSum, MerkleTree, TreeId, depth_for};
use anser_model::{KeyspaceId, PartitionId};
use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

/// A Merkle tree with its growth threshold.
#[derive(Debug)]
struct GrowingTree {
    tree: MerkleTree,
    /// Above this number of keys, the engine tries to deepen the tree.
    keys_max: i64,
}

impl GrowingTree {
    fn new(depth: u8) -> GrowingTree {
        GrowingTree { tree: MerkleTree::new(depth), keys_max: keys_at(depth) }
    }
}

/// A shard's Merkle trees, one per partition and keyspace.
#[derive(Debug, Default)]
pub(super) struct MerkleTrees {
    /// Every write searches it. The IDs are the cluster's own, so a fixed seed is safe.
    trees: HashMap<TreeId, GrowingTree, FixedState>,
}

impl MerkleTrees {
    /// Replaces a key's fingerprint. Returns the key's tree if that has passed its growth threshold.
    fn change(&mut self, key: &[u8], old: Fingerprint, new: Fingerprint) -> Option<TreeId> {
        let (id, within) = tree_of(key)?;
        let growing = self.trees.entry(id).or_insert_with(|| GrowingTree::new(0));
        growing.tree.change(within, HashSum::change(old, new));
        (growing.tree.root().keys > growing.keys_max).then_some(id)
    }

    /// The depth that suits each tree's key count.
    pub fn depths(&self) -> Depths {
        let depth = |growing: &GrowingTree| depth_for(count(growing.tree.root().keys));
        self.trees.iter().map(|(id, growing)| (*id, depth(growing))).collect()
    }

    /// The current depth of a tree, if it exists.
    pub fn depth(&self, id: TreeId) -> Option<u8> {
        self.trees.get(&id).map(|growing| growing.tree.depth())
    }

    /// The growth threshold of a tree, if it exists.
    #[cfg(test)]
    pub fn keys_max(&self, id: TreeId) -> Option<i64> {
        self.trees.get(&id).map(|growing| growing.keys_max)
    }

    /// The IDs of all trees, in order.
    pub fn ids(&self) -> impl Iterator<Item = TreeId> + use<> {
        let mut ids: Vec<TreeId> = self.trees.keys().copied().collect();
        ids.sort_unstable();
        ids.into_iter()
    }

    /// Removes the given trees.
    pub fn remove(&mut self, trees: &BTreeSet<TreeId>) {
        trees.iter().for_each(|tree| drop(self.trees.remove(tree)));
    }

    /// The trees of a partition group, in any order.
    fn of(&self, group: PartitionGroup) -> Vec<TreeId> {
        self.trees.keys().copied().filter(|id| group_of(id.partition) == group).collect()
    }

    fn bytes(&self) -> usize {
        self.trees.values().map(|growing| growing.tree.bytes()).sum()
    }
}

/// The memtable entries whose keys start with `prefix`.
fn with_prefix<'a>(
    entries: &'a MemtableMap,
    prefix: &'a [u8],
) -> impl Iterator<Item = (&'a Bytes, &'a MemtableEntry)> {
    let from = MemtableKey::from(Bytes::copy_from_slice(prefix));
    let entries = entries.range(&from).map(|(key, stored)| (key.as_bytes(), stored));
    entries.take_while(move |(key, _)| key.starts_with(prefix))
}

impl Engine {
    /// The Merkle tree of a keyspace in a partition, including writes that are not yet durable. `None` if the
    /// tree has had no keys since startup.
    pub fn leaves(&self, partition: PartitionId, keyspace: KeyspaceId) -> Option<&MerkleTree> {
        self.trees.trees.get(&TreeId { partition, keyspace }).map(|growing| &growing.tree)
    }

    /// The memory used by Merkle trees and retained SSTable deltas.
    pub fn tree_bytes(&self) -> usize {
        self.trees.bytes() + self.tables.leaf_bytes()
    }

    /// Replaces a key's fingerprint in its tree, and deepens the tree if it has outgrown its depth.
    pub(super) fn update_tree(&mut self, key: &StoreKey, old: Fingerprint, new: Fingerprint) {
        if let Some(outgrown) = self.trees.change(key.as_bytes(), old, new) {
            self.deepen(outgrown);
            self.tables.discard_deltas(group_of(outgrown.partition), &self.trees);
        }
    }

    /// The state that a replayed record supersedes: the one in a memtable, or else the SSTable state that the
    /// record describes.
    ///
    /// If the group has no SSTables, they were wiped after the record was written. A wipe therefore needs no
    /// marker in the manifest, which only one particular flush could clear.
    pub(super) fn superseded(&self, key: &StoreKey, remembered: Superseded) -> Superseded {
        match self.stored(key) {
            Some(stored) => Superseded::of(&stored.state, stored.fingerprint),
            None if self.tables.of(key.as_bytes()).is_empty() => Superseded::NOTHING,
            None => remembered,
        }
    }

    /// Builds the trees of a group whose SSTables were just loaded, and so still have all their deltas.
    pub(super) fn build_trees(&mut self, group: PartitionGroup) {
        for id in self.tables.trees_of(group).into_iter().chain(self.trees.of(group)).collect::<BTreeSet<_>>()
        {
            self.trees.trees.insert(id, GrowingTree::new(0));
            self.rebuild(id, 0);
        }
    }

    /// Deepens the trees of groups that received SSTables, if possible.
    pub(super) fn on_tables_added(&mut self, groups: &BTreeSet<PartitionGroup>) {
        for group in groups {
            for id in self.trees.of(*group) {
                self.deepen(id);
            }
            self.tables.discard_deltas(*group, &self.trees);
        }
    }

    /// Deepens a tree as far as its key count requires and its SSTables allow.
    fn deepen(&mut self, id: TreeId) {
        let Some(growing) = self.trees.trees.get_mut(&id) else { return };
        let wanted = depth_for(count(growing.tree.root().keys));
        let depth = wanted.min(self.tables.depth_of(id));
        // If the SSTables limit the depth, do not try again until they change.
        growing.keys_max = if depth < wanted { i64::MAX } else { keys_at(depth) };
        if depth > growing.tree.depth() {
            self.rebuild(id, depth);
        }
    }

    /// Recomputes a tree from the deltas, at a depth that all its SSTables support.
    fn rebuild(&mut self, id: TreeId, depth: u8) {
        let mut tree = MerkleTree::new(depth);
        self.tables.add_to(id, &mut tree);
        let prefix = prefix_of(id);
        let is_dropped = |flushing: &PendingFlush| flushing.dropped.iter().any(|trees| trees.contains(&id));
        let frozen = self.flushing.iter().filter(|flushing| !is_dropped(flushing));
        let memtables = frozen.map(|flushing| &flushing.frozen.entries).chain([self.active.entries()]);
        for (key, stored) in memtables.flat_map(|entries| with_prefix(entries, &prefix)) {
            if let Some((_, within)) = tree_of(key) {
                tree.change(within, stored.change());
            }
        }
        if let Some(growing) = self.trees.trees.get_mut(&id) {
            growing.tree = tree;
        }
    }

    /// The newest memtable entry of a key.
    pub(super) fn stored(&self, key: &StoreKey) -> Option<&MemtableEntry> {
        let frozen = || self.flushing.iter().rev().find_map(|flushing: &PendingFlush| flushing.get(key));
        self.active.get(key).or_else(frozen)
    }
}

impl Tables {
    /// Discards the deltas of a group's SSTables that are no finer than their trees.
    fn discard_deltas(&mut self, group: PartitionGroup, trees: &MerkleTrees) {
        for open in self.in_group_mut(group) {
            open.deltas.retain(|id, delta| trees.depth(id).is_none_or(|depth| delta.depth() > depth));
        }
    }
}
