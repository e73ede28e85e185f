//! Reports this node's clients whose certificates expire soon, and collects the other members' reports.

use super::reports::{MemberReports, interval_ms};
use super::risks::repeat_ms;
use crate::context::Context;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Fact, Peers};
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::client::Outcome;
use anser_proto::quorum::sync::SyncReply;
use anser_proto::risk::ExpiringClient;

#[derive(Debug, Default)]
pub(crate) struct ExpiringClientTracker {
    own: Vec<ExpiringClient>,
    /// `None` while this node has no such client, and has reported that.
    report_at: Option<Tick>,
    /// The earliest time of the next report.
    not_before: Tick,
    reports: MemberReports<Vec<ExpiringClient>>,
}

impl ExpiringClientTracker {
    pub fn on_fact(&mut self, cx: &Context, fact: &Fact) {
        if let Fact::ExpiringClientsChanged(clients) = fact {
            self.own = clients.to_vec();
            self.report_at = Some(cx.now.max(self.not_before));
        }
    }

    /// Records a member's report.
    pub fn on_notice(&mut self, cx: &Context, from: NodeId, clients: Vec<ExpiringClient>) {
        self.reports.insert(cx, from, ExpiringClient::earliest(clients), repeat_ms(cx));
    }

    /// The clients of the whole cluster that expire first.
    pub fn describe(&self) -> Outcome {
        let reported = self.reports.snapshot().into_values().flat_map(Arc::unwrap_or_clone);
        Outcome::ExpiringClients(ExpiringClient::earliest(reported.chain(self.own.iter().cloned())))
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.report_at.into_iter().chain(self.reports.next_expiry()).min()
    }

    pub fn on_timeout(&mut self, cx: &mut Context, peers: &Peers) {
        if self.report_at.is_some_and(|at| at <= cx.now) {
            self.report_at = (!self.own.is_empty()).then(|| cx.now.plus_ms(repeat_ms(cx)));
            self.not_before = cx.now.plus_ms(interval_ms(cx));
            cx.notify_members(peers, |_| true, &SyncReply::ExpiringClients(self.own.clone()));
        }
        self.reports.expire(cx.now);
    }
}
