//! Sole replicas that were lost with a data directory, and so cannot be rebuilt.
//!
//! Invariant: such a tree serves nothing until an operator has accepted the loss and that is durable. It then
//! starts empty. If it gains another replica first, it is rebuilt instead.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::merkle::TreeId;
use anser_model::{KeyspaceId, PartitionId};

/// The lost trees, as stored in the slot.
pub(crate) type StoredTrees = BTreeSet<(PartitionId, KeyspaceId)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LossState {
    Lost,
    /// An operator has accepted the loss. No save has started yet.
    Accepted,
    /// The acceptance is being written by the save with this number.
    Saving(u64),
}

/// The lost trees of keyspaces with one replica.
#[derive(Debug, Default)]
pub(crate) struct LostSoleReplicas(BTreeMap<TreeId, LossState>);

impl LostSoleReplicas {
    pub fn restored(stored: StoredTrees) -> LostSoleReplicas {
        let lost = |(partition, keyspace)| (TreeId { partition, keyspace }, LossState::Lost);
        LostSoleReplicas(stored.into_iter().map(lost).collect())
    }

    pub fn lose(&mut self, trees: impl Iterator<Item = TreeId>) {
        self.0.extend(trees.map(|tree| (tree, LossState::Lost)));
    }

    /// Accepts the loss of those of `trees` that are lost.
    pub fn accept(&mut self, trees: &BTreeSet<TreeId>) {
        for (_, state) in self.0.iter_mut().filter(|(tree, _)| trees.contains(tree)) {
            if *state == LossState::Lost {
                *state = LossState::Accepted;
            }
        }
    }

    /// Removes and returns the trees that are no longer sole replicas, or no longer exist.
    pub fn release(&mut self, is_sole: impl Fn(TreeId) -> bool) -> Vec<TreeId> {
        self.0.extract_if(.., |tree, _| !is_sole(*tree)).map(|(tree, _)| tree).collect()
    }

    pub fn contains(&self, tree: TreeId) -> bool {
        self.0.contains_key(&tree)
    }

    pub fn is_save_due(&self) -> bool {
        self.0.values().any(|state| *state == LossState::Accepted)
    }

    /// Starts the save with this number, and returns the trees that it must store as lost.
    pub fn begin_save(&mut self, number: u64) -> StoredTrees {
        for state in self.0.values_mut().filter(|state| **state == LossState::Accepted) {
            *state = LossState::Saving(number);
        }
        let lost = self.0.iter().filter(|(_, state)| **state == LossState::Lost);
        lost.map(|(tree, _)| (tree.partition, tree.keyspace)).collect()
    }

    /// All saves up to number `done` are durable.
    pub fn saved(&mut self, done: u64) {
        self.0.retain(|_, state| !matches!(*state, LossState::Saving(save) if save <= done));
    }
}
