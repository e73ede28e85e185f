//! What was lost with a data folder and nobody else has: the hash trees of keyspaces without another replica.
//!
//! Keeps: such a tree answers nothing until an operator has accepted that it is lost, and that is durable; from then on it is an empty one.
//! Deliberately absent: what others have too, which is refilled from them.

use alloc::collections::{BTreeMap, BTreeSet};
use anser_model::merkle::TreeId;
use anser_model::{KeyspaceId, PartitionId};

/// The same, as a cell has them.
pub(crate) type Stored = BTreeSet<(PartitionId, KeyspaceId)>;

/// How it stands with one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// Nobody has accepted it.
    Lost,
    /// It was accepted, which is to be saved.
    Accepted,
    /// That is being saved, by the save of this number.
    Saving(u64),
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Gone(BTreeMap<TreeId, Standing>);

impl Gone {
    /// From the cell, at a start.
    pub fn restored(stored: Stored) -> Gone {
        let lost = |(partition, keyspace)| (TreeId { partition, keyspace }, Standing::Lost);
        Gone(stored.into_iter().map(lost).collect())
    }

    /// These are lost.
    pub fn lose(&mut self, trees: impl Iterator<Item = TreeId>) {
        self.0.extend(trees.map(|tree| (tree, Standing::Lost)));
    }

    /// An operator accepts that these are, as far as they are among them.
    pub fn accept(&mut self, trees: &BTreeSet<TreeId>) {
        for (_, standing) in self.0.iter_mut().filter(|(tree, _)| trees.contains(tree)) {
            if *standing == Standing::Lost {
                *standing = Standing::Accepted;
            }
        }
    }

    /// Keyspaces that there are no more have lost nothing.
    pub fn retain(&mut self, is_listed: impl Fn(KeyspaceId) -> bool) {
        self.0.retain(|tree, _| is_listed(tree.keyspace));
    }

    /// Whether a tree answers nothing.
    pub fn contains(&self, tree: TreeId) -> bool {
        self.0.contains_key(&tree)
    }

    /// Whether something was accepted that no save says yet.
    pub fn is_save_due(&self) -> bool {
        self.0.values().any(|standing| *standing == Standing::Accepted)
    }

    /// A save begins: what the cell is to say.
    pub fn begin_save(&mut self, number: u64) -> Stored {
        for standing in self.0.values_mut().filter(|standing| **standing == Standing::Accepted) {
            *standing = Standing::Saving(number);
        }
        let lost = self.0.iter().filter(|(_, standing)| **standing == Standing::Lost);
        lost.map(|(tree, _)| (tree.partition, tree.keyspace)).collect()
    }

    /// All saves up to this one are done.
    pub fn saved(&mut self, done: u64) {
        self.0.retain(|_, standing| !matches!(*standing, Standing::Saving(save) if save <= done));
    }
}
