//! The types that a value can have.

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
    /// Entries in the order of their IDs, with consumer groups. Only linearizable keyspaces have streams.
    Stream,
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
            Kind::Stream => "stream",
        }
    }

    /// The inverse of [`Kind::name`].
    pub fn from_name(name: &str) -> Option<Kind> {
        [Kind::Map, Kind::SortedSet, Kind::Set, Kind::List, Kind::String, Kind::Stream]
            .into_iter()
            .find(|kind| kind.name() == name)
    }
}
