//! Reports this node's problems to the other members and collects theirs, so that any node's console can show
//! a rebuild or a full disk anywhere in the cluster.
//!
//! Invariant: a member without problems sends no condition, and a report expires unless it is repeated. A
//! lost or reordered notice therefore misleads only briefly. Not gossip, since a rumour is too small for a
//! list of partitions; not polling, since a healthy cluster would pay for it.
//!
//! The figures that a healthy member also has travel in a second, slower report (`risks.rs`). Partial cuts
//! have a third one (`cuts.rs`), the details of disk damage a fourth (`damage.rs`), the certificates of
//! clients a fifth (`expiring_clients.rs`), and full keyspaces a sixth (`full_keyspaces.rs`).

mod cuts;
mod damage;
mod expiring_clients;
mod full_keyspaces;
mod reports;
mod risks;

use crate::context::Context;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{DirectoryTrust, Event, Fact, Peers, ReplicaSummary, SpaceLevel};
use anser_model::ring::HeldHealing;
use anser_model::{NodeId, PartitionId};
use anser_proto::Tick;
use anser_proto::client::Outcome;
use anser_proto::damage::DamageReport;
use anser_proto::quorum::cut::CutReport;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::sync::{LISTED_PARTITIONS_MAX, MemberCondition, SyncReply};
use anser_proto::risk::{RiskReport, RisksReply};
use cuts::CutTracker;
use damage::DamageTracker;
use expiring_clients::ExpiringClientTracker;
use full_keyspaces::FullKeyspaceTracker;
use reports::{FIRST_REPORT_MS, MemberReports, interval_ms};
use risks::RiskTracker;

#[derive(Debug, Default)]
pub(crate) struct ConditionTracker {
    peers: Arc<Peers>,
    is_disk_full: bool,
    is_directory_stale: bool,
    stopped_shards: BTreeSet<u32>,
    replicas: BTreeMap<u32, Arc<ReplicaSummary>>,
    /// `None` while this node has no problem, and has reported that.
    report_at: Option<Tick>,
    has_reported_problems: bool,
    /// The members with problems.
    reports: MemberReports<MemberCondition>,
    risks: RiskTracker,
    cuts: CutTracker,
    damage: DamageTracker,
    pub expiring_clients: ExpiringClientTracker,
    pub full_keyspaces: FullKeyspaceTracker,
    held_healing: Arc<[HeldHealing]>,
}

impl ConditionTracker {
    /// Whether the disk has too little space for writes.
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full
    }

    /// Follows the facts about this node and its peers. Must be called before the context adopts a record.
    pub fn on_event(&mut self, cx: &mut Context, event: &Event) {
        if let Event::Fact(fact) = event {
            self.risks.on_fact(cx, fact);
            self.cuts.on_fact(cx, fact);
            self.damage.on_fact(cx, fact);
            self.expiring_clients.on_fact(cx, fact);
            self.full_keyspaces.on_fact(cx, fact);
        }
        match event {
            // Replaces the reports that were published before a restart of the actor.
            Event::Fact(Fact::RingAdopted(_)) if cx.local.record.is_none() => {
                self.risks.on_first_record(cx);
                return self.publish(cx);
            }
            Event::Fact(Fact::PeersChanged(peers)) => {
                self.risks.on_peers(cx, &self.peers, peers);
                return self.peers = Arc::clone(peers);
            }
            Event::Fact(Fact::HealingHeld(held)) => return self.held_healing = Arc::clone(held),
            Event::Fact(Fact::DiskSpaceChanged(space)) => {
                self.is_disk_full = space.level != SpaceLevel::Enough
            }
            Event::Fact(Fact::DirectoryChecked(trust)) => {
                self.is_directory_stale = matches!(trust, DirectoryTrust::Stale { .. });
            }
            Event::Fact(Fact::ShardChanged { shard, serving: true }) => _ = self.stopped_shards.remove(shard),
            Event::Fact(Fact::ShardChanged { shard, serving: false }) => {
                _ = self.stopped_shards.insert(*shard)
            }
            Event::Fact(Fact::ReplicasChanged { shard, copies }) => {
                _ = self.replicas.insert(*shard, Arc::clone(copies))
            }
            Event::Fact(_) | Event::Message(_) | Event::Own(_) => return,
        }
        if self.report_at.is_none() && self.own() != MemberCondition::default() {
            self.report_at = Some(cx.now.plus_ms(FIRST_REPORT_MS));
        }
    }

    /// Records the condition that a member has reported.
    pub fn on_notice(&mut self, cx: &mut Context, from: NodeId, mut condition: MemberCondition) {
        condition.rebuilding_partitions.truncate(LISTED_PARTITIONS_MAX);
        condition.rebuilding_partitions.shrink_to_fit();
        if self.reports.insert(cx, from, condition, interval_ms(cx)) {
            self.publish(cx);
        }
    }

    /// Records the risks that a member has reported.
    pub fn on_risks(&mut self, cx: &mut Context, from: NodeId, report: RiskReport) {
        self.risks.on_notice(cx, from, report);
    }

    /// Records the cut that a member has reported.
    pub fn on_cut(&mut self, cx: &mut Context, from: NodeId, report: CutReport) {
        self.cuts.on_notice(cx, from, report);
    }

    /// Records the damage that a member has reported.
    pub fn on_damage(&mut self, cx: &mut Context, from: NodeId, report: DamageReport) {
        self.damage.on_notice(cx, from, report);
    }

    /// The damage in the whole cluster, for an operator.
    pub fn describe_damage(&self) -> Outcome {
        self.damage.describe()
    }

    /// The partial cuts in the whole cluster, for an operator.
    pub fn describe_cuts(&self) -> Vec<(NodeId, CutReport)> {
        self.cuts.reports()
    }

    /// The risks in the whole cluster, for an operator.
    pub fn describe_risks(&self, cx: &Context) -> RisksReply {
        let is_up = |node: &NodeId| {
            *node == cx.local.id || self.peers.get(node).is_some_and(|peer| peer.state != PeerState::Dead)
        };
        let reports = self.risks.reports().into_iter().filter(|(node, _)| is_up(node));
        let conditions =
            self.reports.snapshot().into_iter().filter(|(_, condition)| condition.rebuilding > 0);
        RisksReply {
            now_ms: cx.wall_ms,
            held_healing: self.held_healing.to_vec(),
            reports: reports.map(|(node, report)| (node, Arc::unwrap_or_clone(report))).collect(),
            rebuilding: conditions.map(|(node, one)| (node, one.rebuilding_partitions.clone())).collect(),
        }
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        [
            self.reports.next_expiry(),
            self.report_at,
            self.risks.next_deadline(),
            self.cuts.next_deadline(),
            self.damage.next_deadline(),
            self.expiring_clients.next_deadline(),
            self.full_keyspaces.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub fn on_timeout(&mut self, cx: &mut Context) {
        if self.report_at.is_some_and(|at| at <= cx.now) {
            self.report(cx);
        }
        if self.reports.expire(cx.now) {
            self.publish(cx);
        }
        self.risks.on_timeout(cx, &self.peers);
        self.cuts.on_timeout(cx, &self.peers);
        self.expiring_clients.on_timeout(cx, &self.peers);
        self.full_keyspaces.on_timeout(cx, &self.peers);
        self.damage.on_timeout(cx, &self.peers, &self.replicas, self.is_disk_full);
    }

    fn report(&mut self, cx: &mut Context) {
        let own = self.own();
        let has_problems = own != MemberCondition::default();
        if has_problems || self.has_reported_problems {
            cx.notify_members(&self.peers, |_| true, &SyncReply::Condition(Box::new(own.clone())));
        }
        self.has_reported_problems = has_problems;
        self.report_at = has_problems.then(|| cx.now.plus_ms(interval_ms(cx)));
        self.on_notice(cx, cx.local.id, own);
    }

    fn own(&self) -> MemberCondition {
        let shards = || self.replicas.values();
        let rebuilding: BTreeSet<PartitionId> = shards().flat_map(|shard| &shard.joining).copied().collect();
        let lost: BTreeSet<PartitionId> =
            shards().flat_map(|shard| &shard.gone).map(|tree| tree.partition).collect();
        let count = |partitions: &BTreeSet<PartitionId>| u32::try_from(partitions.len()).unwrap_or(u32::MAX);
        MemberCondition {
            is_disk_full: self.is_disk_full,
            is_not_serving: self.is_directory_stale || !self.stopped_shards.is_empty(),
            rebuilding: count(&rebuilding),
            rebuilding_partitions: rebuilding.into_iter().take(LISTED_PARTITIONS_MAX).collect(),
            lost: count(&lost),
        }
    }

    fn publish(&self, cx: &mut Context) {
        cx.out.publish(Fact::ConditionsChanged(Arc::new(self.reports.snapshot())));
    }
}
