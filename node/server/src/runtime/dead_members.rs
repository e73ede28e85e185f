//! Explains each dead member to an operator: since when it is down, when its replicas are re-replicated, and
//! which command starts that now.
//!
//! Nothing is decided here. Membership times the replacement itself, from the same changes of liveness.
//! Invariant (I-227): the removal of a member is not advised while its whole data centre is down.
//! Nor is it advised if the member holds the last replicas of a partition.

#[cfg(test)]
mod tests;

use super::facts::Facts;
use super::messages::age;
use anser_model::ring::{Guard, HeldHealing, Liveness, MemberState, Record, RosterEntry};
use anser_model::{NodeId, PartitionId};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::risk::{DeadMember, HealingOutlook};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Follows each advice to remove a member. A request can choose the level `one` in any available keyspace.
const LOSS: &str = "which loses any writes that only dead members have";

/// This node, at the time of a report.
#[derive(Clone, Copy)]
pub(super) struct Observer {
    pub me: NodeId,
    pub now: Instant,
    pub wall_ms: u64,
    /// The setting `[cluster] replace_after`.
    pub replace_after: Option<Duration>,
}

impl Observer {
    /// The dead members, sorted by name.
    pub fn dead_members(self, facts: &Facts) -> Vec<DeadMember> {
        let is_up = |node: &NodeId| *node == self.me || !facts.dead_since.contains_key(node);
        let Some(record) = &facts.record else { return Vec::new() };
        if facts.dead_since.keys().all(is_up) {
            return Vec::new();
        }
        let outage = record.site_outage(is_up);
        let dead_sites = outage.dcs();
        let has_majority =
            2 * record.voters.iter().filter(|voter| is_up(&voter.node)).count() > record.voters.len();
        let replicas = record.placement.replica_counts();
        let irreplaceable = holders_of_last_replicas(record, is_up);
        let foreseen = self.foreseen_guards(record, facts);
        let describe = |entry: &RosterEntry| {
            let node = &entry.member.node;
            let seen_for = self.now.saturating_duration_since(*facts.dead_since.get(node)?);
            let is_serving = entry.state == MemberState::Serving;
            let held =
                facts.held_healing.iter().chain(&foreseen).find(|held| held.down.contains(&entry.name));
            let healing = if dead_sites.contains(&entry.dc) {
                HealingOutlook::SiteDown
            } else if !is_serving && replicas.get(node).is_none_or(|count| *count == 0) {
                HealingOutlook::Finished
            } else if !has_majority {
                HealingOutlook::NoVotingMajority
            } else if irreplaceable.contains(node) {
                HealingOutlook::LastReplicas
            } else if !is_serving {
                HealingOutlook::Started
            } else {
                held.map_or_else(|| self.schedule(record, seen_for), |held| HealingOutlook::Held(held.guard))
            };
            // The time of a replacement outlasts this node's restarts.
            let replaced_for_ms =
                record.replaced_at_ms.get(node).map_or(0, |at_ms| self.wall_ms.saturating_sub(*at_ms));
            Some(DeadMember::new(
                entry.name.clone(),
                self.wall_ms,
                millis(seen_for).max(replaced_for_ms),
                healing,
            ))
        };
        let others = record.roster.iter().filter(|entry| entry.member.node != self.me);
        let mut members: Vec<DeadMember> = others.filter_map(describe).collect();
        members.sort_by(|a, b| a.member.cmp(&b.member));
        members
    }

    /// The guards that would hold if every dead member were due now. Those of disk space and of other
    /// replacements are not foreseen: the first needs a new placement, and the second passes by itself.
    fn foreseen_guards(self, record: &Record, facts: &Facts) -> Vec<HeldHealing> {
        let mut record = Cow::Borrowed(record);
        if record.is_in_maintenance() {
            record.to_mut().maintenance = None;
        }
        let liveness = |node: &NodeId| match facts.peers.get(node).map(|peer| peer.state) {
            _ if *node == self.me => Liveness::Alive,
            None | Some(PeerState::Dead) => Liveness::LongDead,
            Some(_) => Liveness::Alive,
        };
        record.plan_healing(liveness, |_| None, |_| true).held
    }

    /// The outlook of a serving member that no guard holds back.
    fn schedule(self, record: &Record, seen_for: Duration) -> HealingOutlook {
        let Some(replace_after) = self.replace_after else { return HealingOutlook::Off };
        let paused_ms = record.maintenance.map_or(0, |window| window.ends_at_ms.saturating_sub(self.wall_ms));
        HealingOutlook::Scheduled { in_ms: millis(replace_after.saturating_sub(seen_for)).max(paused_ms) }
    }
}

/// The members with a replica of a partition that has none on a live member, in any keyspace. So do those
/// that may be alone with a write, since a member that has been removed was the rest of its majority.
fn holders_of_last_replicas(record: &Record, is_up: impl Fn(&NodeId) -> bool) -> BTreeSet<NodeId> {
    let is_live = |node: &NodeId| is_up(node) && record.entry(node).is_some();
    let mut profiles = Vec::new();
    for keyspace in record.keyspaces.iter() {
        if !profiles.contains(&&keyspace.replicas) {
            profiles.push(&keyspace.replicas);
        }
    }
    let mut holders = BTreeSet::new();
    for profile in profiles {
        for partition in (0..record.partitions).map(PartitionId) {
            // An incoming replica does not count: it is incomplete until its move has finished.
            let nodes = || record.placement.replicas(profile, partition).map(|replica| replica.node);
            let live = nodes().filter(is_live).count();
            let has_removed = nodes().any(|node| record.entry(&node).is_none());
            if live == 0 || (has_removed && 2 * live < nodes().count()) {
                holders.extend(nodes());
            }
        }
    }
    holders
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// What becomes of a dead member's replicas, and what an operator can do. It continues a sentence about the
/// member.
pub fn describe_healing(dead: &DeadMember) -> String {
    let name = &dead.member;
    let remedy = format!(
        "start it or, if it is permanently lost, re-replicate now with `anser cluster remove {name} --dead`, \
         {LOSS}"
    );
    let replacement =
        format!("start a new node and run `anser cluster replace {name} ADDRESS --dead` with its address");
    match dead.healing {
        HealingOutlook::Scheduled { in_ms: 0 } => "re-replication is about to start".to_owned(),
        HealingOutlook::Scheduled { in_ms } => {
            format!("re-replication starts in {}; {remedy}", age(in_ms.div_ceil(1000)))
        }
        HealingOutlook::Started => "re-replication has started".to_owned(),
        HealingOutlook::Finished => "other members hold all its replicas".to_owned(),
        HealingOutlook::Off => format!("automatic re-replication is off; {remedy}"),
        HealingOutlook::Held(Guard::TooFewNodes) => format!(
            "its data centre has too few nodes for re-replication; start it or, if it is permanently lost, \
             {replacement}, {LOSS}"
        ),
        HealingOutlook::Held(Guard::HalfDown) => {
            "re-replication waits while half of its data centre is down; check the network, and start the nodes"
                .to_owned()
        }
        HealingOutlook::Held(Guard::OtherReplacements) => "re-replication waits for that of other members".to_owned(),
        HealingOutlook::Held(Guard::DiskSpace) => "re-replication waits for disk space on other members".to_owned(),
        HealingOutlook::NoVotingMajority => {
            "re-replication needs a voting majority; check the network, and start the nodes".to_owned()
        }
        HealingOutlook::SiteDown => "nothing is re-replicated while its whole data centre is down".to_owned(),
        HealingOutlook::LastReplicas => format!(
            "it may hold the last copy of some data, which its removal or replacement would destroy; start it if \
             you can; `anser cluster plan remove-dead={name}` shows what may be lost; to give the data up, \
             remove it, or {replacement}"
        ),
        _ => "re-replication is held back".to_owned(),
    }
}
