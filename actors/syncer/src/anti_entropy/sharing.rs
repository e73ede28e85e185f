//! Finds a node's *partners*: the members with which it shares a replica set.
//!
//! Anti-entropy concerns only partners. Their number is bounded by the node's replicas, so it does not grow
//! with the cluster.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::merkle::TreeId;
use anser_model::ring::{Record, Replicas};
use anser_model::{KeyspaceId, NodeId, PartitionId};

/// The members that share a replica set with `me`, and with which it therefore compares Merkle trees.
pub fn partners(record: &Record, me: NodeId) -> BTreeSet<NodeId> {
    let profiles: BTreeSet<&Replicas> = record.keyspaces.iter().map(|keyspace| &keyspace.replicas).collect();
    let shared = profiles.into_iter().flat_map(|profile| shared_partitions(record, profile, me));
    shared.map(|(node, _)| node).collect()
}

/// The trees that `me` shares with each partner, sorted.
pub(super) fn shared_trees(record: &Record, me: NodeId) -> BTreeMap<NodeId, Vec<TreeId>> {
    let mut profiles: BTreeMap<&Replicas, Vec<KeyspaceId>> = BTreeMap::new();
    for keyspace in &record.keyspaces {
        profiles.entry(&keyspace.replicas).or_default().push(keyspace.id);
    }
    let mut shared: BTreeMap<NodeId, Vec<TreeId>> = BTreeMap::new();
    for (profile, keyspaces) in profiles {
        for (node, partition) in shared_partitions(record, profile, me) {
            let trees = keyspaces.iter().map(|&keyspace| TreeId { partition, keyspace });
            shared.entry(node).or_default().extend(trees);
        }
    }
    shared.values_mut().for_each(|trees| trees.sort_unstable());
    shared
}

/// The other replicas of each partition that `me` holds in one replication setting.
fn shared_partitions<'a>(
    record: &'a Record,
    profile: &'a Replicas,
    me: NodeId,
) -> impl Iterator<Item = (NodeId, PartitionId)> + 'a {
    let replicas = move |partition| record.placement.replicas(profile, partition).map(|member| member.node);
    let partitions = (0..record.partitions).map(PartitionId);
    let held = partitions.filter(move |partition| replicas(*partition).any(|node| node == me));
    let pairs = held.flat_map(move |partition| replicas(partition).map(move |node| (node, partition)));
    pairs.filter(move |(node, _)| *node != me)
}
