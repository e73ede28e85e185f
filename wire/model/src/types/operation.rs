//! Commands on one key, and their replies.
//!
//! A command is data. It is evaluated once, by the replica that proposes it, as a pure function of the key's
//! value and the time ([`apply()`]). Commands and replies are encoded with postcard, on the wire and in
//! stored registers, so variants are only ever appended. Deliberately absent: replication, and commands on
//! several keys.

mod apply;
mod collection;
mod command;
mod content;
pub mod decimal;
mod edit;
mod environment;
mod execution;
mod image;
mod json;
mod kind;
mod paged;
mod position;
mod score;
mod stream;
mod value;
mod value_codec;

pub use apply::{REPLY_BYTES_MAX, apply, apply_mergeable, apply_over, is_absent_delete};
pub(crate) use collection::EDITS_BYTES_MAX;
pub use collection::{
    COLLECTION_BYTES_MAX, COMMAND_BYTES_MAX, Collection, ELEMENT_NAME_BYTES_MAX, ELEMENT_OVERHEAD_BYTES,
    MERGED_BYTES_MAX, READ_BYTES_MAX,
};
pub use command::{
    Age, BitField, BitRange, Bookmark, Bound, Claim, ClaimOptions, Claimant, CommandFeature, Comparison,
    DELIVERY_BYTES_MAX, DeliveryTime, End, FieldAction, GroupCommand, Inspection, KeyCommand, LEASE_MS_FIRST,
    LEASE_MS_MAX, ListCommand, MapCommand, MemberRange, NewStreamId, Overflow, PageCommand, Piece,
    PieceCommand, Presence, RENEWED_LEASE_MS_MIN, ReplySize, STREAM_STEP_BYTES_MAX, SetCommand,
    SortedSetCommand, StreamCommand, StreamTrim, StringCommand, Summary, TransactionCommand, TransactionId,
    TrimThreshold,
};
pub use content::{DecodedImage, EditLimits};
pub use edit::{Edit, Edits};
pub use environment::Environment;
pub(crate) use execution::{DRAFT_EXTRA_BYTES, execute_over, is_all_or_nothing, is_refused};
pub use execution::{REQUEST_REPLY_BYTES_MAX, count_commands, execute, run_request};
pub use image::{Image, ImageDigest};
pub use kind::Kind;
pub use paged::{PAGED_BYTES_MAX, Paged, RemovedRange};
pub use score::Score;
pub use stream::{
    ConsumerInfo, ConsumerTimes, GroupInfo, GroupPosition, PendingEntry, STREAM_NAME_BYTES_MAX, StreamCopy,
    StreamEntry, StreamHeader, StreamId, StreamInfo, StreamRecord, StreamRejection, StreamReply,
};
pub use value::Value;
pub(crate) use value_codec::{put_value, read_value};

use crate::types::pages::PageMap;
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use command::{elements_bytes, items_bytes};
use core::fmt;
use core::num::ParseIntError;
use core::str::FromStr;
use serde::{Deserialize, Serialize};

/// Maximum number of commands in one request, besides [`KeyCommand::AllOrNothing`].
pub const COMMANDS_MAX: usize = 256;
/// That number for a step of a transaction, from protocol 7. Each step replicates its key's whole draft.
pub const STEP_COMMANDS_MAX: usize = 16_384;

/// The memory of a reply without data. It covers the text of a rejection.
const REPLY_MEMORY_BYTES: usize = 128;
/// The memory of each string or number in a reply, besides its content.
const ITEM_MEMORY_BYTES: usize = 48;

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

/// The content of a key that exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The value.
    pub value: Value,
    /// The revision of the last change. In an available keyspace it is a digest, which has no order.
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
    /// A command on a key of any type. This and the following commands work in both modes.
    Key(KeyCommand),
    /// A command on a string or counter.
    String(StringCommand),
    /// A command on a map.
    Map(MapCommand),
    /// A command on a set.
    Set(SetCommand),
    /// A command on a sorted set.
    SortedSet(SortedSetCommand),
    /// A command on a list.
    List(ListCommand),
    /// A step of a transaction, in a linearizable keyspace.
    Transaction(Box<TransactionCommand>),
    /// A read of a collection in pieces.
    Piece(PieceCommand),
    /// A step in the maintenance of a paged collection. Only nodes send it.
    Page(Box<PageCommand>),
    /// A command on a stream, in a linearizable keyspace.
    Stream {
        /// The command.
        command: Box<StreamCommand>,
        /// The Unix time in milliseconds that replaces the proposer's clock, so that a command that was
        /// evaluated elsewhere makes the same choices again. It does not affect the key's expiry.
        at_ms: Option<u64>,
    },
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
    /// The command succeeded, and has no other result.
    Done,
    /// There is no such value.
    Nil,
    /// The command was not executed, because an earlier [`KeyCommand::Require`] failed.
    Skipped,
    /// A number.
    Integer(i64),
    /// A string or an item.
    Bytes(Bytes),
    /// A member's score.
    Score(Score),
    /// A member's rank and score.
    Rank(u64, Score),
    /// Several numbers.
    Integers(Vec<i64>),
    /// Items, members, fields or values.
    Items(Vec<Bytes>),
    /// The value of each requested field.
    OptionalItems(Vec<Option<Bytes>>),
    /// The score of each requested member.
    OptionalScores(Vec<Option<Score>>),
    /// Fields with their values.
    Pairs(Vec<(Bytes, Bytes)>),
    /// Members with their scores.
    Scored(Vec<(Bytes, Score)>),
    /// The key's type; `None` if it does not exist.
    Kind(Option<Kind>),
    /// The key's revision; `None` if it does not exist.
    Observed(Option<Revision>),
    /// The transaction has committed.
    Committed,
    /// The transaction does not hold the key, and must start again. Nothing changed.
    Aborted,
    /// The key holds a paged collection, which is larger than requested.
    Summary(Summary),
    /// A part of a scan of a paged collection.
    Scanned {
        /// The elements.
        elements: Collection,
        /// The cursor that continues the scan; 0 at its end.
        cursor: u64,
    },
    /// A part of a collection.
    Piece(Box<Piece>),
    /// The key's content, without its pages.
    Image(Box<Image>),
    /// Pages of a collection. They are shared in memory, and never encoded.
    Pages(#[serde(skip)] PageMap),
    /// A result that only streams have.
    Stream(Box<StreamReply>),
    /// The state of a key that a transaction does not lock.
    Inspected(Inspection),
}

impl From<StreamReply> for Reply {
    fn from(reply: StreamReply) -> Reply {
        Reply::Stream(Box::new(reply))
    }
}

impl Reply {
    /// An upper bound on the memory that a gateway needs to return the reply, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let items = match self {
            Reply::Integers(numbers) => numbers.len(),
            Reply::Items(items) => items.len(),
            Reply::OptionalItems(items) => items.len(),
            Reply::OptionalScores(scores) => scores.len(),
            Reply::Pairs(pairs) => 2 * pairs.len(),
            Reply::Scored(members) => 2 * members.len(),
            Reply::Scanned { elements, .. } => 2 * elements.len(),
            Reply::Stream(reply) => reply.size().items,
            _ => 0,
        };
        REPLY_MEMORY_BYTES + items * ITEM_MEMORY_BYTES + self.payload_bytes()
    }

    /// The size of the data that the reply carries, in bytes. Each of several elements also counts
    /// [`ELEMENT_OVERHEAD_BYTES`].
    pub fn payload_bytes(&self) -> usize {
        match self {
            Reply::Value(entry) => entry.as_ref().map_or(0, |entry| entry.value.payload_bytes()),
            Reply::Bytes(bytes) => bytes.len(),
            Reply::Scanned { elements, .. } => elements.payload_bytes(),
            Reply::Piece(piece) => piece.elements.payload_bytes(),
            Reply::Image(image) => image.bytes(),
            Reply::Stream(reply) => reply.size().bytes,
            Reply::Integers(numbers) => numbers.len() * ELEMENT_OVERHEAD_BYTES,
            Reply::OptionalScores(scores) => scores.len() * ELEMENT_OVERHEAD_BYTES,
            Reply::Items(items) => items_bytes(items),
            Reply::OptionalItems(items) => {
                elements_bytes(items.iter().map(|item| item.as_ref().map_or(0, Bytes::len)))
            }
            Reply::Pairs(pairs) => {
                elements_bytes(pairs.iter().map(|(field, value)| field.len() + value.len()))
            }
            Reply::Scored(members) => {
                elements_bytes(members.iter().map(|(member, score)| member.len() + size_of_val(score)))
            }
            Reply::Written { .. }
            | Reply::Deleted { .. }
            | Reply::ConditionFailed { .. }
            | Reply::Number { .. }
            | Reply::Rejected(_)
            | Reply::Done
            | Reply::Nil
            | Reply::Skipped
            | Reply::Integer(_)
            | Reply::Score(_)
            | Reply::Rank(..)
            | Reply::Kind(_)
            | Reply::Observed(_)
            | Reply::Inspected(_)
            | Reply::Summary(_)
            | Reply::Pages(_)
            | Reply::Committed
            | Reply::Aborted => 0,
        }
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
    /// The command is for another type.
    #[error("the key holds a value of another type")]
    WrongType,
    /// The key's value or the addend is not a decimal number.
    #[error("the value is not a decimal number")]
    NotADecimal,
    /// An increment found another kind of value in a map's field.
    #[error("the field's value is not a decimal 64-bit integer")]
    FieldNotAnInteger,
    /// A decimal increment found another kind of value in a map's field.
    #[error("the field's value is not a decimal number")]
    FieldNotADecimal,
    /// The result of a decimal increment is infinite or out of range.
    #[error("the sum is out of range")]
    DecimalOverflow,
    /// An increment added infinite scores of opposite signs.
    #[error("the resulting score is not a number")]
    ScoreNotANumber,
    /// The command needs an existing key.
    #[error("the key does not exist")]
    NoSuchKey,
    /// The list has no item at the index.
    #[error("the index is out of range")]
    IndexOutOfRange,
    /// The collection would grow past [`COLLECTION_BYTES_MAX`].
    #[error("the collection would exceed {} MiB; split it over several keys", COLLECTION_BYTES_MAX >> 20)]
    CollectionTooLarge,
    /// The string would grow past the node's limit.
    #[error("the value would exceed the limit of {limit} bytes (`[limits] max_value`)")]
    ValueTooLarge {
        /// The limit, in bytes.
        limit: u64,
    },
    /// The reply would exceed [`REPLY_BYTES_MAX`], or earlier ones exceed [`REQUEST_REPLY_BYTES_MAX`].
    #[error("the reply would be too large; request fewer elements")]
    ReplyTooLarge,
    /// The command, or its request or transaction, handles too much of a collection, or too large an element.
    #[error(
        "at most {} MiB of a collection can be copied at once, and at most {} MiB added, read or removed \
         ({} MiB for a field, a member, or changes of a sorted set); use smaller ranges or batches, a scan \
         of its elements, or `anser export`; for a stream, use a smaller count or range of IDs, or trim or \
         acknowledge in steps",
        COMMAND_BYTES_MAX >> 20,
        READ_BYTES_MAX >> 20,
        ELEMENT_NAME_BYTES_MAX >> 20
    )]
    TooManyElements,
    /// The collection would grow past [`PAGED_BYTES_MAX`], or a stream past its number of elements.
    #[error(
        "the collection would exceed {} GiB, or a stream 4 billion entries once all nodes are upgraded; \
         split it over several keys",
        PAGED_BYTES_MAX >> 30
    )]
    PagedTooLarge,
    /// A reason that only streams have.
    #[error(transparent)]
    Stream(#[from] StreamRejection),
    /// A command on a sketch found a string without the header or the size of one.
    #[error("the key's value is not a HyperLogLog sketch")]
    NotASketch,
    /// The string has the header of a sketch, but invalid contents.
    #[error("the HyperLogLog sketch is corrupt; replace or delete the key")]
    CorruptSketch,
}

impl Rejection {
    /// Whether a correct command exceeds a limit of the store. Otherwise it does not suit the key's value.
    pub fn is_limit(self) -> bool {
        match self {
            Rejection::Stream(why) => why == StreamRejection::NameTooLong,
            Rejection::CollectionTooLarge
            | Rejection::ValueTooLarge { .. }
            | Rejection::ReplyTooLarge
            | Rejection::TooManyElements
            | Rejection::PagedTooLarge
            | Rejection::RevisionTooLarge => true,
            Rejection::NotAnInteger
            | Rejection::Overflow
            | Rejection::WrongType
            | Rejection::NotADecimal
            | Rejection::FieldNotAnInteger
            | Rejection::FieldNotADecimal
            | Rejection::DecimalOverflow
            | Rejection::ScoreNotANumber
            | Rejection::NotASketch
            | Rejection::CorruptSketch
            | Rejection::NoSuchKey
            | Rejection::IndexOutOfRange => false,
        }
    }
}

#[cfg(test)]
mod tests;
