//! The node's clocks, the only source of time for its machines.

use anser_machine::Now;
use anser_proto::Tick;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// A monotonic clock, and the wall clock corrected for skew against the other members. Clones share the
/// correction.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    start: Instant,
    correction_ms: Arc<AtomicI64>,
}

impl Clock {
    /// Starts at tick 1, since tick 0 means "before everything".
    pub(crate) fn new() -> Clock {
        Clock { start: Instant::now(), correction_ms: Arc::default() }
    }

    /// Sets the offset that is added to the wall clock.
    pub(crate) fn correct(&self, correction_ms: i64) {
        self.correction_ms.store(correction_ms, Ordering::Relaxed);
    }

    /// Monotonic microseconds.
    pub(crate) fn tick(&self) -> Tick {
        Tick(u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX).saturating_add(1))
    }

    /// The corrected wall clock, as Unix time in milliseconds.
    pub(crate) fn wall_ms(&self) -> u64 {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let own_ms = u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX);
        own_ms.saturating_add_signed(self.correction_ms.load(Ordering::Relaxed))
    }

    /// Reads both clocks.
    pub(crate) fn now(&self) -> Now {
        Now { wall_ms: self.wall_ms(), tick: self.tick() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn correction_applies_to_the_wall_clock_of_every_clone() {
        let clock = Clock::new();
        let (before, clone) = (clock.now(), clock.clone());
        clock.correct(-3_600_000);
        let after = clone.now();
        assert!(after.tick >= before.tick, "the monotonic clock is unaffected");
        let back_ms = before.wall_ms - after.wall_ms;
        assert!((3_500_000..=3_600_000).contains(&back_ms), "{back_ms}");
    }
}
