//! Recognizes the keys and writes of job queues that drop a job, or exit, if a write fails.
//!
//! They use a pool of connections, so the connection does not show that a write belongs to a popped job.
//! The module `transaction::job_record` recognizes the block of Celery.

use anser_model::Key;
use anser_model::types::operation::{Command, End, ListCommand, SortedSetCommand};

/// The starts of all keys of RQ, and of Huey.
const RQ_PREFIX: &[u8] = b"rq:";
const HUEY_PREFIX: &[u8] = b"huey.";
/// Sidekiq's set of failed jobs, and the start of its queues. A namespace may precede both.
const SIDEKIQ_RETRIES: &[u8] = b"retry";
const SIDEKIQ_QUEUE: &[u8] = b"queue:";
/// A property of each job of Sidekiq. It stands behind the job's arguments.
const SIDEKIQ_JOB_PROPERTY: &[u8] = br#""jid":""#;

/// Whether a key belongs to RQ.
pub(super) fn is_rq_key(key: &Key) -> bool {
    key.as_bytes().starts_with(RQ_PREFIX)
}

/// Whether a key belongs to RQ or Huey, whose workers store the outcome of a job with plain writes.
pub(super) fn is_worker_key(key: &Key) -> bool {
    is_rq_key(key) || key.as_bytes().starts_with(HUEY_PREFIX)
}

/// Whether Sidekiq stores a failed job for its retry.
pub(super) fn retries_sidekiq_job(key: &Key, command: &Command) -> bool {
    let Command::SortedSet(SortedSetCommand::Add { members, .. }) = command else { return false };
    key.as_bytes().ends_with(SIDEKIQ_RETRIES)
        && matches!(&members[..], [(job, _)] if contains(job, SIDEKIQ_JOB_PROPERTY))
}

/// The end of a queue to which a command pushes jobs of Sidekiq. Its producers and its poller push to the
/// front. A worker that stops pushes its interrupted jobs to the back.
pub(super) fn pushed_sidekiq_end(key: &Key, command: &Command) -> Option<End> {
    let Command::List(ListCommand::Push { end, items, needs_key: false }) = command else { return None };
    let is_of_sidekiq = contains(key.as_bytes(), SIDEKIQ_QUEUE)
        && items.iter().all(|job| contains(job, SIDEKIQ_JOB_PROPERTY));
    is_of_sidekiq.then_some(*end)
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).rev().any(|window| window == part)
}
