//! Tells the pushes of Huey's consumers from those of its producers.
//!
//! A consumer, which is a scheduler with its workers, holds a task's only copy. It drops the task if the push
//! of that task, its retry or its successor fails. Such a push has the same bytes as a producer's. It counts
//! as a consumer's if its connection has sent a command that only consumers send. A consumer may also push on
//! a connection that it has just opened, so the node remembers the IDs of the tasks that it has handed over.

use super::Session;
use super::libraries::{is_huey_key, pushed_huey_task, uuids};
use crate::lock::lock;
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_resp::Frame;
use foldhash::HashSet;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// An ID is remembered until at least this many of its kind have followed its reply.
const GENERATION_IDS: usize = 1 << 15;
/// The writes of a task's outcome follow the deletion of its revocation within this time. A producer can send
/// that deletion too, and must not pass a quota for longer.
const OUTCOME_DELAY_MAX: Duration = Duration::from_secs(30);

/// The IDs of recent tasks, for all connections of the node. No kind evicts another.
#[derive(Default)]
pub(super) struct HeldTasks {
    due: Mutex<RecentIds>,
    popped: Mutex<RecentIds>,
    /// The other UUIDs in popped tasks: those of successors and chords, and any in their arguments.
    successors: Mutex<RecentIds>,
}

/// Two generations of IDs. Each holds at most [`GENERATION_IDS`], and those of one further reply.
#[derive(Default)]
pub(super) struct RecentIds {
    current: HashSet<u128>,
    previous: HashSet<u128>,
}

impl RecentIds {
    pub(super) fn add(&mut self, ids: Vec<u128>) {
        if self.current.len() >= GENERATION_IDS {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.extend(ids);
    }

    pub(super) fn contains(&self, id: u128) -> bool {
        self.current.contains(&id) || self.previous.contains(&id)
    }
}

impl Session {
    /// Records the tasks that Huey's scheduler is about to receive.
    pub(crate) fn record_due_tasks(&self, tasks: &[Frame]) {
        self.removals.has_taken_huey_tasks.set(true);
        let id = |task: &Frame| match task {
            Frame::Bulk(task) => uuids(task).next(),
            _ => None,
        };
        let ids = tasks.iter().filter_map(id).collect();
        lock(&self.service.held_tasks.due).add(ids);
    }

    /// Records a pop from a queue of Huey, the task that it has returned, and that task's successors.
    pub(super) fn record_popped_task(&self, replies: &[Reply]) {
        self.removals.has_taken_huey_tasks.set(true);
        let task = match replies {
            [Reply::Bytes(task)] => Some(task),
            [Reply::Items(tasks)] => tasks.first(),
            [Reply::Scored(tasks)] => tasks.first().map(|(task, _)| task),
            _ => None,
        };
        if let Some(task) = task {
            let mut ids = uuids(task);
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
        if self.is_huey_consumer() {
            return true;
        }
        let Some(id) = uuids(task).next() else { return false };
        let HeldTasks { due, popped, successors } = &*self.service.held_tasks;
        [due, popped, successors].into_iter().any(|ids| lock(ids).contains(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_is_kept_until_a_generation_of_ids_has_followed() {
        let generation = GENERATION_IDS as u128;
        let backlog = 3 * generation;
        let mut ids = RecentIds::default();
        ids.add((0..backlog).collect());
        for id in backlog..backlog + generation {
            ids.add(vec![id]);
        }
        assert!((0..backlog + generation).all(|id| ids.contains(id)));
        ids.add(Vec::new());
        assert_eq!([backlog - 1, backlog].map(|id| ids.contains(id)), [false, true]);
    }
}
