//! Decides whether a quorum write has ended, and builds its receipt.
//!
//! Invariant (I-10, I-11): a write succeeds only when the consistency level is met in every replica set, and
//! its receipt calls only synced replicas durable.

use super::QuorumWrite;
use crate::quorum::failure::{count_u8, count_u32};
use crate::quorum::fallbacks::FallbackNodes;
use crate::quorum::operation::{Cx, Progress};
use crate::quorum::replication::Replication;
use crate::quorum::view::View;
use alloc::vec::Vec;
use anser_model::{NodeId, Requirement};
use anser_proto::Capability;
use anser_proto::Tick;
use anser_proto::client::{Failure, PutReceipt};

/// Silent replicas count as unreachable after the remaining time divided by this number.
const PATIENCE_PARTS: u64 = 4;

impl QuorumWrite {
    /// Completes or fails the write, or keeps waiting, with more fallback nodes if necessary.
    pub(super) fn judge(&mut self, cx: &mut Cx<'_>) -> Progress<()> {
        let Some(replication) = &self.replication else { return Progress::Wait };
        // After an epoch change, the other replicas get the state only once the anchor has it.
        if let Some(anchor) = self.anchor {
            let is_lost = cx.view.is_dead(&anchor) || replication.given_up().any(|node| node == anchor);
            return if is_lost { Progress::Failed(self.unknown()) } else { Progress::Wait };
        }
        let is_met =
            self.need().is_some_and(|need| self.acks.meet(need, &self.fallbacks, &self.plan.excluded));
        if is_met && self.meets_read_need(|node| self.acks.has(node)) {
            return Progress::Done(());
        }
        self.bypass_failed_relays(cx);
        if self.assign_fallbacks(cx) { Progress::Wait } else { Progress::Failed(self.unknown()) }
    }

    /// Sends the state to the fallback nodes that the level requires. Returns whether it can still be met.
    fn assign_fallbacks(&mut self, cx: &mut Cx<'_>) -> bool {
        let given_up: Vec<NodeId> = self.replication.iter().flat_map(Replication::given_up).collect();
        let view = &*cx.view;
        let is_up = |node: &NodeId| !given_up.contains(node) && !view.is_dead(node);
        // An expected node has acknowledged, or still may.
        let expected = |node: &NodeId| self.acks.has(node) || is_up(node);
        // Once the patience has run out, a replica counts only if it has acknowledged.
        let responsive = |node: &NodeId| self.acks.has(node) || (is_up(node) && self.plan.is_fallback(node));
        let Ok(need) = &self.plan.need else { return false };
        if !self.is_sloppy {
            return need.met_if(expected) && self.meets_read_need(expected);
        }
        let mut fallbacks = core::mem::take(&mut self.fallbacks);
        let (assigned, mut is_possible) = match self.awaits_silent {
            true => fallbacks.assign_for_write(need, &self.plan, expected, is_up),
            false => fallbacks.assign_for_write(need, &self.plan, responsive, is_up),
        };
        // A silent replica may still answer.
        is_possible = is_possible || fallbacks.meet_for_write(need, &self.plan.excluded, expected);
        self.fallbacks = fallbacks;
        // A fallback node gets the same request as a replica, and keeps the state as a hint.
        assigned.into_iter().for_each(|node| self.store(node, cx));
        is_possible
    }

    /// Whether the live nodes can meet the consistency level.
    pub fn can_begin(&self, view: &View) -> bool {
        let is_up = |node: &NodeId| !view.is_dead(node);
        self.need().is_some_and(|need| match self.is_sloppy {
            true => FallbackNodes::default().assign_for_write(need, &self.plan, is_up, is_up).1,
            false => need.met_if(is_up) && self.meets_read_need(is_up),
        })
    }

    pub fn receipt(&self) -> PutReceipt {
        PutReceipt {
            replicas: count_u8(self.plan.current_replicas().count()),
            durable: count_u8(self.acks.durable().filter(|node| self.plan.is_current_replica(node)).count()),
            fallbacks: count_u8(self.fallbacks.count(|node| self.acks.has(node))),
            step: self.plan.ring_version,
            level: self.plan.level,
        }
    }

    /// The failure of a write that some replica may hold.
    pub fn unknown(&self) -> Failure {
        self.unknown_with(0)
    }

    /// The same, given the number of acknowledgements that another coordinator has reported.
    pub fn unknown_with(&self, reported: u32) -> Failure {
        Failure::Unknown { acked: self.acked(reported), needed: self.plan.needed() }
    }

    /// The failure of a write that a timestamp from a wrong clock may hide.
    pub fn hidden(&self, view: &View) -> Failure {
        if !view.protocol.supports(Capability::HiddenWrites) {
            return self.unknown();
        }
        Failure::Hidden { acked: self.acked(0), needed: self.plan.needed() }
    }

    fn acked(&self, reported: u32) -> u32 {
        // During a move, all acknowledgements may come from one of the two replica sets.
        count_u32(self.acks.count()).max(reported).min(self.plan.needed().saturating_sub(1))
    }

    pub(super) fn fallback_time(&self, now: Tick) -> Tick {
        now.plus_us(self.answer_by.since_us(now) / PATIENCE_PARTS)
    }

    pub(super) fn need(&self) -> Option<&Requirement> {
        self.plan.need.as_ref().ok()
    }

    fn meets_read_need(&self, counts: impl Fn(&NodeId) -> bool) -> bool {
        self.read_need.as_ref().is_none_or(|need| need.met_if(counts))
    }
}
