//! The timeouts of handshakes, which follow the time that this node's recent dials have taken.
//!
//! Not fixed timeouts, since nodes that are short of CPU time would abandon every handshake, and add to their
//! load with the next one. One estimate serves all peers, because the slow side may be this node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The shortest timeouts of a dial and of an incoming handshake, both including the hellos.
const DIAL_MS_MIN: u64 = 1500;
const ACCEPT_MS_MIN: u64 = 5000;
/// The longest timeout of either.
const TIMEOUT_MS_MAX: u64 = 20_000;
/// A handshake may take this many times the estimate.
const HEADROOM: u64 = 4;
/// Each faster dial lowers the estimate by at most this fraction (1/8).
const DECAY_DIVISOR: u64 = 8;

/// A decaying maximum of the durations of dials.
#[derive(Debug, Default)]
pub(crate) struct HandshakeTimeouts {
    estimate_ms: AtomicU64,
}

impl HandshakeTimeouts {
    /// Records a dial that has succeeded, or that has timed out and so would have taken at least as long.
    pub fn record(&self, took: Duration) {
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX).min(TIMEOUT_MS_MAX / HEADROOM);
        let update = |estimate_ms: u64| Some(took_ms.max(estimate_ms - estimate_ms / DECAY_DIVISOR));
        // The update always has a result.
        let _ = self.estimate_ms.fetch_update(Ordering::Relaxed, Ordering::Relaxed, update);
    }

    pub fn dial(&self) -> Duration {
        self.at_least(DIAL_MS_MIN)
    }

    pub fn accept(&self) -> Duration {
        self.at_least(ACCEPT_MS_MIN)
    }

    fn at_least(&self, min_ms: u64) -> Duration {
        Duration::from_millis(min_ms.max(HEADROOM * self.estimate_ms.load(Ordering::Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_rise_at_once_and_return_after_fast_dials() {
        let timeouts = HandshakeTimeouts::default();
        let in_ms = || [timeouts.dial(), timeouts.accept()].map(|timeout| timeout.as_millis());
        assert_eq!(in_ms(), [1500, 5000]);
        timeouts.record(Duration::from_millis(1000));
        assert_eq!(in_ms(), [4000, 5000]);
        timeouts.record(Duration::from_secs(3600));
        assert_eq!(in_ms(), [20_000, 20_000]);
        timeouts.record(Duration::from_millis(5));
        assert_eq!(in_ms(), [17_500, 17_500]);
        (0..20).for_each(|_| timeouts.record(Duration::from_millis(5)));
        assert_eq!(in_ms(), [1500, 5000]);
    }
}
