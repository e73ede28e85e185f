//! The checks of the lifecycle hooks, `/safe-to-stop` and `/settled`, for a node that is ready.
//!
//! Deliberately absent: the rules for quorums, which are [`Record::check_stop`]. This module supplies the
//! members' health, and words the refusal.

use crate::runtime::facts::Facts;
use anser_model::NodeId;
use anser_model::ring::{MemberHealth, MemberState, Record};
use anser_proto::quorum::gossip::PeerState;

/// Ends a refusal, since a launch hook would wait for ever on a node that a keyspace cannot spare.
pub(super) const LAUNCH_HOOK_ADVICE: &str = "in a launch hook, use `anser health --settled` instead";

/// Checks that the member `me` may stop.
pub(super) fn check(me: NodeId, record: &Record, facts: &Facts) -> Result<(), String> {
    if let Err(obstacle) = record.check_stop(me, |node| health(facts, node).0) {
        let Some(partner) = obstacle.partner() else { return Err(obstacle.to_string()) };
        let name = facts.name_of(&partner);
        let (_, condition) = health(facts, &partner);
        return Err(format!("{obstacle}: {name}, which shares partitions with this node, {condition}"));
    }
    // A partner may have the same damage without knowing it, until the fill reads its keys.
    if facts.copies.values().any(|shard| !shard.open_holes.is_empty()) {
        return Err(
            "this node is restoring corrupt keys; `anser cluster status` shows what they wait for".to_owned()
        );
    }
    Ok(())
}

/// Checks that the member `me` holds exactly the replicas that the target placement gives it.
pub(super) fn check_settled(me: NodeId, record: &Record) -> Result<(), String> {
    match record.entry(&me).map(|own| own.state) {
        Some(MemberState::Serving | MemberState::Drained) => {}
        Some(MemberState::Replaced) => {
            return Err(
                "this node was replaced while it was down; wait until it is back in service".to_owned()
            );
        }
        Some(MemberState::Leaving) | None => return Err("this node is leaving its cluster".to_owned()),
    }
    match record.unsettled_sets(|site| site.node == me) {
        0 => Ok(()),
        moving => Err(format!(
            "{moving} partition replicas have yet to move to or from this node; `anser cluster status` shows \
             whether they are blocked"
        )),
    }
}

/// How far another member can be relied on, and its condition in words.
fn health(facts: &Facts, node: &NodeId) -> (MemberHealth, &'static str) {
    let state = facts.peers.get(node).map_or(PeerState::Dead, |peer| peer.state);
    let condition = facts.conditions.get(node);
    let has_holes = facts.risks.get(node).is_some_and(|report| report.corruption.holes > 0);
    // The damage report arrives sooner.
    let has_open_holes = facts.damage.get(node).is_some_and(|report| !report.holes.is_empty());
    if state == PeerState::Dead {
        (MemberHealth::Down, "is not responding")
    } else if condition.is_some_and(|condition| condition.rebuilding > 0) {
        (MemberHealth::Restoring, "is rebuilding its replicas")
    } else if has_holes || has_open_holes {
        (MemberHealth::Restoring, "is restoring corrupt keys")
    } else if state == PeerState::Suspect || facts.unreachable.contains(node) {
        (MemberHealth::Impaired, "is not responding")
    } else if condition.is_some_and(|condition| condition.is_not_serving) {
        (MemberHealth::Impaired, "is not serving")
    } else if condition.is_some_and(|condition| condition.is_disk_full) {
        (MemberHealth::Impaired, "refuses writes, because its disk is full")
    } else {
        (MemberHealth::Healthy, "is healthy")
    }
}

#[cfg(test)]
mod tests;
