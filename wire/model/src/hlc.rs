//! Hybrid logical clock timestamps: 48 bits of Unix time in milliseconds and a 16-bit logical counter.
//!
//! Source: Kulkarni et al., "Logical Physical Clocks" (2014). Safety does not depend on clock accuracy.
//! Timestamps order last-write-wins versions and blind writes, and bound how long request IDs are remembered.

use serde::{Deserialize, Serialize};

/// Nodes accept timestamps up to this far ahead of their clock. A later one comes from a wrong clock.
const AHEAD_MS_MAX: u64 = 1000;

/// A hybrid logical clock timestamp. Later timestamps compare greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Hlc(pub u64);

impl Hlc {
    /// The first timestamp of a millisecond.
    pub fn from_ms(ms: u64) -> Hlc {
        Hlc(ms << 16)
    }

    /// The physical part, as Unix time in milliseconds.
    pub fn ms(self) -> u64 {
        self.0 >> 16
    }

    /// The Unix time in milliseconds of a write that gets this timestamp at `now_ms`: the physical part,
    /// unless that is far ahead because it had to follow a timestamp from a wrong clock.
    pub fn time_ms(self, now_ms: u64) -> u64 {
        if self.ms() <= now_ms.saturating_add(AHEAD_MS_MAX) { self.ms() } else { now_ms }
    }

    /// Whether this stored timestamp is over `drift_ms` ahead of the clock. Only a wrong clock explains that,
    /// so it does not show that its own write was later than the one `issued`.
    ///
    /// If that write is far ahead too, it has followed such a timestamp, and is the reference instead.
    pub fn is_far_ahead(self, issued: Hlc, now_ms: u64, drift_ms: u64) -> bool {
        let limit_ms = now_ms.saturating_add(drift_ms);
        self.ms() > limit_ms && (issued.ms() <= limit_ms || self.ms() > issued.ms().saturating_add(drift_ms))
    }

    /// The next timestamp of a clock that last issued `self`: after `self`, and not before `now_ms`.
    pub fn tick(self, now_ms: u64) -> Hlc {
        Hlc::from_ms(now_ms).max(Hlc(self.0.saturating_add(1)))
    }
}
