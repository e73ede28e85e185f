//! Recognizes the keys and writes of job queues that drop a job, or exit, if a write fails.
//!
//! They use a pool of connections, so the connection does not show that a write belongs to a popped job.
//! Behind a load balancer, the write may even reach another node than the pop.

use anser_model::Key;
use anser_model::types::operation::{Command, End, KeyCommand, ListCommand, MapCommand, SortedSetCommand};
use anser_resp::Action;
use bytes::Bytes;

/// The starts of all keys of RQ, and of Huey.
const RQ_PREFIX: &[u8] = b"rq:";
const HUEY_PREFIX: &[u8] = b"huey.";
/// The start of RQ's queues.
const RQ_QUEUE: &[u8] = b"rq:queue:";
/// The starts of the hashes of RQ's workers and jobs, and the field with a job's latest sign of life.
const RQ_WORKER: &[u8] = b"rq:worker:";
const RQ_JOB: &[u8] = b"rq:job:";
const RQ_HEARTBEAT: &[u8] = b"last_heartbeat";
/// The field of a job's status, and its value while the job awaits a retry.
const RQ_STATUS: &[u8] = b"status";
const RQ_SCHEDULED: &[u8] = b"scheduled";
/// The start of the locks of RQ's clean-ups, and a part of the keys with which they mark abandoned jobs.
const RQ_CLEAN_UP_LOCK: &[u8] = b"rq:clean_";
const RQ_CLEAN_UP_MARK: &[u8] = b":intermediate:first_seen:";
/// The start of the lock and the record of RQ's scheduler, which a worker can start.
const RQ_SCHEDULER: &[u8] = b"rq:scheduler";
/// The starts of Huey's queues, and of its sets of delayed tasks.
const HUEY_QUEUE: &[u8] = b"huey.redis.";
const HUEY_SCHEDULE: &[u8] = b"huey.schedule.";
/// The starts of the names of a chord's entries, and of the entry that revokes a task.
const HUEY_CHORD: &[u8] = b"chord:";
const HUEY_REVOCATION: &[u8] = b"r:";
/// Parts of the names of Huey's locks, and of its rate limits.
const HUEY_GUARDS: [&[u8]; 2] = [b".lock.", b".rl."];
/// The lengths of the groups of hexadecimal digits in a UUID, and its length with their hyphens.
const UUID_GROUPS: [usize; 5] = [8, 4, 4, 4, 12];
pub(super) const UUID_BYTES: usize = 36;
/// Sidekiq's sets of delayed, failed and dead jobs, and the start of its queues. Each may have a namespace.
const SIDEKIQ_SCHEDULE: &[u8] = b"schedule";
const SIDEKIQ_RETRIES: &[u8] = b"retry";
const SIDEKIQ_DEAD: &[u8] = b"dead";
const SIDEKIQ_QUEUE: &[u8] = b"queue:";
/// A property of each job of Sidekiq. It stands behind the job's arguments.
const SIDEKIQ_JOB_PROPERTY: &[u8] = br#""jid":""#;
/// A property of each message of Celery. It stands behind the message's body.
const CELERY_MESSAGE_PROPERTY: &[u8] = br#""delivery_tag""#;
/// The starts of the keys of Celery's results, and of its chords. Each of its keys may have a prefix.
const CELERY_RESULT: &[u8] = b"celery-task-meta-";
const CELERY_CHORD: &[u8] = b"celery-taskset-meta-";
/// The start of the sets that bind Celery's queues to its exchanges, and the lock of its clean-up.
const CELERY_BINDING: &[u8] = b"_kombu.binding";
const CELERY_LOCK: &[u8] = b"unacked_mutex";
/// The ends of that lock, of the keys for remote control and events, and of the bindings' deadlines.
const CELERY_CONSUMER_ENDS: [&[u8]; 4] = [CELERY_LOCK, b".pidbox", b".celeryev", b".binding_deadlines"];
/// The start of Celery's message, and two of its headers.
const CELERY_MESSAGE_START: &[u8] = br#"{"body": "#;
const CELERY_RETRIES: &[u8] = br#""retries": "#;
const CELERY_PARENT: &[u8] = br#""parent_id": "#;
/// The end of a key of BullMQ that only the scripts of its workers declare.
const BULLMQ_STALLED: &[u8] = b":stalled";

/// Whether a script's `KEYS` are those of a worker of BullMQ. That never blocks while its queue has jobs.
pub(crate) fn are_of_bullmq_worker(names: &[Bytes]) -> bool {
    names.iter().any(|name| name.ends_with(BULLMQ_STALLED))
}

/// Whether a key belongs to RQ.
pub(super) fn is_rq_key(key: &Key) -> bool {
    key.as_bytes().starts_with(RQ_PREFIX)
}

/// Whether a key is a queue of RQ.
pub(crate) fn is_rq_queue(key: &Key) -> bool {
    key.as_bytes().starts_with(RQ_QUEUE)
}

/// Whether RQ records that a job has returned, or will be retried later. It sends these outside its
/// transactions, and fails the job or exits if they fail.
pub(super) fn ends_rq_job(key: &Key, command: &Command) -> bool {
    let Command::Map(MapCommand::Set(fields)) = command else { return false };
    let Some((field, value)) = only(fields) else { return false };
    key.as_bytes().starts_with(RQ_JOB)
        && (field == RQ_HEARTBEAT || (field == RQ_STATUS && value == RQ_SCHEDULED))
}

/// Whether a key describes a worker of RQ. The transactions that record a job's start and result write it.
pub(crate) fn is_rq_worker_key(key: &Key) -> bool {
    key.as_bytes().starts_with(RQ_WORKER)
}

/// Whether a key belongs to RQ or Huey, whose workers store the outcome of a job with plain writes.
pub(super) fn is_worker_key(key: &Key) -> bool {
    is_rq_key(key) || is_huey_key(key)
}

/// Whether a key belongs to Huey.
pub(crate) fn is_huey_key(key: &Key) -> bool {
    key.as_bytes().starts_with(HUEY_PREFIX)
}

/// The name of the instance of Huey to which a key belongs. It follows the key's kind, and has no dot.
pub(super) fn huey_application(key: &Key) -> Option<&[u8]> {
    key.as_bytes().strip_prefix(HUEY_PREFIX)?.split(|byte| *byte == b'.').nth(1)
}

/// Whether a key is a queue of Huey. With priorities, that is a sorted set.
pub(super) fn is_huey_queue(key: &Key) -> bool {
    key.as_bytes().starts_with(HUEY_QUEUE)
}

/// The UUIDs in a text.
pub(super) fn uuids(bytes: &[u8]) -> impl Iterator<Item = u128> {
    bytes.windows(UUID_BYTES).filter_map(|text| {
        let groups = || text.split(|byte| *byte == b'-');
        if text.get(UUID_GROUPS[0]) != Some(&b'-') || !groups().map(<[u8]>::len).eq(UUID_GROUPS) {
            return None;
        }
        let mut digits = groups().flatten().map(|digit| char::from(*digit).to_digit(16));
        digits.try_fold(0, |id, digit| Some(id * 16 + u128::from(digit?)))
    })
}

/// The task that a command adds to a queue of Huey.
pub(super) fn pushed_huey_task<'a>(key: &Key, command: &'a Command) -> Option<&'a [u8]> {
    let task: &[u8] = match command {
        Command::List(ListCommand::Push { items, .. }) => only(items)?,
        Command::SortedSet(SortedSetCommand::Add { members, .. }) => &only(members)?.0,
        _ => return None,
    };
    is_huey_queue(key).then_some(task)
}

/// Whether a command delays a task of Huey, or stores what looks like its result.
pub(super) fn stores_huey_outcome(key: &Key, command: &Command) -> bool {
    if !is_huey_key(key) {
        return false;
    }
    let name: &[u8] = match command {
        Command::SortedSet(SortedSetCommand::Add { members, .. }) => {
            return is_huey_schedule(key) && members.len() == 1;
        }
        Command::Map(MapCommand::Set(fields)) => only(fields).map_or(&[], |(field, _)| field),
        Command::Map(MapCommand::Increment { field, .. }) => field,
        Command::String(_) if command.stores_data() => huey_entry_name(key),
        _ => return false,
    };
    name.starts_with(HUEY_CHORD) || (name.len() == UUID_BYTES && uuids(name).next().is_some())
}

/// Whether a command writes a lock or a rate limit of Huey. Its task fails without running otherwise.
pub(super) fn guards_huey_task(key: &Key, command: &Command) -> bool {
    let name: &[u8] = match command {
        Command::Map(MapCommand::Set(fields)) => only(fields).map_or(&[], |(field, _)| field),
        Command::Map(MapCommand::SetIfAbsent { field, .. } | MapCommand::Increment { field, .. }) => field,
        _ => key.as_bytes(),
    };
    is_huey_key(key) && !is_huey_queue(key) && HUEY_GUARDS.iter().any(|part| contains(name, part))
}

/// Whether a command deletes the revocation of a task of Huey. A worker does that after each run of a task.
pub(super) fn deletes_huey_revocation(key: &Key, command: &Command) -> bool {
    let name: &[u8] = match command {
        Command::Map(MapCommand::Remove(fields)) => only(fields).map_or(&[], |field| field),
        Command::Key(KeyCommand::Delete) => huey_entry_name(key),
        _ => return false,
    };
    is_huey_key(key) && name.starts_with(HUEY_REVOCATION)
}

/// With expiring results, each entry of Huey's hashes is a key of its own, which ends with the entry's name.
fn huey_entry_name(key: &Key) -> &[u8] {
    key.as_bytes().rsplit(|byte| *byte == b'.').next().unwrap_or_default()
}

/// Whether a key holds the delayed tasks of Huey.
pub(crate) fn is_huey_schedule(key: &Key) -> bool {
    key.as_bytes().starts_with(HUEY_SCHEDULE)
}

/// Whether a key may be a sorted set from which Sidekiq or Huey takes its due jobs.
pub(crate) fn may_be_schedule(key: &Key) -> bool {
    let name = key.as_bytes();
    is_huey_schedule(key) || name.ends_with(SIDEKIQ_SCHEDULE) || name.ends_with(SIDEKIQ_RETRIES)
}

/// Whether a member of such a key is a job. Other programs may use the same names as Sidekiq.
pub(crate) fn is_scheduled_job(key: &Key, member: &[u8]) -> bool {
    is_huey_schedule(key) || contains(member, SIDEKIQ_JOB_PROPERTY)
}

/// Whether Sidekiq stores a failed job for its retry.
pub(super) fn retries_sidekiq_job(key: &Key, command: &Command) -> bool {
    adds_sidekiq_job(command) && key.as_bytes().ends_with(SIDEKIQ_RETRIES)
}

/// Whether the commands of a block on one key add a job to Sidekiq's dead set, and then trim that set.
pub(crate) fn buries_sidekiq_job<'a>(key: &Key, commands: impl IntoIterator<Item = &'a Command>) -> bool {
    let is_guard = |command: &&Command| matches!(command, Command::Key(KeyCommand::AllOrNothing { .. }));
    let mut commands = commands.into_iter().skip_while(is_guard);
    key.as_bytes().ends_with(SIDEKIQ_DEAD)
        && commands.next().is_some_and(adds_sidekiq_job)
        && commands.all(|command| matches!(command, Command::SortedSet(SortedSetCommand::RemoveRange(_))))
}

/// Whether a request counts Sidekiq's dead set, as Sidekiq does before it buries a job.
pub(super) fn counts_sidekiq_dead_set(key: &Key, commands: &[Command]) -> bool {
    matches!(commands, [Command::SortedSet(SortedSetCommand::Length)])
        && key.as_bytes().ends_with(SIDEKIQ_DEAD)
}

fn adds_sidekiq_job(command: &Command) -> bool {
    let Command::SortedSet(SortedSetCommand::Add { members, .. }) = command else { return false };
    matches!(&members[..], [(job, _)] if contains(job, SIDEKIQ_JOB_PROPERTY))
}

/// The end of a queue to which a command pushes jobs of Sidekiq. Its producers and its poller push to the
/// front. A worker that stops pushes its interrupted jobs to the back.
pub(super) fn pushed_sidekiq_end(key: &Key, command: &Command) -> Option<End> {
    let Command::List(ListCommand::Push { end, items, needs_key: false }) = command else { return None };
    let is_of_sidekiq = contains(key.as_bytes(), SIDEKIQ_QUEUE)
        && items.iter().all(|job| contains(job, SIDEKIQ_JOB_PROPERTY));
    is_of_sidekiq.then_some(*end)
}

/// Whether the commands of a block are Celery's record of a job that it has popped. It stores the job in a
/// hash and indexes it in a sorted set, under one name.
///
/// Its reply deliberately waits for disk space. The worker would otherwise take the whole backlog, and
/// acknowledge tasks that fail because they cannot store their states.
pub(crate) fn records_celery_job(actions: &[Action]) -> bool {
    let [
        Action::Key { command: Command::SortedSet(SortedSetCommand::Add { members, .. }), .. },
        Action::Key { command: Command::Map(MapCommand::Set(fields)), .. },
    ] = actions
    else {
        return false;
    };
    let ([(member, _)], [(field, value)]) = (&members[..], &fields[..]) else { return false };
    member == field && contains(value, CELERY_MESSAGE_PROPERTY)
}

/// Whether a running task of Celery queues its retry or a successor. Celery drops that if the push fails.
pub(super) fn continues_celery_task(command: &Command) -> bool {
    let Command::List(ListCommand::Push { items, .. }) = command else { return false };
    let Some(message) = only(items).filter(|message| message.starts_with(CELERY_MESSAGE_START)) else {
        return false;
    };
    matches!(byte_after(message, CELERY_RETRIES), Some(b'1'..=b'9'))
        || byte_after(message, CELERY_PARENT) == Some(b'"')
}

/// Whether a key holds the state of a task of Celery. Only a worker writes it, with a block. If that fails,
/// the task's chord never completes.
pub(crate) fn is_celery_result(key: &Key) -> bool {
    contains(key.as_bytes(), CELERY_RESULT)
}

/// Whether a key is a small one that Celery or RQ writes on a new connection: a queue's binding, or the lock
/// of a clean-up or a scheduler. A worker exits if that fails, and a task drops its successor.
pub(crate) fn is_bookkeeping(key: &Key) -> bool {
    let name = key.as_bytes();
    let is_of_rq = || {
        name.starts_with(RQ_CLEAN_UP_LOCK)
            || name.starts_with(RQ_SCHEDULER)
            || (is_rq_key(key) && contains(name, RQ_CLEAN_UP_MARK))
    };
    contains(name, CELERY_BINDING) || name.ends_with(CELERY_LOCK) || is_of_rq()
}

/// Whether a key is one that Celery's consumer uses, but its tasks do not.
pub(super) fn is_celery_consumer_key(name: &[u8]) -> bool {
    CELERY_CONSUMER_ENDS.iter().any(|end| name.ends_with(end))
}

/// Whether a key belongs to a chord of Celery. Only a worker runs a script or a transaction on it.
pub(crate) fn is_celery_chord(key: &Key) -> bool {
    contains(key.as_bytes(), CELERY_CHORD)
}

fn only<T>(elements: &[T]) -> Option<&T> {
    elements.first().filter(|_| elements.len() == 1)
}

/// The byte that follows the last occurrence of `part`.
fn byte_after(text: &[u8], part: &[u8]) -> Option<u8> {
    text.windows(part.len() + 1).rev().find(|window| window.starts_with(part))?.last().copied()
}

pub(super) fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).rev().any(|window| window == part)
}
