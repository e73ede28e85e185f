//! Builds the [`Error`]s that are specific to counters and collections.

use super::convert::{path, printable};
use super::general::{Details, Error, ErrorKind};
use super::{Certainty, PutError, replica_counts};
use crate::codec::CodecError;
use anser_model::types::operation::{Kind, Rejection};
use anser_model::{Key, KeyspaceName};
use bytes::Bytes;

impl Error {
    /// Converts the error of an update, which no read can resolve if it is unknown.
    pub(crate) fn of_update(error: PutError, keyspace: &KeyspaceName) -> Error {
        let PutError::Unknown { acked, needed, why } = &error else {
            return Error::of_write(error, keyspace);
        };
        let message = format!(
            "unknown: {why}{}; the update may or may not have been applied, and can still take effect later; \
             repeating an increment, a push or a pop may apply it twice",
            replica_counts(*acked, *needed)
        );
        let certainty = Certainty::Unknown;
        let shortfall = Error::from(error).shortfall();
        Details { certainty, shortfall, ..Details::new(ErrorKind::Unconfirmed, message) }.build()
    }

    /// The error of a command that does not fit the key's value.
    pub(crate) fn rejected(keyspace: &KeyspaceName, key: &Key, why: Rejection) -> Error {
        use Rejection as R;
        let (kind, exceeds_limit) = match why {
            R::WrongType | R::NotAnInteger | R::NotADecimal | R::FieldNotAnInteger | R::FieldNotADecimal => {
                (ErrorKind::WrongType, false)
            }
            R::NotASketch | R::CorruptSketch => (ErrorKind::WrongType, false),
            R::CollectionTooLarge
            | R::PagedTooLarge
            | R::TooManyElements
            | R::ValueTooLarge { .. }
            | R::ReplyTooLarge => (ErrorKind::InvalidInput, true),
            R::Overflow | R::DecimalOverflow | R::RevisionTooLarge | R::ScoreNotANumber => {
                (ErrorKind::InvalidInput, false)
            }
            R::Stream(_) => (ErrorKind::InvalidInput, why.is_limit()),
            R::NoSuchKey | R::IndexOutOfRange => (ErrorKind::InvalidInput, false),
        };
        let message = format!("{}: {why}; nothing was changed", path(keyspace, key));
        Details { exceeds_limit, ..Details::new(kind, message) }.build()
    }

    /// The error of a call for another type than the one that the key has.
    pub(crate) fn wrong_type(keyspace: &KeyspaceName, key: &Key, found: Kind) -> Error {
        let name = match found {
            Kind::String => "string or counter",
            Kind::SortedSet => "sorted set",
            Kind::Map | Kind::Set | Kind::List | Kind::Stream => found.name(),
        };
        let message = format!(
            "wrong type: {} holds a {name}; nothing was changed; use the operations of that type, or delete \
             the key",
            path(keyspace, key)
        );
        Error::new(ErrorKind::WrongType, message)
    }

    /// The error of a read-modify-write of a counter, which would lose concurrent increments.
    pub(crate) fn counter_not_updatable(keyspace: &KeyspaceName, key: &Key) -> Error {
        let message = format!(
            "wrong type: {} holds a counter; nothing was changed; use `KeyspaceHandle::counter`, or overwrite \
             it with a put",
            path(keyspace, key)
        );
        Error::new(ErrorKind::WrongType, message)
    }

    /// This error, for an update that was applied but whose result cannot be returned.
    pub(crate) fn after_update(self) -> Error {
        let message = format!("the update was applied, but {self}");
        Details { certainty: Certainty::Unknown, ..Details::new(self.kind(), message) }.build()
    }

    /// The error of a pop whose elements are not a `codec`.
    pub(crate) fn undecoded_pop(path: &str, codec: &str, why: &CodecError, removed: Vec<Bytes>) -> Error {
        let message = format!(
            "an element was removed from {path}, which is not {codec}: {}; take it from \
             `Error::removed_elements`, or it is lost",
            printable(&why.to_string())
        );
        Details { certainty: Certainty::Unknown, removed, ..Details::new(ErrorKind::Decode, message) }.build()
    }

    /// The error of an update in a keyspace where blind writes do not supersede.
    pub(crate) fn supersede_needed(keyspace: &KeyspaceName) -> Error {
        let message = format!(
            "counters and collections need a keyspace where blind writes supersede; nothing was written; use \
             another keyspace, or run `anser keyspace alter {keyspace} --blind supersede`"
        );
        Error::new(ErrorKind::InvalidInput, message)
    }
}
