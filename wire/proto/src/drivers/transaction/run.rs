//! The footprint of one run of a transaction: its keys, and the size of its commands and replies.

use crate::consensus::limits::{COMMAND_BYTES_MAX, KeyLimits, TransactionLimit};
use alloc::collections::BTreeSet;
use anser_model::Key;
use anser_model::types::operation::Command;

#[derive(Debug, Default)]
pub(super) struct TransactionRun {
    /// The key that decides the run. It and the secondaries may have an intent.
    pub primary: Option<Key>,
    pub secondaries: BTreeSet<Key>,
    key_bytes: usize,
    command_bytes: usize,
    pub reply_bytes: usize,
    pub has_writes: bool,
    /// Whether a request of the run has succeeded.
    pub has_replies: bool,
    /// Whether a request before the commit had an unknown outcome. On a busy key, its retry may simply have
    /// waited too long.
    pub has_unconfirmed_stage: bool,
}

impl TransactionRun {
    pub fn has(&self, key: &Key) -> bool {
        self.primary.as_ref() == Some(key) || self.secondaries.contains(key)
    }

    /// Adds a key, which is the primary if it is the first. Returns whether it is new.
    pub fn add(&mut self, key: &Key) -> bool {
        if self.has(key) {
            return false;
        }
        self.key_bytes += key.as_bytes().len();
        match self.primary {
            None => self.primary = Some(key.clone()),
            Some(_) => _ = self.secondaries.insert(key.clone()),
        }
        true
    }

    /// Removes a key that must be released, beginning with the primary.
    pub fn take_key(&mut self) -> Option<Key> {
        self.primary.take().or_else(|| self.secondaries.pop_first())
    }

    pub fn count(&mut self, command: &Command) {
        self.command_bytes += command.payload_bytes();
        self.has_writes |= !command.is_read();
    }

    /// Returns the number of keys that the run has with some further distinct ones, unless it is too large.
    pub fn check<'a>(
        &self,
        keys: impl Iterator<Item = &'a Key>,
        limits: KeyLimits,
    ) -> Result<usize, TransactionLimit> {
        let mut count = self.secondaries.len() + usize::from(self.primary.is_some());
        let mut bytes = self.key_bytes;
        for key in keys.filter(|key| !self.has(key)) {
            count += 1;
            bytes += key.as_bytes().len();
        }
        limits.check(count, bytes)?;
        if self.command_bytes > COMMAND_BYTES_MAX { Err(TransactionLimit::CommandBytes) } else { Ok(count) }
    }
}
