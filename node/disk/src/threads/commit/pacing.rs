//! Decides how long the commit thread waits to batch more appends.
//!
//! A sync costs the same CPU time, here and in the threads it wakes, for any group size. So while the
//! [CPUs are saturated](crate::cpu_load), and only then, the thread waits until the group is large, all
//! writers have joined it, or the time of several syncs has passed.

use std::time::Duration;

/// A group is closed once its records reach this size.
pub(super) const GROUP_BYTES: usize = 4 << 20;
/// Fewer jobs than this indicate a single writer waiting for its reply. Counting submits would not work,
/// since a shard batches the requests of dozens of clients into one.
const LOAD_JOBS_MIN: usize = 2;
/// A group of this many jobs is committed without further waiting.
pub(super) const BATCH_JOBS: usize = 64;
/// If at least this many jobs are expected, it pays to wait for a full batch.
const NEARLY_BATCH_JOBS: usize = BATCH_JOBS / 4 * 3;
/// The largest target, if more than two batches are expected. With sled and 1,024 concurrent puts, half this
/// size costs about 15 % more CPU time.
const BATCH_JOBS_MAX: usize = 384;
/// After a group of this size, the next is large enough without waiting.
const BATCH_BYTES: usize = GROUP_BYTES / 4;
/// The wait limit, as a multiple of the last commit's duration. With 4, 64 writers form groups of only 35 and
/// throughput falls by a fifth.
const WAIT_SYNCS: u32 = 10;
/// The multiple after a group of fewer than [`MANY_JOBS`], whose writers may not write again soon.
const WAIT_SYNCS_SMALL_GROUP: u32 = 5;
pub(super) const MANY_JOBS: usize = 8;
/// The absolute wait limit: long enough for a group of [`BATCH_JOBS_MAX`] to form.
const WAIT_MAX: Duration = Duration::from_millis(8);

/// The backpressure pause per job queued for the SSTable thread, and its maximum.
const BACKLOG_PAUSE: Duration = Duration::from_millis(5);
const BACKLOG_PAUSE_MAX: Duration = Duration::from_millis(20);

/// The size of the previous commit.
pub(super) struct LastCommit {
    pub jobs: usize,
    pub bytes: usize,
}

impl LastCommit {
    /// The wait limit for the next group, given that this one took `took`.
    pub fn wait_limit(&self, took: Duration) -> Duration {
        let syncs = match self.jobs {
            jobs if jobs < LOAD_JOBS_MIN || self.bytes >= BATCH_BYTES => 0,
            ..MANY_JOBS => WAIT_SYNCS_SMALL_GROUP,
            MANY_JOBS.. => WAIT_SYNCS,
        };
        took.saturating_mul(syncs).min(WAIT_MAX)
    }

    /// The number of jobs that ends the wait, given that `since` jobs arrived during this commit. Most
    /// writers write again immediately, so their number plus the new arrivals is the most to expect. A node
    /// that lags behind its peers counts some writers twice, since they have already written again.
    pub fn target_jobs(&self, since: usize) -> usize {
        match self.jobs.saturating_add(since) {
            expected @ ..NEARLY_BATCH_JOBS => expected,
            expected if expected <= 2 * BATCH_JOBS => BATCH_JOBS,
            expected => expected.min(BATCH_JOBS_MAX),
        }
    }
}

/// The pause before a commit while `jobs` jobs await the SSTable thread. It slows writers down before their
/// memtables fill up and writes are refused.
pub(super) fn backlog_pause(jobs: usize) -> Duration {
    BACKLOG_PAUSE.saturating_mul(u32::try_from(jobs).unwrap_or(u32::MAX)).min(BACKLOG_PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flush_backlog_slows_commits_but_never_stops_them() {
        assert_eq!(backlog_pause(0), Duration::ZERO);
        assert!(backlog_pause(1) < backlog_pause(2));
        assert_eq!(backlog_pause(usize::MAX), BACKLOG_PAUSE_MAX);
    }

    #[test]
    fn wait_ends_once_all_expected_writers_have_joined() {
        let target_jobs = |jobs, since| LastCommit { jobs, bytes: 0 }.target_jobs(since);
        assert_eq!([target_jobs(2, 0), target_jobs(16, 4), target_jobs(40, 7)], [2, 20, 47]);
        assert_eq!([target_jobs(40, 8), target_jobs(64, 0), target_jobs(64, 64)], [BATCH_JOBS; 3]);
        assert_eq!(
            [target_jobs(64, 100), target_jobs(500, 0), target_jobs(1, usize::MAX)],
            [164, BATCH_JOBS_MAX, BATCH_JOBS_MAX]
        );
    }

    #[test]
    fn commits_wait_only_under_load_and_briefly() {
        let us = Duration::from_micros;
        let table = [
            ((1, 100), us(200), us(0)),
            ((2, 100), us(200), us(1_000)),
            ((7, 100), us(200), us(1_000)),
            ((8, 100), us(200), us(2_000)),
            ((500, 100), us(200), us(2_000)),
            ((9, 100), us(90_000), WAIT_MAX),
            // Few jobs, but large ones.
            ((9, BATCH_BYTES), us(200), us(0)),
        ];
        for ((jobs, bytes), took, expected) in table {
            assert_eq!(
                LastCommit { jobs, bytes }.wait_limit(took),
                expected,
                "{jobs} jobs, {bytes} bytes in {took:?}"
            );
        }
    }
}
