//! Decides which commands the failed reads of a client's pipeline withhold, and where that pipeline ends.
//!
//! The `LTRIM` behind a failed `LRANGE` must not run. A connection may get to that command only after the
//! failure, since it takes a long pipeline in parts.

use super::replies::{Replies, ReplyNumber};
use super::work::destroys_data;
use crate::redis::session::protected_keys::ProtectedKeys;
use anser_model::Key;
use anser_model::types::operation::Command;
use anser_resp::{Action, KeyspaceAction, ScriptAction};

#[derive(Default)]
pub(super) struct FailedReads {
    /// The last one, until its pipeline has ended.
    newest: Option<ReplyNumber>,
    /// The position in the input at which the pipeline may end.
    end: Option<u64>,
}

impl FailedReads {
    pub(super) fn add(&mut self, ticket: ReplyNumber) {
        self.newest = Some(self.newest.filter(|newest| newest.0 > ticket.0).unwrap_or(ticket));
        self.end = None;
    }

    /// The client has stopped sending at this position of its input. If the errors have left, it knows of
    /// them before its next command.
    pub(super) fn note_pause(&mut self, position: u64, replies: &Replies) {
        if self.newest.is_some_and(|newest| !replies.is_unanswered(newest.0)) {
            self.end.get_or_insert(position);
        }
    }

    /// The next command begins at this position of the input, and no earlier barrier is unfinished.
    pub(super) fn note_boundary(&mut self, position: u64, is_in_block: bool, protected: &ProtectedKeys) {
        // A pause in the middle of a command or a block was no end.
        if self.end.take_if(|end| *end <= position) == Some(position) && !is_in_block {
            self.newest = None;
            protected.clear();
        }
    }
}

/// Whether a command, alone or in a block, may remove data that the client has failed to read.
pub(super) fn forbids(protected: &ProtectedKeys, action: &Action) -> bool {
    if protected.is_empty() {
        return false;
    }
    let discards = |key: &Key, command: &Command| destroys_data(command) && protected.contains(key);
    match action {
        Action::Key { key, command, .. } => discards(key, command),
        Action::Keys { parts, .. } => parts.iter().any(|(key, command)| discards(key, command)),
        Action::Script(ScriptAction::Eval { keys, is_read_only: false, .. }) => {
            keys.iter().any(|name| Key::new(name.clone()).is_ok_and(|key| protected.contains(&key)))
        }
        Action::Keyspace(action) => matches!(action, KeyspaceAction::Flush | KeyspaceAction::FlushAll),
        // It may replace its destination.
        Action::Compound { compound, .. } if !compound.moves_element() => {
            compound.keys().into_iter().any(|key| protected.contains(key))
        }
        // These return or move the data that they remove.
        Action::Pop(_) | Action::StreamRead(_) | Action::Compound { .. } => false,
        Action::Reply(_)
        | Action::Script(_)
        | Action::Transaction(_)
        | Action::Publish(_)
        | Action::Connection(_) => false,
    }
}
