//! Sloppy quorum reads: asks fallback nodes when too few replicas answer.
//!
//! Dead replicas are replaced immediately. A silent replica is awaited for half of the timeout first, because
//! a fallback node holds only the writes that it took during the outage.
//!
//! Invariant (I-198): no fallback node counts if several replicas report a hole in the key, and the level
//! needs one of them.

use super::{QuorumRead, Scope};
use crate::quorum::fallbacks::FallbackNodes;
use crate::quorum::operation::Cx;
use crate::quorum::view::View;
use alloc::vec::Vec;
use anser_model::{NodeId, Requirement};
use anser_proto::Tick;
use anser_proto::client::Failure;
use anser_proto::replicate::ReadMode;

/// Fallback nodes replace silent replicas after the remaining time divided by this number.
const PATIENCE_PARTS: u64 = 2;

impl QuorumRead {
    /// Lets a read that began [without fallback nodes](Self::without_fallbacks) ask them from now on.
    pub fn allow_fallbacks(&mut self, now: Tick) {
        self.allows_fallbacks = true;
        if self.is_sloppy() {
            self.fallback_at = Some(self.fallback_time(now));
        }
    }

    pub(super) fn is_sloppy(&self) -> bool {
        self.allows_fallbacks && self.keyspace_info.is_sloppy() && !self.is_quorum_lost()
    }

    /// Whether the level needs a replica that has lost the key. The others may all have missed a write, of
    /// which no fallback node has a hint. A read of stamps is exempt, since its write replaces the value.
    pub(super) fn is_quorum_lost(&self) -> bool {
        // A write at a quorum survives a single loss, so one damaged disk must fail no read.
        if self.requests.lost_copies() <= 1 {
            return false;
        }
        let may_have_key = |node: &NodeId| !self.requests.has_lost_key(node);
        self.scope != Scope::Stamp && self.plan.need.as_ref().is_ok_and(|need| !need.met_if(may_have_key))
    }

    /// Stops counting the fallback nodes that were asked.
    pub(super) fn dismiss_fallbacks(&mut self) {
        self.fallbacks = FallbackNodes::default();
        for fallback in &self.plan.fallbacks {
            self.requests.give_up(fallback.node);
            self.answers.remove(&fallback.node);
        }
    }

    pub(super) fn fallback_time(&self, now: Tick) -> Tick {
        now.plus_us(self.answer_by.since_us(now) / PATIENCE_PARTS)
    }

    /// The failure of a read that only fallback nodes have answered, and that needs a replica. If a replica
    /// is merely slow, the read has timed out: clients then retry with more time, whereas they give up on
    /// *unavailable*.
    pub fn failure_without_replica(&self, view: &View) -> Failure {
        let is_slow = |node: &NodeId| self.requests.expects(node) == Some(true) && !view.is_dead(node);
        if self.plan.current_replicas().any(is_slow) {
            Failure::Unknown { acked: 0, needed: self.plan.needed() }
        } else {
            view.unavailable(&self.plan)
        }
    }

    /// Adds the fallback nodes that `need` requires to the candidates. Returns whether they suffice.
    pub(super) fn add_fallbacks(&mut self, need: &Requirement, view: &View) -> bool {
        if !self.is_sloppy() {
            return false;
        }
        let is_up = |node: &NodeId| !view.is_dead(node);
        let expected = |node: &NodeId| self.candidates.contains(node);
        let (assigned, is_enough) = self.fallbacks.assign(need, &self.plan, expected, is_up);
        self.candidates.extend(assigned);
        is_enough
    }

    /// Asks fallback nodes in place of the replicas that have not answered.
    pub(super) fn replace_silent(&mut self, cx: &mut Cx<'_>) {
        if self.repair.is_none() {
            let answered: Vec<NodeId> = self.answers.nodes().collect();
            self.ask_fallbacks(|node| answered.contains(node), cx);
        }
    }

    /// Asks fallback nodes in place of dead and refusing replicas. Returns whether the level can then be met.
    pub(super) fn replace_lost(&mut self, cx: &mut Cx<'_>) -> bool {
        let replicas = self.plan.replicas.iter().map(|replica| replica.node);
        let expected: Vec<NodeId> =
            replicas.filter(|node| self.requests.expects(node) == Some(true)).collect();
        self.ask_fallbacks(|node| expected.contains(node), cx)
    }

    fn ask_fallbacks(&mut self, expected: impl Fn(&NodeId) -> bool, cx: &mut Cx<'_>) -> bool {
        if !self.is_sloppy() {
            return false;
        }
        let plan = self.plan.clone();
        let Ok(need) = &plan.need else { return false };
        let is_up = |node: &NodeId| !cx.view.is_dead(node) && self.requests.expects(node) != Some(false);
        let may_come = |node: &NodeId| expected(node) || (plan.is_fallback(node) && is_up(node));
        let (assigned, is_enough) = self.fallbacks.assign(need, &plan, may_come, is_up);
        for node in assigned {
            // No other node may ever send a full state.
            self.ask(node, ReadMode::Full, cx);
        }
        is_enough
    }
}
