//! The `anser-again` thread: retries block reads after I/O errors, so that the fetch threads are not blocked.

use super::fetch::{ReadOutcome, read};
use crate::jobs::{FetchJob, FetchSubject};
use crate::retry::backoff;
use crate::store::Store;
use anser_machine::Feedback;
use anser_storage::store::StoreError;
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::threads::read_retry";

/// Maximum number of jobs dequeued at a time.
const BATCH_MAX: usize = 64;

/// Retries end after this multiple of the total backoff, since each attempt may itself be slow.
const DEADLINE_FACTOR: u32 = 2;

/// A failed read awaiting its next attempt.
struct PendingRead {
    job: FetchJob,
    /// The time of the next attempt.
    due: Instant,
    pauses: Box<dyn Iterator<Item = Duration>>,
    /// The deadline for all attempts.
    deadline: Instant,
}

impl PendingRead {
    fn new(job: FetchJob) -> PendingRead {
        let now = Instant::now();
        let mut delays = Box::new(backoff());
        let deadline = now + backoff().sum::<Duration>() * DEADLINE_FACTOR;
        let due = now + delays.next().unwrap_or_default();
        PendingRead { job, due, pauses: delays, deadline }
    }

    /// Makes one attempt, and returns the read if it needs another.
    fn try_again(mut self, store: &Store) -> Result<Option<PendingRead>, StoreError> {
        if Instant::now() < self.deadline {
            if let ReadOutcome::Done(answer) = read(store, &self.job)? {
                store.port.feed(self.job.origin, vec![answer]);
                return Ok(None);
            }
            if let Some(pause) = self.pauses.next() {
                return Ok(Some(PendingRead { due: Instant::now() + pause, ..self }));
            }
        }
        tracing::error!(target: LOG_TARGET, "a block of SSTable {} is still unreadable after retries", self.job.table.0);
        self.give_up(store);
        Ok(None)
    }

    fn give_up(&self, store: &Store) {
        let FetchJob { origin, ticket, .. } = self.job;
        let reply = match self.job.subject {
            FetchSubject::Blocks { .. } => Feedback::BlockUnreadable { ticket },
            FetchSubject::KeyHashes(_) => Feedback::KeyHashes { ticket, hashes: None },
        };
        store.port.feed(origin, vec![reply]);
    }
}

/// Runs until the queue is closed and empty.
pub(super) fn run(store: &Store) {
    let mut waiting: Vec<PendingRead> = Vec::new();
    loop {
        let first = waiting.iter().map(|pending| pending.due).min();
        let jobs = match first.map(|due| due.saturating_duration_since(Instant::now())) {
            Some(within) => store.port.retry.take_within(BATCH_MAX, within),
            None => store.port.retry.take(BATCH_MAX),
        };
        let Some(jobs) = jobs else { break };
        waiting.extend(jobs.into_iter().map(PendingRead::new));
        let now = Instant::now();
        let due: Vec<PendingRead> = waiting.extract_if(.., |pending| pending.due <= now).collect();
        for pending in due {
            match pending.try_again(store) {
                Ok(pending) => waiting.extend(pending),
                Err(error) => return store.port.fail(&error),
            }
        }
    }
    waiting.iter().for_each(|pending| pending.give_up(store));
}
