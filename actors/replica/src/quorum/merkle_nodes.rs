//! Answers another replica's queries for Merkle tree nodes.
//!
//! A node that overlaps a hole has a hash that matches none, so the requester compares its keys, and learns
//! of the hole.

use super::admission::{admit_transfer, check_intact};
use crate::requester::Requester;
use crate::shard::Shard;
use anser_model::merkle::{FAN_OUT, TreeId};
use anser_model::{GcGeneration, KeyspaceId};
use anser_proto::Refusal;
use anser_proto::replicate::{NODES_MAX, ReplicaReply};

/// Returns the hashes of the children of `nodes`, or none if the nodes are leaves in this replica's tree.
pub(crate) fn read(
    shard: &Shard,
    requester: &Requester,
    keyspace: KeyspaceId,
    gc_generation: GcGeneration,
    level: u8,
    nodes: &[u32],
) -> Result<ReplicaReply, Refusal> {
    admit_transfer(shard, requester, Some(keyspace), gc_generation)?;
    let index_bits = FAN_OUT.trailing_zeros() * u32::from(level);
    if nodes.len() > NODES_MAX || nodes.iter().any(|node| node.checked_shr(index_bits).unwrap_or(0) != 0) {
        return Err(Refusal::NotAllowed);
    }
    check_intact(shard, requester, Some(keyspace))?;
    let tree = TreeId { partition: requester.partition, keyspace };
    let children = nodes.iter().flat_map(|node| shard.child_hashes(tree, level, *node)).collect();
    Ok(ReplicaReply::Nodes { children })
}
