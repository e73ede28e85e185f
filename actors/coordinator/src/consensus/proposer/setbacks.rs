//! The proposer's responses to refusals, rejected ballots and timeouts: it backs off, starts again, or
//! returns its calls.

use super::{Proposer, Stage};
use crate::config::LAG_US_MIN;
use crate::consensus::call::RegisterCall;
use crate::consensus::pages::working_set::WorkingSet;
use crate::consensus::request::RequestForm;
use crate::quorum::failure::Setback;
use crate::quorum::operation::Cx;
use anser_machine::{Count, RegisterCount};
use anser_model::{NodeId, backoff};
use anser_proto::client::Failure;
use anser_proto::{Refusal, Tick};

/// The shortest backoff.
const BACKOFF_US_MIN: u64 = 2_000;
/// Backoffs double up to this time, or up to the duration of a round if that is longer. It also bounds their
/// usual jitter.
const BACKOFF_US_MAX: u64 = 100_000;
/// After repeated rejections, the jitter grows up to this many times the backoff.
const JITTER_BACKOFFS_MAX: u64 = 4;
/// A round counts with at most the batch's remaining time divided by this number. Two more must follow the
/// backoff, and a round may have been long because of an outage.
const BACKOFF_PARTS: u64 = 3;

impl Proposer {
    pub(super) fn on_remote_refusal(&mut self, node: NodeId, refusal: Refusal, cx: &mut Cx<'_>) {
        let (Stage::Preparing(round) | Stage::Accepting(round, _)) = &mut self.stage else { return };
        if matches!(refusal, Refusal::StaleStep(_) | Refusal::StaleGcGeneration(_)) {
            self.back_off(cx);
        } else {
            round.on_refused(node, refusal, &self.target, cx);
            self.supersede_if_refused(cx);
        }
    }

    pub(super) fn on_local_refusal(&mut self, refusal: Refusal, cx: &mut Cx<'_>) {
        let may_have_applied = matches!(refusal, Refusal::Crashed | Refusal::DiskFailed);
        match self.stage {
            Stage::Idle | Stage::Parked | Stage::Loading(_) | Stage::BackingOff => return,
            // A watch may be waiting.
            Stage::Deferring(_) => return self.end_deferral(cx),
            Stage::Proposing(_) if may_have_applied => self.mark_proposed(|_| true),
            Stage::Proposing(_) | Stage::Preparing(_) | Stage::Accepting(..) => {}
            // The replica may be intact under a new owner. If not, it refuses the next `Propose`.
            Stage::Confirming(_) => return self.back_off(cx),
        }
        self.stage = Stage::BackingOff;
        match refusal {
            // A replica that stays busy is waiting for its disk.
            Refusal::Busy => {
                self.lags_at = self.lags_at.min(cx.now.tick.plus_us(LAG_US_MIN));
                self.back_off(cx);
            }
            Refusal::StaleStep(_) | Refusal::FutureStep(_) | Refusal::StaleGcGeneration(_) => {
                self.back_off(cx);
            }
            Refusal::DiskFull => self.give_up(Setback::Elsewhere(Failure::DiskFull)),
            Refusal::NotServing
            | Refusal::Lost
            | Refusal::NotAllowed
            | Refusal::NotSent
            | Refusal::Crashed
            | Refusal::DiskFailed
            | Refusal::TooOld
            | Refusal::BadClock
            | Refusal::ClockBehind(_)
            | Refusal::TooManySiblings => self.give_up(Setback::Elsewhere(Failure::NotReady)),
        }
    }

    /// Discards the votes and all that they taught, and starts again after a backoff.
    pub(super) fn back_off(&mut self, cx: &mut Cx<'_>) {
        self.stage = Stage::BackingOff;
        self.learned = None;
        let least_us = backoff(BACKOFF_US_MIN, BACKOFF_US_MAX, self.setbacks.into());
        self.restart_at = self.backoff_end(least_us, least_us, cx);
    }

    /// Counts a rejection, and returns the time at which to compete again. The rival needs up to two rounds,
    /// but is safe after one, when its `Accept` has arrived.
    pub(super) fn on_rejected(&mut self, cx: &mut Cx<'_>) -> Tick {
        cx.out.count(Count::Register(RegisterCount::BallotRejected));
        let first_us = self.round_us.saturating_mul(2).max(BACKOFF_US_MIN);
        let left_us = self.header.deadline.since_us(cx.now.tick);
        let affordable_us = left_us / BACKOFF_PARTS;
        let setbacks = u32::from(self.setbacks);
        let least_us = backoff(first_us, self.round_us.min(affordable_us).max(BACKOFF_US_MAX), setbacks);
        let mut jitter_us = least_us.min(BACKOFF_US_MAX);
        // A rival's large `Accept` can take far longer than this proposer's `Prepare`, and each would then
        // overtake the other for ever. Not a longer least backoff, which starves the proposer that has lost.
        if let Some(doublings) = setbacks.checked_sub(1) {
            let spare_us = left_us.saturating_sub(least_us.saturating_mul(BACKOFF_PARTS));
            let widest_us = least_us.saturating_mul(JITTER_BACKOFFS_MAX).min(affordable_us).min(spare_us);
            jitter_us = jitter_us.max(backoff(first_us, widest_us, doublings));
        }
        self.backoff_end(least_us, jitter_us, cx)
    }

    fn backoff_end(&mut self, least_us: u64, jitter_us: u64, cx: &mut Cx<'_>) -> Tick {
        self.setbacks = self.setbacks.saturating_add(1);
        cx.now.tick.plus_us(least_us + cx.view.random.below(jitter_us))
    }

    /// Returns the calls that another proposer can decide.
    pub(super) fn hand_over(&mut self, cx: &mut Cx<'_>) {
        if matches!(self.stage, Stage::Proposing(_)) {
            self.mark_proposed(|_| true);
        }
        let setback = Setback::Elsewhere(Failure::NotReady);
        // A read for tombstone GC must run at this node's proposer, so it stays.
        self.queue.give_up(|call, _| (call.form != RequestForm::GcRead).then(|| setback.clone()));
        self.restart_if_empty(cx);
    }

    /// Abandons the current stage, and proposes the remaining calls.
    pub(super) fn restart(&mut self, cx: &mut Cx<'_>) {
        self.abandon();
        self.propose(None, false, cx);
    }

    /// Ends a round that no call waits for, so that it does not compete with another proposer.
    pub(super) fn restart_if_empty(&mut self, cx: &mut Cx<'_>) {
        if self.queue.batched().next().is_none() {
            self.restart(cx);
        }
    }

    /// Abandons the current stage, and returns all calls.
    pub(super) fn give_up(&mut self, setback: Setback) {
        self.abandon();
        self.queue.give_up(|_, _| Some(setback.clone()));
    }

    /// Marks the calls at the selected positions of the last proposal as possibly applied.
    pub(super) fn mark_proposed(&mut self, is_applied: impl Fn(usize) -> bool) {
        self.queue.batched_at(is_applied).for_each(RegisterCall::mark_proposed);
    }

    fn abandon(&mut self) {
        self.faults.working_set = WorkingSet::default();
        // The batch may be applied already, so its next attempt must be a retry.
        if matches!(self.stage, Stage::Proposing(_)) {
            self.mark_proposed(|_| true);
        }
        self.stage = Stage::Idle;
    }

    /// Returns the calls whose time has ended.
    pub(super) fn expire(&mut self, now: Tick) {
        let shortfall = |call: &RegisterCall| match &self.stage {
            Stage::Preparing(round) | Stage::Accepting(round, _) => {
                round.shortfall(&self.target, call.request.adds_data())
            }
            Stage::Idle
            | Stage::Parked
            | Stage::Deferring(_)
            | Stage::Loading(_)
            | Stage::Proposing(_)
            | Stage::Confirming(_)
            | Stage::BackingOff => Failure::Overloaded,
        };
        let is_proposing = matches!(self.stage, Stage::Proposing(_));
        let decided_at = self.decided_at;
        self.queue.give_up(|call, is_batched| {
            if call.answer_by > now {
                return None;
            }
            if is_batched && is_proposing {
                call.mark_proposed();
            }
            // A batch that was decided while the call waited shows that a quorum was available.
            let has_progressed = decided_at > call.requester.since;
            Some(Setback::Final(if has_progressed { Failure::Overloaded } else { shortfall(call) }))
        });
    }
}
