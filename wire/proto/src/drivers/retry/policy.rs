//! The retry policy of one operation: which node to try next, with which timeout, when to back off and when
//! to give up.
//!
//! It performs no I/O and reads no clock; the caller passes in the remaining time.
//!
//! Invariant (I-7): once an attempt's outcome is unknown, `maybe_applied` stays set, so the operation is
//! never reported as failed. Deliberately absent: any knowledge of the operation's type.

use super::{Attempt, Cause, OpError, RetryStep};
use crate::client::Outcome;
use alloc::borrow::ToOwned;
use anser_model::backoff;
use core::mem;
use core::time::Duration;

/// An attempt gets this share of the remaining time, so that one operation can fail over from an unresponsive
/// node.
const ATTEMPT_SHARE: f64 = 0.4;
/// The longest first attempt, whatever the operation's timeout, unless the node is known to be slower. The
/// limit doubles after each attempt that has run out of time or has an unknown outcome, since the cause is
/// then more likely a slow operation than a failed node.
pub(super) const ATTEMPT_FIRST_MAX: Duration = Duration::from_millis(800);
/// If the node's latency is known, the first attempt gets this multiple of it. A premature retry only wastes
/// work, because it has the same request ID.
const ATTEMPT_FIRST_LATENCIES: u32 = 20;
/// The lower bound of that limit.
const ATTEMPT_FIRST_MIN: Duration = Duration::from_millis(150);
/// Every attempt gets this multiple of the known latency, despite all other limits, since shorter attempts
/// would all fail in a slow cluster.
const ATTEMPT_LATENCIES_MIN: u32 = 2;
/// For the sake of that latency, an attempt takes at most this share of the operation's timeout.
const SLOW_ATTEMPT_SHARE: f64 = 0.7;
/// The initial cap on an attempt. It doubles after each attempt that reaches it: the size of a key's state is
/// not known in advance, and a fixed cap would make a large one unreadable with any timeout.
const ATTEMPT_CAP_FIRST: Duration = Duration::from_secs(5);
/// The highest cap: coordinators end an operation after this time.
const ATTEMPT_CAP_MAX: Duration = Duration::from_secs(60);
/// With no more than this time left, the last attempt gets all of it.
const ATTEMPT_SHARED_MIN: Duration = Duration::from_millis(250);
/// The minimum timeout of an attempt, per MiB of payload.
const ATTEMPT_PER_MIB: Duration = Duration::from_millis(100);
/// If the timeout allows, a large write gets this many times as long. Its siblings are replicated with it,
/// and a premature retry sends and logs all of them again.
const SIBLINGS_ALLOWANCE: u32 = 5;
/// No attempt starts with less time left.
const ATTEMPT_MIN: Duration = Duration::from_millis(2);
/// After a refusal as overloaded, an attempt needs the timeout divided by this number, or at most
/// [`ATTEMPT_FIRST_MAX`]. With less time it would time out, and turn a failure into an unknown outcome.
const OVERLOADED_PARTS: u32 = 3;
/// The same for an operation that has waited in its client's queue. That queue keeps the node's latency low,
/// and the last requests of a burst leave it with little time.
const QUEUED_OVERLOADED_PARTS: u32 = 16;
/// The first backoff. It doubles each time.
const BACKOFF_FIRST_MS: u64 = 4;
/// The longest backoff.
const BACKOFF_MAX_MS: u64 = 250;
/// The number of reports of too few live replicas that end the operation. The first reporter may itself be
/// partitioned.
const UNAVAILABLE_REPORTS: usize = 2;
/// A node that replies after this share of its attempt's time may have run out of time. It keeps at most an
/// eighth of the time for its reply.
const EXPIRED_SHARE: f64 = 0.75;

/// The retry state of one operation. It cycles through the candidates in order.
#[derive(Debug)]
pub(super) struct RetryPolicy {
    candidates: usize,
    slice_min: Duration,
    first_max: Duration,
    /// The first candidate's usual latency; zero if it is not known.
    latency: Duration,
    cap: Duration,
    /// The time that was left at the first decision.
    timeout: Duration,
    at: usize,
    waits: u32,
    wait_due: bool,
    /// Whether the last attempt was refused as overloaded.
    is_overloaded: bool,
    /// Whether any attempt has got its slot only after a wait in the client.
    has_queued: bool,
    /// The time that the last attempt was given.
    slice: Duration,
    /// The time that was left at the start of the last attempt.
    left_before: Duration,
    /// Whether the last allowed report of too few replicas awaits the next decision, which knows its delay.
    has_final_report: bool,
    unavailable: usize,
    /// How often the limit of an attempt has doubled.
    doublings: u32,
    error: OpError,
    denied: bool,
}

impl RetryPolicy {
    /// Creates the policy for an operation with `candidates` nodes, best first, and `bytes` of payload.
    pub fn new(candidates: usize, bytes: usize) -> RetryPolicy {
        let slice_min = ATTEMPT_PER_MIB.mul_f64(bytes as f64 / f64::from(1 << 20));
        let cause = Cause::Unreachable { tried: candidates };
        let error = OpError { maybe_applied: false, acked: 0, needed: 0, cause };
        RetryPolicy {
            candidates,
            slice_min,
            first_max: ATTEMPT_FIRST_MAX,
            latency: Duration::ZERO,
            cap: ATTEMPT_CAP_FIRST,
            timeout: Duration::ZERO,
            at: 0,
            waits: 0,
            wait_due: false,
            is_overloaded: false,
            has_queued: false,
            slice: Duration::ZERO,
            left_before: Duration::ZERO,
            has_final_report: false,
            unavailable: 0,
            doublings: 0,
            error,
            denied: false,
        }
    }

    /// Adapts the attempts to the first candidate's latency, which is zero if unknown.
    pub fn with_latency(mut self, time: Duration) -> RetryPolicy {
        self.latency = time;
        if !time.is_zero() {
            self.first_max =
                time.saturating_mul(ATTEMPT_FIRST_LATENCIES).clamp(ATTEMPT_FIRST_MIN, ATTEMPT_FIRST_MAX);
        }
        self
    }

    /// Limits the first attempt to `time`.
    pub fn with_first_attempt(self, time: Duration) -> RetryPolicy {
        RetryPolicy { first_max: time, ..self }
    }

    /// Continues after a refusal whose cause the caller has removed, or wants to outwait.
    pub fn resume(&mut self) {
        self.denied = false;
    }

    /// Like [`RetryPolicy::resume`], and returns the backoff before the next attempt.
    pub fn resume_after_backoff(&mut self, left: Duration, jitter: f64) -> RetryStep {
        self.resume();
        self.wait_due = true;
        self.next(left, jitter)
    }

    /// Records that an attempt has got its slot only after a wait in the client.
    pub fn record_queued(&mut self) {
        self.has_queued = true;
    }

    /// Allows no further attempt.
    pub fn stop(&mut self) {
        self.denied = true;
    }

    /// Records that the attempts with an unknown outcome were not applied, and never will be.
    pub fn exclude_earlier_attempts(&mut self) {
        self.error.maybe_applied = false;
    }

    /// Decides the next step, given the remaining time and a random `jitter` from 0 to 1.
    pub fn next(&mut self, left: Duration, jitter: f64) -> RetryStep {
        if mem::take(&mut self.has_final_report) {
            self.judge_final_report(left);
        }
        if self.denied || self.candidates == 0 || left < ATTEMPT_MIN {
            return RetryStep::GiveUp(self.error.clone());
        }
        self.timeout = self.timeout.max(left);
        let has_failed_so_far = self.is_overloaded && !self.error.maybe_applied;
        let parts = if self.has_queued { QUEUED_OVERLOADED_PARTS } else { OVERLOADED_PARTS };
        if has_failed_so_far && left < ATTEMPT_FIRST_MAX.min(self.timeout / parts) {
            return RetryStep::Wait(left);
        }
        if self.wait_due {
            self.wait_due = false;
            let delay = Duration::from_millis(backoff(BACKOFF_FIRST_MS, BACKOFF_MAX_MS, self.waits));
            self.waits = self.waits.saturating_add(1);
            return RetryStep::Wait(delay.mul_f64(0.5 + 0.5 * jitter.clamp(0.0, 1.0)).min(left));
        }
        let slice_max = self.first_max.saturating_mul(1 << self.doublings.min(16)).min(self.cap);
        if slice_max == self.cap {
            self.cap = (self.cap * 2).min(ATTEMPT_CAP_MAX);
        }
        let slice_max = slice_max.max(self.slice_min * SIBLINGS_ALLOWANCE);
        let usual = self.latency.saturating_mul(ATTEMPT_LATENCIES_MIN);
        let slice_min = usual.min(self.timeout.mul_f64(SLOW_ATTEMPT_SHARE)).max(self.slice_min);
        let slice = if left <= ATTEMPT_SHARED_MIN {
            left
        } else {
            left.mul_f64(ATTEMPT_SHARE).min(slice_max).max(slice_min).min(left)
        };
        // Overloaded nodes are slow, but the next one may also be dead.
        let patient = ATTEMPT_FIRST_MAX.min(left - left / OVERLOADED_PARTS);
        let slice = if self.is_overloaded { slice.max(patient) } else { slice };
        self.slice = slice;
        self.left_before = left;
        RetryStep::Try { candidate: self.at % self.candidates, slice, retry: self.error.maybe_applied }
    }

    /// Records the result of an attempt. Returns the outcome if the operation succeeded.
    pub fn record(&mut self, answer: Attempt) -> Option<Outcome> {
        self.is_overloaded = matches!(answer, Attempt::Overloaded);
        match answer {
            Attempt::Done(outcome) => return Some(outcome),
            Attempt::NotSent => self.advance(),
            Attempt::Overloaded => {
                self.error.cause = Cause::Overloaded;
                self.advance();
                self.wait_due = true;
            }
            Attempt::NotReady => {
                self.error.cause = Cause::NotReady;
                self.advance();
            }
            Attempt::Unavailable { needed, alive } => {
                self.count_unavailable(Cause::Unavailable { needed, alive })
            }
            // It also rests on the node's own view of which replicas are up.
            Attempt::Denied(failure) if failure.is_damaged_key() => {
                self.count_unavailable(Cause::Denied(failure))
            }
            Attempt::Unknown { acked, needed, why } => {
                self.error.maybe_applied = true;
                self.doublings = self.doublings.saturating_add(1);
                if needed > 0 && acked >= self.error.acked {
                    self.error.acked = acked;
                    self.error.needed = needed;
                }
                self.error.cause = Cause::Unconfirmed(why.to_owned());
                self.advance();
            }
            Attempt::Denied(failure) => {
                self.error.cause = Cause::Denied(failure);
                self.denied = true;
            }
        }
        None
    }

    /// The error if the operation ended now.
    pub fn error(&self) -> &OpError {
        &self.error
    }

    /// Records a report of too few usable replicas. A damaged key stays the cause, since it says more.
    fn count_unavailable(&mut self, cause: Cause) {
        if !matches!(&self.error.cause, Cause::Denied(failure) if failure.is_damaged_key()) {
            self.error.cause = cause;
        }
        self.unavailable += 1;
        self.has_final_report = self.unavailable >= UNAVAILABLE_REPORTS.min(self.candidates);
        if !self.has_final_report {
            self.advance();
        }
    }

    /// Ends the operation for lack of replicas, unless they may only be slow.
    ///
    /// A proposer whose time ends reports slow replicas like dead ones, so the same node is then asked again.
    /// A silent third node or a very short attempt would turn a failure into an unknown outcome.
    fn judge_final_report(&mut self, left: Duration) {
        let has_expired = self.left_before.saturating_sub(left) > self.slice.mul_f64(EXPIRED_SHARE);
        let has_time = left.mul_f64(ATTEMPT_SHARE) >= self.first_max;
        if has_expired && has_time {
            self.doublings = self.doublings.saturating_add(1);
        } else {
            self.denied = true;
            self.advance();
        }
    }

    /// Advances to the next candidate, with a backoff after the last one.
    fn advance(&mut self) {
        self.at += 1;
        self.wait_due = self.at.is_multiple_of(self.candidates.max(1));
    }
}

#[cfg(test)]
mod tests;
