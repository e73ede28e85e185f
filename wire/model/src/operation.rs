//! Commands on one key, and their replies.
//!
//! A command is data. It is evaluated once, by the replica that proposes it, as a pure function of the key's
//! value and the time ([`apply()`]). Commands and replies are encoded with postcard, on the wire and in
//! stored registers, so variants are only ever appended. Deliberately absent: replication, and commands on
//! several keys.

mod apply;

pub use apply::{Edit, Environment, apply};

use bytes::Bytes;
use core::fmt;
use core::num::ParseIntError;
use core::str::FromStr;
use serde::{Deserialize, Serialize};

/// Maximum number of commands in one request.
pub const COMMANDS_MAX: usize = 256;

/// Identifies one value of a key in a linearizable keyspace.
///
/// Every change of the key gets a greater revision, even after a delete, so a revision can serve as a fencing
/// token. Revisions have gaps and exceed 2^53: store them in JSON as strings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision(pub u64);

impl Revision {
    /// The greatest revision that a restore may claim to have saved. Later changes cannot overflow.
    pub const RESTORED_MAX: Revision = Revision(u64::MAX / 2);
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Revision {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Revision, ParseIntError> {
        text.parse().map(Revision)
    }
}

/// A value with its type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// Arbitrary bytes.
    Bytes(Bytes),
}

impl Value {
    /// The approximate size, in bytes.
    pub fn payload_bytes(&self) -> usize {
        let Value::Bytes(bytes) = self;
        bytes.len()
    }
}

/// The content of a key that exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The value.
    pub value: Value,
    /// The revision of the change that wrote the value.
    pub revision: Revision,
    /// The expiry time, as Unix time in milliseconds.
    pub expires_at_ms: Option<u64>,
}

impl Entry {
    /// Whether the expiry time has been reached.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|expires_at_ms| expires_at_ms <= now_ms)
    }
}

/// The condition under which a write takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// The write is unconditional.
    None,
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key exists with this revision.
    Revision(Revision),
}

/// When a written value expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// After the keyspace's TTL, or never if it has none.
    KeyspaceDefault,
    /// Never, even in a keyspace with a TTL.
    Never,
    /// At this Unix time in milliseconds.
    AtMs(u64),
    /// This many milliseconds after the write, by the proposer's clock.
    AfterMs(u64),
}

/// An operation on one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Reads the key. Reply: `Value`.
    Get,
    /// Writes a value. Reply: `Written` or `ConditionFailed`.
    Put {
        /// The new value.
        value: Value,
        /// When the value expires.
        expiry: Expiry,
        /// The condition of the write.
        condition: Condition,
    },
    /// Deletes the key. Reply: `Deleted` or `ConditionFailed`.
    Delete {
        /// The condition of the delete.
        condition: Condition,
    },
    /// Adds to a decimal 64-bit integer and keeps its expiry time. An absent key counts as 0. Reply: `Number`
    /// or `Rejected`.
    Increment {
        /// The addend, which may be negative.
        by: i64,
    },
    /// Writes a value from a backup, with a revision above the saved one, so that fencing tokens keep
    /// increasing. Reply: `Written` or `Rejected`.
    Restore {
        /// The saved value.
        value: Value,
        /// When the value expires.
        expiry: Expiry,
        /// The saved revision; at most [`Revision::RESTORED_MAX`].
        above: Revision,
    },
}

impl Command {
    /// Whether the command never changes the key.
    pub fn is_read(&self) -> bool {
        *self == Command::Get
    }

    /// The size of the value that the command carries, in bytes.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Command::Put { value, .. } | Command::Restore { value, .. } => value.payload_bytes(),
            Command::Get | Command::Delete { .. } | Command::Increment { .. } => 0,
        }
    }
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The key's content; `None` if it does not exist.
    Value(Option<Entry>),
    /// The value was written.
    Written {
        /// The key's new revision.
        revision: Revision,
    },
    /// The key no longer exists.
    Deleted {
        /// Whether it existed before.
        existed: bool,
    },
    /// The condition did not hold. Nothing changed.
    ConditionFailed {
        /// The key's revision; `None` if it does not exist.
        current: Option<Revision>,
    },
    /// The sum was written.
    Number {
        /// The key's new value.
        value: i64,
        /// The key's new revision.
        revision: Revision,
    },
    /// The command cannot be applied. Nothing changed.
    Rejected(Rejection),
}

impl Reply {
    /// The size of the value that the reply carries, in bytes.
    pub fn payload_bytes(&self) -> usize {
        if let Reply::Value(Some(entry)) = self { entry.value.payload_bytes() } else { 0 }
    }
}

/// Why a command cannot be applied. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// An increment found another kind of value.
    #[error("the key's value is not a decimal 64-bit integer")]
    NotAnInteger,
    /// The result of an increment is out of range.
    #[error("the sum does not fit a 64-bit integer")]
    Overflow,
    /// A restore exceeds [`Revision::RESTORED_MAX`].
    #[error("the saved revision is greater than {}", Revision::RESTORED_MAX)]
    RevisionTooLarge,
}
