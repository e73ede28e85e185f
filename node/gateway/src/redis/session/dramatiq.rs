//! Tells the messages that Dramatiq's workers enqueue from those of its producers.
//!
//! A worker enqueues a job's retry or successor, and then acknowledges the job even if that has failed. All
//! its calls are one script, whose arguments name the operation and the calling process.

use super::Session;
use super::libraries::{UUID_BYTES, contains, uuids};
use crate::lock::lock;
use anser_model::Key;
use anser_model::types::operation::{Command, KeyCommand, ListCommand, StringCommand};
use bytes::Bytes;

/// The operations that only a worker calls.
const WORKER_OPERATIONS: [&[u8]; 3] = [b"fetch", b"ack", b"nack"];
const ENQUEUE: &[u8] = b"enqueue";
/// An option that a message gets when it fails.
const RETRY_OPTION: &[u8] = br#""requeue_timestamp":"#;
/// The end of the list that announces a group's completion.
const BARRIER_EVENTS: &[u8] = b"@events";
/// Most digits of the number of a group's remaining jobs.
const BARRIER_DIGITS_MAX: usize = 10;

/// The operation and the process of a call, if its arguments are those of Dramatiq.
fn parse(arguments: &[Bytes]) -> Option<(&[u8], u128)> {
    let [operation, _time, _queue, process, _, _, _, _, ..] = arguments else { return None };
    let operation = &operation[..];
    if operation != ENQUEUE && !WORKER_OPERATIONS.contains(&operation) {
        return None;
    }
    Some((operation, uuids(process).next()?))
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
    /// Records the process that calls a script, if it is a worker.
    pub(crate) fn record_dramatiq_call(&self, arguments: &[Bytes]) {
        if let Some((operation, process)) = parse(arguments)
            && operation != ENQUEUE
        {
            lock(&self.service.dramatiq_workers).add(vec![process]);
        }
    }

    /// Whether a worker calls a script. Its first call adds its heartbeat, even if it finds no message.
    pub(crate) fn is_of_dramatiq_worker(&self, arguments: &[Bytes]) -> bool {
        parse(arguments).is_some_and(|(operation, _)| operation != ENQUEUE)
            || self.continues_dramatiq_job(arguments)
    }

    /// Whether a worker enqueues a message with a script. A retry shows that by itself, also at a node that
    /// has not seen its worker.
    pub(crate) fn continues_dramatiq_job(&self, arguments: &[Bytes]) -> bool {
        let Some((ENQUEUE, process)) = parse(arguments) else { return false };
        lock(&self.service.dramatiq_workers).contains(process)
            || arguments.last().is_some_and(|message| contains(message, RETRY_OPTION))
    }
}
