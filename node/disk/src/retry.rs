//! Retries of reads that failed with an I/O error, since a cable, controller or storage path may recover
//! quickly.
//!
//! Deliberately absent: retries of writes and syncs. The state after a failed one is unknown.

use anser_storage::store::StoreError;
use std::time::Duration;

const LOG_TARGET: &str = "anser_node::disk::retry";

/// The first delay of the exponential backoff.
const FIRST_DELAY_MS: u64 = 50;
/// The delays add up to about 3 s.
const RETRIES_MAX: u32 = 6;

/// The delays between attempts.
pub(super) fn backoff() -> impl Iterator<Item = Duration> {
    (0..RETRIES_MAX).map(|pause| Duration::from_millis(anser_model::backoff(FIRST_DELAY_MS, u64::MAX, pause)))
}

/// Calls `read`, and retries with backoff while it returns `Unreadable`. Blocks the calling thread.
pub(super) fn retry_transient<T>(mut read: impl FnMut() -> Result<T, StoreError>) -> Result<T, StoreError> {
    for (place, pause) in backoff().enumerate() {
        match read() {
            Err(StoreError::Unreadable(reason)) => {
                if place == 0 {
                    tracing::warn!(target: LOG_TARGET, "{reason}; retrying");
                }
                std::thread::sleep(pause);
            }
            done => return done,
        }
    }
    read()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transient_errors_are_retried_and_retries_are_bounded() {
        let attempts = |passes_after: u32, error: StoreError| {
            let mut attempts = 0;
            let done = retry_transient(|| {
                attempts += 1;
                if attempts > passes_after { Ok(()) } else { Err(error.clone()) }
            });
            (attempts, done.is_ok())
        };
        let reason = || "injected error".to_owned();
        assert_eq!(attempts(2, StoreError::Unreadable(reason())), (3, true));
        assert_eq!(attempts(9, StoreError::Unreadable(reason())), (RETRIES_MAX + 1, false));
        assert_eq!(attempts(2, StoreError::Corrupt(reason())), (1, false));
        assert_eq!(attempts(2, StoreError::Failed(reason())), (1, false));
    }
}
