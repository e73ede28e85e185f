//! Typed values.

use super::Collection;
use super::kind::Kind;
use super::paged::Paged;
use alloc::boxed::Box;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A value with its type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// Arbitrary bytes.
    Bytes(Bytes),
    /// A map, sorted set, set or list. A key never holds an empty collection.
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

    /// The approximate size without the layers below a paged value.
    pub(crate) fn stored_bytes(&self) -> usize {
        if let Value::Paged(paged) = self { paged.edits.bytes() } else { self.payload_bytes() }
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
