//! Commands on a key of any type.

use crate::types::operation::{Expiry, Revision, Value};
use serde::{Deserialize, Serialize};

/// A command on a key of any type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyCommand {
    /// Reply: `Kind`.
    Kind,
    /// Reads the whole value. Reply: `Value`.
    Read,
    /// Replaces the whole value, whatever its type. Reply: `Done`.
    Write {
        /// The new value. An empty collection deletes the key.
        value: Value,
        /// When the value expires.
        expiry: Expiry,
    },
    /// Reply: `Integer`, 1 if the key existed and otherwise 0.
    Delete,
    /// Sets the expiry time; a time in the past deletes the key. Reply: `Integer`, 1 if it was set.
    Expire {
        /// The new expiry time.
        expiry: Expiry,
        /// The requirement on the current expiry time's existence.
        presence: Presence,
        /// The requirement on the new expiry time. No expiry time counts as infinitely late.
        comparison: Comparison,
    },
    /// Removes the expiry time. Reply: `Integer`, 1 if there was one.
    Persist,
    /// Reply: `Integer`, in milliseconds; -1 if the key does not expire, and -2 if it does not exist.
    TimeToLive,
    /// Reply: `Integer`, as Unix time in milliseconds; -1 or -2 as for `TimeToLive`.
    ExpiryTime,
    /// Reply: `Observed`, for a later `Require`.
    Observe,
    /// Checks that the key is unchanged since `Observe` or `Read`. Reply: `Done`, or `ConditionFailed`, after
    /// which the remaining commands of the request are `Skipped`.
    Require(Option<Revision>),
    /// Checks that no earlier command of the request was rejected. Reply: `Done`; otherwise this and the
    /// remaining commands are `Skipped`.
    RequireSuccess,
    /// As the first command of a request, undoes the request if one of its commands meets a
    /// [limit](crate::types::operation::Rejection::is_limit). Reply: `Done`; otherwise that rejection, and
    /// all other commands are `Skipped`.
    AllOrNothing {
        /// The limit on the [memory](crate::types::operation::Reply::memory_bytes) of all replies.
        reply_bytes_max: u64,
    },
}

impl KeyCommand {
    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::Write { value, .. } => value.payload_bytes(),
            Self::Kind
            | Self::Read
            | Self::Delete
            | Self::Expire { .. }
            | Self::Persist
            | Self::TimeToLive
            | Self::ExpiryTime
            | Self::Observe
            | Self::Require(_)
            | Self::RequireSuccess
            | Self::AllOrNothing { .. } => 0,
        }
    }
}

/// A requirement on the existence of a key, a member or an expiry time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// No requirement.
    #[default]
    Any,
    /// It must not exist (`NX`).
    Absent,
    /// It must exist (`XX`).
    Present,
}

/// A requirement on a new number, relative to the current one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    /// No requirement.
    #[default]
    Any,
    /// The new number must be greater (`GT`).
    Greater,
    /// The new number must be less (`LT`).
    Less,
}

impl Presence {
    pub(in crate::types::operation) fn holds(self, exists: bool) -> bool {
        match self {
            Presence::Any => true,
            Presence::Absent => !exists,
            Presence::Present => exists,
        }
    }
}

impl Comparison {
    pub(in crate::types::operation) fn holds<T: Ord>(self, new: T, current: T) -> bool {
        match self {
            Comparison::Any => true,
            Comparison::Greater => new > current,
            Comparison::Less => new < current,
        }
    }
}
