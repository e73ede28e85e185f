//! Reports the live members to which this node cannot connect, and collects the other members' reports.
//!
//! A report does not reach the members that it lists, but those notice the cut themselves.

use super::reports::{MemberReports, interval_ms};
use crate::context::Context;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Fact, Peers};
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::quorum::cut::{CutReport, UNREACHABLE_MEMBERS_MAX};
use anser_proto::quorum::sync::SyncReply;

#[derive(Debug, Default)]
pub(super) struct CutTracker {
    own: CutReport,
    /// `None` while this node reaches every live member, and has reported that.
    report_at: Option<Tick>,
    reports: MemberReports<CutReport>,
}

impl CutTracker {
    /// Follows the facts about this node.
    pub fn on_fact(&mut self, cx: &mut Context, fact: &Fact) {
        match fact {
            Fact::UnreachableChanged(nodes) => {
                self.own.unreachable = nodes.iter().copied().take(UNREACHABLE_MEMBERS_MAX).collect();
                self.report_at.get_or_insert(cx.now);
            }
            // The reports that were published before a restart of the actor would never expire.
            Fact::CutsChanged(published) if !published.is_empty() && self.reports.next_expiry().is_none() => {
                self.publish(cx);
            }
            _ => {}
        }
    }

    /// Records a member's report.
    pub fn on_notice(&mut self, cx: &mut Context, from: NodeId, mut report: CutReport) {
        report.unreachable.truncate(UNREACHABLE_MEMBERS_MAX);
        report.unreachable.shrink_to_fit();
        if self.reports.insert(cx, from, report, interval_ms(cx)) {
            self.publish(cx);
        }
    }

    /// The reports, sorted by node.
    pub fn reports(&self) -> Vec<(NodeId, CutReport)> {
        self.reports
            .snapshot()
            .into_iter()
            .map(|(node, report)| (node, Arc::unwrap_or_clone(report)))
            .collect()
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.report_at.into_iter().chain(self.reports.next_expiry()).min()
    }

    pub fn on_timeout(&mut self, cx: &mut Context, peers: &Peers) {
        if self.report_at.is_some_and(|at| at <= cx.now) {
            self.report_at = (!self.own.unreachable.is_empty()).then(|| cx.now.plus_ms(interval_ms(cx)));
            cx.notify_members(peers, |_| true, &SyncReply::Cut(self.own.clone()));
            self.on_notice(cx, cx.local.id, self.own.clone());
        }
        if self.reports.expire(cx.now) {
            self.publish(cx);
        }
    }

    fn publish(&self, cx: &mut Context) {
        cx.out.publish(Fact::CutsChanged(Arc::new(self.reports.snapshot())));
    }
}
