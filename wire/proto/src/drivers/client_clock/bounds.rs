//! What round trips prove about the offset of the nodes' time from the local time.
//!
//! A node reads its clock at some moment between the request and the reply, so a sample confines the offset
//! to an interval as wide as the round trip. The correction is the point of that interval that is nearest to
//! zero. Not its middle, since that would take an asymmetric delay for an error of an exact clock.

use alloc::vec::Vec;

/// A smaller error of the local clock is not corrected. Clients with good clocks thus use their own, and
/// agree on the order of their writes even if the nodes' clocks differ slightly.
pub(super) const TOLERANCE_MS: u64 = 100;

/// Two clocks drift apart by at most a millisecond in this time: 500 ppm, the greatest slew rate of ntpd.
/// After a faster drift, the next sample contradicts the bounds and replaces them.
const DRIFT_PERIOD_MS: u64 = 2000;

/// A node's time, and the local times between which the node has read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockSample {
    sent_ms: u64,
    node_ms: u64,
    received_ms: u64,
}

impl ClockSample {
    /// All times are in milliseconds since the Unix epoch. `node_ms` must be the node's wall clock, which the
    /// replies of membership carry. A coordinator's hybrid logical clock may be a second ahead of that.
    pub fn new(sent_ms: u64, node_ms: u64, received_ms: u64) -> ClockSample {
        // The local clock may have been set back meanwhile.
        ClockSample { sent_ms: sent_ms.min(received_ms), node_ms, received_ms }
    }

    pub(super) fn received_ms(self) -> u64 {
        self.received_ms
    }

    pub(super) fn bounds(self) -> OffsetBounds {
        OffsetBounds {
            low_ms: difference_ms(self.node_ms, self.received_ms),
            high_ms: difference_ms(self.node_ms, self.sent_ms),
        }
    }
}

/// An inclusive, non-empty range of the nodes' time minus the local time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OffsetBounds {
    low_ms: i64,
    high_ms: i64,
}

impl OffsetBounds {
    pub const UNKNOWN: OffsetBounds = OffsetBounds { low_ms: i64::MIN, high_ms: i64::MAX };

    /// The bounds that a majority of the samples proves. They contain the true offset if a majority of the
    /// sampled clocks is right, or one of two.
    pub fn of_majority(samples: &[ClockSample]) -> OffsetBounds {
        let mut lows: Vec<i64> = samples.iter().map(|sample| sample.bounds().low_ms).collect();
        let mut highs: Vec<i64> = samples.iter().map(|sample| sample.bounds().high_ms).collect();
        lows.sort_unstable();
        highs.sort_unstable();
        let outvoted = samples.len().saturating_sub(1) / 2;
        OffsetBounds {
            low_ms: lows.into_iter().nth(outvoted).unwrap_or(i64::MIN),
            high_ms: highs.into_iter().nth_back(outvoted).unwrap_or(i64::MAX),
        }
    }

    /// The error of the local clock that no delay explains, or zero if that is tolerable.
    pub fn correction_ms(self) -> i64 {
        if self.allows(0) { 0 } else { self.nearest_to(0) }
    }

    /// Whether a clock with this offset from the local time needs no correction.
    pub fn allows(self, offset_ms: i64) -> bool {
        self.nearest_to(offset_ms).abs_diff(offset_ms) < TOLERANCE_MS
    }

    /// The bounds that still hold after the clocks have drifted for `elapsed_ms`.
    pub fn after_ms(self, elapsed_ms: u64) -> OffsetBounds {
        let drift_ms = elapsed_ms.div_ceil(DRIFT_PERIOD_MS);
        OffsetBounds {
            low_ms: self.low_ms.saturating_sub_unsigned(drift_ms),
            high_ms: self.high_ms.saturating_add_unsigned(drift_ms),
        }
    }

    /// The offsets that both allow, or `None` if they contradict each other.
    pub fn intersection(self, other: OffsetBounds) -> Option<OffsetBounds> {
        let low_ms = self.low_ms.max(other.low_ms);
        let high_ms = self.high_ms.min(other.high_ms);
        (low_ms <= high_ms).then_some(OffsetBounds { low_ms, high_ms })
    }

    fn nearest_to(self, offset_ms: i64) -> i64 {
        offset_ms.max(self.low_ms).min(self.high_ms)
    }
}

/// `one_ms` minus `other_ms`, saturating.
pub(super) fn difference_ms(one_ms: u64, other_ms: u64) -> i64 {
    let signed = |ms| i64::try_from(ms).unwrap_or(i64::MAX);
    signed(one_ms) - signed(other_ms)
}
