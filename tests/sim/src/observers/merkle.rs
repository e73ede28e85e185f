//! Compares the replicas' Merkle trees with the oracle's model of their data.

use super::View;
use crate::actor::{SHARDS, replica_actor};
use crate::invariants::merkle_trees_match_data::{check, check_roots};
use crate::node::Node;
use crate::oracle::{DirectoryState, KeyHistory, Oracle};
use crate::recorder::Invariant;
use anser_model::merkle::{Fingerprint, HashSum, MerkleTree, TreeId};
use anser_model::ring::KeyPosition;
use std::collections::{BTreeMap, BTreeSet};

/// The position of a store key within its partition.
fn within(store_key: &[u8]) -> KeyPosition {
    let (_, rest) = store_key.split_at(6);
    KeyPosition(u32::from_be_bytes(*rest.first_chunk().expect("a store key")))
}

/// Whether all keys of a tree have slots. Paged collections and all pages have none.
fn is_modelled(oracle: &Oracle, id: TreeId) -> bool {
    let queues = oracle.job_queues.as_ref().map(|queues| oracle.slots[queues.slot(0)].keyspace);
    queues != Some(id.keyspace)
        && oracle.collections.as_ref().is_none_or(|collections| collections.keyspace != id.keyspace)
}

fn trees(oracle: &Oracle) -> BTreeSet<TreeId> {
    oracle.slots.iter().map(KeyHistory::tree).filter(|id| is_modelled(oracle, *id)).collect()
}

fn kept(nodes: &[Node], n: usize, id: TreeId) -> Option<&MerkleTree> {
    nodes[n].replica(replica_actor(id.partition.0))?.leaves(id.partition, id.keyspace)
}

/// Checks the Merkle trees of a serving shard. Rebuilding partitions are checked later.
pub(super) fn check_shard_trees(view: &mut View<'_>, n: usize, shard: u32) {
    // Until a hole is closed, its trees include the lost entries.
    let has_holes = view.nodes[n].summaries.get(&shard).is_some_and(|summary| summary.holes > 0);
    if view.oracle.directories[n] != DirectoryState::Intact
        || has_holes
        || view.oracle.holes[n].shards.contains_key(&shard)
    {
        return;
    }
    for id in trees(view.oracle).into_iter().filter(|id| u32::from(id.partition.0) % SHARDS == shard) {
        // The oracle's model of hints may be incomplete.
        let mut slots = view.oracle.slots.iter();
        let is_replica = slots.any(|slot| slot.partition() == id.partition && slot.nodes.contains(&n));
        if view.oracle.lost[n].contains(&id.partition) || !is_replica {
            continue;
        }
        let slots = view.oracle.slots.iter().enumerate();
        let slots = slots.filter(|(_, slot)| slot.tree() == id);
        let keys = slots.map(|(number, slot)| {
            let state = view.oracle.stores[n].memory(number);
            (within(&slot.store_key), Fingerprint::of(&slot.store_key, state))
        });
        let result = check(kept(view.nodes, n, id), keys);
        let result = result.map_err(|message| format!("node {n}, {id:?}: {message}"));
        view.recorder.verify(Invariant::MerkleTreesMatchData, result);
    }
}

/// After recovery, restores in the oracle those drops that were not durable at the time of the crash.
pub(super) fn find_undropped(view: &mut View<'_>, n: usize, shard: u32) {
    let dropping = view.oracle.stores[n].dropping.clone();
    for (_, slot) in dropping.into_iter().filter(|(of, _)| *of == shard) {
        let id = view.oracle.slots[slot].tree();
        if kept(view.nodes, n, id).is_some_and(|tree| tree.root() != HashSum::default()) {
            let flushed = view.nodes[n].disk.flushed(shard);
            view.oracle.stores[n].undo_drop(slot, flushed);
        }
    }
    view.oracle.stores[n].dropped(shard);
}

/// Checks the Merkle trees of all serving shards.
pub(crate) fn check_trees(view: &mut View<'_>) {
    for n in 0..view.nodes.len() {
        let serving: Vec<u32> =
            view.nodes[n].serving.iter().filter(|(_, serving)| **serving).map(|(shard, _)| *shard).collect();
        if view.nodes[n].up {
            serving.into_iter().for_each(|shard| check_shard_trees(view, n, shard));
        }
    }
}

/// Checks that the converged replicas of each Merkle tree have the same root.
pub(crate) fn compare_roots(view: &mut View<'_>) {
    let mut roots: BTreeMap<TreeId, Vec<(usize, HashSum)>> = BTreeMap::new();
    for (number, slot) in view.oracle.slots.iter().enumerate() {
        let id = slot.tree();
        let root = |n: usize| (n, kept(view.nodes, n, id).map(MerkleTree::root).unwrap_or_default());
        roots.insert(id, view.oracle.intact_replicas(number).map(root).collect());
    }
    roots.retain(|id, _| is_modelled(view.oracle, *id));
    for roots in roots.into_values() {
        view.recorder.verify(Invariant::MerkleTreesMatchData, check_roots(&roots));
    }
}
