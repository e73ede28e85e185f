//! Decides the outcome of a put, and builds its receipt or failure.
//!
//! Invariant (I-7, I-10, I-11): a put is *failed* only if no attempt may have minted. It succeeds only when
//! the consistency level is met in every replica set, and its receipt calls only synced replicas durable.

use super::mint::minters;
use super::{Minters, Put};
use crate::failure::{count_u8, count_u32, is_definite_for_retries};
use crate::fallbacks::Fallbacks;
use crate::operation::{Cx, Progress};
use crate::replication::Replication;
use crate::view::View;
use alloc::vec::Vec;
use anser_model::{KeyState, NodeId, Requirement, Token};
use anser_proto::Tick;
use anser_proto::client::{Failure, Outcome, PutReceipt, PutReply};

/// Silent replicas count as unreachable after the remaining time divided by this number.
const PATIENCE_PARTS: u64 = 4;

impl Put {
    /// After minting: completes or fails the put, or keeps waiting, with more fallback nodes if necessary.
    pub(super) fn judge(&mut self, cx: &mut Cx<'_>) -> Progress {
        if self.replication.as_ref().is_some_and(Replication::awaits_local_ack) {
            let own = cx.view.config.me;
            let is_lost = self.replication.iter().flat_map(Replication::given_up).any(|node| node == own);
            return if is_lost { Progress::failed(self.failure(cx.view)) } else { Progress::Wait };
        }
        if self.need().is_some_and(|need| self.acks.meet(need, &self.fallbacks)) {
            return match self.receipt(cx.view) {
                Some(reply) => Progress::Done(Outcome::Put(reply)),
                None => Progress::failed(self.failure(cx.view)),
            };
        }
        self.bypass_failed_relays(cx);
        let is_possible = self.assign_fallbacks(cx);
        if is_possible { Progress::Wait } else { Progress::failed(self.failure(cx.view)) }
    }

    /// Sends the state to the fallback nodes that the level requires. Returns whether it can still be met.
    fn assign_fallbacks(&mut self, cx: &mut Cx<'_>) -> bool {
        let given_up: Vec<NodeId> = self.replication.iter().flat_map(Replication::given_up).collect();
        let view = &*cx.view;
        let is_up = |node: &NodeId| !given_up.contains(node) && !view.is_dead(node);
        let expected = |node: &NodeId| self.acks.has(node) || is_up(node);
        let responsive = |node: &NodeId| self.acks.has(node) || (is_up(node) && self.plan.is_fallback(node));
        let Ok(need) = &self.plan.need else { return false };
        if !self.is_sloppy {
            return need.met_if(expected);
        }
        let mut fallbacks = core::mem::take(&mut self.fallbacks);
        let (assigned, mut is_possible) = match self.awaits_silent {
            true => fallbacks.assign(need, &self.plan, expected, is_up),
            false => fallbacks.assign(need, &self.plan, responsive, is_up),
        };
        // A silent replica may still answer.
        is_possible = is_possible || fallbacks.meet(need, expected);
        self.fallbacks = fallbacks;
        assigned.into_iter().for_each(|node| self.store(node, cx));
        is_possible
    }

    /// Whether the live nodes can meet the consistency level.
    pub(super) fn can_begin(&self, view: &View) -> bool {
        let is_up = |node: &NodeId| !view.is_dead(node);
        self.need().is_some_and(|need| match self.is_sloppy {
            true => Fallbacks::default().assign(need, &self.plan, is_up, is_up).1,
            false => need.met_if(is_up),
        })
    }

    pub(super) fn fallback_time(&self, now: Tick) -> Tick {
        now.plus_us(self.answer_by.since_us(now) / PATIENCE_PARTS)
    }

    fn receipt(&self, view: &mut View) -> Option<PutReply> {
        let state = KeyState::decode_without_values(self.replication.as_ref()?.state()).ok()?;
        view.learn_stamp(state.newest());
        let mac_key = view.ring.as_ref()?.record().mac_keys.first()?;
        let durable = self.acks.durable().filter(|node| self.plan.is_current_replica(node)).count();
        Some(PutReply {
            context: view.token(Token::of_write(&state, &self.request.rid), &state).seal(
                mac_key,
                self.keyspace,
                &self.request.key,
            ),
            receipt: PutReceipt {
                replicas: count_u8(self.plan.current_replicas().count()),
                durable: count_u8(durable),
                fallbacks: count_u8(self.fallbacks.count(|node| self.acks.has(node))),
                step: self.plan.step,
                level: self.plan.level,
            },
        })
    }

    /// The failure to report. Every failure of a put passes through `failure_or`, which enforces I-7.
    pub(super) fn failure(&self, view: &View) -> Failure {
        let failure = self.minting.failure().unwrap_or_else(|| view.unavailable(&self.plan));
        self.failure_or(failure)
    }

    pub(super) fn failure_or(&self, failure: Failure) -> Failure {
        let open = self.replication.is_some() || self.minting.may_have_minted();
        // A large state loads slowly, so the forwarding coordinator often tries a second minter. It tracks
        // the earlier attempts itself, and can report a definite refusal only if each minter reports one.
        let is_forwarded_refusal = self.minters == Minters::Own && failure == Failure::TooManySiblings;
        if open || (self.request.retry && !is_definite_for_retries(&failure) && !is_forwarded_refusal) {
            let needed = self.plan.needed();
            // During a move, all acknowledgements may come from one of the two replica sets.
            let acked = count_u32(self.acks.count()).max(self.remote_acks).min(needed.saturating_sub(1));
            return Failure::Unknown { acked, needed };
        }
        failure
    }

    pub(super) fn need(&self) -> Option<&Requirement> {
        self.plan.need.as_ref().ok()
    }

    /// The replicas and the fallback nodes that may mint, each in the order to try.
    pub(super) fn minters(&self, view: &View) -> (Vec<NodeId>, Vec<NodeId>) {
        let me = view.config.me;
        match self.minters {
            Minters::Any => minters(view, &self.plan, self.request.rid, self.is_sloppy),
            Minters::Own if self.plan.is_current_replica(&me) => (alloc::vec![me], Vec::new()),
            Minters::Own if self.is_sloppy && self.plan.is_fallback(&me) => (Vec::new(), alloc::vec![me]),
            Minters::Own => (Vec::new(), Vec::new()),
        }
    }
}
