//! The times of the latest group commits. They divide a put's wait for its sync into two stages.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Most commits that are kept: those of about two seconds, on a fast disk.
const COMMITS_MAX: usize = 4096;

/// The time span of one group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitSpan {
    /// When the group was closed.
    pub began: Instant,
    /// When it was durable; `None` while its sync is running.
    pub ended: Option<Instant>,
}

/// The latest commits, oldest first.
#[derive(Debug, Default)]
pub(super) struct CommitTimes(Mutex<VecDeque<CommitSpan>>);

impl CommitTimes {
    pub fn begin(&self, began: Instant) {
        let mut commits = self.lock();
        if commits.len() == COMMITS_MAX {
            commits.pop_front();
        }
        commits.push_back(CommitSpan { began, ended: None });
    }

    /// Ends the oldest running commit.
    pub fn end(&self, ended: Instant) {
        let mut commits = self.lock();
        let running = commits.iter_mut().rev().take_while(|commit| commit.ended.is_none());
        if let Some(commit) = running.last() {
            commit.ended = Some(ended);
        }
    }

    /// The last commit that had begun by `time`, if it is still known.
    pub fn begun_by(&self, time: Instant) -> Option<CommitSpan> {
        self.last(|commit| commit.began <= time)
    }

    /// The last commit that had ended by `time`, if it is still known.
    pub fn ended_by(&self, time: Instant) -> Option<CommitSpan> {
        self.last(|commit| commit.ended.is_some_and(|ended| ended <= time))
    }

    fn last(&self, is_early: impl Fn(&CommitSpan) -> bool) -> Option<CommitSpan> {
        let commits = self.lock();
        commits.get(commits.partition_point(is_early).checked_sub(1)?).copied()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<CommitSpan>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn commits_are_found_by_time_until_they_are_forgotten() {
        let start = Instant::now();
        let at = |ms: usize| start + Duration::from_millis(ms as u64);
        let times = CommitTimes::default();
        for number in 0..COMMITS_MAX {
            times.begin(at(10 * number));
            times.end(at(10 * number + 4));
        }
        let running = 10 * COMMITS_MAX;
        times.begin(at(running));

        assert_eq!(times.begun_by(at(22)), Some(CommitSpan { began: at(20), ended: Some(at(24)) }));
        assert_eq!(times.ended_by(at(22)), Some(CommitSpan { began: at(10), ended: Some(at(14)) }));
        assert_eq!(times.begun_by(at(running + 9)), Some(CommitSpan { began: at(running), ended: None }));
        assert_eq!(times.ended_by(at(running + 9)).unwrap().began, at(running - 10));
        assert_eq!((times.begun_by(at(9)), times.ended_by(at(13))), (None, None));

        times.begin(at(running + 2));
        times.end(at(running + 4));
        assert_eq!(times.ended_by(at(running + 9)).unwrap().began, at(running), "commits end in order");
    }
}
