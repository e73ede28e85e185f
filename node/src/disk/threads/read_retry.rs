//! The `anser-again` thread: retries block reads after I/O errors, so that the fetch threads are not blocked.

use super::fetch::{Read, read};
use crate::disk::jobs::FetchJob;
use crate::disk::retry::backoff;
use crate::disk::store::Store;
use anser_machine::Feedback;
use anser_storage::store::StoreError;
use std::time::{Duration, Instant};

/// Maximum number of jobs dequeued at a time.
const TAKEN_MAX: usize = 64;

/// Retries end after this multiple of the total backoff, since each attempt may itself be slow.
const PATIENCE: u32 = 2;

/// A failed read awaiting its next attempt.
struct Refused {
    job: FetchJob,
    /// The time of the next attempt.
    due: Instant,
    pauses: Box<dyn Iterator<Item = Duration>>,
    /// The deadline for all attempts.
    ends: Instant,
}

impl Refused {
    fn new(job: FetchJob) -> Refused {
        let (now, mut rests) = (Instant::now(), Box::new(backoff()));
        let ends = now + backoff().sum::<Duration>() * PATIENCE;
        let due = now + rests.next().unwrap_or_default();
        Refused { job, due, pauses: rests, ends }
    }

    /// Makes one attempt, and returns the read if it needs another.
    fn try_again(mut self, store: &Store) -> Result<Option<Refused>, StoreError> {
        if Instant::now() < self.ends {
            if let Read::Done(answer) = read(store, &self.job)? {
                store.port.feed(self.job.origin, vec![answer]);
                return Ok(None);
            }
            if let Some(pause) = self.pauses.next() {
                return Ok(Some(Refused { due: Instant::now() + pause, ..self }));
            }
        }
        tracing::error!("a block of SSTable {} is still unreadable after retries", self.job.table.0);
        self.give_up(store);
        Ok(None)
    }

    fn give_up(&self, store: &Store) {
        let FetchJob { origin, ticket, .. } = self.job;
        store.port.feed(origin, vec![Feedback::BlockUnreadable { ticket }]);
    }
}

/// Runs until the queue is closed and empty.
pub(super) fn run(store: &Store) {
    let mut waiting: Vec<Refused> = Vec::new();
    loop {
        let first = waiting.iter().map(|refused| refused.due).min();
        let come = match first.map(|due| due.saturating_duration_since(Instant::now())) {
            Some(within) => store.port.again.take_within(TAKEN_MAX, within),
            None => store.port.again.take(TAKEN_MAX),
        };
        let Some(come) = come else { break };
        waiting.extend(come.into_iter().map(Refused::new));
        let now = Instant::now();
        let due: Vec<Refused> = waiting.extract_if(.., |refused| refused.due <= now).collect();
        for refused in due {
            match refused.try_again(store) {
                Ok(refused) => waiting.extend(refused),
                Err(error) => return store.port.fail(&error),
            }
        }
    }
    waiting.iter().for_each(|refused| refused.give_up(store));
}
