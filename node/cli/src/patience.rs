//! Repeats the requests of a long command through an outage, and says that it waits.

use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_model::backoff;
use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The bounds of the pause between two attempts.
const PAUSE_MS_MIN: u64 = 250;
const PAUSE_MS_MAX: u64 = 5000;
/// The shortest time between two lines about the wait.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// How long each request to one service is repeated. Concurrent requests share it, and so their lines.
#[derive(Debug)]
pub(crate) struct Patience {
    /// Such as `the bucket`.
    service: &'static str,
    limit: Duration,
    printed_at: Mutex<Option<Instant>>,
}

/// Whether a request has failed because too little of the cluster answers.
pub(crate) fn is_outage(failure: &Failure) -> bool {
    matches!(failure.kind, FailureKind::Unavailable | FailureKind::Unknown | FailureKind::Unreachable)
}

impl Patience {
    pub fn new(service: &'static str, limit: Duration) -> Patience {
        Patience { service, limit, printed_at: Mutex::new(None) }
    }

    /// Repeats an idempotent request while its error may pass, until the limit after its first failure.
    pub async fn retry<T, E: fmt::Display, F>(
        &self,
        may_pass: impl Fn(&E) -> bool,
        request: impl Fn() -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut first_failed_at = None;
        let mut retries = 0;
        loop {
            let error = match request().await {
                Err(error) if may_pass(&error) => error,
                result => return result,
            };
            let waited = first_failed_at.get_or_insert_with(Instant::now).elapsed();
            if waited >= self.limit {
                return Err(error);
            }
            let left = self.limit - waited;
            // A single failure is not worth a line.
            if retries > 0 {
                self.announce(left, &error);
            }
            let pause_ms = backoff(PAUSE_MS_MIN, PAUSE_MS_MAX, retries);
            let pause = Duration::from_millis(fastrand::u64(pause_ms / 2..=pause_ms));
            tokio::time::sleep(pause.min(left)).await;
            retries += 1;
        }
    }

    fn announce(&self, left: Duration, error: &impl fmt::Display) {
        let mut printed_at = self.printed_at.lock().unwrap_or_else(PoisonError::into_inner);
        if printed_at.is_none_or(|at| at.elapsed() >= LINE_INTERVAL) {
            *printed_at = Some(Instant::now());
            let seconds = left.as_secs_f64().ceil();
            output::note(&format!("waiting up to {seconds} s for {}: {error}", self.service));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// The result and the number of attempts, for a request that fails with these errors first.
    async fn run(limit: Duration, errors: &[&'static str]) -> (Result<(), &'static str>, usize) {
        let attempts = Cell::new(0);
        let request = || {
            let error = errors.get(attempts.replace(attempts.get() + 1));
            std::future::ready(error.map_or(Ok(()), |error| Err(*error)))
        };
        let result = Patience::new("the test", limit).retry(|error| *error == "busy", request).await;
        (result, attempts.get())
    }

    #[tokio::test]
    async fn only_a_passing_error_is_retried_and_only_until_the_limit() {
        let hour = Duration::from_secs(3600);
        assert_eq!(run(hour, &["busy", "busy"]).await, (Ok(()), 3));
        assert_eq!(run(hour, &["busy", "denied"]).await, (Err("denied"), 2));
        assert_eq!(run(Duration::ZERO, &["busy"]).await, (Err("busy"), 1));
        assert_eq!(run(Duration::from_millis(1), &["busy"; 100]).await.0, Err("busy"));
    }
}
