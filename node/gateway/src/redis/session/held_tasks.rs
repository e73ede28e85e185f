//! Remembers the tasks that the schedulers and workers of Huey have received through this node.
//!
//! Huey holds a task's only copy, and drops it if a write for it fails: its push when it is due, its return
//! to the schedule, its result, its retry or its successor. Huey may write on any connection, and serializes
//! each task anew, so only the task's ID tells those writes from a producer's.

use super::Session;
use super::libraries::{huey_task_ids, stored_huey_task};
use crate::lock::lock;
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_resp::Frame;
use foldhash::HashMap;
use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::sync::Mutex;

/// The number of IDs of each kind that are remembered beside those of the latest reply.
const EARLIER_IDS_MAX: usize = 1 << 15;

/// The IDs of recent tasks, for all connections of the node. No kind evicts another.
#[derive(Default)]
pub(super) struct HeldTasks {
    due: Mutex<RecentIds>,
    popped: Mutex<RecentIds>,
    /// The other UUIDs in popped tasks: those of successors and chords, and any in their arguments.
    mentioned: Mutex<RecentIds>,
}

#[derive(Default)]
struct RecentIds {
    /// Oldest first.
    order: VecDeque<u128>,
    /// How often each occurs there. A task is popped again for each retry.
    counts: HashMap<u128, u32>,
}

impl RecentIds {
    fn add(&mut self, ids: Vec<u128>) {
        if ids.is_empty() {
            return;
        }
        let excess = self.order.len().saturating_sub(EARLIER_IDS_MAX);
        for oldest in self.order.drain(..excess) {
            if let Entry::Occupied(mut count) = self.counts.entry(oldest) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
        // A large backlog must not keep its memory.
        self.order.shrink_to(2 * EARLIER_IDS_MAX);
        self.counts.shrink_to(2 * EARLIER_IDS_MAX);
        ids.iter().for_each(|id| *self.counts.entry(*id).or_default() += 1);
        self.order.extend(ids);
    }
}

impl Session {
    /// Records the tasks that Huey's scheduler is about to receive.
    pub(crate) fn record_due_tasks(&self, tasks: &[Frame]) {
        let id = |task: &Frame| match task {
            Frame::Bulk(task) => huey_task_ids(task).next(),
            _ => None,
        };
        let ids = tasks.iter().filter_map(id).collect();
        lock(&self.service.held_tasks.due).add(ids);
    }

    /// Records the task that a pop from a queue of Huey has returned, and its successors.
    pub(super) fn record_popped_task(&self, replies: &[Reply]) {
        let task = match replies {
            [Reply::Bytes(task)] => Some(task),
            [Reply::Items(tasks)] => tasks.first(),
            [Reply::Scored(tasks)] => tasks.first().map(|(task, _)| task),
            _ => None,
        };
        if let Some(task) = task {
            let mut ids = huey_task_ids(task);
            let own = Vec::from_iter(ids.next());
            let others = ids.collect();
            lock(&self.service.held_tasks.popped).add(own);
            lock(&self.service.held_tasks.mentioned).add(others);
        }
    }

    /// Whether a command stores one of those tasks, or its result.
    pub(super) fn stores_held_task(&self, key: &Key, command: &Command) -> bool {
        let Some(id) = stored_huey_task(key, command) else { return false };
        let HeldTasks { due, popped, mentioned } = &*self.service.held_tasks;
        [due, popped, mentioned].into_iter().any(|ids| lock(ids).counts.contains_key(&id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_ids_are_all_kept_and_earlier_ones_up_to_their_bound() {
        let backlog = 3 * EARLIER_IDS_MAX as u128;
        let mut ids = RecentIds::default();
        ids.add((0..backlog).chain([0]).collect());
        assert!(ids.counts.contains_key(&1));
        ids.add(vec![backlog]);
        assert_eq!([ids.counts.len(), ids.order.len()], [EARLIER_IDS_MAX + 1; 2]);
        assert_eq!([0, 1, backlog - 1].map(|id| ids.counts.contains_key(&id)), [true, false, true]);
    }
}
