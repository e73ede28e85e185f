//! Reports this node's open holes and quarantined directories, and collects the other members' reports.

use super::reports::{MemberReports, interval_ms};
use crate::context::Context;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Fact, Peers, ReplicaSummary, damage_report};
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::client::Outcome;
use anser_proto::damage::{DAMAGED_MEMBERS_MAX, DamageReport};
use anser_proto::quorum::sync::SyncReply;
use core::cmp::Reverse;

#[derive(Debug, Default)]
pub(super) struct DamageTracker {
    quarantined: Arc<[String]>,
    /// `None` while this node has no damage, and has reported that.
    report_at: Option<Tick>,
    reports: MemberReports<DamageReport>,
}

impl DamageTracker {
    /// Follows the facts about this node. New damage is reported at once, since no partner may stop now.
    pub fn on_fact(&mut self, cx: &mut Context, fact: &Fact) {
        match fact {
            Fact::ReplicasChanged { copies, .. }
                if !copies.open_holes.is_empty() || !copies.damaged_sole_replicas.is_empty() =>
            {
                self.report_at.get_or_insert(cx.now);
            }
            Fact::QuarantineChanged(paths) => {
                self.quarantined = Arc::clone(paths);
                self.report_at.get_or_insert(cx.now);
            }
            // The reports that were published before a restart of the actor would never expire.
            Fact::DamageChanged(stale) if !stale.is_empty() && self.reports.next_expiry().is_none() => {
                self.publish(cx);
            }
            _ => {}
        }
    }

    /// Records a member's report.
    pub fn on_notice(&mut self, cx: &mut Context, from: NodeId, mut report: DamageReport) {
        report.truncate();
        if self.reports.insert(cx, from, report, interval_ms(cx)) {
            self.publish(cx);
        }
    }

    /// The most urgent reports.
    pub fn describe(&self) -> Outcome {
        let mut reports: Vec<_> = self.reports.snapshot().into_iter().collect();
        reports.sort_by_key(|(_, report)| Reverse(report.holes.first().map(|entry| entry.wait.state)));
        let listed = reports.into_iter().take(DAMAGED_MEMBERS_MAX);
        Outcome::Damage(listed.map(|(node, report)| (node, Arc::unwrap_or_clone(report))).collect())
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.report_at.into_iter().chain(self.reports.next_expiry()).min()
    }

    pub fn on_timeout(
        &mut self,
        cx: &mut Context,
        peers: &Peers,
        shards: &BTreeMap<u32, Arc<ReplicaSummary>>,
        is_disk_full: bool,
    ) {
        if self.report_at.is_some_and(|at| at <= cx.now) {
            let own = damage_report(shards, is_disk_full, &self.quarantined);
            self.report_at = (own != DamageReport::default()).then(|| cx.now.plus_ms(interval_ms(cx)));
            cx.notify_members(peers, |_| true, &SyncReply::Damage(Box::new(own.clone())));
            self.on_notice(cx, cx.local.id, own);
        }
        if self.reports.expire(cx.now) {
            self.publish(cx);
        }
    }

    fn publish(&self, cx: &mut Context) {
        cx.out.publish(Fact::DamageChanged(Arc::new(self.reports.snapshot())));
    }
}
