//! Remembers the due tasks that the schedulers of Huey have received through this node.
//!
//! A scheduler holds their only copies, and drops each task whose push fails. It may push on any connection,
//! and serializes each task anew, so only the task's ID tells its push from that of a producer.

use super::Session;
use super::libraries::{huey_task_id, queued_huey_task};
use crate::lock::lock;
use anser_model::Key;
use anser_model::types::operation::Command;
use anser_resp::Frame;
use foldhash::HashSet;
use std::collections::VecDeque;
use std::sync::Mutex;

/// The number of IDs that are remembered beside those of the latest reply.
const EARLIER_TASKS_MAX: usize = 1 << 16;

/// The IDs of recent due tasks, for all connections of the node.
#[derive(Default)]
pub(super) struct DueTasks(Mutex<TaskIds>);

#[derive(Default)]
struct TaskIds {
    ids: HashSet<u128>,
    /// The same, oldest first.
    order: VecDeque<u128>,
}

impl TaskIds {
    fn add(&mut self, ids: Vec<u128>) {
        let excess = self.order.len().saturating_sub(EARLIER_TASKS_MAX);
        for oldest in self.order.drain(..excess) {
            self.ids.remove(&oldest);
        }
        // A large backlog must not keep its memory.
        self.order.shrink_to(2 * EARLIER_TASKS_MAX);
        self.ids.shrink_to(2 * EARLIER_TASKS_MAX);
        self.order.extend(ids.into_iter().filter(|id| self.ids.insert(*id)));
    }
}

impl Session {
    /// Records the tasks that Huey's scheduler is about to receive.
    pub(crate) fn record_due_tasks(&self, tasks: &[Frame]) {
        let id = |task: &Frame| match task {
            Frame::Bulk(task) => huey_task_id(task),
            _ => None,
        };
        let ids = tasks.iter().filter_map(id).collect();
        lock(&self.service.due_tasks.0).add(ids);
    }

    /// Whether a command adds one of those tasks to its queue.
    pub(super) fn queues_due_task(&self, key: &Key, command: &Command) -> bool {
        queued_huey_task(key, command).is_some_and(|id| lock(&self.service.due_tasks.0).ids.contains(&id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_tasks_are_all_kept_and_earlier_ones_up_to_their_bound() {
        let backlog = 3 * EARLIER_TASKS_MAX as u128;
        let mut tasks = TaskIds::default();
        tasks.add((0..backlog).collect());
        assert!(tasks.ids.contains(&0));
        tasks.add(vec![backlog, backlog]);
        assert_eq!([tasks.ids.len(), tasks.order.len()], [EARLIER_TASKS_MAX + 1; 2]);
        assert!(!tasks.ids.contains(&0) && tasks.ids.contains(&(backlog - 1)));
    }
}
