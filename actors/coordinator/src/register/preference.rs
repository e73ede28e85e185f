//! Chooses the replica that proposes for a key, and tracks how proposers on other nodes respond.
//!
//! Clients and coordinators rank a key's replicas alike, so that one proposer keeps its ballot and batches
//! all writes. A proposer that falls silent is avoided long before gossip suspects it. Safety never depends
//! on this choice.

use super::target::Target;
use crate::latency::Latency;
use crate::probes::Probes;
use crate::timers::OpNumber;
use crate::view::View;
use alloc::collections::BTreeMap;
use anser_model::{NodeId, proposer_rank};
use anser_proto::Tick;

/// Shortest wait for a proposer before the next one is tried.
const PATIENCE_US_MIN: u64 = 50_000;
/// Longest wait for a silent proposer in this data centre. Clients forward mostly after a stall, so the few
/// samples overstate its latency.
const LOCAL_PATIENCE_US_MAX: u64 = 100_000;
/// A proposer gets this many times its p95 latency.
const PATIENCE_LATENCIES: u64 = 4;
/// How long a silent proposer is avoided, unless it answers.
const AVOID_MS: u64 = 1_000;

/// Each map has at most one entry per ring member.
#[derive(Debug, Default)]
pub(super) struct Preference {
    /// The latency of forwarded requests.
    latency: Latency,
    /// The last request that each proposer did not answer in time. Without a late sample, the estimate for a
    /// slow proposer would never grow.
    overdue: Probes,
    answered_at: BTreeMap<NodeId, Tick>,
    avoided_until: BTreeMap<NodeId, Tick>,
}

impl Preference {
    /// The best live replica of the current set among the eligible ones.
    pub fn choose(
        &self,
        target: &Target,
        view: &View,
        now: Tick,
        is_eligible: impl Fn(&NodeId) -> bool,
    ) -> Option<NodeId> {
        let rank = proposer_rank(&target.key);
        let is_avoided = |node| self.avoided_until.get(node).is_some_and(|until| now < *until);
        let candidates =
            target.plan.current_replicas().filter(|node| is_eligible(node) && !view.is_dead(node));
        candidates.min_by_key(|node| (is_avoided(*node), view.peer_state(node), rank(node))).copied()
    }

    /// How long a proposer may be silent.
    pub fn patience_us(&self, node: &NodeId, target: &Target) -> u64 {
        let patience_us = (self.latency.p95_us(node) * PATIENCE_LATENCIES).max(PATIENCE_US_MIN);
        if target.plan.is_local(node) { patience_us.min(LOCAL_PATIENCE_US_MAX) } else { patience_us }
    }

    /// When the node last answered any request, as a proposer or as a replica.
    pub fn answered_at(&self, node: &NodeId) -> Tick {
        self.answered_at.get(node).copied().unwrap_or_default()
    }

    /// Records a node's answer to operation `op`, which may have ended.
    pub fn answered(&mut self, node: NodeId, op: OpNumber, now: Tick) {
        self.answered_at.insert(node, now);
        self.avoided_until.remove(&node);
        if let Some(us) = self.overdue.answered(node, op, now) {
            self.sample(node, us);
        }
    }

    /// Records the latency of a forwarded request.
    pub fn sample(&mut self, node: NodeId, us: u64) {
        self.latency.sample(node, us);
    }

    /// Avoids a proposer that has answered nothing since operation `op` was `sent`.
    pub fn avoid(&mut self, node: NodeId, op: OpNumber, sent: Tick, now: Tick) {
        self.overdue.ask(node, op, sent);
        self.avoided_until.insert(node, now.plus_ms(AVOID_MS));
    }

    pub fn retain_members(&mut self, view: &View) {
        let is_member =
            |node: &NodeId| view.ring.as_ref().is_some_and(|ring| ring.record().entry(node).is_some());
        self.latency.retain(is_member);
        self.overdue.retain(is_member);
        self.answered_at.retain(|node, _| is_member(node));
        self.avoided_until.retain(|node, _| is_member(node));
    }
}
