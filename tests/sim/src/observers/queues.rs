//! Checks the bounds of mailboxes, memtables, logs and disk queues.

use super::View;
use super::unflushed::UnflushedLog;
use crate::actor::Actor;
use crate::invariants::queues_are_bounded;
use crate::node::MAILBOX_MAX;
use crate::recorder::Invariant;
use anser_coordinator::FOLLOW_UP_RESERVE;
use anser_machine::Lsn;
use std::collections::BTreeMap;

/// The number of scans that a shard serves concurrently.
const SCANS_MAX: usize = 8;

/// The sizes from which the bounds of the shards' queues follow.
#[derive(Default)]
pub(crate) struct Queues {
    /// The sizes of the largest appended state and log entry, in bytes.
    largest_state: usize,
    largest_entry: usize,
    /// By node and shard.
    unflushed: BTreeMap<(usize, usize), UnflushedLog>,
}

impl Queues {
    /// A shard's unflushed log entries.
    pub(super) fn unflushed(&mut self, n: usize, shard: usize) -> &mut UnflushedLog {
        self.unflushed.entry((n, shard)).or_default()
    }

    /// Records the size of an appended state.
    pub(super) fn note_state(&mut self, bytes: usize) {
        self.largest_state = self.largest_state.max(bytes);
    }

    /// Observes a log append, and checks that flushes do not lag too far behind.
    pub(super) fn observe_log(
        &mut self,
        view: &mut View<'_>,
        n: usize,
        shard: usize,
        lsn: Lsn,
        bytes: usize,
    ) {
        self.largest_entry = self.largest_entry.max(bytes);
        let unflushed = self.unflushed(n, shard).append(lsn, bytes);
        let bound = view.nodes[n].bounds.unflushed(self.largest_entry);
        let result = queues_are_bounded::check("a shard's unflushed log", unflushed, bound);
        view.recorder.verify(Invariant::QueuesAreBounded, result);
    }

    /// Checks an actor's queues after a step.
    pub fn check_actor(&self, view: &mut View<'_>, n: usize, actor: usize) {
        let node = &view.nodes[n];
        let host = &node.hosts[actor];
        let bounds = &node.bounds;
        let mailbox = queues_are_bounded::check("a mailbox", host.queued, MAILBOX_MAX);
        let result = match &host.actor {
            Some(Actor::Coordinator(machine)) => mailbox.and_then(|()| {
                let has_follow_ups = !view.oracle.registers.runs.is_empty() || view.profile.has_calls();
                let reserve = if has_follow_ups { FOLLOW_UP_RESERVE } else { 0 };
                queues_are_bounded::check(
                    "a coordinator's operations",
                    machine.inflight(),
                    bounds.inflight + reserve,
                )
            }),
            Some(Actor::Replica(machine)) => mailbox.and_then(|()| {
                let memtables = bounds.memtables(self.largest_state);
                queues_are_bounded::check(
                    "a shard's pending requests",
                    machine.waiting(),
                    bounds.replica.pending_max,
                )?;
                queues_are_bounded::check("a shard's memtables", machine.memtable_bytes(), memtables)
            }),
            Some(Actor::Membership(_) | Actor::Compactor(_) | Actor::Syncer(_) | Actor::Hints(_)) | None => {
                mailbox
            }
        };
        view.recorder.verify(Invariant::QueuesAreBounded, result);
    }
}

/// Checks the length of a disk's queue.
pub(crate) fn check_disk(view: &mut View<'_>, n: usize) {
    let node = &view.nodes[n];
    // Each scan requests one block from each of its shard's SSTables concurrently.
    let bound = node.bounds.disk() + SCANS_MAX * node.disk.tables();
    let result = queues_are_bounded::check("a disk's queue", node.disk.queued(), bound);
    view.recorder.verify(Invariant::QueuesAreBounded, result);
}
