//! Reports the keyspaces that are full on this node, and collects the other members' reports, by which the
//! coordinators refuse writes.
//!
//! Invariant (I-632): a report expires unless it is repeated, so a dead member keeps no keyspace full.

use super::reports::{MemberReports, interval_ms};
use crate::context::Context;
use alloc::sync::Arc;
use anser_machine::{Fact, Peers};
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::keyspace_limit::FullKeyspaces;
use anser_proto::quorum::sync::SyncReply;

/// A change is reported after this part (one in n) of the interval, since the keyspace grows meanwhile.
const CHANGE_INTERVAL_PARTS: u64 = 4;

#[derive(Debug, Default)]
pub(crate) struct FullKeyspaceTracker {
    own: FullKeyspaces,
    /// `None` while no keyspace is full on this node, and it has reported that.
    report_at: Option<Tick>,
    /// The earliest time of a changed report.
    not_before: Tick,
    reports: MemberReports<FullKeyspaces>,
}

impl FullKeyspaceTracker {
    /// Follows the facts about this node.
    pub(super) fn on_fact(&mut self, cx: &mut Context, fact: &Fact) {
        match fact {
            Fact::KeyspaceLimitsReached(full) => {
                self.own = FullKeyspaces::clone(full);
                self.report_at = Some(cx.now.max(self.not_before));
            }
            // The reports that were published before a restart of the actor would never expire.
            Fact::FullKeyspacesChanged(stale)
                if !stale.is_empty() && self.reports.next_expiry().is_none() =>
            {
                self.publish(cx);
            }
            _ => {}
        }
    }

    /// Records a member's report. The keyspaces of the ring record bound its size.
    pub fn on_notice(&mut self, cx: &mut Context, from: NodeId, mut report: FullKeyspaces) {
        let record = cx.local.record.as_ref();
        report.retain(|id, _| record.is_some_and(|record| record.keyspace_by_id(*id).is_some()));
        if self.reports.insert(cx, from, report, interval_ms(cx)) {
            self.publish(cx);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Tick> {
        self.report_at.into_iter().chain(self.reports.next_expiry()).min()
    }

    pub(super) fn on_timeout(&mut self, cx: &mut Context, peers: &Peers) {
        if self.report_at.is_some_and(|at| at <= cx.now) {
            self.report_at = (!self.own.is_empty()).then(|| cx.now.plus_ms(interval_ms(cx)));
            self.not_before = cx.now.plus_ms(interval_ms(cx) / CHANGE_INTERVAL_PARTS);
            cx.notify_members(peers, |_| true, &SyncReply::FullKeyspaces(self.own.clone()));
            self.on_notice(cx, cx.local.id, self.own.clone());
        }
        if self.reports.expire(cx.now) {
            self.publish(cx);
        }
    }

    fn publish(&self, cx: &mut Context) {
        cx.out.publish(Fact::FullKeyspacesChanged(Arc::new(self.reports.snapshot())));
    }
}
