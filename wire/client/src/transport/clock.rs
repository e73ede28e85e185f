//! The client's hybrid logical clock. Its timestamps increase, follow the timestamps in replies, and stay
//! close to the nodes' time even if the local clock is wrong.
//!
//! No safety guarantee depends on it, but the order of blind writes does.

use crate::options::{Expiry, millis};
use anser_model::Hlc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A smaller offset from a node's clock may be network delay, and is ignored. Clients with good clocks thus
/// use their own, and agree on the order of their writes.
const DIFFERENCE_MS_MIN: u64 = 100;

/// A node rejects a timestamp that is further ahead of its clock, or further behind a version to supersede.
const NODE_DRIFT_MS: u64 = 1000;
/// An accepted timestamp that is further ahead is ignored. Slightly more than [`NODE_DRIFT_MS`], to allow for
/// skew between nodes.
const ACCEPTED_AHEAD_MS_MAX: u64 = 1500;

/// A larger backward step of the system clock is ignored.
const JUMP_MS: u64 = 500;

/// The system clock without its backward jumps. Nodes refuse a timestamp that is ahead, which corrects the
/// client, but they accept one that is behind, together with an expiry time that has already passed.
#[derive(Debug)]
struct LocalClock {
    start: Instant,
    /// The greatest difference so far between the system clock and the time since `start`.
    base_ms: AtomicU64,
}

impl Default for LocalClock {
    fn default() -> LocalClock {
        LocalClock { start: Instant::now(), base_ms: AtomicU64::new(0) }
    }
}

impl LocalClock {
    /// Milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64 {
        // In this order, a delay between the two readings cannot raise the base.
        let system_ms = wall_ms();
        self.at(system_ms, millis(self.start.elapsed()))
    }

    fn at(&self, system_ms: u64, elapsed_ms: u64) -> u64 {
        let steady_ms = self.base_ms.load(Ordering::Relaxed).saturating_add(elapsed_ms);
        if system_ms > steady_ms {
            self.base_ms.fetch_max(system_ms - elapsed_ms, Ordering::Relaxed);
        }
        if system_ms.saturating_add(JUMP_MS) < steady_ms { steady_ms } else { system_ms }
    }
}

/// Issues the timestamps of one client.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    local: LocalClock,
    last: AtomicU64,
    /// The highest timestamp that a node may have accepted. Later writes need higher ones, or they would lose
    /// to that write.
    accepted: AtomicU64,
    /// The nodes' time minus the local time.
    offset_ms: AtomicI64,
}

impl Clock {
    /// Returns the next timestamp.
    pub fn stamp(&self) -> Hlc {
        self.stamp_at(self.local.now_ms())
    }

    /// The nodes' estimated time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.now_at(self.local.now_ms())
    }

    /// Advances to a node's timestamp, if that is ahead. If it is far ahead, expiry times follow it too.
    pub fn follow(&self, seen: Hlc) {
        let last = Hlc(self.last.fetch_max(seen.0, Ordering::Relaxed));
        let is_far_after = |ms: u64| seen.ms() > ms.saturating_add(ACCEPTED_AHEAD_MS_MAX);
        if is_far_after(last.ms()) && is_far_after(self.now_ms()) {
            self.set_offset(seen.ms(), self.local.now_ms());
        }
    }

    /// Records that a node may have accepted a write with this timestamp.
    pub fn note_accepted(&self, stamp: Hlc) {
        self.accepted.fetch_max(stamp.0, Ordering::Relaxed);
    }

    /// Adopts the time of the bootstrap node, if it reported one and the local clock is off.
    pub fn compare(&self, node_ms: u64) {
        if node_ms > 0 && node_ms.abs_diff(self.local.now_ms()) >= DIFFERENCE_MS_MIN {
            self.correct_at(node_ms, self.local.now_ms());
        }
    }

    /// Handles a rejected timestamp, given the time in the rejection. Returns the timestamp for the reissued
    /// write, and how long to wait until nodes will accept it.
    pub fn restamp(&self, refused: Hlc, node_ms: u64) -> (Hlc, Duration) {
        if refused.ms() < node_ms {
            // The version to supersede is ahead, perhaps from a wrong clock. Only this write jumps ahead.
            return (self.stamp().max(Hlc::from_ms(node_ms)), Duration::ZERO);
        }
        self.correct_at(node_ms, self.local.now_ms());
        let stamp = self.stamp();
        // The timestamp can be ahead only because an accepted one was. The margin covers nodes whose clocks
        // are slightly behind.
        let early_ms = stamp.ms().saturating_sub(node_ms.saturating_add(NODE_DRIFT_MS));
        let wait_ms = if early_ms > 0 { early_ms + DIFFERENCE_MS_MIN } else { 0 };
        (stamp, Duration::from_millis(wait_ms))
    }

    /// Like [`Clock::restamp`]. Without a time from the node, the refused timestamp was too old for tombstone
    /// GC, and the reissued write gets the current time.
    pub fn reissue(&self, refused: Hlc, node_ms: Option<u64>) -> (Hlc, Duration) {
        node_ms.map_or_else(|| (self.stamp(), Duration::ZERO), |node_ms| self.restamp(refused, node_ms))
    }

    /// Adopts a node's time if it rejected a timestamp for being ahead of that.
    pub fn correct_if_ahead(&self, refused: Hlc, node_ms: u64) {
        if refused.ms() >= node_ms {
            self.correct_at(node_ms, self.local.now_ms());
        }
    }

    /// The expiry time of a value that is written now.
    pub fn expiry_ms(&self, expiry: Expiry) -> u64 {
        match expiry {
            Expiry::After(ttl) => self.now_ms().saturating_add(millis(ttl)),
            Expiry::AtMs(ms) => ms,
        }
    }

    fn now_at(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_add_signed(self.offset_ms.load(Ordering::Relaxed))
    }

    fn stamp_at(&self, wall_ms: u64) -> Hlc {
        let now_ms = self.now_at(wall_ms);
        let accepted = self.accepted_if_near(now_ms);
        let next = |last| Hlc(last).max(accepted).tick(now_ms);
        let last = self.last.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(next(last).0));
        next(last.unwrap_or_else(|last| last))
    }

    /// Adopts a node's time, even if that moves the clock backwards.
    fn correct_at(&self, node_ms: u64, wall_ms: u64) {
        self.set_offset(node_ms, wall_ms);
        self.last.store(Hlc::from_ms(node_ms).0, Ordering::Relaxed);
    }

    fn set_offset(&self, node_ms: u64, wall_ms: u64) {
        let difference = i128::from(node_ms) - i128::from(wall_ms);
        self.offset_ms.store(i64::try_from(difference).unwrap_or(0), Ordering::Relaxed);
    }

    /// The highest accepted timestamp, unless it is far ahead. A write that is only slightly older would be
    /// treated as concurrent and silently superseded, whereas a node rejects a much older one.
    fn accepted_if_near(&self, now_ms: u64) -> Hlc {
        let accepted = Hlc(self.accepted.load(Ordering::Relaxed));
        if accepted.ms() <= now_ms.saturating_add(ACCEPTED_AHEAD_MS_MAX) { accepted } else { Hlc::default() }
    }
}

/// The system clock, in milliseconds since the Unix epoch.
fn wall_ms() -> u64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_increase_even_if_the_wall_clock_does_not() {
        let clock = Clock::default();
        let first = clock.stamp_at(1000);
        assert_eq!(first, Hlc::from_ms(1000));
        assert!(clock.stamp_at(1000) > first);
        assert!(clock.stamp_at(500) > first);
    }

    #[test]
    fn timestamps_follow_a_node_that_is_ahead() {
        let clock = Clock::default();
        clock.follow(Hlc::from_ms(5000));
        assert!(clock.stamp_at(1000) > Hlc::from_ms(5000));
    }

    #[test]
    fn local_time_ignores_backward_jumps() {
        let local = LocalClock::default();
        for (system_ms, elapsed_ms, expected_ms) in [
            (50_000, 0, 50_000),
            (50_900, 1000, 50_900),
            (10_000, 2000, 52_000),
            (53_000, 3000, 53_000),
            (94_000, 4000, 94_000),
            (55_000, 5000, 95_000),
        ] {
            assert_eq!(local.at(system_ms, elapsed_ms), expected_ms);
        }
    }

    #[test]
    fn expiry_times_follow_nodes_whose_clocks_were_set_forward() {
        let clock = Clock::default();
        let node_ms = clock.stamp().ms() + 3_600_000;
        clock.follow(Hlc::from_ms(node_ms));
        assert!(clock.expiry_ms(Expiry::After(Duration::from_secs(60))) > node_ms);
    }

    #[test]
    fn a_clock_that_runs_ahead_is_corrected() {
        let clock = Clock::default();
        assert_eq!(clock.stamp_at(100_000).ms(), 100_000);
        clock.correct_at(50_000, 100_000);
        assert_eq!(clock.stamp_at(100_010).ms(), 50_010);
    }

    #[test]
    fn rejection_corrects_only_a_clock_that_is_ahead() {
        let clock = Clock::default();
        let node_ms = wall_ms();
        let ahead_ms = node_ms + 3_600_000;
        clock.correct_if_ahead(Hlc::from_ms(node_ms), ahead_ms);
        assert!(clock.stamp().ms() < ahead_ms);
        clock.follow(Hlc::from_ms(ahead_ms));
        clock.correct_if_ahead(clock.stamp(), node_ms);
        assert!(clock.stamp().ms() < ahead_ms);
    }

    #[test]
    fn correction_never_goes_below_an_accepted_timestamp() {
        let clock = Clock::default();
        let accepted = clock.stamp_at(50_900);
        clock.note_accepted(accepted);
        clock.correct_at(50_000, 100_000);
        assert!(clock.stamp_at(100_010) > accepted);
        assert_eq!(clock.now_at(100_010), 50_010, "expiry times use the corrected clock");
    }

    #[test]
    fn superseding_a_future_version_advances_only_that_write() {
        let clock = Clock::default();
        let first = clock.stamp();
        let ahead_ms = first.ms() + 3_600_000;
        let (stamp, wait) = clock.restamp(first, ahead_ms);
        assert!(stamp >= Hlc::from_ms(ahead_ms));
        assert_eq!(
            wait,
            Duration::ZERO,
            "a node accepts the timestamp because of the version that it supersedes"
        );
        assert!(clock.stamp().ms() < ahead_ms);
    }

    #[test]
    fn reissued_write_waits_until_nodes_accept_its_timestamp() {
        let clock = Clock::default();
        let now_ms = clock.stamp().ms();
        let accepted = Hlc::from_ms(now_ms + 1400);
        clock.note_accepted(accepted);
        let refused = clock.stamp();
        assert!(refused > accepted);
        let (stamp, wait) = clock.restamp(refused, now_ms);
        assert!(stamp > accepted);
        assert_eq!(wait, Duration::from_millis(stamp.ms() - now_ms - NODE_DRIFT_MS + DIFFERENCE_MS_MIN));
    }
}
