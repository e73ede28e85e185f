//! Remembers the clients that have just removed a job from a linearizable keyspace.
//!
//! Such a client may hold the job's only copy, and store it with its next write. Celery records a job that it
//! has popped, and Sidekiq's poller pushes a due one. Both drop the job if that write fails. Clients are told
//! apart by their addresses, since Celery writes on another connection.

use super::session::Session;
use crate::store::{WriteKind, may_run_late};
use anser_model::KeyspaceId;
use anser_model::state::register::hands_over_data;
use anser_model::types::operation::{Command, Reply, SortedSetCommand};
use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

/// Clients that share a slot only wait for each other's removals too.
const SLOTS: usize = 1024;
/// A write follows a removal if it arrives within this time.
const MEMORY: Duration = Duration::from_secs(2);

/// The last removal by each client address in each keyspace, for all connections of the node.
pub(crate) struct RecentRemovals {
    started: Instant,
    hasher: RandomState,
    /// The milliseconds from `started` until which a write follows the removal.
    slots: [AtomicU64; SLOTS],
}

/// The removals of one connection.
#[derive(Default)]
pub(crate) struct SessionRemovals {
    /// Whether a script has taken members from a sorted set, and no push has succeeded since.
    holds_due_job: Cell<bool>,
    /// The number of its writes that outwait an outage after a removal.
    pub(super) waiting_writes: Cell<usize>,
}

/// What a script or a block has removed without storing anything.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    Nothing,
    Job,
    /// Only members of sorted sets.
    DueJob,
}

impl RecentRemovals {
    pub(super) fn new() -> RecentRemovals {
        let slots = std::array::from_fn(|_| AtomicU64::new(0));
        RecentRemovals { started: Instant::now(), hasher: RandomState::new(), slots }
    }

    fn slot(&self, host: IpAddr, keyspace: KeyspaceId) -> Option<&AtomicU64> {
        self.slots.get(self.hasher.hash_one((host, keyspace)) as usize % SLOTS)
    }

    fn ms_at(&self, time: Instant) -> u64 {
        time.saturating_duration_since(self.started).as_millis() as u64
    }
}

impl Removal {
    pub(super) fn of<'a>(writes: impl Iterator<Item = &'a Command>) -> Removal {
        let mut removal = Removal::Nothing;
        for write in writes {
            if write.stores_data() {
                return Removal::Nothing;
            }
            if takes_job(write) && removal != Removal::Job {
                removal = if matches!(write, Command::SortedSet(_)) { Removal::DueJob } else { Removal::Job };
            }
        }
        removal
    }
}

impl Session {
    /// Records the success of a linearizable request with a command that [takes a job](takes_job).
    pub(super) fn record_taking(&self, keyspace: KeyspaceId, replies: &[Reply]) {
        let has_data = |reply: &Reply| match reply {
            Reply::Bytes(_) | Reply::Integer(1..) => true,
            Reply::Items(items) => !items.is_empty(),
            Reply::Scored(members) => !members.is_empty(),
            _ => false,
        };
        if replies.iter().any(has_data) {
            self.remember_removal(keyspace);
        }
    }

    /// Records the commit of a script or a block.
    pub(super) fn record_removal(&self, removal: Removal) {
        if removal != Removal::Nothing
            && let Ok(keyspace) = self.keyspace()
        {
            self.remember_removal(keyspace.id);
            self.removals.holds_due_job.set(removal == Removal::DueJob);
        }
    }

    fn remember_removal(&self, keyspace: KeyspaceId) {
        let recent = &self.service.removals;
        if let Some(slot) = recent.slot(self.client.address.ip(), keyspace) {
            slot.fetch_max(recent.ms_at(Instant::now() + MEMORY), Relaxed);
        }
    }

    /// Whether a write whose usual latest start is `start_by` has followed a removal by its client.
    pub(super) fn follows_removal(&self, start_by: Instant) -> bool {
        let Ok(keyspace) = self.keyspace() else { return false };
        let recent = &self.service.removals;
        // The further time of a large block is no part of its wait.
        let arrival_ms =
            recent.ms_at(start_by).saturating_sub(self.store().config().wait_max.as_millis() as u64);
        let arrival_ms = arrival_ms.min(recent.ms_at(Instant::now()));
        let slot = recent.slot(self.client.address.ip(), keyspace.id);
        slot.is_some_and(|slot| arrival_ms < slot.load(Relaxed))
    }

    /// Whether a linearizable write in doubt is asked for as long as its client waits, since it follows a
    /// removal.
    pub(super) fn is_patient_after_removal(&self, commands: &[Command], start_by: Instant) -> bool {
        (self.removals.waiting_writes.get() > 0 || self.follows_removal(start_by))
            && !hands_over_data(commands)
            && self.is_awaiting(commands.iter().all(may_run_late))
    }

    /// Whether commands push the job that a script of this connection has just taken from a sorted set. The
    /// two are a move, for which nearly full disks have room.
    pub(super) fn queues_due_job(&self, commands: &[Command]) -> bool {
        self.removals.holds_due_job.get()
            && commands.iter().all(|command| matches!(WriteKind::of(command), WriteKind::ListPush(_)))
    }

    /// Records the success of commands that have [queued a due job](Session::queues_due_job).
    pub(super) fn record_queued_job(&self) {
        self.removals.holds_due_job.set(false);
    }
}

/// Whether a command can leave its client with the only copy of some data. A stream keeps what it delivers.
pub(super) fn takes_job(command: &Command) -> bool {
    match command {
        Command::Stream { .. } => false,
        Command::SortedSet(SortedSetCommand::Remove(_)) => true,
        _ => command.hands_over_data(),
    }
}
