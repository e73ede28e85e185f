//! The pauses of a writer after failures.

use anser_model::backoff;
use std::time::Duration;

/// The pauses after consecutive failures.
const RETRY_FIRST_MS: u64 = 250;
const RETRY_MAX_MS: u64 = 10_000;
/// The attempts within a long `--every` while a failure lasts.
const RETRIES_PER_INTERVAL: u32 = 4;

/// The pause after this many consecutive failures.
pub(super) fn retry_pause(failures: u32) -> Duration {
    Duration::from_millis(backoff(RETRY_FIRST_MS, RETRY_MAX_MS, failures.saturating_sub(1)))
}

/// The pause after this many failed rounds. Each attempt also saves a round of the healthy keyspaces, which
/// should be neither late nor much more frequent than `every`.
pub(super) fn round_retry_pause(failures: u32, every: Duration) -> Duration {
    let share_ms = u64::try_from((every / RETRIES_PER_INTERVAL).as_millis()).unwrap_or(u64::MAX);
    let pause_ms = backoff(RETRY_FIRST_MS, share_ms.max(RETRY_MAX_MS), failures.saturating_sub(1));
    Duration::from_millis(pause_ms).min(every.max(retry_pause(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_failures_follow_the_interval() {
        let pause = |failures, every_s| round_retry_pause(failures, Duration::from_secs(every_s));
        assert_eq!(pause(1, 3600), Duration::from_millis(250));
        assert_eq!([1, 20, 3600].map(|every_s| pause(100, every_s).as_secs()), [1, 10, 900]);
    }
}
