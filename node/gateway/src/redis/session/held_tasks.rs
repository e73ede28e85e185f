//! Tells the pushes of Huey's consumers from those of its producers.
//!
//! A consumer, which is a scheduler with its workers, holds a task's only copy. It drops the task if the push
//! of that task, its retry or its successor fails. Such a push has the same bytes as a producer's. It counts
//! as a consumer's if its connection has sent a command that only consumers send. A consumer may also push on
//! a connection that it has just opened, so the node remembers the IDs of the tasks that it has handed over.

use super::Session;
use super::libraries::{is_huey_key, pushed_huey_task, uuids};
use super::recent_ids::RecentIds;
use crate::lock::lock;
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_proto::gateway::WorkerIdentity;
use anser_resp::Frame;
use flate2::bufread::{GzDecoder, ZlibDecoder};
use std::borrow::Cow;
use std::io::Read;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The writes of a task's outcome follow the deletion of its revocation within this time. A producer can send
/// that deletion too, and must not pass a quota for longer.
const OUTCOME_DELAY_MAX: Duration = Duration::from_secs(30);
/// The first bytes of a task that Huey has compressed with gzip, and with zlib.
const GZIP_START: u8 = 0x1f;
const ZLIB_START: u8 = 0x78;
/// A task's own ID stands within this many bytes.
const HEADER_BYTES_MAX: u64 = 1 << 10;
/// Most bytes of a compressed task that are searched for its successors.
const INFLATED_BYTES_MAX: u64 = 16 << 20;

/// The IDs of recent tasks, for all connections of the node. No kind evicts another.
#[derive(Default)]
pub(super) struct HeldTasks {
    due: Mutex<RecentIds>,
    popped: Mutex<RecentIds>,
    /// The other UUIDs in popped tasks: those of successors and chords, and any in their arguments.
    successors: Mutex<RecentIds>,
}

impl HeldTasks {
    pub(super) fn contains(&self, id: u128) -> bool {
        [&self.due, &self.popped, &self.successors].into_iter().any(|ids| lock(ids).contains(id))
    }

    pub(super) fn add_due(&self, ids: Vec<u128>) {
        lock(&self.due).add(ids);
    }
}

impl Session {
    /// Records the tasks that Huey's scheduler is about to receive.
    pub(crate) fn record_due_tasks(&self, tasks: &[Frame]) {
        self.removals.has_taken_huey_tasks.set(true);
        let id = |task: &Frame| match task {
            Frame::Bulk(task) => task_id(task),
            _ => None,
        };
        let ids: Vec<u128> = tasks.iter().filter_map(id).collect();
        // After a timeout, the scheduler sends its next push on a new connection, perhaps to another node.
        for id in &ids {
            self.service.announcements.add(WorkerIdentity::DueTask(id.to_be_bytes()));
        }
        if !ids.is_empty() {
            self.service.announcements.hasten();
        }
        self.service.held_tasks.add_due(ids);
    }

    /// Records a pop from a queue of Huey, the task that it has returned, and that task's successors.
    pub(super) fn record_popped_task(&self, replies: &[Reply]) {
        self.record_consumer();
        self.removals.has_taken_huey_tasks.set(true);
        let task = match replies {
            [Reply::Bytes(task)] => Some(task),
            [Reply::Items(tasks)] => tasks.first(),
            [Reply::Scored(tasks)] => tasks.first().map(|(task, _)| task),
            _ => None,
        };
        if let Some(task) = task {
            let task = inflated(task, INFLATED_BYTES_MAX);
            let mut ids = uuids(&task);
            let own = Vec::from_iter(ids.next());
            let others = ids.collect();
            lock(&self.service.held_tasks.popped).add(own);
            lock(&self.service.held_tasks.successors).add(others);
        }
    }

    /// Records the deletion of a task's revocation. A worker normally finds none, whereas a producer that
    /// restores a task does.
    pub(super) fn record_deleted_revocation(&self, replies: &[Reply]) {
        if matches!(replies, [Reply::Integer(0)]) {
            self.removals.huey_task_ended_at.set(Some(Instant::now()));
        }
    }

    fn is_huey_consumer(&self) -> bool {
        let is_recent = |ended_at: Instant| ended_at.elapsed() < OUTCOME_DELAY_MAX;
        self.removals.has_taken_huey_tasks.get()
            || self.removals.huey_task_ended_at.get().is_some_and(is_recent)
    }

    /// Whether a consumer writes a key of Huey, such as a task's lock.
    pub(super) fn writes_as_huey_consumer(&self, key: &Key) -> bool {
        self.is_huey_consumer() && is_huey_key(key)
    }

    /// Whether a command is a consumer's push of a task.
    pub(super) fn pushes_held_task(&self, key: &Key, command: &Command) -> bool {
        let Some(task) = pushed_huey_task(key, command) else { return false };
        self.is_huey_consumer() || task_id(task).is_some_and(|id| self.service.held_tasks.contains(id))
    }

    /// Whether a request pushes a task that another node has handed over. It then counts as held here too.
    pub(crate) async fn adopt_held_task(&self, key: &Key, commands: &[Command]) -> bool {
        let [command] = commands else { return false };
        let Some(id) = pushed_huey_task(key, command).and_then(task_id) else { return false };
        let is_held = self.does_peer_know(id).await;
        if is_held {
            lock(&self.service.held_tasks.popped).add(vec![id]);
        }
        is_held
    }
}

/// The first UUID of a task is its own ID.
fn task_id(task: &[u8]) -> Option<u128> {
    uuids(&inflated(task, HEADER_BYTES_MAX)).next()
}

/// The start of a compressed task's content, or the whole of any other task.
fn inflated(task: &[u8], bytes_max: u64) -> Cow<'_, [u8]> {
    let mut content = Vec::new();
    let result = match task.first() {
        Some(&GZIP_START) => GzDecoder::new(task).take(bytes_max).read_to_end(&mut content),
        Some(&ZLIB_START) => ZlibDecoder::new(task).take(bytes_max).read_to_end(&mut content),
        _ => return Cow::Borrowed(task),
    };
    result.map_or(Cow::Borrowed(task), |_| Cow::Owned(content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inflation_is_bounded_and_leaves_other_tasks_alone() {
        let mut task = Vec::new();
        let zeros = std::io::repeat(0).take(4 * HEADER_BYTES_MAX);
        flate2::read::GzEncoder::new(zeros, flate2::Compression::best()).read_to_end(&mut task).unwrap();
        assert_eq!(inflated(&task, HEADER_BYTES_MAX).len() as u64, HEADER_BYTES_MAX);
        for other in [&b""[..], b"plain", b"xylophone", &task[..task.len() / 2]] {
            assert_eq!(inflated(other, INFLATED_BYTES_MAX), other);
        }
    }
}
