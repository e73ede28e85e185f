//! The progress of rebalancing as this node has observed it, and an estimate of the time left.
//!
//! Deliberately absent: the sizes of the replicas, which only their nodes know. The estimate assumes that the
//! remaining moves take as long as the recent ones.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The number of recent observations from which the rate is computed.
const SAMPLES_MAX: usize = 32;

/// The number of moves left over time, since rebalancing began or this node started.
#[derive(Clone, Debug, Default)]
pub(super) struct Rebalancing {
    total: usize,
    /// Strictly decreasing counts, oldest first.
    samples: VecDeque<(Instant, usize)>,
}

/// The state of a rebalancing in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RebalancingProgress {
    /// The moves that remain.
    pub(crate) left: usize,
    /// The moves that remain, and those that this node has seen finish.
    pub(crate) total: usize,
    /// The time since the number of moves last changed.
    pub(crate) idle: Duration,
    /// `None` until a move has finished.
    pub(crate) time_left: Option<Duration>,
}

impl Rebalancing {
    /// Records the moves left in a newly adopted ring record.
    pub(super) fn observe(&mut self, now: Instant, left: usize) {
        let before = self.samples.back().map_or(0, |(_, left)| *left);
        if left == 0 {
            *self = Rebalancing::default();
        } else if left > before {
            self.total += left - before;
            self.samples = VecDeque::from([(now, left)]);
        } else if left < before {
            if self.samples.len() >= SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back((now, left));
        }
    }

    /// `None` if no moves are left.
    pub(super) fn progress(&self, now: Instant) -> Option<RebalancingProgress> {
        let (&(first_at, first), &(last_at, left)) = self.samples.front().zip(self.samples.back())?;
        // Measured until now, so that the estimate grows during a stall.
        let seconds = now.duration_since(first_at).as_secs_f64() * left as f64 / (first - left) as f64;
        let time_left = Duration::try_from_secs_f64(seconds).ok();
        Some(RebalancingProgress { left, total: self.total, idle: now.duration_since(last_at), time_left })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_left_follows_the_rate_and_restarts_with_a_new_change() {
        let start = Instant::now();
        let mut rebalancing = Rebalancing::default();
        let mut observe = |seconds, left| {
            let now = start + Duration::from_secs(seconds);
            rebalancing.observe(now, left);
            let progress = rebalancing.progress(now)?;
            Some((progress.total, progress.idle.as_secs(), progress.time_left.map(|time| time.as_secs())))
        };
        assert_eq!(observe(0, 0), None);
        assert_eq!(observe(10, 100), Some((100, 0, None)));
        assert_eq!(observe(20, 80), Some((100, 0, Some(40))));
        assert_eq!(observe(30, 80), Some((100, 10, Some(80))));
        assert_eq!(observe(40, 130), Some((150, 0, None)));
        assert_eq!(observe(50, 0), None);
        assert_eq!(observe(60, 5), Some((5, 0, None)));
    }

    #[test]
    fn only_recent_samples_are_kept() {
        let mut rebalancing = Rebalancing::default();
        (1..1000).rev().for_each(|left| rebalancing.observe(Instant::now(), left));
        assert_eq!((rebalancing.samples.len(), rebalancing.total), (SAMPLES_MAX, 999));
    }
}
