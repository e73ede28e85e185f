//! The hashes of Merkle tree nodes, as diffs compare them.
//!
//! Invariant (I-143): a node that overlaps a hole matches no other. Its sum still includes the lost keys, so
//! a diff would skip them as present.

use super::Shard;
use crate::span;
use alloc::vec::Vec;
use anser_model::merkle::{FAN_OUT, MerkleTree, TreeId, short};

/// The hash of a node whose keys are not known to match it.
pub(crate) const UNKNOWN_HASH: u64 = u64::MAX;

impl Shard {
    /// The hashes of the children of a node; none if it is a leaf. The children in an empty tree are zero.
    pub fn child_hashes(&self, tree: TreeId, level: u8, node: u32) -> Vec<u64> {
        let mut hashes: Vec<u64> = match self.merkle_tree(tree) {
            None => alloc::vec![0; FAN_OUT],
            Some(local) => {
                local.children(level, node).into_iter().map(|(_, child)| short(child.hash)).collect()
            }
        };
        if !self.status.holes.is_empty() {
            for (hash, child) in hashes.iter_mut().zip(children_of(node)) {
                let keys = span::of_positions(tree, MerkleTree::positions(level.saturating_add(1), child));
                if self.status.holes.distorts_hash_of(&keys) {
                    *hash = UNKNOWN_HASH;
                }
            }
        }
        hashes
    }
}

/// The indices of a node's children on the next level.
pub(crate) fn children_of(node: u32) -> impl Iterator<Item = u32> {
    (0..).take(FAN_OUT).map(move |child| node << FAN_OUT.trailing_zeros() | child)
}
