//! Typed values.

use super::Collection;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The type of a value. If several types were created concurrently, commands see the first in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// Fields with values; a hash in Redis.
    Map,
    /// Distinct members, ordered by score.
    SortedSet,
    /// Distinct members.
    Set,
    /// A sequence of items.
    List,
    /// Arbitrary bytes. A counter is a string that holds a decimal number.
    String,
}

impl Kind {
    /// The type's name in JSON documents.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Map => "map",
            Kind::SortedSet => "sorted_set",
            Kind::Set => "set",
            Kind::List => "list",
            Kind::String => "string",
        }
    }

    /// The inverse of [`Kind::name`].
    pub fn from_name(name: &str) -> Option<Kind> {
        [Kind::Map, Kind::SortedSet, Kind::Set, Kind::List, Kind::String]
            .into_iter()
            .find(|kind| kind.name() == name)
    }
}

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
