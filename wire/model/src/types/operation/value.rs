//! Typed values.

use super::kind::Kind;
use super::paged::Paged;
use super::{COMMAND_BYTES_MAX, Collection};
use alloc::boxed::Box;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A value with its type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// Arbitrary bytes.
    Bytes(Bytes),
    /// A map, sorted set, set, list or stream. A key never holds an empty collection.
    Collection(Collection),
    /// A large collection in a register. It is never part of a command or a reply.
    #[serde(skip)]
    Paged(Box<Paged>),
}

impl Value {
    /// The type.
    pub fn kind(&self) -> Kind {
        match self {
            Value::Bytes(_) => Kind::String,
            Value::Collection(collection) => collection.kind(),
            Value::Paged(paged) => paged.kind,
        }
    }

    /// The approximate size, in bytes.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Value::Bytes(bytes) => bytes.len(),
            Value::Collection(collection) => collection.payload_bytes(),
            Value::Paged(paged) => paged.payload_bytes,
        }
    }

    /// Whether the value needs its register and pages to be read.
    pub fn is_paged(&self) -> bool {
        matches!(self, Value::Paged(_))
    }

    /// Whether the value is a collection that a linearizable keyspace returns only in parts. It may not be
    /// paged yet: in a transaction's draft, or during the flush of a value that it has replaced.
    pub fn is_too_large_to_copy(&self) -> bool {
        self.kind() != Kind::String && self.payload_bytes() > COMMAND_BYTES_MAX
    }

    /// The approximate size without the layers below a paged value.
    pub(crate) fn stored_bytes(&self) -> usize {
        if let Value::Paged(paged) = self { paged.edits.bytes() } else { self.payload_bytes() }
    }

    /// About the size of the value as a replica's draft, where each member of a sorted set takes two edits.
    pub fn draft_bytes(&self) -> usize {
        let is_unpaged_sorted_set = self.kind() == Kind::SortedSet && !self.is_paged();
        self.stored_bytes() * if is_unpaged_sorted_set { 2 } else { 1 }
    }

    /// The value as a plain get returns it: a string unchanged, and a collection as
    /// [JSON](Collection::to_json).
    pub fn render(&self) -> Bytes {
        match self {
            Value::Bytes(bytes) => bytes.clone(),
            Value::Collection(collection) => collection.to_json().into(),
            Value::Paged(_) => unreachable!("a paged value is read through a command"),
        }
    }
}
