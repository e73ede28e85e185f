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

/// Whether Sidekiq stores a job that it has popped: for a retry, or in its queue when it stops. Its producers
/// push to the other end.
pub(super) fn returns_sidekiq_job(key: &Key, command: &Command) -> bool {
    let is_job = |element: &[u8]| contains(element, SIDEKIQ_JOB_PROPERTY);
    match command {
        Command::SortedSet(SortedSetCommand::Add { members, .. }) => {
            key.as_bytes().ends_with(SIDEKIQ_RETRIES) && matches!(&members[..], [(job, _)] if is_job(job))
        }
        Command::List(ListCommand::Push { end: End::Back, items, needs_key: false }) => {
            contains(key.as_bytes(), SIDEKIQ_QUEUE) && items.iter().all(|job| is_job(job))
        }
        _ => false,
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).rev().any(|window| window == part)
}
