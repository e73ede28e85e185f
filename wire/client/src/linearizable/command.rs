//! The commands of [`Client::execute`](crate::Client::execute), and their replies. They wrap the protocol's
//! types, so that both can grow.

use super::Revision;
use crate::codec::IntoBytes;
use crate::entry::Version;
use crate::options::millis;
use anser_model::types::operation::{self, Condition, Expiry, Value};
use anser_proto::client::ShownVersion;
use std::time::Duration;

/// An operation on one key of a linearizable keyspace.
///
/// Conditions apply to puts and deletes, and a TTL to puts and restores. On another command they make the
/// request an [`InvalidInput`](crate::ErrorKind::InvalidInput) error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command(pub(super) Result<operation::Command, &'static str>);

impl Command {
    /// Reads the key. The reply is [`Reply::Found`].
    pub fn get() -> Command {
        Command(Ok(operation::Command::Get))
    }

    /// Writes a value, with the keyspace's TTL. The reply is [`Reply::Written`].
    pub fn put(value: impl IntoBytes) -> Command {
        let value = Value::Bytes(value.into_bytes());
        let expiry = Expiry::KeyspaceDefault;
        Command(Ok(operation::Command::Put { value, expiry, condition: Condition::None }))
    }

    /// Deletes the key. The reply is [`Reply::Deleted`].
    pub fn delete() -> Command {
        Command(Ok(operation::Command::Delete { condition: Condition::None }))
    }

    /// Adds to a number, as [`KeyspaceHandle::increment`](crate::KeyspaceHandle::increment) does. The reply
    /// is [`Reply::Number`].
    pub fn increment(by: i64) -> Command {
        Command(Ok(operation::Command::Increment { by }))
    }

    /// Writes a value that never expires, with a revision above `saved`. The reply is [`Reply::Written`].
    pub fn restore(value: impl IntoBytes, saved: Revision) -> Command {
        let value = Value::Bytes(value.into_bytes());
        Command(Ok(operation::Command::Restore { value, expiry: Expiry::Never, above: saved.on_wire() }))
    }

    /// Applies the command only if the key does not exist.
    #[must_use]
    pub fn if_absent(self) -> Command {
        self.only_if(Condition::Absent)
    }

    /// Applies the command only if the key exists.
    #[must_use]
    pub fn if_present(self) -> Command {
        self.only_if(Condition::Present)
    }

    /// Applies the command only if the key exists with this revision.
    #[must_use]
    pub fn if_revision(self, revision: Revision) -> Command {
        self.only_if(Condition::Revision(revision.on_wire()))
    }

    /// Makes the value expire this long after the write, by the proposer's clock.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Command {
        self.expiring(Expiry::AfterMs(millis(ttl)))
    }

    pub(crate) fn only_if(mut self, wanted: Condition) -> Command {
        use operation::Command::{Delete, Put};
        match &mut self.0 {
            Ok(Put { condition, .. } | Delete { condition }) => *condition = wanted,
            Ok(_) => {
                self.0 = Err("only a put or a delete can have a condition");
            }
            Err(_) => {}
        }
        self
    }

    pub(crate) fn expiring(mut self, wanted: Expiry) -> Command {
        use operation::Command::{Put, Restore};
        match &mut self.0 {
            Ok(Put { expiry, .. } | Restore { expiry, .. }) => *expiry = wanted,
            Ok(_) => self.0 = Err("only a put or a restore can have a TTL"),
            Err(_) => {}
        }
        self
    }
}

/// The result of one [`Command`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reply {
    /// The key's value, with its [revision](Version::revision); `None` if the key does not exist.
    Found(Option<Version>),
    /// The value was written.
    #[non_exhaustive]
    Written {
        /// The key's new revision.
        revision: Revision,
    },
    /// The key no longer exists.
    #[non_exhaustive]
    Deleted {
        /// Whether it existed before.
        existed: bool,
    },
    /// The sum was written.
    #[non_exhaustive]
    Number {
        /// The key's new value.
        value: i64,
        /// The key's new revision.
        revision: Revision,
    },
    /// The condition did not hold, and the command changed nothing.
    #[non_exhaustive]
    ConditionFailed {
        /// The key's revision; `None` if it does not exist.
        current: Option<Revision>,
    },
    /// The command does not fit the key's value, and changed nothing.
    #[non_exhaustive]
    Rejected {
        /// The reason, as text for people.
        why: String,
    },
}

impl Reply {
    pub(super) fn of(reply: operation::Reply) -> Reply {
        match reply {
            operation::Reply::Value(entry) => {
                Reply::Found(entry.map(|entry| ShownVersion::from(entry).into()))
            }
            operation::Reply::Written { revision } => Reply::Written { revision: Revision::of(revision) },
            operation::Reply::Deleted { existed } => Reply::Deleted { existed },
            operation::Reply::Number { value, revision } => {
                Reply::Number { value, revision: Revision::of(revision) }
            }
            operation::Reply::ConditionFailed { current } => {
                Reply::ConditionFailed { current: current.map(Revision::of) }
            }
            operation::Reply::Rejected(why) => Reply::Rejected { why: why.to_string() },
            _ => Reply::Rejected { why: "the reply is for another command".to_owned() },
        }
    }
}
