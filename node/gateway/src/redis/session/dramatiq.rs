//! Tells the messages that Dramatiq's workers enqueue from those of its producers.
//!
//! A worker enqueues a job's retry or successor, and then acknowledges the job even if that has failed. All
//! its calls are one script, whose arguments name the operation and the calling process.

use super::Session;
use super::libraries::{UUID_BYTES, contains, uuids};
use crate::lock::lock;
use anser_model::Key;
use anser_model::types::operation::{Command, KeyCommand, ListCommand, StringCommand};
use anser_proto::gateway::WorkerIdentity;
use anser_resp::ScriptAction;
use bytes::Bytes;

/// The operations that only a worker calls.
const WORKER_OPERATIONS: [&[u8]; 4] = [FETCH, b"ack", b"nack", REQUEUE];
const FETCH: &[u8] = b"fetch";
const ENQUEUE: &[u8] = b"enqueue";
const REQUEUE: &[u8] = b"requeue";
/// An option that a message gets when it fails.
const RETRY_OPTION: &[u8] = br#""requeue_timestamp":"#;
/// The ends of the two keys of a queue: the list of IDs, and the hash of messages.
const QUEUE_SUFFIXES: [&[u8]; 2] = [b"", b".msgs"];
/// The end of the list that announces a group's completion.
const BARRIER_EVENTS: &[u8] = b"@events";
/// Most digits of the number of a group's remaining jobs.
const BARRIER_DIGITS_MAX: usize = 10;

/// What a worker does with a script.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkerCall {
    /// It adds a retry, a successor or a message that has become due.
    Enqueue,
    /// It returns the messages that it has fetched, since it stops or a fetch has failed.
    Requeue,
    /// It fetches messages, or acknowledges one.
    Other,
}

/// The operation and the process of a call, if its arguments are those of Dramatiq.
fn parse(arguments: &[Bytes]) -> Option<(&[u8], u128)> {
    let [operation, _time, _queue, process, _, _, _, _, ..] = arguments else { return None };
    let operation = &operation[..];
    if operation != ENQUEUE && !WORKER_OPERATIONS.contains(&operation) {
        return None;
    }
    Some((operation, uuids(process).next()?))
}

/// Whether a call fetches messages. If its reply is not read, those wait until their worker is restarted.
pub(crate) fn is_fetch(arguments: &[Bytes]) -> bool {
    matches!(parse(arguments), Some((FETCH, _)))
}

/// The keys of the queue to which a call adds a message, if any. The script declares only their namespace.
pub(super) fn enqueued_keys(keys: &[Bytes], arguments: &[Bytes]) -> Vec<Key> {
    let ([namespace], [_, _, queue, ..]) = (keys, arguments) else { return Vec::new() };
    if !matches!(parse(arguments), Some((ENQUEUE, _))) {
        return Vec::new();
    }
    let names = QUEUE_SUFFIXES.map(|suffix| [namespace, &b":"[..], queue, suffix].concat());
    names.into_iter().filter_map(|name| Key::new(name).ok()).collect()
}

/// Whether a request counts down the barrier of a group, or announces its end. The group's callback never
/// runs if that fails. The barrier's name is a UUID, and a worker overwrites it only after `WATCH`.
pub(super) fn advances_barrier(key: &Key, commands: &[Command]) -> bool {
    let Some((name, suffix)) = key.as_bytes().split_at_checked(UUID_BYTES) else { return false };
    let is_watched = || commands.iter().any(|it| matches!(it, Command::Key(KeyCommand::Require(Some(_)))));
    let advances = |command: &Command| match command {
        Command::String(StringCommand::Set { value, .. }) => {
            suffix.is_empty() && value.len() <= BARRIER_DIGITS_MAX && is_watched()
        }
        Command::List(ListCommand::Push { items, .. }) => suffix == BARRIER_EVENTS && items.len() == 1,
        _ => !command.stores_data(),
    };
    commands.iter().all(advances) && uuids(name).next().is_some()
}

impl Session {
    /// Records the process that calls a script, and its host, if it is a worker.
    pub(crate) fn record_dramatiq_call(&self, arguments: &[Bytes]) {
        if let Some((operation, process)) = parse(arguments)
            && operation != ENQUEUE
        {
            self.record_consumer();
            let mut workers = lock(&self.service.dramatiq_workers);
            self.service.announcements.add(WorkerIdentity::Process(process.to_be_bytes()));
            if !workers.contains(process) {
                self.service.announcements.hasten();
            }
            workers.add(vec![process]);
        }
    }

    /// Whether a worker calls a script. Its first call adds its heartbeat, even if it finds no message.
    pub(crate) fn is_of_dramatiq_worker(&self, arguments: &[Bytes]) -> bool {
        parse(arguments).is_some_and(|(operation, _)| operation != ENQUEUE)
            || self.continues_dramatiq_job(arguments)
    }

    /// Whether a worker enqueues a message with a script. A retry shows that by itself, also at a node that
    /// has not seen its worker.
    fn continues_dramatiq_job(&self, arguments: &[Bytes]) -> bool {
        let Some((ENQUEUE, process)) = parse(arguments) else { return false };
        lock(&self.service.dramatiq_workers).contains(process)
            || arguments.last().is_some_and(|message| contains(message, RETRY_OPTION))
    }

    /// Whether a call is the enqueue of a worker that another node has seen. It then counts as one here too.
    /// A node that has just started has not received that node's [announcement](super::announcements) yet.
    pub(crate) async fn adopt_dramatiq_worker(&self, arguments: &[Bytes]) -> bool {
        let Some((ENQUEUE, process)) = parse(arguments) else { return false };
        let is_worker = self.does_peer_know(process).await;
        if is_worker {
            lock(&self.service.dramatiq_workers).add(vec![process]);
        }
        is_worker
    }

    /// `None` unless the action is the call of a worker that still waits, in a linearizable keyspace.
    pub(crate) fn worker_call(&self, action: &ScriptAction) -> Option<WorkerCall> {
        let ScriptAction::Eval { arguments, is_read_only: false, .. } = action else { return None };
        let call = match parse(arguments)?.0 {
            ENQUEUE => self.continues_dramatiq_job(arguments).then_some(WorkerCall::Enqueue)?,
            REQUEUE => WorkerCall::Requeue,
            _ => WorkerCall::Other,
        };
        (self.is_linearizable() && self.is_known_waiting()).then_some(call)
    }
}
