//! Decides the outcome of a put, and builds its receipt or failure.
//!
//! Invariant (I-7, I-10, I-11): a put is *failed* only if no attempt may have minted. It succeeds only when
//! the consistency level is met in every replica set, and its receipt calls only synced replicas durable.

use super::mint::minters;
use super::{Minters, Put};
use crate::failure::{answers_retries, small, tiny};
use crate::fallbacks::Fallbacks;
use crate::replication::Copying;
use crate::view::{Turn, Verdict, View};
use alloc::vec::Vec;
use anser_model::{KeyState, Need, NodeId, Token};
use anser_proto::Tick;
use anser_proto::client::{Failure, Outcome, PutReceipt, PutReply};

/// Silent replicas count as unreachable after the remaining time divided by this number.
const PATIENCE_PARTS: u64 = 4;

impl Put {
    /// After minting: completes or fails the put, or keeps waiting, with more fallback nodes if necessary.
    pub(super) fn judge(&mut self, turn: &mut Turn<'_>) -> Verdict {
        if self.copying.as_ref().is_some_and(Copying::is_to_be_held) {
            let own = turn.view.config.me;
            let is_lost = self.copying.iter().flat_map(Copying::given_up).any(|node| node == own);
            return if is_lost { Verdict::failed(self.failure(turn.view)) } else { Verdict::Wait };
        }
        if self.need().is_some_and(|need| self.acks.meet(need, &self.fallbacks)) {
            return match self.receipt(turn.view) {
                Some(reply) => Verdict::Done(Outcome::Put(reply)),
                None => Verdict::failed(self.failure(turn.view)),
            };
        }
        let is_possible = self.call_fallbacks(turn);
        if is_possible { Verdict::Wait } else { Verdict::failed(self.failure(turn.view)) }
    }

    /// Sends the state to the fallback nodes that the level requires. Returns whether it can still be met.
    fn call_fallbacks(&mut self, turn: &mut Turn<'_>) -> bool {
        let given_up: Vec<NodeId> = self.copying.iter().flat_map(Copying::given_up).collect();
        let view = &*turn.view;
        let is_there = |node: &NodeId| !given_up.contains(node) && !view.is_dead(node);
        let hoped = |node: &NodeId| self.acks.has(node) || is_there(node);
        let heard = |node: &NodeId| self.acks.has(node) || (is_there(node) && self.plan.has_reserve(node));
        let Ok(need) = &self.plan.need else { return false };
        if !self.is_sloppy {
            return need.met_if(hoped);
        }
        let mut fallbacks = core::mem::take(&mut self.fallbacks);
        let (called, mut is_possible) = match self.is_patient {
            true => fallbacks.call(need, &self.plan, hoped, is_there),
            false => fallbacks.call(need, &self.plan, heard, is_there),
        };
        // A silent replica may still answer.
        is_possible = is_possible || fallbacks.meet(need, hoped);
        self.fallbacks = fallbacks;
        called.into_iter().for_each(|node| self.store(node, turn));
        is_possible
    }

    /// Whether the live nodes can meet the consistency level.
    pub(super) fn can_begin(&self, view: &View) -> bool {
        let is_there = |node: &NodeId| !view.is_dead(node);
        self.need().is_some_and(|need| match self.is_sloppy {
            true => Fallbacks::default().call(need, &self.plan, is_there, is_there).1,
            false => need.met_if(is_there),
        })
    }

    pub(super) fn patience_ends(&self, now: Tick) -> Tick {
        now.plus_us(self.answer_by.since_us(now) / PATIENCE_PARTS)
    }

    fn receipt(&self, view: &mut View) -> Option<PutReply> {
        let state = KeyState::decode_without_values(self.copying.as_ref()?.state()).ok()?;
        view.learn_stamp(state.newest());
        let mac_key = view.ring.as_ref()?.record().mac_keys.first()?;
        let durable = self.acks.durable().filter(|node| self.plan.is_in_row(node)).count();
        Some(PutReply {
            context: view.token(Token::of_write(&state, &self.request.rid)).seal(
                mac_key,
                self.keyspace,
                &self.request.key,
            ),
            receipt: PutReceipt {
                replicas: tiny(self.plan.row().count()),
                durable: tiny(durable),
                fallbacks: tiny(self.fallbacks.count(|node| self.acks.has(node))),
                step: self.plan.step,
                level: self.plan.level,
            },
        })
    }

    /// The failure to report. Every failure of a put passes through `failure_or`, which enforces I-7.
    pub(super) fn failure(&self, view: &View) -> Failure {
        let failure = self.minting.failure().unwrap_or_else(|| self.unavailable(view));
        self.failure_or(failure)
    }

    pub(super) fn failure_or(&self, failure: Failure) -> Failure {
        let open = self.copying.is_some() || self.minting.may_have_minted();
        // A large state loads slowly, so the forwarding coordinator often tries a second minter. It tracks the earlier
        // attempts itself, and can report a definite refusal only if each minter reports one.
        let is_forwarded_refusal = self.minters == Minters::Own && failure == Failure::TooManySiblings;
        if open || (self.request.retry && !answers_retries(&failure) && !is_forwarded_refusal) {
            let needed = self.needed();
            // During a move, all acknowledgements may come from one of the two replica sets.
            let acked = small(self.acks.count()).max(self.heard).min(needed.saturating_sub(1));
            return Failure::Unknown { acked, needed };
        }
        failure
    }

    pub(super) fn unavailable(&self, view: &View) -> Failure {
        let alive = self.plan.row().filter(|node| !view.is_dead(node)).count();
        Failure::Unavailable { needed: self.needed(), alive: small(alive) }
    }

    fn needed(&self) -> u32 {
        small(self.need().map_or(0, Need::total))
    }

    fn need(&self) -> Option<&Need> {
        self.plan.need.as_ref().ok()
    }

    /// The replicas and the fallback nodes that may mint, each in the order to try.
    pub(super) fn minters(&self, view: &View) -> (Vec<NodeId>, Vec<NodeId>) {
        let me = view.config.me;
        match self.minters {
            Minters::Any => minters(view, &self.plan, self.request.rid, self.is_sloppy),
            Minters::Own if self.plan.is_in_row(&me) => (alloc::vec![me], Vec::new()),
            Minters::Own if self.is_sloppy && self.plan.has_reserve(&me) => (Vec::new(), alloc::vec![me]),
            Minters::Own => (Vec::new(), Vec::new()),
        }
    }
}
