//! The node's clocks, the only source of time for its machines.

use crate::platform::MONOTONIC;
use anser_gateway::stalls::StallDetector;
use anser_machine::{ClockCorrection, Now};
use anser_proto::Tick;
use rustix::time::clock_gettime;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Encodes a [`ClockCorrection::base_ms`] of `None`.
const NO_BASE: i64 = i64::MIN;

/// A monotonic clock, and the wall clock corrected for skew and jumps. Clones share the correction.
#[derive(Clone, Debug)]
pub(crate) struct NodeClock {
    start: Duration,
    correction: Arc<SharedCorrection>,
}

/// A reader may see one field of an old correction and one of a new. Its time is then close to that of the
/// correction whose base it saw.
#[derive(Debug)]
struct SharedCorrection {
    offset_ms: AtomicI64,
    base_ms: AtomicI64,
}

impl NodeClock {
    /// Starts at tick 1, since tick 0 means "before everything".
    pub(crate) fn new() -> NodeClock {
        let correction = SharedCorrection { offset_ms: AtomicI64::new(0), base_ms: AtomicI64::new(NO_BASE) };
        NodeClock { start: monotonic(), correction: Arc::new(correction) }
    }

    /// Sets the correction of the wall clock.
    pub(crate) fn correct(&self, correction: ClockCorrection) {
        self.correction.offset_ms.store(correction.offset_ms, Ordering::Relaxed);
        self.correction.base_ms.store(correction.base_ms.unwrap_or(NO_BASE), Ordering::Relaxed);
    }

    /// Starts a thread that notices stalls on this clock.
    pub(crate) fn watch_for_stalls(&self) -> std::io::Result<Arc<StallDetector>> {
        let clock = self.clone();
        StallDetector::start(move || clock.tick())
    }

    /// Monotonic microseconds.
    pub(crate) fn tick(&self) -> Tick {
        let elapsed = monotonic().saturating_sub(self.start);
        Tick(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX).saturating_add(1))
    }

    /// The corrected wall clock, as Unix time in milliseconds.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.now().wall_ms
    }

    /// Reads the monotonic clock and the corrected wall clock.
    pub(crate) fn now(&self) -> Now {
        let offset_ms = self.correction.offset_ms.load(Ordering::Relaxed);
        let base_ms = Some(self.correction.base_ms.load(Ordering::Relaxed)).filter(|ms| *ms != NO_BASE);
        ClockCorrection { offset_ms, base_ms }.apply(self.system_now())
    }

    /// Reads the monotonic clock and the system clock.
    pub(crate) fn system_now(&self) -> Now {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now { wall_ms: u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX), tick: self.tick() }
    }
}

/// Includes the time during which the machine is suspended. With `Instant`, which does not, resuming would
/// look like a jump of the system clock, and the node would keep an outdated time.
fn monotonic() -> Duration {
    Duration::try_from(clock_gettime(MONOTONIC)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn assert_an_hour_back(before: Now, after: Now) {
        assert!(after.tick >= before.tick, "the monotonic clock is unaffected");
        let back_ms = before.wall_ms - after.wall_ms;
        assert!((HOUR_MS - 100_000..HOUR_MS + 100_000).contains(&back_ms), "{back_ms}");
    }

    #[test]
    fn correction_applies_to_the_wall_clock_of_every_clone() {
        let clock = NodeClock::new();
        let clone = clock.clone();
        let before = clock.now();
        clock.correct(ClockCorrection::new(before, -HOUR_MS.cast_signed()));
        assert_an_hour_back(before, clone.now());
    }

    #[test]
    fn jump_of_the_system_clock_does_not_move_the_wall_clock() {
        let clock = NodeClock::new();
        let jumped = clock.system_now();
        clock.correct(ClockCorrection::new(Now { wall_ms: jumped.wall_ms - HOUR_MS, ..jumped }, 0));
        assert_an_hour_back(jumped, clock.now());
        assert!(clock.system_now().wall_ms.abs_diff(jumped.wall_ms) < 100_000);
    }
}
