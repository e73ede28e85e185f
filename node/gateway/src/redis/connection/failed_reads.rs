//! The keys whose reads have failed in a client's current pipeline.
//!
//! The `LTRIM` behind a failed `LRANGE` must not run. A connection may get to that command only after the
//! failure, since it takes a long pipeline in parts.

use super::replies::{Replies, ReplyNumber};
use super::work::destroys_data;
use anser_model::Key;
use anser_model::types::operation::Command;
use anser_resp::{Action, KeyspaceAction, ScriptAction};
use foldhash::HashSet;
use std::hash::BuildHasher;

/// The most keys that are remembered. From then on, every key counts as failed.
const KEYS_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct FailedReads {
    hashes: HashSet<u64>,
    /// The position of the last failed read in the pipeline.
    newest: u64,
    /// The position in the input at which the pipeline may end.
    end: Option<u64>,
}

impl FailedReads {
    pub(super) fn add(&mut self, key: &Key, ticket: ReplyNumber) {
        self.newest = self.newest.max(ticket.0);
        self.end = None;
        self.protect(key);
    }

    /// Adds a key without prolonging the pipeline, which a withheld command could otherwise do for ever.
    pub(super) fn protect(&mut self, key: &Key) {
        if self.hashes.len() < KEYS_MAX {
            self.hashes.insert(self.hash(key));
        }
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        !self.hashes.is_empty() && (self.hashes.len() >= KEYS_MAX || self.hashes.contains(&self.hash(key)))
    }

    /// Whether a command, alone or in a block, may remove data that the client has failed to read.
    pub(super) fn forbids(&self, action: &Action) -> bool {
        if self.hashes.is_empty() {
            return false;
        }
        let discards = |key: &Key, command: &Command| destroys_data(command) && self.contains(key);
        match action {
            Action::Key { key, command, .. } => discards(key, command),
            Action::Keys { parts, .. } => parts.iter().any(|(key, command)| discards(key, command)),
            Action::Script(ScriptAction::Eval { keys, is_read_only: false, .. }) => {
                keys.iter().any(|name| Key::new(name.clone()).is_ok_and(|key| self.contains(&key)))
            }
            Action::Keyspace(action) => matches!(action, KeyspaceAction::Flush | KeyspaceAction::FlushAll),
            // It may replace its destination.
            Action::Compound { compound, .. } if !compound.moves_element() => {
                compound.keys().into_iter().any(|key| self.contains(key))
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

    /// The client has stopped sending at this position of its input. If the errors have left, it knows of
    /// them before its next command.
    pub(super) fn note_pause(&mut self, position: u64, replies: &Replies) {
        if !self.hashes.is_empty() && !replies.is_unanswered(self.newest) {
            self.end.get_or_insert(position);
        }
    }

    /// All commands before this position of the input have been dispatched, and the next one begins there.
    pub(super) fn note_boundary(&mut self, position: u64) {
        // A pause in the middle of a command was no end.
        if self.end.take_if(|end| *end <= position) == Some(position) {
            self.hashes = HashSet::default();
        }
    }

    fn hash(&self, key: &Key) -> u64 {
        self.hashes.hasher().hash_one(key)
    }
}
