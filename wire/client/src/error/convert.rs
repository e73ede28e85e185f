//! Builds an [`Error`] from the errors of single operations, and for values that cannot be returned.

use super::admin::{RepairError, RingError};
use super::general::{Details, Error, ErrorKind, Shortfall};
use super::{Certainty, ClusterError, ConnectError, GetError, HostError, PutError};
use crate::codec::CodecError;
use crate::entry::Version;
use crate::profile::ProfileError;
use anser_model::key::{BadKey, BadKeyspaceName};
use anser_model::{Key, KeyspaceName};
use anser_proto::client::Failure;
use anser_proto::drivers::retry::{Cause, OpError};
use anser_proto::objection::Objection;
use bytes::Bytes;

/// Most characters in a message of a key, or of a codec's error, which may quote the value.
const QUOTED_CHARS_MAX: usize = 200;

impl Error {
    /// Converts the final error of a read in `keyspace`.
    pub(crate) fn of_read(last: OpError, keyspace: &KeyspaceName) -> Error {
        if last.cause == Cause::Denied(Failure::NotGrouped) {
            let message = format!(
                "keyspace {keyspace} is not grouped, so it has no ranges; create one with `anser keyspace create NAME --grouped`"
            );
            return Error::new(ErrorKind::InvalidInput, message);
        }
        match &last.cause {
            Cause::Denied(failure) if failure.is_data_loss() => return Error::data_lost(),
            Cause::Denied(failure) if failure.is_damaged_key() => return Error::damaged_key(),
            Cause::Denied(Failure::BadContext(why)) => return Error::new(ErrorKind::InvalidInput, why),
            Cause::Denied(Failure::Declined(why)) => return Error::new(ErrorKind::InvalidInput, why),
            _ => {}
        }
        let is_too_large = last.cause == Cause::Denied(Failure::TooManySiblings);
        match GetError::of(last) {
            GetError::UnknownKeyspace => unknown_keyspace(keyspace),
            error if is_too_large => Details { is_transient: false, ..read_details(&error) }.build(),
            error => error.into(),
        }
    }

    /// The error of a read whose key is damaged. It is retryable, since a node's return can end the damage.
    fn damaged_key() -> Error {
        Details { is_damaged_key: true, ..Details::new(ErrorKind::Unavailable, Objection::DamagedKey) }
            .build()
    }

    /// The error of a request that needs a lost page.
    pub(crate) fn data_lost() -> Error {
        Error::new(ErrorKind::DataLost, Objection::LostPage)
    }

    /// The error of a write that a full keyspace has refused, unless an earlier attempt is in doubt.
    pub(crate) fn of_full_keyspace(last: &OpError) -> Option<Error> {
        match &last.cause {
            Cause::Denied(Failure::Declined(why @ Objection::KeyspaceFull { .. })) if !last.maybe_applied => {
                Some(Error::new(ErrorKind::DiskFull, format!("unavailable: {why}")))
            }
            _ => None,
        }
    }

    /// Converts the error of a write in `keyspace`.
    pub(crate) fn of_write(error: PutError, keyspace: &KeyspaceName) -> Error {
        if error == PutError::UnknownKeyspace { unknown_keyspace(keyspace) } else { error.into() }
    }

    /// This error, for a call that had already stored some of its `total` versions.
    pub(crate) fn after_versions(self, stored: usize, total: usize) -> Error {
        if stored == 0 {
            return self;
        }
        self.after_writes(format!(
            "only {stored} of {total} versions are known to be stored; the next: {self}"
        ))
    }

    /// This error, for a series of deletes that has ended early.
    pub(crate) fn after_deletes(self, deleted: u64) -> Error {
        self.after_writes(format!(
            "only {deleted} keys are known to be deleted; repeat the delete to continue; its last request: {self}"
        ))
    }

    /// This error with another message, for a call whose earlier writes may have been applied.
    fn after_writes(&self, message: String) -> Error {
        let certainty = Certainty::Unknown;
        let shortfall = self.shortfall();
        let exceeds_limit = self.exceeds_limit();
        Details { certainty, shortfall, exceeds_limit, ..Details::new(self.kind(), message) }.build()
    }

    /// The error for a value that `codec` cannot encode.
    pub(crate) fn encode(codec: &str, error: &CodecError) -> Error {
        let why = printable(&error.to_string());
        Error::new(
            ErrorKind::Encode,
            format!("cannot encode the value as {codec}: {why}; nothing was written"),
        )
    }

    /// The error for a stored value that `codec` cannot decode.
    pub(crate) fn decode(keyspace: &KeyspaceName, key: &Key, codec: &str, error: &CodecError) -> Error {
        let path = path(keyspace, key);
        let why = printable(&error.to_string());
        let message = format!(
            "the value of {path} is not {codec}: {why}; read it with another type or as bytes, or \
             overwrite it"
        );
        Error::new(ErrorKind::Decode, message)
    }

    /// The error for siblings without a resolver.
    pub(crate) fn conflict(
        keyspace: &KeyspaceName,
        key: &Key,
        siblings: Vec<Version<Bytes>>,
        context: Option<String>,
    ) -> Error {
        let message = format!(
            "{} has {} conflicting versions; merge them with `KeyspaceHandle::resolve`, or read them \
             with `KeyspaceHandle::entry` and write with its context",
            path(keyspace, key),
            siblings.len()
        );
        Details { siblings, context, ..Details::new(ErrorKind::Conflict, message) }.build()
    }
}

/// The error for a reply that does not fit its request.
pub(crate) fn unexpected(reply: &impl std::fmt::Debug, is_write: bool) -> Error {
    match is_write {
        true => PutError::Unknown { acked: 0, needed: 0, why: format!("a node answered {reply:?}") }.into(),
        false => GetError::Nonsense(format!("{reply:?}")).into(),
    }
}

fn unknown_keyspace(name: &KeyspaceName) -> Error {
    let message = format!("there is no keyspace {name}; create it with `anser keyspace create {name}`");
    Error::new(ErrorKind::UnknownKeyspace, message)
}

/// A key with its keyspace, for a message.
pub(crate) fn path(keyspace: &KeyspaceName, key: &Key) -> String {
    format!("{keyspace}/{}", printable(&key.to_string()))
}

/// Shortens users' text and escapes its control characters, since messages end up in terminals and logs.
pub(super) fn printable(text: &str) -> String {
    let mut shown = String::new();
    for (count, character) in text.chars().enumerate() {
        match character {
            _ if count == QUOTED_CHARS_MAX => return shown + "…",
            '"' | '\'' | '\\' => shown.push(character),
            _ => shown.extend(character.escape_debug()),
        }
    }
    shown
}

/// A coordinator that reported no counts leaves `needed` at 0.
fn shortfall(needed: u32, available: u32) -> Option<Shortfall> {
    (needed > 0).then_some(Shortfall { needed, available })
}

fn read_details(error: &GetError) -> Details {
    let (kind, shortfall) = match *error {
        GetError::UnknownKeyspace => (ErrorKind::UnknownKeyspace, None),
        GetError::UnmeetableLevel { .. } => (ErrorKind::InvalidInput, None),
        GetError::NotAllowed => (ErrorKind::NotAllowed, None),
        GetError::Unavailable { needed, alive } => (ErrorKind::Unavailable, shortfall(needed, alive)),
        GetError::NotReady => (ErrorKind::Unavailable, None),
        GetError::Overloaded => (ErrorKind::Overloaded, None),
        GetError::Unreachable { .. } => (ErrorKind::Unreachable, None),
        GetError::NotAnswered { answered, needed, .. } => {
            (ErrorKind::Unconfirmed, shortfall(needed, answered))
        }
        GetError::Nonsense(_) => (ErrorKind::Internal, None),
    };
    Details { shortfall, ..Details::new(kind, error) }
}

impl From<GetError> for Error {
    fn from(error: GetError) -> Error {
        read_details(&error).build()
    }
}

impl From<ClusterError> for Error {
    fn from(ClusterError(error): ClusterError) -> Error {
        error.into()
    }
}

impl From<PutError> for Error {
    fn from(error: PutError) -> Error {
        let (kind, shortfall) = match error {
            PutError::ValueTooLarge { .. }
            | PutError::UnmeetableLevel { .. }
            | PutError::BadContext(_)
            | PutError::ContextNeeded => (ErrorKind::InvalidInput, None),
            PutError::UnknownKeyspace => (ErrorKind::UnknownKeyspace, None),
            PutError::TooManySiblings => (ErrorKind::TooManySiblings, None),
            PutError::NotAllowed => (ErrorKind::NotAllowed, None),
            PutError::Unavailable { needed, alive } => (ErrorKind::Unavailable, shortfall(needed, alive)),
            PutError::BadClock { .. } | PutError::TooOld | PutError::NotReady => {
                (ErrorKind::Unavailable, None)
            }
            PutError::Overloaded => (ErrorKind::Overloaded, None),
            PutError::DiskFull => (ErrorKind::DiskFull, None),
            PutError::Unreachable { .. } => (ErrorKind::Unreachable, None),
            PutError::Unknown { acked, needed, .. } => (ErrorKind::Unconfirmed, shortfall(needed, acked)),
        };
        let exceeds_limit = matches!(error, PutError::ValueTooLarge { .. } | PutError::TooManySiblings);
        Details { shortfall, exceeds_limit, certainty: error.certainty(), ..Details::new(kind, &error) }
            .build()
    }
}

impl From<RingError> for Error {
    fn from(error: RingError) -> Error {
        let (kind, certainty) = match error {
            RingError::Refused(_) | RingError::OldMembers(_) | RingError::RuntimeEnded => {
                (ErrorKind::InvalidInput, Certainty::Failed)
            }
            RingError::NotAllowed => (ErrorKind::NotAllowed, Certainty::Failed),
            RingError::Unavailable { .. } => (ErrorKind::Unavailable, Certainty::Failed),
            RingError::Unreachable => (ErrorKind::Unreachable, Certainty::Failed),
            RingError::Unknown => (ErrorKind::Unconfirmed, Certainty::Unknown),
        };
        Details { certainty, ..Details::new(kind, error) }.build()
    }
}

impl From<RepairError> for Error {
    fn from(error: RepairError) -> Error {
        let kind = match error {
            RepairError::UnknownKeyspace => ErrorKind::UnknownKeyspace,
            RepairError::OldMembers | RepairError::RuntimeEnded => ErrorKind::InvalidInput,
            RepairError::NotAllowed => ErrorKind::NotAllowed,
        };
        Error::new(kind, error)
    }
}

impl From<HostError> for Error {
    fn from(error: HostError) -> Error {
        let kind = match error.error {
            ConnectError::NoAddress | ConnectError::Credentials(_) => ErrorKind::Config,
            ConnectError::NotAllowed { .. } => ErrorKind::NotAllowed,
            ConnectError::Unreachable { .. } => ErrorKind::Unreachable,
        };
        Error::new(kind, error)
    }
}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Error {
        HostError::new(error).into()
    }
}

impl From<ProfileError> for Error {
    fn from(error: ProfileError) -> Error {
        Error::new(ErrorKind::Config, error)
    }
}

impl From<BadKey> for Error {
    fn from(error: BadKey) -> Error {
        Error::new(ErrorKind::InvalidInput, error)
    }
}

impl From<BadKeyspaceName> for Error {
    fn from(error: BadKeyspaceName) -> Error {
        Error::new(ErrorKind::InvalidInput, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn last(maybe_applied: bool, cause: Cause) -> OpError {
        OpError { maybe_applied, acked: 1, needed: 2, cause }
    }

    #[test]
    fn only_temporary_errors_without_effect_are_retryable() {
        for (cause, kind, is_retryable) in [
            (Cause::Overloaded, ErrorKind::Overloaded, true),
            (Cause::NotReady, ErrorKind::Unavailable, true),
            (Cause::Unavailable { needed: 2, alive: 1 }, ErrorKind::Unavailable, true),
            (Cause::Unreachable { tried: 3 }, ErrorKind::Unreachable, true),
            (Cause::Denied(Failure::TooOld), ErrorKind::Unavailable, true),
            (Cause::Denied(Failure::DiskFull), ErrorKind::DiskFull, false),
            (Cause::Denied(Failure::NotAllowed), ErrorKind::NotAllowed, false),
            (Cause::Denied(Failure::ContextNeeded), ErrorKind::InvalidInput, false),
            (Cause::Denied(Failure::UnknownKeyspace), ErrorKind::UnknownKeyspace, false),
            (Cause::Denied(Failure::TooManySiblings), ErrorKind::TooManySiblings, false),
        ] {
            let write = |maybe_applied| {
                let error = PutError::of(last(maybe_applied, cause.clone()));
                let error = Error::of_write(error, &KeyspaceName::default());
                (error.kind(), error.is_unknown(), error.is_retryable())
            };
            assert_eq!(write(false), (kind, false, is_retryable), "{cause:?}");
            assert_eq!(write(true), (ErrorKind::Unconfirmed, true, false), "{cause:?}");
        }
    }

    #[test]
    fn replacement_that_stored_some_versions_is_not_reported_as_failed() {
        let after = |stored| Error::from(PutError::Overloaded).after_versions(stored, 3);
        assert!(after(0).is_retryable() && !after(0).is_unknown());
        assert!(after(1).is_unknown() && after(1).to_string().contains("1 of 3"));
    }

    #[test]
    fn unanswered_read_is_retryable_unless_its_reply_is_too_large() {
        let read = |cause| Error::of_read(last(true, cause), &KeyspaceName::default());
        let error = read(Cause::Unconfirmed("timed out".to_owned()));
        assert!(error.is_retryable() && !error.is_unknown());
        assert_eq!(error.shortfall(), Some(Shortfall { needed: 2, available: 1 }));
        assert!(!read(Cause::Denied(Failure::TooManySiblings)).is_retryable());
        assert_eq!(read(Cause::Denied(Objection::LostPage.into())).kind(), ErrorKind::DataLost);
        assert_eq!(read(Cause::Denied(Objection::TooManyCommands.into())).kind(), ErrorKind::InvalidInput);
    }

    #[test]
    fn keys_and_values_in_messages_are_escaped_and_short() {
        let key = Key::new(format!("a\x1b[2J\n{}", "k".repeat(10_000))).unwrap();
        let why = CodecError::from(format!("unknown variant `\r{}`", "v".repeat(10_000)));
        let message = Error::decode(&KeyspaceName::default(), &key, "JSON", &why).to_string();
        assert!(message.starts_with(r"the value of default/a\u{1b}[2J\nkkk"), "{message}");
        assert!(message.len() < 600 && !message.contains(char::is_control), "{message}");
    }
}
