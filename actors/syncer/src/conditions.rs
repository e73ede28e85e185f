//! Reports this node's problems to the other members and collects theirs, so that any node's console can show
//! a rebuild or a full disk anywhere in the cluster.
//!
//! Invariant: a member without problems sends nothing, and a report expires unless it is repeated. A lost or
//! reordered notice therefore misleads only briefly. Not gossip, since a rumour is too small for a list of
//! partitions; not polling, since a healthy cluster would pay for it.

use crate::context::Context;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use anser_machine::{DirectoryTrust, Event, Fact, Peers, ReplicaSummary, SpaceLevel};
use anser_model::{NodeId, PartitionId};
use anser_proto::Tick;
use anser_proto::gossip::PeerState;
use anser_proto::sync::{Condition, LISTED_PARTITIONS_MAX, SyncReply};

/// Shorter problems, such as those of a normal start, are not reported.
const FIRST_REPORT_MS: u64 = 1_000;
/// The interval between reports. It grows with the cluster, which limits a node to 50 notices per second.
const INTERVAL_MS_MIN: u64 = 2_000;
const INTERVAL_MS_PER_MEMBER: u64 = 20;
/// A report expires after this many intervals.
const LIFETIME_INTERVALS: u64 = 3;

#[derive(Debug, Default)]
pub(crate) struct Conditions {
    peers: Arc<Peers>,
    is_disk_full: bool,
    is_directory_stale: bool,
    stopped_shards: BTreeSet<u32>,
    replicas: BTreeMap<u32, Arc<ReplicaSummary>>,
    /// `None` while this node has no problem, and has reported that.
    report_at: Option<Tick>,
    has_reported_problems: bool,
    /// The members with problems, each with the expiry of its report.
    reports: BTreeMap<NodeId, (Arc<Condition>, Tick)>,
}

impl Conditions {
    /// Whether the disk has too little space for writes.
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full
    }

    /// Follows the facts about this node and its peers. Must be called before the context adopts a record.
    pub fn on_event(&mut self, cx: &mut Context, event: &Event) {
        match event {
            // Replaces the reports that were published before a restart of the actor.
            Event::Fact(Fact::RingAdopted(_)) if cx.local.record.is_none() => return self.publish(cx),
            Event::Fact(Fact::PeersChanged(peers)) => return self.peers = Arc::clone(peers),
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
        if self.report_at.is_none() && self.own() != Condition::default() {
            self.report_at = Some(cx.now.plus_ms(FIRST_REPORT_MS));
        }
    }

    /// Records the condition that a member has reported.
    pub fn on_notice(&mut self, cx: &mut Context, from: NodeId, mut condition: Condition) {
        if !cx.is_member(&from) {
            return;
        }
        condition.rebuilding_partitions.truncate(LISTED_PARTITIONS_MAX);
        condition.rebuilding_partitions.shrink_to_fit();
        let known = self.reports.remove(&from).map(|(known, _)| known).unwrap_or_default();
        let is_changed = *known != condition;
        if condition != Condition::default() {
            let expiry = cx.now.plus_ms(LIFETIME_INTERVALS * interval_ms(cx));
            self.reports.insert(from, (Arc::new(condition), expiry));
        }
        if is_changed {
            self.publish(cx);
        }
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.reports.values().map(|(_, expiry)| *expiry).chain(self.report_at).min()
    }

    pub fn on_timeout(&mut self, cx: &mut Context) {
        if self.report_at.is_some_and(|at| at <= cx.now) {
            self.report(cx);
        }
        if self.reports.extract_if(.., |_, (_, expiry)| *expiry <= cx.now).count() > 0 {
            self.publish(cx);
        }
    }

    fn report(&mut self, cx: &mut Context) {
        let own = self.own();
        let has_problems = own != Condition::default();
        if has_problems || self.has_reported_problems {
            for (node, peer) in self.peers.iter() {
                if peer.state != PeerState::Dead && cx.is_member(node) && cx.is_member(&cx.local.id) {
                    cx.notify(*node, SyncReply::Condition(Box::new(own.clone())));
                }
            }
        }
        self.has_reported_problems = has_problems;
        self.report_at = has_problems.then(|| cx.now.plus_ms(interval_ms(cx)));
        self.on_notice(cx, cx.local.id, own);
    }

    fn own(&self) -> Condition {
        let shards = || self.replicas.values();
        let rebuilding: BTreeSet<PartitionId> = shards().flat_map(|shard| &shard.joining).copied().collect();
        let lost: BTreeSet<PartitionId> =
            shards().flat_map(|shard| &shard.gone).map(|tree| tree.partition).collect();
        let count = |partitions: &BTreeSet<PartitionId>| u32::try_from(partitions.len()).unwrap_or(u32::MAX);
        Condition {
            is_disk_full: self.is_disk_full,
            is_not_serving: self.is_directory_stale || !self.stopped_shards.is_empty(),
            rebuilding: count(&rebuilding),
            rebuilding_partitions: rebuilding.into_iter().take(LISTED_PARTITIONS_MAX).collect(),
            lost: count(&lost),
        }
    }

    fn publish(&self, cx: &mut Context) {
        let conditions = self.reports.iter().map(|(node, (condition, _))| (*node, Arc::clone(condition)));
        cx.out.publish(Fact::ConditionsChanged(Arc::new(conditions.collect())));
    }
}

fn interval_ms(cx: &Context) -> u64 {
    INTERVAL_MS_MIN.max(INTERVAL_MS_PER_MEMBER * cx.members())
}
