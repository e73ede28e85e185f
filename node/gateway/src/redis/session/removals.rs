//! Remembers that a connection has just removed a job from a linearizable keyspace.
//!
//! Its client may hold the job's only copy, and store it with its next write. Sidekiq's poller pushes a due
//! job in that way, and drops it if the push fails.
//!
//! Deliberately absent: a wait for any other write. A library that times out sends it again, so it could
//! take effect twice.

use super::Session;
use super::dramatiq::advances_barrier;
use super::libraries::{
    buries_sidekiq_job, continues_celery_task, counts_sidekiq_dead_set, ends_rq_job, guards_huey_task,
    is_bookkeeping, is_rq_worker_key, pushed_sidekiq_end, retries_sidekiq_job, stores_huey_outcome,
};
use crate::store::WriteKind;
use anser_model::Key;
use anser_model::types::operation::{Command, End, Reply, SortedSetCommand};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

/// A write follows a removal if it arrives within this time.
const SEQUEL_DELAY_MAX: Duration = Duration::from_secs(2);
/// No write outlasts its client unless the connection limit divided by this number is still free.
const SPARE_CONNECTIONS_PARTS: usize = 4;

/// The removals of one connection.
#[derive(Default)]
pub(crate) struct SessionRemovals {
    /// The time until which a write follows its last removal.
    until: Cell<Option<Instant>>,
    /// Whether a script has taken members from a sorted set, and no push has succeeded since.
    pub(crate) holds_due_job: Cell<bool>,
    /// What its latest script or block has removed.
    pub(crate) latest: Cell<Removal>,
    /// The number of its writes that outwait an outage after a removal.
    pub(crate) waiting_writes: Cell<usize>,
    /// Whether one of those has [outlasted its client](Session::outlasts_client).
    pub(crate) has_outlasted_client: Cell<bool>,
    /// Whether its client has given up a removal, which is [undone](crate::redis::requeue).
    pub(crate) is_undone: Cell<bool>,
    /// Whether its running call [continues as if its client waited](Session::ignores_departure).
    pub(super) is_departure_ignored: Cell<bool>,
    /// Whether it has asked for tasks, as only [Huey's consumers](super::held_tasks) do.
    pub(super) has_taken_huey_tasks: Cell<bool>,
    /// When it last seemed to finish a task of Huey.
    pub(super) huey_task_ended_at: Cell<Option<Instant>>,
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

/// How a write may store a job that its connection has just removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sequel {
    Nothing,
    /// It is a read that [precedes a burial](Session::precedes_burial), and waits like that write.
    ReadBeforeBurial,
    /// It adds elements.
    Addition,
    /// Likewise, after a script has taken the job from a sorted set. The two are a move, for which nearly
    /// full disks have room. Beside its push, Sidekiq adds the queue's name to a set.
    DueJob,
    /// Sidekiq stores a job that is due, has failed, is dead or was interrupted, or Huey stores a task that
    /// it [holds](super::held_tasks), or its result. That is a move too, and no later write of the
    /// application depends on its order.
    ReturnedJob,
    /// It may replace data, so its client must be known to wait.
    Block,
    /// The block with which Celery records a job that it has popped on another connection, or the push of
    /// that job's retry or successor, or a write of its chord. Also RQ's record that a job has returned,
    /// and the lock or rate limit of a task of Huey, and any script of a worker of Dramatiq.
    JobRecord,
}

impl Sequel {
    /// Whether the write only adds a job, so that a late execution can at worst repeat that job.
    pub(crate) fn is_harmless_when_late(self) -> bool {
        matches!(self, Sequel::ReadBeforeBurial | Sequel::Addition) || self.has_only_copy()
    }

    /// Whether the write is known to hold the only copy of a job, which its library drops after an error.
    pub(crate) fn has_only_copy(self) -> bool {
        self.is_move() || self == Sequel::JobRecord
    }

    /// Whether the write completes the move of a job between two keys.
    pub(crate) fn is_move(self) -> bool {
        matches!(self, Sequel::DueJob | Sequel::ReturnedJob)
    }
}

/// What a script or a block has removed without storing anything.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Removal {
    #[default]
    Nothing,
    /// Only ranges of sorted sets. Those are jobs only for Huey, and otherwise the trims of rate limiters.
    Range,
    /// Only members of sorted sets.
    DueJob,
    Job,
}

impl Removal {
    pub(crate) fn of<'a>(writes: impl Iterator<Item = &'a Command>) -> Removal {
        let mut removal = Removal::Nothing;
        for write in writes {
            if write.stores_data() {
                return Removal::Nothing;
            }
            removal = removal.max(match write {
                Command::SortedSet(SortedSetCommand::RemoveRange(_)) => Removal::Range,
                Command::SortedSet(_) if takes_job(write) => Removal::DueJob,
                _ if takes_job(write) => Removal::Job,
                _ => Removal::Nothing,
            });
        }
        removal
    }
}

impl Session {
    /// Records the success of a linearizable request with a command that [takes a job](takes_job).
    pub(super) fn record_taking(&self, replies: &[Reply]) {
        let has_data = |reply: &Reply| match reply {
            Reply::Bytes(_) | Reply::Integer(1..) => true,
            Reply::Items(items) => !items.is_empty(),
            Reply::Scored(members) => !members.is_empty(),
            _ => false,
        };
        if replies.iter().any(has_data) {
            self.remember_removal();
        }
    }

    /// Records the commit of a script or a block.
    pub(crate) fn record_removal(&self, removal: Removal) {
        self.removals.latest.set(removal);
        if matches!(removal, Removal::DueJob | Removal::Job) {
            self.remember_removal();
            self.removals.holds_due_job.set(removal == Removal::DueJob);
        }
    }

    fn remember_removal(&self) {
        self.removals.until.set(Some(Instant::now() + SEQUEL_DELAY_MAX));
    }

    /// Whether a write whose usual latest start is `start_by` has arrived soon after a removal.
    fn is_soon_after_removal(&self, start_by: Instant) -> bool {
        self.removals.until.get().is_some_and(|until| start_by < until + self.store().config().wait_max)
    }

    /// Classifies the commands of a plain request, whose usual latest start is `start_by`.
    pub(crate) fn sequel_of(&self, key: &Key, commands: &[Command], start_by: Instant) -> Sequel {
        let writes = || commands.iter().filter(|command| !command.is_read());
        if !self.is_linearizable() || writes().next().is_none() {
            return Sequel::Nothing;
        }
        // A write that waits has postponed the `start_by` of the others in its pipeline.
        let follows = self.removals.waiting_writes.get() > 0 || self.is_soon_after_removal(start_by);
        let returns_job = |command| match pushed_sidekiq_end(key, command) {
            Some(End::Front) => follows && self.removals.holds_due_job.get(),
            // The producers of some other libraries push there too.
            Some(End::Back) => self.has_host_popped(),
            None => {
                retries_sidekiq_job(key, command)
                    || stores_huey_outcome(key, command)
                    || self.pushes_held_task(key, command)
            }
        };
        if commands.iter().all(returns_job) || buries_sidekiq_job(key, commands) {
            return Sequel::ReturnedJob;
        }
        let continues_job = |command| {
            continues_celery_task(command) || ends_rq_job(key, command) || guards_huey_task(key, command)
        };
        if commands.iter().all(continues_job) || self.may_start_chord_in_task(key) {
            return Sequel::JobRecord;
        }
        if !follows {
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

    /// Whether a worker could exit or fail its job without a write, which then counts as a move.
    pub(super) fn supports_worker(&self, key: &Key, commands: &[Command]) -> bool {
        let mut additions = commands.iter().filter(|command| command.stores_data()).peekable();
        let is_of_job = |command| {
            continues_celery_task(command)
                || ends_rq_job(key, command)
                || guards_huey_task(key, command)
                || stores_huey_outcome(key, command)
        };
        additions.peek().is_some()
            && (self.writes_as_huey_consumer(key)
                || is_bookkeeping(key)
                || is_rq_worker_key(key)
                || advances_barrier(key, commands)
                || additions.all(is_of_job))
    }

    /// Whether Sidekiq may be about to bury a job after this read. It drops the job if the read fails.
    pub(crate) fn precedes_burial(&self, key: &Key, commands: &[Command]) -> bool {
        counts_sidekiq_dead_set(key, commands) && self.has_host_popped()
    }

    /// Whether a write continues if its client leaves. Sidekiq gives up after 5 s, and drops the job.
    pub(crate) fn outlasts_client(&self, sequel: Sequel) -> bool {
        sequel == Sequel::ReturnedJob && self.has_spare_connections()
    }

    /// Whether the running call must not learn that its client has left. Unlike a plain write, a script has
    /// many waits that would end for that reason.
    pub(crate) fn ignores_departure(&self) -> bool {
        self.removals.is_departure_ignored.get()
            && self.has_spare_connections()
            && !self.service.clients.is_dismissed(&self.client)
    }

    /// Begins [`Session::ignores_departure`].
    pub(crate) fn ignore_departure(&self) {
        self.removals.is_departure_ignored.set(true);
    }

    /// Ends [`Session::ignores_departure`].
    pub(crate) fn heed_departure(&self) {
        self.removals.is_departure_ignored.set(false);
    }

    /// The connections of clients that have left must leave room for others.
    fn has_spare_connections(&self) -> bool {
        let connections_max = self.store().config().connections_max;
        self.service.clients.count() + connections_max / SPARE_CONNECTIONS_PARTS < connections_max
    }

    /// Records that a write which [outlasts its client](Session::outlasts_client) continues.
    pub(crate) fn record_outlasting_write(&self) {
        if self.parted.is_cancelled() {
            self.removals.has_outlasted_client.set(true);
        }
    }

    /// Marks a write that may remove or store a job, until the result is dropped.
    pub(crate) fn begin_job_write(&self) -> JobWrite<'_> {
        self.removals.job_writes.update(|count| count + 1);
        JobWrite(&self.removals)
    }

    /// Whether the client may be between the removal of a job and the write that stores it.
    pub(crate) fn may_hold_job(&self) -> bool {
        // A write is marked only once its first attempt has failed.
        let first_attempt_max = self.store().config().request_timeout * 2;
        let is_recent = |until| Instant::now() < until + first_attempt_max;
        self.removals.job_writes.get() > 0 || self.removals.until.get().is_some_and(is_recent)
    }

    /// Whether a write whose usual latest start is `start_by` has followed a removal by its client.
    pub(crate) fn follows_removal(&self, sequel: Sequel, start_by: Instant) -> bool {
        match sequel {
            Sequel::Nothing => false,
            Sequel::ReadBeforeBurial | Sequel::Addition | Sequel::DueJob | Sequel::ReturnedJob => true,
            Sequel::Block => self.is_known_waiting() && self.is_soon_after_removal(start_by),
            Sequel::JobRecord => self.is_known_waiting(),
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
