//! Decides on which of a worker's connections a command outwaits an outage.

use crate::redis::session::libraries::{is_huey_queue, is_rq_queue, is_worker_key};
use crate::redis::session::removals::{is_push, takes_job};
use anser_model::Key;
use anser_model::types::operation::{Command, KeyCommand, MapCommand, Presence, SetCommand, StringCommand};
use anser_resp::{Action, Blocking};

/// The connections on which a command waits for its worker's sake. Other programs may share the worker's
/// address, and their libraries may time out just as a late command succeeds, and send it again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkerScope {
    Nothing,
    /// Those that have blocked for a job.
    BlockedConnections,
    /// All from the address of such a connection.
    Host,
}

impl WorkerScope {
    /// The scope for the commands of a plain request.
    pub(crate) fn of(key: &Key, commands: &[Command]) -> WorkerScope {
        if is_huey_queue(key) && commands.iter().any(takes_job) {
            // Huey polls again after an error, but would lose a task that it takes just as it gives up.
            WorkerScope::Nothing
        } else if is_worker_key(key) || commands.iter().all(may_wait_on_host) {
            WorkerScope::Host
        } else {
            WorkerScope::BlockedConnections
        }
    }

    /// The scope for a barrier's wait behind abandoned writes. It is that of the barrier's own requests.
    pub(crate) fn of_barrier(action: &Action) -> WorkerScope {
        let waits_on_host = match action {
            Action::StreamRead(_) | Action::Script(_) => true,
            Action::Pop(pop) if pop.blocking == Blocking::Forever => true,
            Action::Compound { blocking: Blocking::Forever, .. } => true,
            Action::Pop(pop) => pop.blocking == Blocking::No && pop.keys.iter().all(is_rq_queue),
            Action::Compound { compound, blocking } => {
                *blocking == Blocking::No && compound.source_list().is_some_and(is_rq_queue)
            }
            _ => false,
        };
        if waits_on_host { WorkerScope::Host } else { WorkerScope::Nothing }
    }
}

/// Whether a second execution leaves the same data, or at worst repeats a job. A worker of Celery takes a
/// lock and binds its queues with such writes whenever it connects, and a job of Taskiq queues its successor.
/// `ZREM` is missing, since its reply hands over a job.
fn may_wait_on_host(command: &Command) -> bool {
    match command {
        Command::String(StringCommand::Set { returns_old: false, .. }) => true,
        Command::Set(SetCommand::Add(_) | SetCommand::Remove(_)) | Command::Key(KeyCommand::Delete) => true,
        _ => is_push(command) || is_safe_to_resend(command),
    }
}

/// Whether a command is idempotent, and programs do not act on the reply of the write. That excludes `SADD`
/// and `SET … NX`, with which they claim work. `XADD` counts, since a stream's consumers expect repetitions.
pub(crate) fn is_safe_to_resend(command: &Command) -> bool {
    match command {
        Command::String(StringCommand::Set { presence: Presence::Any, returns_old: false, .. }) => true,
        Command::Map(MapCommand::Set(_)) | Command::Key(KeyCommand::Expire { .. }) => true,
        Command::Stream { .. } => true,
        _ => command.is_read(),
    }
}
