//! Decides whether a client's request is refused before its body is decoded, because the node lags too far
//! behind its packets.
//!
//! The probability of a refusal rises gradually. With a threshold, all clients would be refused and back off
//! together, and leave the node idle.

use core::ops::Range;

/// The shares of its time limit that a request has waited, over which the probability rises from 0 to 1. The
/// messages to and from the replicas will wait as long again.
const WAITED_SHARES: Range<f64> = 0.125..0.33;
/// The same for the share of the socket's buffer that is in use. If it overflows, the node's peers lose
/// packets too, and their congestion control stalls the requests that were admitted.
const BUFFER_SHARES: Range<f64> = 0.25..0.75;
/// Longer time limits count as this one. The queue is shared with gossip and with less patient requests, and
/// must stay shorter than [QUIC's probe timeout](super::CLIENT_ACK_DELAY_MS_MAX).
const LIMIT_US_MAX: u64 = 200_000;
/// With a shorter delay, a full buffer is merely too small.
const FULL_BUFFER_DELAY_US_MIN: u64 = 10_000;

/// How far a node's thread lags behind the arriving packets.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Delay {
    /// How long the packets that it handles now have waited.
    pub waited_us: u64,
    /// The share of the socket's buffer that was in use when they arrived.
    pub buffer_share: f64,
}

/// The probability with which to refuse a request whose time limit is `limit_us`.
pub fn probability(delay: Delay, limit_us: u64) -> f64 {
    let waited_share = delay.waited_us as f64 / limit_us.clamp(1, LIMIT_US_MAX) as f64;
    let buffer_share = if delay.waited_us < FULL_BUFFER_DELAY_US_MIN { 0.0 } else { delay.buffer_share };
    ramp(waited_share, &WAITED_SHARES).max(ramp(buffer_share, &BUFFER_SHARES))
}

fn ramp(value: f64, range: &Range<f64>) -> f64 {
    ((value - range.start) / (range.end - range.start)).clamp(0.0, 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probability_rises_with_the_wait_and_with_a_filling_buffer() {
        for (waited_ms, buffer_share, limit_ms, percent) in [
            (25, 0.0, 200, 0.0),
            (45, 0.0, 200, 49.0),
            (70, 0.0, 200, 100.0),
            (25, 0.25, 60_000, 0.0),
            (70, 0.0, 60_000, 100.0),
            (20, 0.0, 100, 37.0),
            (20, 0.5, 800, 50.0),
            (9, 1.0, 800, 0.0),
            (1, 0.0, 0, 100.0),
        ] {
            let delay = Delay { waited_us: waited_ms * 1000, buffer_share };
            assert_eq!((100.0 * probability(delay, limit_ms * 1000)).round(), percent, "{delay:?}");
        }
    }
}
