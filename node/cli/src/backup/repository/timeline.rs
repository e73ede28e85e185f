//! The time that has passed in a repository, measured without trusting a wall clock. Performs no I/O.
//!
//! Invariant (I-450): an age exceeds the true one only if the wall clock was set ahead at more than
//! [`STEPS_IGNORED`] changes of the writer's boot within it. Jumps within a boot never count.
//!
//! Invariant (I-480): a wall clock that has jumped back within a boot counts as behind by that much, until it
//! jumps ahead again or `--misdated` accepts it. A point is refused if that could put it after the requested
//! time. Also checked by `repository/continuous/tests/histories.rs`.

use crate::clock::CLOCK_ERROR_MS_MAX;
use serde::{Deserialize, Serialize};

/// An age omits this many steps between two boots, since each may be the jump of a clock.
pub const STEPS_IGNORED: u64 = 7;
/// A step counts for at most a day, or this fraction of `--keep-for` if that is longer.
const STEP_MS_MAX: u64 = 24 * 3_600_000;
const STEPS_PER_PERIOD: u64 = 8;
/// How far the uptime may outrun the wall clock between two readings.
const ROUNDING_MS: u64 = 1000;
/// A healthy uptime runs fast by at most this fraction, which steps of the wall clock may correct.
const DRIFT_DIVISOR: u64 = 10_000;

/// The clocks of a writer's machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineTime {
    /// Identifies the boot that `uptime_ms` counts from.
    pub boot: u64,
    pub uptime_ms: u64,
    pub wall_ms: u64,
}

/// The time since a writer first recorded one. Each writer continues that of the newest segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// How often `--misdated` has set the repository's dates back.
    pub epoch: u32,
    /// The time that both the uptime and the wall clock have measured.
    pub confirmed_ms: u64,
    /// The sum and the longest of the steps from one boot to another, which only the wall clock has measured.
    pub steps_ms: u64,
    pub longest_step_ms: u64,
    pub reading: MachineTime,
    /// How far the wall clock is behind, if its jumps back were faults and not corrections.
    pub behind_ms: u64,
}

impl Timeline {
    pub fn start(reading: MachineTime) -> Timeline {
        Timeline { reading, ..Timeline::default() }
    }

    /// The uptime since the last reading; `None` in another boot.
    pub fn uptime_until(&self, now: MachineTime) -> Option<u64> {
        now.uptime_ms.checked_sub(self.reading.uptime_ms).filter(|_| now.boot == self.reading.boot)
    }

    /// Adds the time since the last reading. `keep_for_ms` is 0 for a writer without that option.
    pub fn advance(&mut self, now: MachineTime, keep_for_ms: u64) {
        let wall_ms = now.wall_ms.saturating_sub(self.reading.wall_ms);
        if let Some(uptime_ms) = self.uptime_until(now) {
            // The clones of a virtual machine share their boot, but not their uptime.
            let passed_ms = uptime_ms.min(wall_ms.saturating_add(ROUNDING_MS));
            self.confirmed_ms = self.confirmed_ms.saturating_add(passed_ms);
            let latest_ms = self.reading.wall_ms.saturating_add(self.behind_ms).saturating_add(uptime_ms);
            let behind_ms = latest_ms.saturating_sub(now.wall_ms);
            self.behind_ms =
                if behind_ms > CLOCK_ERROR_MS_MAX + uptime_ms / DRIFT_DIVISOR { behind_ms } else { 0 };
        } else {
            let step_ms = wall_ms.min(STEP_MS_MAX.max(keep_for_ms / STEPS_PER_PERIOD));
            self.steps_ms = self.steps_ms.saturating_add(step_ms);
            self.longest_step_ms = self.longest_step_ms.max(step_ms);
        }
        self.reading = now;
    }

    /// The age of a segment. One of release 0.6.0 has no timeline, and precedes the start of this one.
    pub fn age_ms(&self, segment: Option<Timeline>) -> u64 {
        let then = segment.unwrap_or_default();
        let ignored_ms = self.longest_step_ms.saturating_mul(STEPS_IGNORED);
        let steps_ms = self.steps_ms.saturating_sub(then.steps_ms).saturating_sub(ignored_ms);
        self.confirmed_ms.saturating_sub(then.confirmed_ms).saturating_add(steps_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn age_counts_confirmed_time_and_all_but_seven_steps() {
        // Each run follows the previous one by these hours of the uptime, or a reboot, and of the wall clock.
        for (name, runs, uptime, wall, keep_for, age) in [
            ("nightly job", 14, Some(24), 24, 336, 336),
            ("jumps", 1000, Some(1), 9000, 336, 1000),
            ("boots with a jump", 7, None, 9000, 336, 0),
            ("nightly boot", 21, None, 24, 336, 336),
            ("hourly boot", 343, None, 1, 336, 336),
            ("weekly boot", 15, None, 168, 1344, 1344),
            ("limited step", 8, None, 9000, 1, 24),
            ("clone", 1, Some(9000), 1, 336, 1),
        ] {
            let mut now = MachineTime::default();
            let mut timeline = Timeline::start(now);
            for _ in 0..runs {
                now.boot += u64::from(uptime.is_none());
                now.uptime_ms += uptime.unwrap_or(0) * HOUR_MS;
                now.wall_ms += wall * HOUR_MS;
                timeline.advance(now, keep_for * HOUR_MS);
            }
            assert_eq!(timeline.age_ms(None) / HOUR_MS, age, "{name}");
            assert_eq!(timeline.age_ms(Some(timeline)), 0, "{name}");
        }
    }

    #[test]
    fn clock_is_behind_from_a_jump_back_until_a_jump_ahead() {
        let mut now = MachineTime::default();
        let mut timeline = Timeline::start(now);
        // The boot of each daily run, the hours by which the wall clock has advanced, and those of the doubt.
        for (boot, wall, behind) in [(0, 30, 0), (0, 20, 4), (0, 23, 5), (1, 48, 5), (1, 26, 3), (1, 40, 0)] {
            now.boot = boot;
            now.uptime_ms += 24 * HOUR_MS;
            now.wall_ms += wall * HOUR_MS;
            timeline.advance(now, 0);
            assert_eq!(timeline.behind_ms, behind * HOUR_MS, "{now:?}");
        }
    }

    #[test]
    fn drift_between_rare_runs_is_no_jump() {
        for (hours, behind_ms) in [(720, 0), (24, 120_000)] {
            let mut timeline = Timeline::default();
            let uptime_ms = hours * HOUR_MS;
            timeline.advance(MachineTime { boot: 0, uptime_ms, wall_ms: uptime_ms - 120_000 }, 0);
            assert_eq!(timeline.behind_ms, behind_ms, "{hours} hours");
        }
    }
}
