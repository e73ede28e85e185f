//! The reasons why a client's request fails, and their forms in earlier protocol versions.

use crate::consensus::mismatch::Mismatch;
use crate::objection::Objection;
use alloc::string::{String, ToString};
use serde::{Deserialize, Serialize};

/// Why a client request did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The keyspace does not exist. No effect.
    UnknownKeyspace,
    /// The keyspace cannot meet the consistency level, even with all replicas up. No effect.
    UnmeetableLevel {
        /// The number of replicas that the level requires.
        asked: u32,
        /// The number of replicas of the key.
        there: u32,
    },
    /// The context token was rejected, for the given reason. No effect. Before protocol 5, it also carries
    /// the text of an [`Objection`].
    BadContext(String),
    /// The keyspace rejects writes without a context. No effect.
    ContextNeeded,
    /// The value exceeds the size limit. No effect.
    ValueTooLarge {
        /// The limit, in bytes.
        limit: u64,
    },
    /// The key has reached its limit on siblings. No effect.
    TooManySiblings,
    /// The write's timestamp is too far from the node's clock. No effect, but an earlier attempt may have
    /// applied.
    BadClock {
        /// The node's clock, as Unix time in milliseconds.
        node_ms: u64,
    },
    /// The write is too old for its retries to be distinguished from new writes. No effect, but an earlier
    /// attempt may have applied.
    TooOld,
    /// The request queues are full. No effect; it is safe to retry later.
    Overloaded,
    /// The node is not serving yet, or has stopped serving. No effect.
    NotReady,
    /// Too few replicas are up, so none was contacted. No effect.
    Unavailable {
        /// The number of responses that the level requires.
        needed: u32,
        /// The number of replicas that appear to be alive.
        alive: u32,
    },
    /// The certificate does not permit the request. No effect.
    NotAllowed,
    /// Replicas were contacted, but the level was not met in time. A write may or may not have been applied.
    Unknown {
        /// The number of responses received.
        acked: u32,
        /// The number of responses that the level requires.
        needed: u32,
    },
    /// The disks of the key's replicas are nearly full. No effect.
    DiskFull,
    /// The commands need a linearizable keyspace. No effect. Only a reply to
    /// [`Execute`](super::ClientRequest::Execute).
    NotLinearizable,
    /// Typed commands that write need a keyspace with `blind = supersede`. No effect. Only a reply to
    /// [`Execute`](super::ClientRequest::Execute).
    SupersedeNeeded,
    /// The put's context names another revision than its linearizable key has. No effect. Needs
    /// [`crate::Capability::RevisionMismatch`].
    RevisionMismatch(Mismatch),
    /// The request needs a grouped keyspace. No effect. Only a reply to requests of protocol 4.
    NotGrouped,
    /// The request cannot be served. No effect. Needs [`crate::Capability::Objections`].
    Declined(Objection),
    /// The write was stored, but a timestamp from a wrong clock may hide it. Its outcome is unknown, and it
    /// must not be retried: once the clocks near that timestamp, no replica can tell that it is hidden. Needs
    /// [`crate::Capability::HiddenWrites`].
    Hidden {
        /// The number of acknowledgements received.
        acked: u32,
        /// The number of acknowledgements that the level requires.
        needed: u32,
    },
}

/// The reason for [`Failure::Hidden`], as text for people.
pub const HIDDEN_REASON: &str =
    "the key has a timestamp from a wrong clock, which may hide the write; read the key, and write it again";

impl From<Objection> for Failure {
    fn from(objection: Objection) -> Failure {
        Failure::Declined(objection)
    }
}

impl Failure {
    /// Whether a write may have been applied.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Failure::Unknown { .. } | Failure::Hidden { .. })
    }

    /// Whether the request failed because data was lost, also if the [objection](crate::objection) is text.
    pub fn is_data_loss(&self) -> bool {
        match self {
            Failure::Declined(objection) => *objection == Objection::LostPage,
            Failure::BadContext(text) => *text == Objection::LostPage.to_string(),
            _ => false,
        }
    }

    /// Whether a read failed because its key is [damaged](Objection::DamagedKey).
    pub fn is_damaged_key(&self) -> bool {
        matches!(self, Failure::Declined(Objection::DamagedKey))
    }

    /// Whether a write was refused because its keyspace is [full](Objection::KeyspaceFull).
    pub fn is_full_keyspace(&self) -> bool {
        matches!(self, Failure::Declined(Objection::KeyspaceFull { .. }))
    }

    /// Replaces an objection with its text, for a client without [`crate::Capability::Objections`].
    pub fn replace_objection_with_text(&mut self) {
        if let Failure::Declined(objection) = self {
            *self = Failure::BadContext(objection.to_string());
        }
    }

    /// The revision mismatch that this failure reports, as a value or as [text](crate::consensus::mismatch).
    pub fn mismatch(&self) -> Option<Mismatch> {
        match self {
            Failure::RevisionMismatch(mismatch) => Some(*mismatch),
            Failure::BadContext(text) => Mismatch::parse(text),
            _ => None,
        }
    }
}
