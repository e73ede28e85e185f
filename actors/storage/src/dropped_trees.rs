//! The set of Merkle trees that were dropped after an SSTable was written, and whose keys it must hide.
//!
//! Invariant: every reader of an SSTable consults this set, so dropped data is never visible while it is
//! still stored. An empty set costs one comparison.

use crate::merkle_deltas::{end_of_tree, tree_of};
use crate::store_key::{bit_of, partitions_of};
use alloc::vec::Vec;
use anser_machine::{GroupTrees, PartitionGroup};
use anser_model::merkle::TreeId;

/// The dropped trees of one SSTable, all in its partition group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DroppedTrees(GroupTrees);

impl DroppedTrees {
    pub fn of(trees: GroupTrees) -> DroppedTrees {
        DroppedTrees(trees)
    }

    /// Adds a tree of the same group.
    pub fn add(&mut self, tree: TreeId) {
        *self.0.entry(tree.keyspace).or_default() |= bit_of(tree.partition);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of keyspaces with a dropped tree.
    pub fn keyspaces(&self) -> usize {
        self.0.len()
    }

    /// Whether a tree was dropped.
    pub fn has(&self, tree: TreeId) -> bool {
        self.0.get(&tree.keyspace).is_some_and(|bits| bits & bit_of(tree.partition) != 0)
    }

    /// Whether a key belongs to a dropped tree.
    pub fn hides(&self, key: &[u8]) -> bool {
        !self.0.is_empty() && tree_of(key).is_some_and(|(tree, _)| self.has(tree))
    }

    /// If a key belongs to a dropped tree, the exclusive upper bound of that tree's keys.
    pub fn end_of(&self, key: &[u8]) -> Option<Vec<u8>> {
        let (tree, _) = if self.0.is_empty() { None } else { tree_of(key) }?;
        self.has(tree).then(|| end_of_tree(tree))
    }

    /// Iterates over the trees, which belong to `group`.
    pub fn iter(&self, group: PartitionGroup) -> impl Iterator<Item = TreeId> + '_ {
        self.0.iter().flat_map(move |(keyspace, bits)| {
            let dropped = partitions_of(group).filter(move |partition| bits & bit_of(*partition) != 0);
            dropped.map(|partition| TreeId { partition, keyspace: *keyspace })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::{KeyspaceId, PartitionId};

    fn tree(partition: u16, keyspace: u32) -> TreeId {
        TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(keyspace) }
    }

    #[test]
    fn dropped_tree_hides_its_keys_but_not_its_neighbours() {
        let mut hidden = DroppedTrees::default();
        let key = b"\x00\x11\x00\x00\x00\xff\x03\x04\x05\x06k";
        assert!(!hidden.hides(key));
        [tree(17, 255), tree(31, 255), tree(16, 3)].into_iter().for_each(|tree| hidden.add(tree));
        assert!(hidden.hides(key) && !hidden.hides(&key[..9]), "a truncated key is not hidden");
        assert_eq!(hidden.end_of(key).as_deref(), Some(&b"\x00\x11\x00\x00\x01\x00"[..]));
        assert_eq!(hidden.end_of(b"\x00\x10\x00\x00\x00\xff\x03\x04\x05\x06k"), None, "a neighbour");
        assert_eq!(hidden.iter(1).collect::<Vec<_>>(), [tree(16, 3), tree(17, 255), tree(31, 255)]);
        assert_eq!(hidden.keyspaces(), 2);
    }
}
