//! Typed values.

use super::Collection;
use super::kind::Kind;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A value with its type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// Arbitrary bytes.
    Bytes(Bytes),
    /// A map, sorted set, set or list. A key never holds an empty collection.
    Collection(Collection),
}

impl Value {
    /// The type.
    pub fn kind(&self) -> Kind {
        match self {
            Value::Bytes(_) => Kind::String,
            Value::Collection(collection) => collection.kind(),
        }
    }

    /// The approximate size, in bytes.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Value::Bytes(bytes) => bytes.len(),
            Value::Collection(collection) => collection.payload_bytes(),
        }
    }

    /// The value as a plain get returns it: a string unchanged, and a collection as
    /// [JSON](Collection::to_json).
    pub fn render(&self) -> Bytes {
        match self {
            Value::Bytes(bytes) => bytes.clone(),
            Value::Collection(collection) => collection.to_json().into(),
        }
    }
}
