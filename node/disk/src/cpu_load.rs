//! Decides whether the node's CPUs are saturated, from samples of the system's counters.
//!
//! The whole machine counts, since other processes compete for the same CPUs. A node that exhausts its quota
//! is saturated on an idle machine too. Samples are taken on demand, so an idle node takes none.

use std::time::{Duration, Instant};

/// The usual time between two samples. The system counts idle time in steps of 10 ms.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// A sample that spans this time includes a pause in the writes, which hides a burst that has just begun.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// The time from such a sample to the next. It is too coarse for steady use.
const INTERVAL_AFTER_PAUSE: Duration = Duration::from_millis(30);
/// The CPUs become saturated when their idle share falls below this.
const SATURATED_BELOW_PERCENT: u32 = 15;
/// They stay saturated up to this idle share, because waiting for groups frees CPU time by itself.
const IDLE_ABOVE_PERCENT: u32 = 30;
/// For the same reason, a node stays saturated for this long after its quota has throttled it.
const THROTTLED_HOLD: Duration = Duration::from_secs(2);

/// The system's cumulative counters for the CPUs that the node may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuCounters {
    /// The number of those CPUs.
    pub cpus: u32,
    /// The sum of their idle times.
    pub idle: Duration,
    /// The number of periods in which a CPU quota has stopped the node.
    pub throttled_periods: u64,
}

pub(crate) struct CpuLoad {
    sampled_at: Instant,
    follows_pause: bool,
    counters: Option<CpuCounters>,
    throttled_until: Instant,
    is_saturated: bool,
}

impl CpuLoad {
    pub fn new(now: Instant, counters: Option<CpuCounters>) -> CpuLoad {
        CpuLoad {
            sampled_at: now,
            follows_pause: false,
            counters,
            throttled_until: now,
            is_saturated: counters.is_none(),
        }
    }

    /// Calls `read` if a sample is due. CPUs without counters are taken as saturated, which favours
    /// throughput.
    pub fn is_saturated(&mut self, now: Instant, read: impl FnOnce() -> Option<CpuCounters>) -> bool {
        let elapsed = now.saturating_duration_since(self.sampled_at);
        let interval =
            if self.follows_pause && !self.is_saturated { INTERVAL_AFTER_PAUSE } else { SAMPLE_INTERVAL };
        if elapsed < interval {
            return self.is_saturated;
        }
        self.sampled_at = now;
        self.follows_pause = elapsed >= PAUSE_MIN;
        let before = std::mem::replace(&mut self.counters, read());
        let (Some(before), Some(after)) = (before, self.counters) else {
            self.is_saturated = true;
            return true;
        };
        // After a longer pause between samples, the throttling may be long past.
        if after.throttled_periods > before.throttled_periods && elapsed < THROTTLED_HOLD {
            self.throttled_until = now + THROTTLED_HOLD;
        }
        let percent = if self.is_saturated { IDLE_ABOVE_PERCENT } else { SATURATED_BELOW_PERCENT };
        let idle_min = elapsed.saturating_mul(after.cpus).saturating_mul(percent) / 100;
        self.is_saturated = after.idle.saturating_sub(before.idle) < idle_min || now < self.throttled_until;
        self.is_saturated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after each interval on four CPUs, given its idle percentage and throttled periods.
    fn verdicts(intervals: &[(u32, u64)]) -> Vec<bool> {
        let mut now = Instant::now();
        let mut counters = CpuCounters { cpus: 4, ..CpuCounters::default() };
        let mut load = CpuLoad::new(now, Some(counters));
        let mut verdicts = Vec::new();
        for (idle_percent, throttled_periods) in intervals {
            load.is_saturated(now + SAMPLE_INTERVAL / 2, || panic!("no sample is due"));
            now += SAMPLE_INTERVAL;
            counters.idle += SAMPLE_INTERVAL * counters.cpus * *idle_percent / 100;
            counters.throttled_periods += throttled_periods;
            verdicts.push(load.is_saturated(now, || Some(counters)));
        }
        verdicts
    }

    #[test]
    fn saturation_ends_at_a_larger_idle_share_than_it_begins() {
        let between = SATURATED_BELOW_PERCENT.midpoint(IDLE_ABOVE_PERCENT);
        let intervals = [90, between, 0, between, 90, between].map(|percent| (percent, 0));
        assert_eq!(verdicts(&intervals), [false, false, true, true, false, false]);
    }

    #[test]
    fn throttled_node_is_saturated_on_an_idle_machine_for_a_while() {
        let mut intervals = [(90, 0); 40];
        intervals[1] = (90, 1);
        let verdicts = verdicts(&intervals);
        assert_eq!([verdicts[0], verdicts[1], verdicts[10], verdicts[39]], [false, true, true, false]);
    }

    #[test]
    fn one_early_sample_follows_a_pause() {
        for (idle, expected) in [(Duration::ZERO, true), (INTERVAL_AFTER_PAUSE, false)] {
            let mut now = Instant::now();
            let mut counters = CpuCounters { cpus: 1, ..CpuCounters::default() };
            let mut load = CpuLoad::new(now, Some(counters));
            now += PAUSE_MIN;
            counters.idle += PAUSE_MIN;
            assert!(!load.is_saturated(now, || Some(counters)));
            now += INTERVAL_AFTER_PAUSE;
            counters.idle += idle;
            assert_eq!(load.is_saturated(now, || Some(counters)), expected);
            load.is_saturated(now + INTERVAL_AFTER_PAUSE, || panic!("no sample is due"));
        }
    }

    #[test]
    fn cpus_without_counters_are_saturated() {
        let now = Instant::now();
        let mut load = CpuLoad::new(now, None);
        assert!(load.is_saturated(now, || None));
        assert!(load.is_saturated(now + SAMPLE_INTERVAL, || None));
    }
}
