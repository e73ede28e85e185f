//! The cluster as the console shows it. `node/console/state.d.ts` describes the document.
//!
//! Invariant: it contains no keys, values or secrets, and its size depends only on the numbers of members and
//! keyspaces.

mod health;
mod survey;
mod traffic;

use super::cuts::PartialCuts;
use super::damage::DiskDamage;
use super::risks::{MemberRisks, Risk, RiskContext};
use super::sites;
use crate::metrics::{PeerRepair, RebalancingProgress};
use crate::runtime::dead_members::describe_healing;
use crate::runtime::events::public_events;
use crate::runtime::facts::Facts;
use crate::runtime::messages::{MAJORITY_CLOCK, describe_clock_skew};
use crate::runtime::switchboard::Switchboard;
use anser_machine::DirectoryTrust;
use anser_model::NodeId;
use anser_model::ring::{
    Blocker, ClusterEvent, Conflicts, Durability, Keyspace, MemberState, QuorumKind, Record, Replicas,
    RosterEntry,
};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::risk::DeadMember;
use health::Health;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use survey::RingSurvey;
use traffic::UsageRows;

/// Builds the cluster's part of the console's document, and the metrics of the partitions' health.
#[derive(Default)]
pub(crate) struct ClusterOverview {
    /// Reused until the ring changes, or a member's liveness or condition does.
    survey: Mutex<Option<Arc<RingSurvey>>>,
}

impl ClusterOverview {
    /// `None` if this node is not a member of a cluster. `address` is its advertised address.
    pub(super) fn document(&self, switchboard: &Switchboard, address: SocketAddr) -> Option<Value> {
        let me = switchboard.me();
        let meter = switchboard.meter();
        let facts = switchboard.peers().facts();
        let record = member_record(&facts)?;
        let survey = self.survey(me, record, &facts);
        let outage = record.site_outage(|node| liveness(&facts, me, node) != PeerState::Dead);
        let context = RiskContext {
            now_ms: switchboard.clock().now().wall_ms,
            is_site_down: !outage.dcs().is_empty(),
            last_removal_ms: ClusterEvent::last_removal_ms(&record.events),
            member: &|node| facts.name_of(node),
            keyspace: &|id| record.keyspace_by_id(id).map(|keyspace| keyspace.name.to_string()),
        };
        let reports = facts.risks.iter().filter(|(node, _)| liveness(&facts, me, node) != PeerState::Dead);
        let risks: BTreeMap<NodeId, MemberRisks> =
            reports.map(|(node, report)| (*node, MemberRisks::new(node, report, &context))).collect();
        let now = switchboard.clock().tick();
        let usage = switchboard.usage().watch(now);
        let rows = UsageRows::new(&usage);
        let members = Members {
            me,
            address,
            facts: &facts,
            record,
            survey: &survey,
            risks: &risks,
            usage: &rows,
            repairs: meter.peer_repairs(),
            rtts: switchboard.peers().network().into_iter().flat_map(|network| network.rtts()).collect(),
        };
        let reference = if facts.clocks.agreed { MAJORITY_CLOCK } else { "this node's" };
        let skews = facts.clocks.ahead_ms.iter();
        let skews = skews.map(|(node, ms)| describe_clock_skew(&facts.name_of(node), *ms, reference));
        let dcs = survey.dcs.iter().map(|(dc, health)| json!({ "name": dc.as_str(), "health": health }));
        let keyspaces = record.keyspaces.iter().map(|one| keyspace(one, record, &survey, &rows));
        let held = facts.held_healing.iter().cloned().map(Blocker::HealingHeld);
        let blockers = survey.blockers.iter().cloned().chain(held);
        let blockers = blockers.chain(facts.held_removals.iter().cloned().map(Blocker::RemovalHeld));
        let blockers = blockers.map(|blocker| outage.explain(&blocker));
        let live_name =
            |node: &NodeId| (*node == me || facts.is_live_member(node)).then(|| facts.name_of(node));
        let cuts = PartialCuts::new(facts.cuts.iter().map(|(node, report)| (node, &**report)), live_name);
        let damage = facts.damage.iter().map(|(node, report)| (node, &**report));
        let damage = DiskDamage::new(damage, context.member, context.keyspace);
        let lines = damage.risks().into_iter().chain(Risk::list(risks.values())).chain(cuts.risk());
        let lines = Risk::of_sites(&outage, record.needless_voting_majority()).into_iter().chain(lines);
        Some(json!({
            "name": record.cluster_name,
            "ring_version": record.ring_version.0,
            "partitions": record.partitions,
            "events": public_events(record),
            "maintenance_ends_at_ms": record.maintenance.map(|window| window.ends_at_ms),
            "health": survey.partitions,
            "traffic": traffic::document(&usage, &facts, now),
            "dcs": dcs.collect::<Vec<_>>(),
            "members": record.roster.iter().map(|entry| members.describe(entry)).collect::<Vec<_>>(),
            "keyspaces": keyspaces.collect::<Vec<_>>(),
            "moves": meter.rebalancing().map(|progress| moves(progress, record)),
            "dead_members": dead_members(switchboard),
            "blockers": blockers.collect::<Vec<_>>(),
            "clock_skews": skews.collect::<Vec<_>>(),
            "risks": lines.collect::<Vec<_>>(),
        }))
    }

    /// Records the partitions by health and by live replicas, and the voting majority, inside a
    /// [`crate::metrics::snapshot`].
    pub(super) fn record_metrics(&self, switchboard: &Switchboard) {
        let facts = switchboard.peers().facts();
        let Some(record) = member_record(&facts) else { return };
        sites::record_metrics(record);
        let survey = self.survey(switchboard.me(), record, &facts);
        for (health, state) in Health::LABELS {
            let partitions = survey.partitions.get(&health.letter()).copied().unwrap_or(0);
            metrics::gauge!("anser_partition_health", "state" => state).set(partitions as f64);
        }
        for (keyspace, counts) in &survey.live_replicas {
            for (live, partitions) in counts.iter().enumerate() {
                let labels = [("keyspace", keyspace.to_string()), ("live", live.to_string())];
                metrics::gauge!("anser_partitions_by_live_replicas", &labels).set(*partitions as f64);
            }
        }
    }

    fn survey(&self, me: NodeId, record: &Arc<Record>, facts: &Facts) -> Arc<RingSurvey> {
        let nodes = record.roster.iter().map(|entry| entry.member.node);
        let down = nodes.filter(|node| liveness(facts, me, node) == PeerState::Dead).collect();
        let conditions = &facts.conditions;
        let mut latest = self.survey.lock().unwrap_or_else(PoisonError::into_inner);
        latest.take_if(|survey| !survey.is_of(record, &down, conditions));
        Arc::clone(latest.get_or_insert_with(|| {
            Arc::new(RingSurvey::new(Arc::clone(record), down, Arc::clone(conditions)))
        }))
    }
}

fn dead_members(switchboard: &Switchboard) -> Vec<Value> {
    let describe = |dead: &DeadMember| {
        json!({
            "name": dead.member.as_str(), "since_ms": dead.since_ms, "seconds": dead.down_for_ms / 1000,
            "healing": describe_healing(dead),
        })
    };
    switchboard.dead_members().iter().map(describe).collect()
}

/// The ring record, unless this node has none or was removed.
fn member_record(facts: &Facts) -> Option<&Arc<Record>> {
    if facts.directory == Some(DirectoryTrust::Removed) { None } else { facts.record.as_ref() }
}

/// A member that has never been in contact counts as dead.
fn liveness(facts: &Facts, me: NodeId, node: &NodeId) -> PeerState {
    match facts.peers.get(node) {
        _ if *node == me => PeerState::Alive,
        Some(peer) => peer.state,
        None => PeerState::Dead,
    }
}

/// The sources of the members' rows.
struct Members<'a> {
    me: NodeId,
    address: SocketAddr,
    facts: &'a Facts,
    record: &'a Record,
    survey: &'a RingSurvey,
    risks: &'a BTreeMap<NodeId, MemberRisks>,
    usage: &'a UsageRows,
    repairs: BTreeMap<NodeId, PeerRepair>,
    rtts: BTreeMap<NodeId, Duration>,
}

impl Members<'_> {
    fn describe(&self, entry: &RosterEntry) -> Value {
        let node = entry.member.node;
        let peer_address = self.facts.peers.get(&node).map(|peer| peer.address);
        let address = if node == self.me { Some(self.address) } else { peer_address };
        let role = match entry.state {
            MemberState::Serving => "serving",
            MemberState::Drained => "drained",
            MemberState::Leaving => "leaving",
            MemberState::Replaced => "replaced",
        };
        let share = self.survey.shares.get(&node).cloned().unwrap_or_default();
        let repair = self.repairs.get(&node).copied().unwrap_or_default();
        let state = liveness(self.facts, self.me, &node);
        let reported = if state == PeerState::Dead { None } else { self.facts.conditions.get(&node) };
        let condition = reported.map(|one| {
            json!({
                "is_disk_full": one.is_disk_full, "is_not_serving": one.is_not_serving,
                "rebuilding": one.rebuilding, "lost": one.lost,
            })
        });
        let risks = self.risks.get(&node);
        json!({
            "name": entry.name.as_str(), "dc": entry.dc.as_str(), "zone": entry.zone.as_str(),
            "address": address, "weight": entry.weight.get(), "is_self": node == self.me,
            "state": state.name(), "role": role, "condition": condition,
            "corruption": risks.and_then(MemberRisks::corruption),
            "scrub_seconds": risks.and_then(MemberRisks::scrub_age_seconds),
            "is_voter": self.record.voters.iter().any(|voter| voter.node == node),
            "replicas": share.held, "incoming": share.incoming, "outgoing": share.outgoing,
            "health": share.partitions,
            "release": self.usage.release(&node, self.facts),
            "usage": self.usage.member(&node).filter(|_| state != PeerState::Dead),
            "hints": repair.hints, "lag_seconds": repair.lag_seconds,
            "compared_seconds": repair.since_comparison.as_ref().map(Duration::as_secs),
            "rtt_seconds": self.rtts.get(&node).map(Duration::as_secs_f64),
        })
    }
}

fn keyspace(keyspace: &Keyspace, record: &Record, survey: &RingSurvey, usage: &UsageRows) -> Value {
    let replicas = match keyspace.replicas.setting() {
        Replicas::PerDc(count) => format!("{count} per data centre"),
        Replicas::Table(counts) => {
            counts.iter().map(|(dc, count)| format!("{count} in {dc}")).collect::<Vec<_>>().join(", ")
        }
    };
    let quorum = match keyspace.quorum {
        QuorumKind::Sloppy => "sloppy",
        QuorumKind::Strict => "strict",
    };
    let conflicts = match keyspace.conflicts {
        Conflicts::Siblings => "siblings",
        Conflicts::LastWriteWins => "last write wins",
    };
    let durability = match keyspace.durability {
        Durability::Fsync => "fsync",
        Durability::Interval => "interval",
    };
    let options = record.options_of(keyspace.id);
    let options: BTreeMap<&str, String> =
        options.as_slice().iter().map(|option| (option.name(), option.value())).collect();
    json!({
        "name": keyspace.name.as_str(), "is_linearizable": record.is_linearizable(keyspace.id),
        "replicas": replicas, "read": keyspace.read.to_string(), "write": keyspace.write.to_string(),
        "quorum": quorum, "conflicts": conflicts, "durability": durability, "ttl_ms": keyspace.ttl_ms,
        "health": survey.profiles.get(&keyspace.replicas), "usage": usage.keyspace(keyspace.id),
        "live_replicas": survey.live_replicas.get(&keyspace.name),
        "feed_ms": record.feed_retention_ms(keyspace.id), "options": options,
    })
}

fn moves(progress: RebalancingProgress, record: &Record) -> Value {
    json!({
        "left": progress.left, "total": progress.total, "in_flight": record.moves.len(),
        "idle_seconds": progress.idle.as_secs(),
        "seconds_left": progress.time_left.as_ref().map(Duration::as_secs_f64),
    })
}
