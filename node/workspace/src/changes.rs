//! The writes of an evaluation, in the form in which replicas get them.
//!
//! Invariant: the writes turn each loaded value into its final copy, at any replica and at a later time.

use anser_model::Key;
use anser_model::operation::{Command, Comparison, Entry, Expiry, KeyCommand, Presence, Reply, SetCommand};

/// The result of an evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// The commands that remain to be applied. Those of a copied key fit one request, unless its value is too
    /// large for that.
    pub writes: Vec<(Key, Command)>,
    /// Whether a step has written. If not, `writes` only delete keys that the evaluation saw as expired.
    pub has_written: bool,
}

/// Removes the random choice and the comparison of times from a command that has changed its key.
pub(crate) fn replayable(command: Command, reply: &Reply) -> Command {
    match (command, reply) {
        (Command::Set(SetCommand::Pop(_)), Reply::Items(members)) => {
            Command::Set(SetCommand::Remove(members.clone()))
        }
        (Command::Key(KeyCommand::Expire { expiry, .. }), Reply::Integer(1)) => {
            Command::Key(KeyCommand::Expire { expiry, presence: Presence::Any, comparison: Comparison::Any })
        }
        (command, _) => command,
    }
}

/// The command that gives a key this content.
pub(crate) fn overwrite(entry: Option<&Entry>) -> Command {
    Command::Key(entry.map_or(KeyCommand::Delete, |entry| KeyCommand::Write {
        value: entry.value.clone(),
        expiry: entry.expires_at_ms.map_or(Expiry::Never, Expiry::AtMs),
    }))
}
