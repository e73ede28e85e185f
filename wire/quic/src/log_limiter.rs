//! Rate-limits log messages about conditions that persist or repeat.
//!
//! Invariant: the first occurrence is always logged, and memory is bounded however many keys there are.

use anser_model::backoff;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The interval between two messages with one key doubles from the first value up to the second.
const INTERVAL_FIRST_S: u64 = 60;
const INTERVAL_MAX_S: u64 = 3600;
/// A new key beyond this number resets all keys.
const KEYS_MAX: usize = 1024;

/// Decides when a recurring message is logged: immediately, then after a minute, and then at doubling
/// intervals of up to an hour.
///
/// Each key `K`, such as a remote address and a reason, has its own schedule. Use `()` for a single message.
#[derive(Debug)]
pub struct LogLimiter<K = ()> {
    schedules: Mutex<BTreeMap<K, Schedule>>,
    first_s: u64,
    longest_s: u64,
}

#[derive(Debug)]
struct Schedule {
    next: Instant,
    logged: u32,
    suppressed: u64,
}

// The derive would require `K: Default`.
impl<K> Default for LogLimiter<K> {
    fn default() -> LogLimiter<K> {
        LogLimiter { schedules: Mutex::default(), first_s: INTERVAL_FIRST_S, longest_s: INTERVAL_MAX_S }
    }
}

impl<K: Ord> LogLimiter<K> {
    /// A limiter with a constant interval, for messages that each report a different event.
    pub fn every(seconds: u64) -> LogLimiter<K> {
        LogLimiter { schedules: Mutex::default(), first_s: seconds, longest_s: seconds }
    }

    /// Records an occurrence. If it should be logged, returns the number of occurrences that were suppressed
    /// since the previous message.
    pub fn admit(&self, key: K) -> Option<u64> {
        let now = Instant::now();
        let mut schedules = self.lock();
        if schedules.len() >= KEYS_MAX && !schedules.contains_key(&key) {
            schedules.clear();
        }
        let schedule = schedules.entry(key).or_insert(Schedule { next: now, logged: 0, suppressed: 0 });
        if now < schedule.next {
            schedule.suppressed += 1;
            return None;
        }
        schedule.next = now + Duration::from_secs(backoff(self.first_s, self.longest_s, schedule.logged));
        schedule.logged = schedule.logged.saturating_add(1);
        Some(std::mem::take(&mut schedule.suppressed))
    }

    /// Resets all keys. Call it when the condition ends, so that a recurrence is logged immediately.
    pub fn reset(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<K, Schedule>> {
        self.schedules.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn constant_interval_does_not_double() {
        let limiter = LogLimiter::every(10);
        let mut logged = Vec::new();
        for second in 0..35 {
            logged.extend(limiter.admit(()).map(|suppressed| (second, suppressed)));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(logged, [(0, 0), (10, 9), (20, 9), (30, 9)]);
    }

    #[tokio::test(start_paused = true)]
    async fn intervals_double_up_to_an_hour_for_each_key() {
        let limiter = LogLimiter::default();
        let mut logged = Vec::new();
        for second in 0..11_000 {
            logged.extend(limiter.admit("bad hello").map(|suppressed| (second, suppressed)));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(logged[..5], [(0, 0), (60, 59), (180, 119), (420, 239), (900, 479)]);
        assert_eq!(logged[5..], [(1860, 959), (3780, 1919), (7380, 3599), (10_980, 3599)]);
        assert_eq!(limiter.admit("oneself"), Some(0), "another key has its own schedule");
    }

    #[test]
    fn recurrence_after_a_reset_is_logged_immediately() {
        let limiter = LogLimiter::default();
        assert_eq!([limiter.admit(()), limiter.admit(())], [Some(0), None]);
        limiter.reset();
        assert_eq!(limiter.admit(()), Some(0));
    }

    #[test]
    fn number_of_keys_is_bounded() {
        let limiter = LogLimiter::default();
        for key in 0..10 * KEYS_MAX {
            assert_eq!(limiter.admit(key), Some(0));
        }
        assert!(limiter.lock().len() <= KEYS_MAX);
    }
}
