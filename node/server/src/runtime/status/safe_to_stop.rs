//! Whether this node may stop without making data unavailable or the ring unchangeable, for `/safe-to-stop`.
//!
//! Deliberately absent: a reservation. Two nodes that ask at the same time may both pass.

use crate::runtime::facts::Facts;
use anser_model::ring::{MemberState, Record};
use anser_model::{NodeId, PartitionId};
use anser_proto::gossip::PeerState;
use std::collections::BTreeSet;

/// Checks the ring and the other members, for the member `me`. Its own replicas must be ready too.
pub(super) fn check(me: NodeId, record: &Record, facts: &Facts) -> Result<(), String> {
    if record.target.is_some() {
        return Err(format!(
            "{} partition replicas have yet to move; `anser cluster status` shows whether they are blocked",
            record.moves_left()
        ));
    }
    if record.entry(&me).is_some_and(|own| own.state == MemberState::Leaving) {
        return Err("this node is leaving, and may still hold hints; wait until it has left".to_owned());
    }
    for node in partners(me, record)? {
        if let Some(flaw) = absence(facts, &node).or_else(|| damage(facts, &node)) {
            return Err(format!("{}, which shares partitions with this node, {flaw}", facts.name_of(&node)));
        }
    }
    // A partner may have the same damage without knowing it, until the fill reads its keys.
    if facts.copies.values().any(|shard| !shard.open_holes.is_empty()) {
        return Err(
            "this node is restoring corrupt keys; `anser cluster status` shows what they wait for".to_owned()
        );
    }
    let others = record.voters.iter().filter(|voter| voter.node != me);
    let remaining = others.filter(|voter| absence(facts, &voter.node).is_none()).count();
    if remaining <= record.voters.len() / 2 {
        return Err(format!(
            "only {remaining} of the {} voters would remain, so the ring could not change",
            record.voters.len()
        ));
    }
    Ok(())
}

/// The other replicas of this node's partitions. Fails if a partition has none.
fn partners(me: NodeId, record: &Record) -> Result<BTreeSet<NodeId>, String> {
    let mut partners = BTreeSet::new();
    let mut settings = BTreeSet::new();
    for keyspace in record.keyspaces.iter().filter(|keyspace| settings.insert(&keyspace.replicas)) {
        for partition in (0..record.partitions).map(PartitionId) {
            let holders =
                || record.placement.replicas(&keyspace.replicas, partition).map(|member| member.node);
            if holders().eq([me]) {
                return Err(format!(
                    "this node holds the only replica of some partitions of keyspace {}; `anser leave` moves them",
                    keyspace.name
                ));
            }
            if holders().any(|node| node == me) {
                partners.extend(holders().filter(|node| *node != me));
            }
        }
    }
    Ok(partners)
}

/// Why another member cannot be relied on to serve or to vote.
fn absence(facts: &Facts, node: &NodeId) -> Option<&'static str> {
    let is_alive = facts.peers.get(node).is_some_and(|peer| peer.state == PeerState::Alive);
    if !is_alive || facts.unreachable.contains(node) {
        return Some("is not responding");
    }
    let condition = facts.conditions.get(node)?;
    if condition.is_not_serving {
        Some("is not serving")
    } else {
        (condition.rebuilding > 0).then_some("is rebuilding its replicas")
    }
}

/// Why a running member may be unable to stand in for this node.
fn damage(facts: &Facts, node: &NodeId) -> Option<&'static str> {
    if facts.conditions.get(node).is_some_and(|condition| condition.is_disk_full) {
        return Some("refuses writes, because its disk is full");
    }
    let has_holes = facts.risks.get(node).is_some_and(|report| report.corruption.holes > 0);
    // The damage report arrives sooner, but only from protocol 6.
    let has_open_holes = facts.damage.get(node).is_some_and(|report| !report.holes.is_empty());
    (has_holes || has_open_holes).then_some("is restoring corrupt keys")
}

#[cfg(test)]
mod tests;
