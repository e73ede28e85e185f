//! The actions that the transaction driver asks of its caller, and the outcomes that it reports.

use crate::consensus::limits::TransactionLimit;
use alloc::vec::Vec;
use anser_model::Key;
use anser_model::types::operation::{Command, ImageDigest, Rejection, Reply, TransactionCommand};

/// The writes that make the whole draft of a secondary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DraftReplacement {
    /// The key.
    pub key: Key,
    /// The content on which the writes were evaluated. It is compared unless the run holds the key already.
    pub guess: ImageDigest,
    /// As many writes as [fit one request](super::TransactionDriver::fitting). None only locks the key.
    pub writes: Vec<Command>,
}

/// The caller's next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<E> {
    /// Run these requests, concurrently or in any order, and report their results.
    Send(Vec<Part>),
    /// The staged commands have run, with these provisional replies, in the order of the commands.
    Staged(Vec<Reply>),
    /// The run has ended.
    Ended(RunEnding<E>),
}

/// One request of a transaction. It is retried like any other linearizable write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The key.
    pub key: Key,
    /// The commands.
    pub commands: Vec<Command>,
}

impl Part {
    /// A step of a transaction, and the commands that follow it.
    pub fn of_step(key: Key, step: TransactionCommand, commands: impl IntoIterator<Item = Command>) -> Part {
        Part { key, commands: [step.into()].into_iter().chain(commands).collect() }
    }
}

/// The end of a request that has no replies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartError<E> {
    /// The caller's error.
    pub error: E,
    /// Whether the request may have been applied, or may be later.
    pub maybe_applied: bool,
}

/// The outcome of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunEnding<E> {
    /// All changes took effect, and all replies are confirmed.
    Committed,
    /// The run lost a key to another request. Nothing changed, and the transaction may restart.
    Conflict,
    /// The caller cancelled the run. Nothing changed.
    Cancelled,
    /// The run exceeded a limit. Nothing changed.
    TooLarge(TransactionLimit),
    /// A replica rejected one of the last writes. Nothing changed.
    Rejected(Rejection),
    /// A request did not succeed. Nothing changed, even if that request's own outcome is unknown.
    Failed(E),
    /// The commit was not confirmed. Either all changes take effect, or none does.
    Unknown(E),
}
