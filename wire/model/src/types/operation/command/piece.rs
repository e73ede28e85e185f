//! The commands that read a collection in pieces, and their replies.

use super::{End, KeyCommand, MapCommand, MemberRange, SetCommand, SortedSetCommand};
use crate::id::GcGeneration;
use crate::types::operation::{Collection, Command, Entry, Kind, Revision, Value};
use crate::types::pages::PageRef;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A read of a key that may hold a paged collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PieceCommand {
    /// Reads the whole value, unless it has more than this many bytes, and is paged or
    /// [too large to copy](Value::is_too_large_to_copy). Reply: `Value` or `Summary`.
    ReadUpTo(u64),
    /// Continues a scan of a map, set or sorted set. Reply: `Scanned` if the collection is paged, and
    /// otherwise that of [`PieceCommand::unpaged`].
    Scan {
        /// The expected type.
        kind: Kind,
        /// 0, or the cursor of the previous reply.
        cursor: u64,
        /// The approximate number of elements to return.
        count: u64,
    },
    /// Reads about 512 KiB of a collection, from its start or from a bookmark. Reply: `Piece`, or `Nil` if
    /// the key is absent.
    Read(Option<Bookmark>),
    /// Reads the key's content without its pages. Reply: `Image`.
    Image,
    /// Guesses the key's content: the nearest replica's value, or its draft. It needs no quorum, and waits
    /// for no transaction. Only a node's own gateway sends it. Reply: `Image`.
    Peek,
    /// Loads at most [one step](crate::types::pages::one_step) of the key's pages. Only a node's own gateway
    /// sends it. Reply: `Pages`, or `Nil` if one of them has been deleted.
    Load(Vec<PageRef>),
    /// Reads the state by which a transaction validates a key that it does not lock. It must be the first
    /// command of a request that only reads. Only a node's own gateway sends it. Reply: `Inspected`.
    Inspect {
        /// Whether the request waits for an intent, like any other read. A transaction that holds a lock must
        /// not wait, since that could deadlock.
        waits: bool,
    },
}

/// The state of a key at an [inspection](PieceCommand::Inspect).
///
/// Invariant (I-339): if two inspections find the same state, and that is not `Locked`, then the key has not
/// changed between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Inspection {
    /// The key has a value with this revision.
    Present(Revision),
    /// The key has no value.
    Absent {
        /// The revision of its tombstone; 0 without one.
        revision: Revision,
        /// The generation of tombstone GC. A value may have been written, deleted and collected between two
        /// inspections, but not within one generation.
        gc_generation: GcGeneration,
    },
    /// A transaction holds the key, and may have committed a change of it.
    Locked,
}

/// The part of a collection that is still to be read. It stays valid while the collection changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookmark {
    /// The collection's type.
    pub kind: Kind,
    /// The name of the last element that was read.
    pub after: Bytes,
    /// The name of the last element at the start, so that a read ends even if a list keeps growing.
    pub through: Bytes,
}

/// Some elements of a collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The elements. Only those of the last piece may be none.
    pub elements: Collection,
    /// The whole collection at the time of the read.
    pub summary: Summary,
    /// `None` in the last piece.
    pub next: Option<Bookmark>,
}

/// A collection without its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The type.
    pub kind: Kind,
    /// The number of elements. Those of a stream include its header, its groups and its index.
    pub length: u64,
    /// Their size, as in [`Collection::payload_bytes`].
    pub bytes: u64,
    /// See [`Entry::revision`].
    pub revision: Revision,
    /// See [`Entry::expires_at_ms`].
    pub expires_at_ms: Option<u64>,
}

impl Summary {
    /// Summarizes a key's content. A string has no elements.
    pub fn of(entry: &Entry) -> Summary {
        let length = match &entry.value {
            Value::Bytes(_) => 0,
            Value::Collection(collection) => collection.len(),
            Value::Paged(paged) => paged.length,
        };
        Summary {
            kind: entry.value.kind(),
            length: length as u64,
            bytes: entry.value.payload_bytes() as u64,
            revision: entry.revision,
            expires_at_ms: entry.expires_at_ms,
        }
    }

    /// The type and the length as JSON, such as `{"type":"list","length":500000}`.
    pub fn to_json(&self) -> String {
        // The length of a stream would be its number of entries, which only its header has.
        let label = if self.kind == Kind::Stream { "elements" } else { "length" };
        format!(r#"{{"type":"{}","{label}":{}}}"#, self.kind.name(), self.length)
    }
}

impl PieceCommand {
    /// The command that reads everything at once. It replaces `ReadUpTo` and `Scan` on a value that needs no
    /// pieces, and always in an available keyspace.
    pub fn unpaged(&self) -> Command {
        match self {
            Self::ReadUpTo(_)
            | Self::Read(_)
            | Self::Image
            | Self::Peek
            | Self::Load(_)
            | Self::Inspect { .. } => Command::Key(KeyCommand::Read),
            Self::Scan { kind: Kind::Set, .. } => Command::Set(SetCommand::Members),
            Self::Scan { kind: Kind::SortedSet, .. } => {
                let range = MemberRange::Ranks(0, -1);
                Command::SortedSet(SortedSetCommand::Range { range, from: End::Front, skip: 0, limit: None })
            }
            Self::Scan { .. } => Command::Map(MapCommand::All),
        }
    }

    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::Read(Some(bookmark)) => bookmark.after.len() + bookmark.through.len(),
            Self::Load(pages) => size_of_val(pages.as_slice()),
            Self::ReadUpTo(_)
            | Self::Scan { .. }
            | Self::Read(None)
            | Self::Image
            | Self::Peek
            | Self::Inspect { .. } => 0,
        }
    }
}
