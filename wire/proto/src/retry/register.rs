//! The retry decisions for a request in a linearizable keyspace.
//!
//! Invariant (I-33): a write takes effect at most once, and a failed one never does. A proposer may have
//! forgotten a request ID, and then relies on the `retry` flag to refuse a duplicate. So, once an attempt may
//! have been proposed:
//!
//! - every further attempt is marked as a retry;
//! - the write is never reissued under a new request ID;
//! - every error is unknown, except a failed condition, which the register records for all attempts.
//!
//! An attempt that was not sent, or that a node refused without effect, does not count. Marking its successor
//! as a retry would make a busy key's horizon refuse writes that were merely delayed by overload.

use super::policy::ATTEMPT_FIRST_MAX;
use super::{Attempt, Cause, Decision, OpError, RetryPolicy};
use crate::client::{Failure, Outcome};
use core::time::Duration;

/// Most reissues of a write whose timestamp was refused. A key's horizon can advance between two of them.
const REISSUES_MAX: u32 = 4;
/// A silent node is left after this multiple of its usual latency. The limit doubles with each such attempt.
const SILENCE_LATENCIES: u32 = 6;
/// The lower bound of that time, which dominates the pause in a key's writes when its proposer fails.
const SILENCE_MIN: Duration = Duration::from_millis(100);
/// That time for a node whose latency is not known.
const SILENCE_UNMEASURED: Duration = Duration::from_millis(200);

/// The caller's next step.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Send an attempt, and [record](RegisterRetries::record) its result.
    Try {
        /// The index of the node to ask.
        candidate: usize,
        /// How long to wait before the attempt is recorded as [`Attempt::TIMED_OUT`]. A success that arrives
        /// later is still the result of the request.
        slice: Duration,
        /// The request's `retry` flag.
        retry: bool,
    },
    /// Back off, then ask again.
    Wait(Duration),
    /// The write was not applied, because its timestamp was refused. Give it a new request ID and a new
    /// timestamp, then ask again.
    Reissue {
        /// The time that the node asks for, as Unix time in milliseconds; `None` for the current time.
        node_ms: Option<u64>,
    },
    /// The request has ended. A write is unknown if [`OpError::maybe_applied`] is set, and failed otherwise.
    GiveUp(OpError),
}

/// The retry state of one request, over all its attempts and reissues.
#[derive(Debug)]
pub struct RegisterRetries {
    policy: RetryPolicy,
    reissues: u32,
}

impl RegisterRetries {
    /// Creates the state of a request with `candidates` nodes, best first, and `bytes` of payload. `latency`
    /// is the first candidate's usual one, or zero if it is not known.
    pub fn new(candidates: usize, bytes: usize, latency: Duration) -> RegisterRetries {
        let silence = match latency.is_zero() {
            true => SILENCE_UNMEASURED,
            false => latency.saturating_mul(SILENCE_LATENCIES).clamp(SILENCE_MIN, ATTEMPT_FIRST_MAX),
        };
        RegisterRetries {
            policy: RetryPolicy::new(candidates, bytes).with_latency(latency).with_first_attempt(silence),
            reissues: 0,
        }
    }

    /// Decides the next step, given the remaining time and a random `jitter` from 0 to 1.
    pub fn next(&mut self, left: Duration, jitter: f64) -> Step {
        let error = match self.policy.next(left, jitter) {
            Decision::Try { candidate, slice, retry } => return Step::Try { candidate, slice, retry },
            Decision::Wait(wait) => return Step::Wait(wait),
            Decision::GiveUp(error) => error,
        };
        let may_reissue = !error.maybe_applied && self.reissues < REISSUES_MAX && !left.is_zero();
        let node_ms = match error.cause {
            Cause::Denied(Failure::BadClock { node_ms }) if may_reissue => Some(node_ms),
            Cause::Denied(Failure::TooOld) if may_reissue => None,
            _ => return Step::GiveUp(error),
        };
        self.reissues += 1;
        self.policy.resume();
        Step::Reissue { node_ms }
    }

    /// Records the result of an attempt. Returns the outcome if the request succeeded.
    pub fn record(&mut self, answer: Attempt) -> Option<Outcome> {
        if answer.is_decided() {
            self.policy.exclude_earlier_attempts();
        }
        self.policy.record(answer)
    }

    /// The number of attempts that were refused as overloaded or not ready.
    pub fn refused(&self) -> u64 {
        self.policy.refused()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LEFT: Duration = Duration::from_secs(2);
    const BAD_CLOCK: Attempt = Attempt::Denied(Failure::BadClock { node_ms: 7 });

    fn retries() -> RegisterRetries {
        RegisterRetries::new(3, 0, Duration::from_millis(1))
    }

    fn attempt(candidate: usize, slice_ms: u64, retry: bool) -> Step {
        Step::Try { candidate, slice: Duration::from_millis(slice_ms), retry }
    }

    #[test]
    fn silent_node_is_left_quickly_and_the_resend_is_a_retry() {
        let mut retries = retries();
        assert_eq!(retries.next(LEFT, 0.5), attempt(0, 100, false));
        retries.record(Attempt::TIMED_OUT);
        assert_eq!(retries.next(LEFT, 0.5), attempt(1, 200, true));
        retries.record(Attempt::NotReady);
        assert_eq!(retries.next(LEFT, 0.5), attempt(2, 200, true));
    }

    #[test]
    fn distant_and_unmeasured_nodes_get_more_time() {
        for (latency_ms, slice_ms) in [(0, 200), (80, 480), (300, 800), (1500, 3000)] {
            let mut retries = RegisterRetries::new(3, 0, Duration::from_millis(latency_ms));
            assert_eq!(retries.next(LEFT * 10, 0.5), attempt(0, slice_ms, false));
        }
    }

    #[test]
    fn refused_timestamp_is_reissued_to_the_same_node_a_bounded_number_of_times() {
        let mut retries = retries();
        retries.record(Attempt::NotSent);
        for _ in 0..REISSUES_MAX {
            assert_eq!(retries.next(LEFT, 0.5), attempt(1, 100, false));
            retries.record(BAD_CLOCK);
            assert_eq!(retries.next(LEFT, 0.5), Step::Reissue { node_ms: Some(7) });
        }
        retries.record(BAD_CLOCK);
        assert!(matches!(retries.next(LEFT, 0.5), Step::GiveUp(OpError { maybe_applied: false, .. })));
    }

    #[test]
    fn only_a_mismatch_makes_a_refused_retry_definite() {
        let mismatch = crate::mismatch::Mismatch(None).to_string();
        for (text, is_unknown) in [(mismatch, false), ("the context is malformed".into(), true)] {
            let mut retries = retries();
            retries.record(Attempt::TIMED_OUT);
            retries.record(Attempt::Denied(Failure::BadContext(text)));
            let Step::GiveUp(error) = retries.next(LEFT, 0.5) else { panic!("the refusal is final") };
            assert_eq!(error.maybe_applied, is_unknown);
        }
    }

    fn any_attempt() -> impl Strategy<Value = Attempt> {
        prop::sample::select(vec![
            Attempt::NotSent,
            Attempt::Overloaded,
            Attempt::NotReady,
            Attempt::Unavailable { needed: 2, alive: 1 },
            Attempt::TIMED_OUT,
            Attempt::LOST,
            BAD_CLOCK,
            Attempt::Denied(Failure::TooOld),
            Attempt::Denied(Failure::DiskFull),
        ])
    }

    proptest! {
        #[test]
        fn possibly_proposed_write_is_only_retried_and_never_fails(
            answers in prop::collection::vec(any_attempt(), 0..12),
        ) {
            let mut retries = retries();
            let mut answers = answers.into_iter();
            let mut maybe_proposed = false;
            loop {
                let left = if answers.len() > 0 { LEFT } else { Duration::ZERO };
                match retries.next(left, 0.5) {
                    Step::Try { retry, .. } => {
                        prop_assert_eq!(retry, maybe_proposed);
                        let answer = answers.next().unwrap();
                        maybe_proposed |= matches!(answer, Attempt::Unknown { .. });
                        retries.record(answer);
                    }
                    Step::Wait(_) => {}
                    Step::Reissue { .. } => prop_assert!(!maybe_proposed),
                    Step::GiveUp(error) => {
                        prop_assert_eq!(error.maybe_applied, maybe_proposed);
                        break;
                    }
                }
            }
        }
    }
}
