//! Remembers the clients that have just removed a job from a linearizable keyspace.
//!
//! Such a client may hold the job's only copy, and store it with its next write. Celery records a job that it
//! has popped, and Sidekiq's poller pushes a due one. Both drop the job if that write fails.
//!
//! Deliberately absent: a wait for any other write. A library that times out sends it again, so it could
//! take effect twice.

use super::Session;
use crate::store::WriteKind;
use anser_model::KeyspaceId;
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
    /// The time until which a write follows its last removal.
    until: Cell<Option<Instant>>,
    /// Whether a script has taken members from a sorted set, and no push has succeeded since.
    pub(crate) holds_due_job: Cell<bool>,
    /// The number of its writes that outwait an outage after a removal.
    pub(crate) waiting_writes: Cell<usize>,
    /// The number of [`JobWrite`]s.
    job_writes: Cell<usize>,
}

/// A running script that may remove a job, or a write that may store one.
pub(crate) struct JobWrite<'a>(&'a SessionRemovals);

impl Drop for JobWrite<'_> {
    fn drop(&mut self) {
        self.0.job_writes.update(|count| count - 1);
    }
}

/// How a write may store a job that its client has just removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sequel {
    Nothing,
    /// It adds elements, and follows only the removals of its own connection.
    Addition,
    /// Likewise, after a script has taken the job from a sorted set. The two are a move, for which nearly
    /// full disks have room. Beside its push, Sidekiq adds the queue's name to a set.
    DueJob,
    /// It follows the removals of every connection from its address, since Celery pops on another. It may
    /// replace data, so its client must be known to wait.
    Block,
}

/// What a script or a block has removed without storing anything.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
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
    pub(crate) fn of<'a>(writes: impl Iterator<Item = &'a Command>) -> Removal {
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
    pub(crate) fn record_removal(&self, removal: Removal) {
        if removal != Removal::Nothing
            && let Ok(keyspace) = self.keyspace()
        {
            self.remember_removal(keyspace.id);
            self.removals.holds_due_job.set(removal == Removal::DueJob);
        }
    }

    fn remember_removal(&self, keyspace: KeyspaceId) {
        let until = Instant::now() + MEMORY;
        self.removals.until.set(Some(until));
        let recent = &self.service.removals;
        if let Some(slot) = recent.slot(self.client.address.ip(), keyspace) {
            slot.fetch_max(recent.ms_at(until), Relaxed);
        }
    }

    /// Classifies the commands of a plain request, whose usual latest start is `start_by`.
    pub(crate) fn sequel_of(&self, commands: &[Command], start_by: Instant) -> Sequel {
        let writes = || commands.iter().filter(|command| !command.is_read());
        // A write that waits has postponed the `start_by` of the others in its pipeline.
        let is_soon = |until| start_by < until + self.store().config().wait_max;
        let follows =
            self.removals.waiting_writes.get() > 0 || self.removals.until.get().is_some_and(is_soon);
        if !follows || writes().next().is_none() || !self.is_linearizable() {
            return Sequel::Nothing;
        }
        let queues = |write: &Command| is_push(write) || WriteKind::of(write) == WriteKind::SetAddition;
        let adds = |write: &Command| {
            queues(write)
                || WriteKind::of(write) == WriteKind::StreamAddition
                || matches!(write, Command::SortedSet(SortedSetCommand::Add { .. }))
        };
        if self.removals.holds_due_job.get() && writes().all(queues) {
            Sequel::DueJob
        } else if writes().all(adds) {
            Sequel::Addition
        } else {
            Sequel::Nothing
        }
    }

    /// Marks a write that may remove or store a job, until the result is dropped.
    pub(crate) fn begin_job_write(&self) -> JobWrite<'_> {
        self.removals.job_writes.update(|count| count + 1);
        JobWrite(&self.removals)
    }

    /// Whether the client may be between the removal of a job and the write that stores it.
    pub(super) fn may_hold_job(&self) -> bool {
        // A write is marked only once its first attempt has failed.
        let first_attempt_max = self.store().config().request_timeout * 2;
        let is_recent = |until| Instant::now() < until + first_attempt_max;
        self.removals.job_writes.get() > 0 || self.removals.until.get().is_some_and(is_recent)
    }

    /// Whether a write whose usual latest start is `start_by` has followed a removal by its client.
    pub(crate) fn follows_removal(&self, sequel: Sequel, start_by: Instant) -> bool {
        let wait_max = self.store().config().wait_max;
        match sequel {
            Sequel::Nothing => false,
            Sequel::Addition | Sequel::DueJob => true,
            Sequel::Block => {
                let Ok(keyspace) = self.keyspace() else { return false };
                let recent = &self.service.removals;
                let arrival_ms = recent.ms_at(start_by).saturating_sub(wait_max.as_millis() as u64);
                let slot = recent.slot(self.client.address.ip(), keyspace.id);
                self.is_known_waiting() && slot.is_some_and(|slot| arrival_ms < slot.load(Relaxed))
            }
        }
    }

    /// Records the success of the push of a [due job](Sequel::DueJob).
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

pub(super) fn is_push(command: &Command) -> bool {
    matches!(WriteKind::of(command), WriteKind::ListPush(_))
}
