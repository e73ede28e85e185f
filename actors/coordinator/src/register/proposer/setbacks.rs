//! The proposer's responses to refusals and rejected ballots: it backs off, or returns its calls.

use super::{Proposer, Stage};
use crate::commands::stores_value;
use crate::config::LAG_US_MIN;
use crate::failure::Setback;
use crate::operation::Cx;
use anser_machine::{Count, RegisterCount};
use anser_model::{NodeId, backoff};
use anser_proto::client::Failure;
use anser_proto::{Refusal, Tick};

/// The shortest backoff.
const BACKOFF_US_MIN: u64 = 2_000;
/// Backoffs double up to this time, or up to the duration of a round if that is longer. It also bounds their
/// jitter.
const BACKOFF_US_MAX: u64 = 100_000;
/// A round counts with at most the batch's remaining time divided by this number. Two more must follow the
/// backoff, and a round may have been long because of an outage.
const BACKOFF_PARTS: u64 = 3;

impl Proposer {
    pub(super) fn on_remote_refusal(&mut self, node: NodeId, refusal: Refusal, cx: &mut Cx<'_>) {
        let (Stage::Preparing(round) | Stage::Accepting(round, _)) = &mut self.stage else { return };
        if matches!(refusal, Refusal::StaleStep(_) | Refusal::StaleGcGeneration(_)) {
            self.back_off(cx);
        } else {
            round.on_refused(node, refusal, cx.now.tick);
        }
    }

    pub(super) fn on_local_refusal(&mut self, refusal: Refusal, cx: &mut Cx<'_>) {
        let may_have_applied = matches!(refusal, Refusal::Crashed | Refusal::DiskFailed);
        match self.stage {
            Stage::Idle | Stage::Parked | Stage::Loading(_) | Stage::BackingOff => return,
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
            // Reads and deletes may still be accepted without the writes of values.
            Refusal::DiskFull if self.queue.batched().any(|call| stores_value(&call.request)) => {
                self.queue.give_up(|call, _| {
                    stores_value(&call.request).then_some(Setback::Elsewhere(Failure::DiskFull))
                });
                self.restart(cx);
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
        self.restart_at = self.backoff_end(BACKOFF_US_MIN, BACKOFF_US_MAX, cx);
    }

    /// Counts a rejection, and returns the time at which to compete again. The rival needs up to two rounds,
    /// but is safe after one, when its `Accept` has arrived.
    pub(super) fn on_rejected(&mut self, cx: &mut Cx<'_>) -> Tick {
        cx.out.count(Count::Register(RegisterCount::BallotRejected));
        let first_us = self.round_us.saturating_mul(2).max(BACKOFF_US_MIN);
        let affordable_us = self.header.deadline.since_us(cx.now.tick) / BACKOFF_PARTS;
        self.backoff_end(first_us, self.round_us.min(affordable_us).max(BACKOFF_US_MAX), cx)
    }

    fn backoff_end(&mut self, first_us: u64, max_us: u64, cx: &mut Cx<'_>) -> Tick {
        let least_us = backoff(first_us, max_us, self.setbacks.into());
        self.setbacks = self.setbacks.saturating_add(1);
        cx.now.tick.plus_us(least_us + cx.view.random.below(least_us.min(BACKOFF_US_MAX)))
    }
}
