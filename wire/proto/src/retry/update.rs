//! The retry decisions for typed commands in an available keyspace.
//!
//! Invariant (I-43): a request that writes is sent again only after a refusal without effect. An attempt
//! therefore gets all the remaining time, and one with an unknown outcome ends the request. Reads are retried
//! like gets.

use super::{Attempt, Decision, RetryPolicy, Step};
use crate::client::Outcome;
use core::time::Duration;

/// The retry state of one request. It is used like [`RegisterRetries`](super::RegisterRetries), but never
/// asks for a reissue, and never sets the `retry` flag.
#[derive(Debug)]
pub struct UpdateRetries {
    policy: RetryPolicy,
    is_read: bool,
}

impl UpdateRetries {
    /// Creates the state of a request with `candidates` nodes, best first, and `bytes` of payload. `is_read`
    /// is true if none of its commands can write.
    pub fn new(candidates: usize, bytes: usize, is_read: bool) -> UpdateRetries {
        UpdateRetries { policy: RetryPolicy::new(candidates, bytes), is_read }
    }

    /// Decides the next step, given the remaining time and a random `jitter` from 0 to 1.
    pub fn next(&mut self, left: Duration, jitter: f64) -> Step {
        match self.policy.next(left, jitter) {
            Decision::Try { candidate, slice, .. } => {
                Step::Try { candidate, slice: if self.is_read { slice } else { left }, retry: false }
            }
            Decision::Wait(wait) => Step::Wait(wait),
            Decision::GiveUp(error) => Step::GiveUp(error),
        }
    }

    /// Records the result of an attempt. Returns the outcome if the request succeeded. A node that did not
    /// answer a [probe](crate::update::needs_probe) is recorded as [`Attempt::NotSent`].
    pub fn record(&mut self, answer: Attempt) -> Option<Outcome> {
        let is_final = !self.is_read && matches!(answer, Attempt::Unknown { .. });
        let outcome = self.policy.record(answer);
        if is_final {
            self.policy.stop();
        }
        outcome
    }

    /// The number of attempts that were refused as overloaded or not ready.
    pub fn refused(&self) -> u64 {
        self.policy.refused()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retry::OpError;

    const LEFT: Duration = Duration::from_secs(2);

    #[test]
    fn write_is_sent_again_only_after_a_refusal() {
        let mut retries = UpdateRetries::new(4, 0, false);
        for (candidate, answer) in
            [Attempt::NotSent, Attempt::NotReady, Attempt::LOST].into_iter().enumerate()
        {
            assert_eq!(retries.next(LEFT, 0.5), Step::Try { candidate, slice: LEFT, retry: false });
            retries.record(answer);
        }
        assert!(matches!(retries.next(LEFT, 0.5), Step::GiveUp(OpError { maybe_applied: true, .. })));
    }

    #[test]
    fn read_leaves_a_silent_node_in_time_for_the_next() {
        let mut retries = UpdateRetries::new(3, 0, true);
        assert!(matches!(retries.next(LEFT, 0.5), Step::Try { candidate: 0, slice, .. } if slice < LEFT / 2));
        retries.record(Attempt::TIMED_OUT);
        assert!(matches!(retries.next(LEFT, 0.5), Step::Try { candidate: 1, retry: false, .. }));
    }
}
