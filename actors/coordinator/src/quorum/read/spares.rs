//! Asks the spare replicas of a read: in place of one that has failed, or as a hedge against a slow one.

use super::QuorumRead;
use crate::config::HEDGE_US_MIN;
use crate::quorum::operation::Cx;
use alloc::vec::Vec;
use anser_machine::Count;
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::replicate::ReadMode;

impl QuorumRead {
    /// Asks the next live candidate, if any.
    pub(super) fn replace(&mut self, cx: &mut Cx<'_>) {
        let rest = self.candidates.get(self.next..).unwrap_or(&[]);
        let Some(at) = rest.iter().position(|node| !cx.view.is_dead(node)) else {
            self.next = self.candidates.len();
            return;
        };
        let Some(node) = rest.get(at).copied() else { return };
        self.next += at + 1;
        let now = cx.now.tick;
        // A replica that is late with the full state may never send it.
        let late =
            |node: &NodeId, sent: Tick| now.since_us(sent) >= cx.view.latency.p95_us(node).max(HEDGE_US_MIN);
        let full = self.answers.has_full() || self.requests.expects_full(late);
        self.ask(node, if full { ReadMode::Digest } else { ReadMode::Full }, cx);
        self.expect(cx);
    }

    /// Sends a hedged read, if the budget allows it or the deadline is near.
    pub(super) fn hedge(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        if self.next >= self.candidates.len() || self.repair.is_some() {
            return;
        }
        // Without the budget, hedges would multiply the load just when all replicas are slow.
        if now < self.hedge_free_at && !cx.view.hedges.spend() {
            self.hedge_at = Some(self.hedge_free_at);
            return;
        }
        let silent: Vec<(NodeId, Tick)> = self.requests.waiting().collect();
        self.replace(cx);
        cx.out.count(Count::ExtraRequest { hedge: true });
        // A replica that never answers gives no sample, and would otherwise remain the first choice.
        for (node, sent) in silent {
            cx.view.latency.sample(node, now.since_us(sent));
        }
    }

    /// Schedules the hedged read for the pending replicas' p95 latency, or `hedge_free_at` if that is
    /// earlier.
    pub(super) fn expect(&mut self, cx: &Cx<'_>) {
        let now = cx.now.tick;
        let more = self.next < self.candidates.len();
        let wait_us = self.requests.p95_us(&cx.view.latency).max(HEDGE_US_MIN);
        let latest = self.hedge_free_at.max(now.plus_us(HEDGE_US_MIN));
        self.hedge_at = more.then(|| now.plus_us(wait_us).min(latest));
    }
}
