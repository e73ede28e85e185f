//! How long a request in a linearizable keyspace waits for a silent node.
//!
//! Such a node is left early, but its attempt stays open: if the node was only slow, its reply may be the
//! only record of the result.

use super::policy::ATTEMPT_FIRST_MAX;
use core::time::Duration;

/// A silent node is left after this multiple of its usual latency. The limit doubles with each such attempt.
const SILENCE_LATENCIES: u32 = 6;
/// The lower bound of that time, which dominates the pause in a key's writes when its proposer fails.
const SILENCE_MIN: Duration = Duration::from_millis(100);
/// That time for a node whose latency is not known.
const SILENCE_UNMEASURED: Duration = Duration::from_millis(200);
/// How long open attempts are awaited once the retries have ended. A busy key refuses a retry within
/// milliseconds, although it would still accept the first attempt.
const OVERDUE_WAIT: Duration = Duration::from_millis(500);
/// That wait is extended by this multiple of the node's usual latency.
const OVERDUE_WAIT_LATENCIES: u32 = 2;
/// From this payload size, a node is left only once the transfer stalls: silence is expected on a slow link,
/// and a concurrent retry would compete for it.
const LARGE_BYTES: usize = 64 << 10;
/// The node gets this long for such a request, or half of the remaining time. If its time ended during a
/// round between distant sites, it would report too few replicas, and the payload would be sent again.
const LARGE_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// A node that completes other requests is waited for up to this many times as long as a silent one.
const BUSY_PATIENCES: u32 = 8;

/// The time limits of one attempt.
#[derive(Clone, Copy, Debug)]
pub struct AttemptLimits {
    /// The timeout that is sent to the node, and for which the attempt stays open.
    pub timeout: Duration,
    silence_max: Duration,
    total_max: Duration,
}

impl AttemptLimits {
    /// The limits of an attempt with this `slice`, in a request that has `bytes` of payload and `left`.
    pub fn new(bytes: usize, slice: Duration, left: Duration) -> AttemptLimits {
        if bytes >= LARGE_BYTES {
            let timeout = slice.max(LARGE_TIMEOUT_MIN.min(left / 2));
            return AttemptLimits { timeout, silence_max: left, total_max: left };
        }
        // Half of the time is kept for other nodes.
        let total_max = slice.saturating_mul(BUSY_PATIENCES).min(left / 2).max(slice).min(left);
        AttemptLimits { timeout: left, silence_max: slice, total_max }
    }

    /// The time until an attempt that has `waited` is [overdue](super::RetryDriver::record_overdue).
    ///
    /// It counts from the node's last completed request, `silence` ago: a node that is only busy would get
    /// the retry forwarded, and become busier.
    pub fn left(&self, waited: Duration, silence: Duration) -> Duration {
        self.silence_max.saturating_sub(waited.min(silence)).min(self.total_max.saturating_sub(waited))
    }
}

/// The slice of the first attempt, given the node's usual latency.
pub(super) fn first_slice(latency: Duration) -> Duration {
    match latency.is_zero() {
        true => SILENCE_UNMEASURED,
        false => latency.saturating_mul(SILENCE_LATENCIES).clamp(SILENCE_MIN, ATTEMPT_FIRST_MAX),
    }
}

/// How long the open attempts are awaited once the retries have ended, given the node's usual latency.
pub(super) fn overdue_wait(latency: Duration) -> Duration {
    OVERDUE_WAIT + latency * OVERDUE_WAIT_LATENCIES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_node_is_left_on_time_and_a_busy_one_within_a_bound() {
        let ms = Duration::from_millis;
        for (limit, waited, silence, expected) in [
            (2000, 0, u64::MAX, 100),
            (2000, 100, u64::MAX, 0),
            (2000, 100, 30, 70),
            (2000, 300, 100, 0),
            (2000, 790, 0, 10),
            (2000, 800, 0, 0),
            (600, 300, 0, 0),
            (40, 0, 0, 40),
        ] {
            assert_eq!(AttemptLimits::new(0, ms(100), ms(limit)).left(ms(waited), ms(silence)), ms(expected));
        }
    }

    #[test]
    fn large_write_has_time_for_rounds_between_distant_sites() {
        let ms = Duration::from_millis;
        assert_eq!(AttemptLimits::new(LARGE_BYTES, ms(100), ms(5000)).timeout, ms(2000));
        assert_eq!(AttemptLimits::new(LARGE_BYTES, ms(100), ms(1000)).timeout, ms(500));
        assert_eq!(AttemptLimits::new(LARGE_BYTES, ms(3000), ms(5000)).timeout, ms(3000));
    }
}
