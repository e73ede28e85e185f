//! A sparse set of changes to the leaves of a Merkle tree, such as the contribution of one SSTable.

use super::{DEPTH_MAX, HashSum, coarser_leaf, leaf_of, leaves_at};
use crate::ring::KeyPosition;
use alloc::vec::Vec;

/// The changed leaves of a tree of some depth, in ascending order. A delta can be made coarser, but not
/// finer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MerkleDelta {
    depth: u8,
    leaves: Vec<(u32, HashSum)>,
}

impl MerkleDelta {
    /// An empty delta. The depth is capped at [`DEPTH_MAX`].
    pub fn new(depth: u8) -> MerkleDelta {
        MerkleDelta { depth: depth.min(DEPTH_MAX), leaves: Vec::new() }
    }

    /// Assembles a decoded delta. `None` if the depth is too great, or the leaves are unsorted or out of
    /// range.
    pub fn from_parts(depth: u8, leaves: Vec<(u32, HashSum)>) -> Option<MerkleDelta> {
        let inside = |leaf: u32| usize::try_from(leaf).is_ok_and(|leaf| leaf < leaves_at(depth));
        let last_is_inside = leaves.last().is_none_or(|(leaf, _)| inside(*leaf));
        let in_order = leaves.is_sorted_by(|(a, _), (b, _)| a < b);
        (depth <= DEPTH_MAX && last_is_inside && in_order).then_some(MerkleDelta { depth, leaves })
    }

    /// The depth of the tree that the leaf indices refer to.
    pub fn depth(&self) -> u8 {
        self.depth
    }

    /// The index and change of each changed leaf, in ascending order.
    pub fn leaves(&self) -> &[(u32, HashSum)] {
        &self.leaves
    }

    /// The change of the root.
    pub fn total(&self) -> HashSum {
        self.leaves.iter().map(|(_, tally)| *tally).sum()
    }

    /// Adds the change of one key. Keys must be pushed in ascending order of position.
    pub fn push(&mut self, position: KeyPosition, by: HashSum) {
        self.push_leaf(leaf_of(position, self.depth), by);
    }

    fn push_leaf(&mut self, leaf: u32, by: HashSum) {
        match self.leaves.last_mut() {
            Some((last, tally)) if *last == leaf => *tally += by,
            Some(_) | None => self.leaves.push((leaf, by)),
        }
        // Changes that cancel out are not stored.
        self.leaves.pop_if(|(_, tally)| tally.is_zero());
    }

    /// The same changes for a tree of at most `depth`.
    #[must_use]
    pub fn coarsened(&self, depth: u8) -> MerkleDelta {
        if depth >= self.depth {
            return self.clone();
        }
        let mut coarse = MerkleDelta::new(depth);
        for (leaf, tally) in &self.leaves {
            coarse.push_leaf(coarser_leaf(*leaf, self.depth, depth), *tally);
        }
        coarse
    }

    /// The changes that undo these.
    #[must_use]
    pub fn negated(&self) -> MerkleDelta {
        MerkleDelta {
            depth: self.depth,
            leaves: self.leaves.iter().map(|(leaf, tally)| (*leaf, -*tally)).collect(),
        }
    }

    /// The sum of two deltas, at the smaller of their depths.
    #[must_use]
    pub fn plus(&self, other: &MerkleDelta) -> MerkleDelta {
        let depth = self.depth.min(other.depth);
        let ours = self.coarsened(depth);
        let theirs = other.coarsened(depth);
        let mut sum = MerkleDelta::new(depth);
        let mut ours = ours.leaves.iter().peekable();
        let mut theirs = theirs.leaves.iter().peekable();
        loop {
            let next = match (ours.peek(), theirs.peek()) {
                (Some((a, _)), Some((b, _))) if a <= b => ours.next(),
                (Some(_), None) => ours.next(),
                (_, Some(_)) => theirs.next(),
                (None, None) => return sum,
            };
            if let Some((leaf, tally)) = next {
                sum.push_leaf(*leaf, *tally);
            }
        }
    }
}
