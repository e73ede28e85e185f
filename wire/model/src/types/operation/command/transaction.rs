//! The commands with which a transaction locks, changes and releases a key of a linearizable keyspace.
//!
//! Each is the first command of its request. `Release`, `Forget`, `Renew` and `Expire` are the only one.

use crate::hlc::Hlc;
use crate::id::RequestId;
use crate::key::Key;
use crate::types::operation::ImageDigest;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The lease of a transaction's first run. It doubles with each restart.
pub const LEASE_MS_FIRST: u64 = 250;
/// The longest time for which an intent makes other requests wait, unless its transaction renews the lease.
pub const LEASE_MS_MAX: u64 = 5_000;
/// A shorter lease is never renewed, since that would add rounds to small transactions on slow links.
pub const RENEWED_LEASE_MS_MIN: u64 = 1_000;

/// Identifies one run of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionId(pub [u8; 16]);

impl TransactionId {
    /// The ID of a run, given a request ID that is reserved for the transaction.
    pub fn new(origin: RequestId, restarts: u32) -> TransactionId {
        let input = [origin.writer, origin.seq.into()].map(u128::to_le_bytes);
        TransactionId(xxh3_128_with_seed(input.as_flattened(), restarts.into()).to_le_bytes())
    }
}

/// The priority of a transaction, which is the same in all its runs. The older one compares less, and wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Age {
    /// The driver's clock at the first run.
    pub began: Hlc,
    /// Orders transactions that began together.
    pub tiebreak: u64,
}

/// A transaction's claim on one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The run that makes the claim.
    pub id: TransactionId,
    /// Its priority.
    pub age: Age,
    /// The key that decides the transaction; `None` if it is this key.
    pub primary: Option<Key>,
    /// How long other requests wait for the transaction. Safety does not depend on it.
    pub lease_ms: u64,
}

/// One step of a transaction on one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionCommand {
    /// Locks the key with an intent, and runs the request's other commands on the intent's copy of the
    /// value. Reply: `Done`; or `Aborted`, after which the other commands are `Skipped`.
    Stage {
        /// The transaction.
        claim: Claim,
        /// Whether to create the intent. Otherwise it must exist.
        is_first: bool,
    },
    /// Runs the request's other commands on the primary's draft, and installs it, which decides the
    /// transaction. Reply: `Committed` or `Aborted`; or the rejection of a command, which aborts the run.
    Commit {
        /// The transaction.
        id: TransactionId,
        /// Its other keys.
        secondaries: Vec<Key>,
    },
    /// Ends the transaction's intent, if the key has it. Reply: `Committed` if the key has the transaction's
    /// record, and otherwise `Done`.
    Release {
        /// The transaction.
        id: TransactionId,
        /// Whether to install the intent instead of discarding it.
        commits: bool,
    },
    /// Removes the record of a transaction whose secondaries are all released. Reply: `Done`.
    Forget {
        /// The transaction.
        id: TransactionId,
    },
    /// Discards the intent's draft, and makes a new one with the request's other commands. Reply: `Done` or
    /// `Aborted`. It keeps the lock without a draft if the guess is wrong, or a command is rejected. The
    /// reply is then the key's `Image`, or that rejection.
    Replace {
        /// The transaction.
        claim: Claim,
        /// The content that the commands rely on, if the step creates the intent. Otherwise that must exist.
        guess: Option<ImageDigest>,
    },
    /// Runs the request's other commands without a lock, all or none of them, if the guess is right. It waits
    /// for an intent like any plain request. Reply: `Done`, `ConditionFailed`, or the rejection of a command.
    Apply {
        /// The content that the commands rely on.
        guess: ImageDigest,
    },
    /// Prolongs the lease of the primary's intent. Reply: `Done`, or `Aborted` if the intent is gone.
    Renew {
        /// The transaction.
        id: TransactionId,
        /// The time from now for which the lease lasts, up to [`LEASE_MS_MAX`].
        lease_ms: u64,
        /// Whether the proposing replica also refuses new runs of tombstone GC for a few seconds.
        delays_gc: bool,
    },
    /// Like a `Release` that discards the primary's intent, unless its lease still lasts. The reply is then
    /// `Skipped`.
    Expire {
        /// The transaction.
        id: TransactionId,
    },
}

impl TransactionCommand {
    /// Whether the step may run twice. It must then be the only command of its request.
    pub fn is_repeatable(&self) -> bool {
        matches!(self, Self::Release { .. } | Self::Forget { .. } | Self::Renew { .. } | Self::Expire { .. })
    }

    /// The total length of the keys that the command names.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Self::Stage { claim, .. } | Self::Replace { claim, .. } => {
                claim.primary.as_ref().map_or(0, |key| key.as_bytes().len())
            }
            Self::Commit { secondaries, .. } => secondaries.iter().map(|key| key.as_bytes().len()).sum(),
            Self::Release { .. }
            | Self::Forget { .. }
            | Self::Apply { .. }
            | Self::Renew { .. }
            | Self::Expire { .. } => 0,
        }
    }
}
