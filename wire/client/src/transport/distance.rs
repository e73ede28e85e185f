//! Measures the distance to a node, and decides whether a put should prefer a nearer replica.
//!
//! The distance is the least round-trip time of the connection. The latency of puts cannot replace it, since
//! disk syncs vary by more than the delay between zones. Deliberately absent: a configured zone.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The distance is read once in this many replies, since that takes QUIC's lock. The first reading waits as
/// long, because the round trips of a handshake include its cryptography.
const REPLIES_PER_READING: u64 = 16;
/// Distances count as equal if they differ by at most half of the smaller one, plus this margin.
const MARGIN_US: u64 = 250;
/// A nearer replica is preferred only while its writes take at most this multiple of the time saved. This
/// ends the preference for a slow replica even if the latencies of the others are outdated.
const LATENCY_PER_SAVING_MAX: u64 = 8;

/// The distance to one node.
#[derive(Default)]
pub(crate) struct Distance {
    replies: AtomicU64,
    /// Zero until the first reading.
    micros: AtomicU64,
}

impl Distance {
    /// Counts a reply, and reads its connection's least round-trip time if that is due.
    pub fn on_reply(&self, least_round_trip: impl FnOnce() -> Duration) {
        let replies = self.replies.fetch_add(1, Relaxed) + 1;
        if replies.is_multiple_of(REPLIES_PER_READING) {
            let micros = u64::try_from(least_round_trip().as_micros()).unwrap_or(u64::MAX);
            self.micros.store(micros.max(1), Relaxed);
        }
    }

    /// The distance, or zero if it is unknown.
    pub fn micros(&self) -> u64 {
        self.micros.load(Relaxed)
    }
}

/// What a client knows about the cost of a put through one node. An unknown time is zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PutCost {
    pub distance_us: u64,
    /// The moving average of the latency of writes.
    pub latency_us: u64,
    pub is_throttled: bool,
}

impl PutCost {
    /// Whether this replica should take over the other one's share of the puts.
    pub fn is_preferred_to(&self, other: &PutCost) -> bool {
        let saving_us = other.distance_us.saturating_sub(self.distance_us);
        if self.is_throttled || saving_us <= self.distance_us / 2 + MARGIN_US {
            return false;
        }
        // An unmeasured replica may be the near one, and the rotation can take thousands of puts to reach it.
        if self.distance_us == 0 {
            return true;
        }
        self.latency_us <= other.latency_us.min(saving_us.saturating_mul(LATENCY_PER_SAVING_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cost(distance_us: u64, latency_us: u64) -> PutCost {
        PutCost { distance_us, latency_us, is_throttled: false }
    }

    #[test]
    fn replica_is_preferred_only_while_it_is_clearly_nearer_and_fast() {
        let far = cost(1_100, 3_200);
        let cases = [
            ("in the client's zone", cost(100, 2_200), far, true),
            ("equally near, and faster", cost(100, 500), cost(300, 3_200), false),
            ("about equally far", cost(20_000, 22_000), cost(25_000, 27_000), false),
            ("slower", cost(100, 3_300), far, false),
            ("slow, and the other was once slower", cost(100, 9_000), cost(1_100, 90_000), false),
            ("overloaded", PutCost { is_throttled: true, ..cost(100, 2_200) }, far, false),
            ("the other has had no write", cost(100, 2_200), cost(1_100, 0), false),
            ("unmeasured, and the other is far", cost(0, 9_000), far, true),
            ("unmeasured, and the other is near", cost(0, 0), cost(100, 2_200), false),
        ];
        for (case, replica, other, expected) in cases {
            assert_eq!(replica.is_preferred_to(&other), expected, "{case}");
            assert!(!other.is_preferred_to(&replica), "{case}");
        }
    }

    #[test]
    fn distance_ignores_the_first_replies_and_follows_later_readings() {
        let distance = Distance::default();
        for (before, after) in [(0, 900), (900, 100), (100, 2_000)] {
            for _ in 0..REPLIES_PER_READING {
                assert_eq!(distance.micros(), before);
                distance.on_reply(|| Duration::from_micros(after));
            }
            assert_eq!(distance.micros(), after);
        }
    }
}
