//! Counts the votes of a proposer's round, and continues once the round is won.

use super::{Basis, Proposer, Stage};
use crate::config::{LAG_ROUNDS, LAG_US_MIN};
use crate::quorum::operation::Cx;
use crate::types::table::NEVER;
use alloc::vec::Vec;
use anser_model::state::register::{Ballot, Register, Verdict};
use anser_model::{KeyState, NodeId};
use anser_proto::consensus::register::RegisterAction;
use bytes::Bytes;

/// A round that a rival's proposal has overtaken counts with at most this duration.
const OVERTAKEN_US_MAX: u64 = 1_000_000;

impl Proposer {
    pub(super) fn on_vote(&mut self, node: NodeId, promised: Ballot, state: Option<Bytes>, cx: &mut Cx<'_>) {
        let (Stage::Preparing(round) | Stage::Accepting(round, _)) = &mut self.stage else { return };
        let has_rival_proposal = state.is_some();
        let Ok(state) = state.as_ref().map(KeyState::decode_shared).transpose() else { return };
        let state = state.map(KeyState::into_register).unwrap_or_default();
        let elapsed_us = cx.now.tick.since_us(round.began);
        if round.add(node, promised, &state) {
            // The round now waits only for the local disk. The peers have shown how long a sync should take.
            if !self.is_durable && round.has_remote_majority(&self.target) {
                let lag_us = elapsed_us.saturating_mul(LAG_ROUNDS).max(LAG_US_MIN);
                self.lags_at = self.lags_at.min(round.began.plus_us(lag_us));
            }
            return;
        }
        // The replica has promised a rival. The next `Propose` merges that promise, so that the local replica
        // chooses a higher ballot.
        let (learned, _) = self.learned.get_or_insert_with(|| (Register::default(), round.gc_generation));
        learned.merge(&state);
        learned.merge(&Register::promise(promised));
        // Only the first rejection starts the backoff, or each further one would postpone the restart.
        if self.restart_at == NEVER {
            // A rival whose proposal has arrived needs no time for a transfer like this round's.
            self.round_us = if has_rival_proposal { elapsed_us.min(OVERTAKEN_US_MAX) } else { elapsed_us };
            self.restart_at = self.on_rejected(cx);
        }
    }

    /// Continues once a quorum that includes the local replica has voted durably.
    pub(super) fn end_round_if_won(&mut self, cx: &mut Cx<'_>) {
        if self.has_lacked_room && self.awaits_space_reports(cx) {
            return;
        }
        let (Stage::Preparing(round) | Stage::Accepting(round, _)) = &mut self.stage else { return };
        if !self.is_durable || !round.has_quorum(&self.target, cx.view) {
            return;
        }
        let ballot = round.ballot;
        let gc_generation = round.gc_generation;
        let learned = core::mem::take(&mut round.learned);
        let refusers = core::mem::take(&mut round.refusers);
        self.round_us = cx.now.tick.since_us(round.began);
        if let Stage::Accepting(_, verdicts) = &mut self.stage {
            // A quorum has accepted, so a minority's rejection no longer calls for a restart.
            self.stage = Stage::Confirming(core::mem::take(verdicts));
            self.learned = None;
            self.restart_at = NEVER;
            self.ask_local(gc_generation, RegisterAction::Confirm { owner: ballot.owner }, cx);
        } else {
            // A quorum has promised. Its highest proposal may be decided, so the batch must build on it
            // (I-32).
            self.learned = Some((learned, gc_generation));
            let basis = Basis { refusers, ..self.basis(Some(ballot), true, cx) };
            self.propose_on(basis, cx);
        }
    }

    /// Whether the round refuses a call because of an old report of low space, which a vote may still end.
    fn awaits_space_reports(&self, cx: &mut Cx<'_>) -> bool {
        let Stage::Accepting(round, verdicts) = &self.stage else { return false };
        let now = cx.now.tick;
        let is_refusal_uncertain = verdicts.contains(&Verdict::NoRoom)
            && self.target.lacks_room(cx.view)
            && !self.target.surely_lacks_room(cx.view, now);
        if !is_refusal_uncertain {
            return false;
        }
        let replicas = self.target.plan.replicas.iter().map(|replica| replica.node);
        let stragglers: Vec<NodeId> = replicas
            .filter(|node| !round.has_vote_of(node) && !cx.view.is_dead(node))
            .filter(|node| cx.view.space.is_worth_awaiting(node, now))
            .collect();
        if round.may_await_stragglers(self.queue.expires_at()) {
            return !stragglers.is_empty();
        }
        stragglers.iter().for_each(|node| cx.view.space.note_silence(node, now));
        false
    }
}
