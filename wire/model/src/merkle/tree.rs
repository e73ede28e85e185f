//! The Merkle tree over one replica's keys in one partition and keyspace.

use super::{DEPTH_MAX, FAN_OUT, FAN_OUT_BITS, HashSum, MerkleDelta, coarser_leaf, leaf_of, leaves_at};
use crate::ring::KeyPosition;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

/// A Merkle tree. Only the leaves and the root are stored; inner nodes are summed on demand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MerkleTree {
    depth: u8,
    leaves: Vec<HashSum>,
    root: HashSum,
}

impl MerkleTree {
    /// An empty tree. The depth is capped at [`DEPTH_MAX`].
    pub fn new(depth: u8) -> MerkleTree {
        let depth = depth.min(DEPTH_MAX);
        MerkleTree {
            depth,
            leaves: alloc::vec![HashSum::default(); leaves_at(depth)],
            root: HashSum::default(),
        }
    }

    /// The level of the leaves. The root is at level 0.
    pub fn depth(&self) -> u8 {
        self.depth
    }

    /// The sum over all keys. Equal key sets have equal roots at any depth.
    pub fn root(&self) -> HashSum {
        self.root
    }

    /// The leaves, in order of key position.
    pub fn leaves(&self) -> &[HashSum] {
        &self.leaves
    }

    /// The memory used, in bytes.
    pub fn bytes(&self) -> usize {
        size_of::<MerkleTree>() + self.leaves.len() * size_of::<HashSum>()
    }

    /// The node at `index` among the `16^level` nodes of a level. Zero for a node outside the tree.
    pub fn node(&self, level: u8, index: u32) -> HashSum {
        let Some(below) = self.depth.checked_sub(level) else { return HashSum::default() };
        let width = leaves_at(below);
        let from = usize::try_from(index).ok().and_then(|index| index.checked_mul(width));
        let range = from.and_then(|from| Some(from..from.checked_add(width)?));
        let leaves = range.and_then(|range| self.leaves.get(range));
        leaves.unwrap_or_default().iter().copied().sum()
    }

    /// The children of a node, with their indices on the next level. Empty for a leaf.
    pub fn children(&self, level: u8, index: u32) -> Vec<(u32, HashSum)> {
        if level >= self.depth {
            return Vec::new();
        }
        let first = index << FAN_OUT_BITS;
        (first..).take(FAN_OUT).map(|child| (child, self.node(level + 1, child))).collect()
    }

    /// Applies the change of the key at this position.
    pub fn change(&mut self, position: KeyPosition, by: HashSum) {
        self.change_leaf(leaf_of(position, self.depth), by);
    }

    fn change_leaf(&mut self, leaf: u32, by: HashSum) {
        if let Some(tally) = usize::try_from(leaf).ok().and_then(|leaf| self.leaves.get_mut(leaf)) {
            *tally += by;
            self.root += by;
        }
    }

    /// Applies a delta. Returns `false` and changes nothing if the delta is coarser than the tree.
    pub fn apply(&mut self, delta: &MerkleDelta) -> bool {
        if delta.depth() < self.depth {
            return false;
        }
        for (leaf, by) in delta.leaves() {
            self.change_leaf(coarser_leaf(*leaf, delta.depth(), self.depth), *by);
        }
        true
    }

    /// The leaves in which two trees differ, at the smaller of their depths. Descends level by level, as two
    /// replicas do.
    pub fn diff(&self, other: &MerkleTree) -> Vec<u32> {
        let depth = self.depth.min(other.depth);
        let mut differing = alloc::vec![0];
        if self.root == other.root {
            return Vec::new();
        }
        for level in 1..=depth {
            let children = differing.iter().flat_map(|index| {
                let first = index << FAN_OUT_BITS;
                (first..).take(FAN_OUT)
            });
            differing =
                children.filter(|index| self.node(level, *index) != other.node(level, *index)).collect();
        }
        differing
    }

    /// The key positions that a leaf covers in a tree of this depth.
    pub fn positions(depth: u8, leaf: u32) -> RangeInclusive<KeyPosition> {
        let bits = u32::BITS - FAN_OUT_BITS * u32::from(depth.min(DEPTH_MAX));
        let from = leaf.checked_shl(bits).unwrap_or(0);
        KeyPosition(from)..=KeyPosition(from | u32::MAX.checked_shr(u32::BITS - bits).unwrap_or(0))
    }
}
