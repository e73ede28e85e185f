//! Decides how a `MULTI` block commits.
//!
//! Invariant (I-170): under `[redis] multi = "auto"`, only the block itself or its client's grant make it
//! fall back to a commit per key. Contention and faults never do, since other clients then see half a block
//! most often.
//!
//! Deliberately absent: requests, clocks and the session. The [executor](super::executor) has those.

use super::failure::Failure;
use super::write_order::WriteOrder;
use crate::cause::Cause;
use crate::config::Multi;
use crate::fallbacks::Fallback;
use anser_evaluator::Refusal;
use anser_proto::consensus::limits::{KEYS_MAX, KeyLimits, TransactionLimit};

/// What is known about a block before it runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outline {
    pub multi: Multi,
    pub access: KeyspaceAccess,
    /// See [`requires_transaction`].
    pub requires_transaction: bool,
    /// The number of distinct keys that it names or watches.
    pub keys: usize,
    /// Their total length.
    pub key_bytes: usize,
    /// The limits on those keys in a transaction.
    pub key_limits: KeyLimits,
    /// The data in its writes.
    pub written_bytes: usize,
    /// The limit on that data in a transaction.
    pub written_bytes_max: usize,
    pub has_keyspace_command: bool,
    pub scripts: BlockScripts,
    /// Whether the commands of each key fit one request.
    pub fits_requests: bool,
}

/// The mode of a block's keyspace, and its client's grant where that matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyspaceAccess {
    Available,
    Linearizable,
    /// Linearizable, but the client may only read, and so may not lock.
    ReadGrant,
}

/// The scripts of a block, up to its first command on the whole keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockScripts {
    None,
    /// Each declares the block's first key first, or the block has no key.
    OnFirstKey,
    Elsewhere,
}

/// What an attempt without effect has shown about a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// There has been no attempt.
    Nothing,
    /// It exceeds a limit of transactions.
    Exceeds(Fallback),
    /// One of its scripts or set operations needs several keys to be atomic.
    SpansKeys,
}

/// The way in which a block commits. Only `TryTransaction` and `PerKey` can end with a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommitChoice {
    /// As a plan on at most one key. That is atomic by itself, even if its script reaches a further key.
    OnePlan,
    /// As a transaction, in one attempt.
    Transaction,
    /// As a transaction that outwaits contention.
    PatientTransaction,
    /// Like `PatientTransaction`, unless it turns out to exceed a limit.
    TryTransaction,
    /// As one plan per key, unless it turns out to span keys.
    PerKey(Division),
}

/// The terms of a commit per key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Division {
    /// The reason why the block is no transaction, if it would be one by default.
    pub fallback: Option<Fallback>,
    pub order: WriteOrder,
    /// Whether the block could still be a transaction, if it needs one.
    pub may_lock: bool,
}

/// Whether the client relies on atomicity across a block's `keys`, whatever its scripts do. Such a block
/// fails rather than run per key. `spans_keys` tells whether a single command needs several keys.
pub(super) fn requires_transaction(multi: Multi, spans_keys: bool, has_watch: bool, keys: usize) -> bool {
    spans_keys || (keys > 1 && (has_watch || multi == Multi::Atomic))
}

/// Chooses the next attempt of a block, given the finding of its last one. A block has at most three.
pub(super) fn choose(outline: &Outline, finding: Finding) -> CommitChoice {
    let transaction = match outline.multi {
        Multi::Auto => CommitChoice::PatientTransaction,
        Multi::PerKey | Multi::Atomic => CommitChoice::Transaction,
    };
    match finding {
        Finding::SpansKeys => transaction,
        Finding::Exceeds(fallback) => outline.per_key(Some(fallback)),
        Finding::Nothing if outline.requires_transaction => transaction,
        Finding::Nothing if outline.is_one_scripted_plan() => CommitChoice::OnePlan,
        Finding::Nothing if !outline.is_transaction_by_default() => outline.per_key(None),
        Finding::Nothing => match outline.known_fallback() {
            Some(fallback) => outline.per_key(Some(fallback)),
            None => CommitChoice::TryTransaction,
        },
    }
}

impl Outline {
    /// Whether the block has scripts, and they and all its commands have the same key, or none. It then needs
    /// no rehearsal.
    fn is_one_scripted_plan(&self) -> bool {
        self.scripts == BlockScripts::OnFirstKey && self.keys <= 1 && !self.has_keyspace_command
    }

    /// Whether `multi = "auto"` applies. A script may use further keys, whatever it declares.
    fn is_transaction_by_default(&self) -> bool {
        let has_script = self.scripts != BlockScripts::None;
        let may_use_several_keys = self.keys > 1 || (has_script && !self.has_keyspace_command);
        may_use_several_keys && self.multi == Multi::Auto && self.access != KeyspaceAccess::Available
    }

    /// The reason to run per key that is known before any request.
    fn known_fallback(&self) -> Option<Fallback> {
        if self.access == KeyspaceAccess::ReadGrant {
            Some(Fallback::ReadGrant)
        } else if self.has_keyspace_command {
            Some(Fallback::Commands)
        } else if self.key_limits.check(self.keys, self.key_bytes).is_err()
            || self.written_bytes > self.written_bytes_max
        {
            Some(Fallback::Size)
        } else {
            None
        }
    }

    /// The reason to restart per key after a transaction without effect. A limit of one key or one script is
    /// no such reason: the block would meet it again, after it had written its other keys.
    pub(super) fn fallback_after(&self, failure: &Failure) -> Option<Fallback> {
        let is_plain = self.fits_requests && self.scripts == BlockScripts::None;
        match failure {
            Failure::TooLarge(TransactionLimit::ReplyBytes) => Some(Fallback::ReadLimit),
            Failure::TooLarge(
                TransactionLimit::Keys(_) | TransactionLimit::KeyBytes(_) | TransactionLimit::CommandBytes,
            ) => Some(Fallback::Size),
            // The scripts of a block share this limit in a transaction, but not per key.
            Failure::Refused(Refusal::Writes) => Some(Fallback::Size),
            // A transaction may write a key's whole value, where a plain request holds only its commands.
            Failure::Store(error) if error.cause() == Cause::ValueTooLarge && is_plain => {
                Some(Fallback::Size)
            }
            Failure::Store(_) | Failure::Refused(_) | Failure::Stopped(_) => None,
        }
    }

    fn per_key(&self, fallback: Option<Fallback>) -> CommitChoice {
        let order = match fallback {
            Some(Fallback::Size | Fallback::ReadLimit) => WriteOrder::QueuesLast,
            Some(Fallback::ReadGrant | Fallback::Commands) | None => WriteOrder::Concurrent,
        };
        let may_lock = !self.has_keyspace_command && self.keys <= KEYS_MAX;
        CommitChoice::PerKey(Division { fallback, order, may_lock })
    }
}

#[cfg(test)]
mod tests;
