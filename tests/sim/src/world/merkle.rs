//! Compares the replicas' Merkle trees with the oracle's model of their data.

use super::World;
use crate::actor::Actor;
use crate::invariants::merkle_trees_match_data::{check, check_roots};
use crate::node::{SHARDS, replica_actor};
use crate::oracle::{DirectoryState, KeyHistory};
use crate::recorder::checks::Invariant;
use anser_model::merkle::{Fingerprint, HashSum, Tree, TreeId};
use anser_model::ring::KeyPosition;
use std::collections::{BTreeMap, BTreeSet};

/// The position of a store key within its partition.
fn within(store_key: &[u8]) -> KeyPosition {
    let (_, rest) = store_key.split_at(6);
    KeyPosition(u32::from_be_bytes(*rest.first_chunk().expect("a store key")))
}

impl World {
    fn trees(&self) -> BTreeSet<TreeId> {
        self.oracle.slots.iter().map(KeyHistory::tree).collect()
    }

    fn kept(&self, n: usize, id: TreeId) -> Option<&Tree> {
        match &self.nodes[n].hosts.get(replica_actor(id.partition.0))?.actor {
            Some(Actor::Replica(machine)) => machine.leaves(id.partition, id.keyspace),
            _ => None,
        }
    }

    /// Checks the Merkle trees of a serving shard. Rebuilding partitions are checked later.
    pub(super) fn check_shard_trees(&mut self, n: usize, shard: u32) {
        if self.oracle.directories[n] != DirectoryState::Intact {
            return;
        }
        for id in self.trees().into_iter().filter(|id| u32::from(id.partition.0) % SHARDS == shard) {
            // The oracle's model of hints may be incomplete.
            let mut slots = self.oracle.slots.iter();
            let is_replica = slots.any(|slot| slot.partition() == id.partition && slot.nodes.contains(&n));
            if self.oracle.lost[n].contains_key(&id.partition) || !is_replica {
                continue;
            }
            let slots = self.oracle.slots.iter().enumerate();
            let slots = slots.filter(|(_, slot)| slot.tree() == id);
            let keys = slots.map(|(number, slot)| {
                let state = self.oracle.stores[n].memory(number);
                (within(&slot.store_key), Fingerprint::of(&slot.store_key, state))
            });
            let result = check(self.kept(n, id), keys);
            let result = result.map_err(|message| format!("node {n}, {id:?}: {message}"));
            self.verify(Invariant::MerkleTreesMatchData, result);
        }
    }

    /// After recovery, restores in the oracle those drops that were not durable at the time of the crash.
    pub(super) fn find_undropped(&mut self, n: usize, shard: u32) {
        let dropping = self.oracle.stores[n].dropping.clone();
        for (_, slot) in dropping.into_iter().filter(|(of, _)| *of == shard) {
            let id = self.oracle.slots[slot].tree();
            if self.kept(n, id).is_some_and(|tree| tree.root() != HashSum::default()) {
                let flushed = self.nodes[n].disk.flushed(shard);
                self.oracle.stores[n].undo_loss(slot, flushed);
            }
        }
        self.oracle.stores[n].dropped(shard);
    }

    /// Checks the Merkle trees of all serving shards.
    pub fn check_merkle_trees(&mut self) {
        for n in 0..self.nodes.len() {
            let serving: Vec<u32> = self.nodes[n]
                .serving
                .iter()
                .filter(|(_, serving)| **serving)
                .map(|(shard, _)| *shard)
                .collect();
            if self.nodes[n].up {
                serving.into_iter().for_each(|shard| self.check_shard_trees(n, shard));
            }
        }
    }

    /// Checks that the converged replicas of each Merkle tree have the same root.
    pub fn check_roots(&mut self) {
        let mut roots: BTreeMap<TreeId, Vec<(usize, HashSum)>> = BTreeMap::new();
        for (number, slot) in self.oracle.slots.iter().enumerate() {
            let id = slot.tree();
            let root = |n: usize| (n, self.kept(n, id).map(Tree::root).unwrap_or_default());
            roots.insert(id, self.oracle.intact_replicas(number).map(root).collect());
        }
        for roots in roots.into_values() {
            self.verify(Invariant::MerkleTreesMatchData, check_roots(&roots));
        }
    }
}
