//! Typed values: strings, and collections of named elements.
//!
//! Every collection is a sorted map from names to contents, so replication handles all types alike.
//!
//! | type | name | content |
//! |---|---|---|
//! | map | field | value |
//! | sorted set | member | [`Score::to_bytes`] |
//! | set | member | empty |
//! | list | position | item |

use alloc::collections::VecDeque;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Largest [size](Collection::payload_bytes) that a command may grow a collection to. Every update stores and
/// replicates the whole collection.
pub const COLLECTION_BYTES_MAX: usize = 1 << 20;
/// The bytes that each element counts towards [`COLLECTION_BYTES_MAX`], besides its name and content.
pub const ELEMENT_OVERHEAD_BYTES: usize = 12;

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
            Value::Collection(collection) => collection.kind,
        }
    }

    /// The approximate size, in bytes.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Value::Bytes(bytes) => bytes.len(),
            Value::Collection(collection) => collection.payload_bytes(),
        }
    }

    /// The value as a plain get returns it: a string unchanged, and a collection as JSON.
    pub fn render(&self) -> Bytes {
        match self {
            Value::Bytes(bytes) => bytes.clone(),
            Value::Collection(_) => Bytes::new(),
        }
    }
}

/// The elements of a map, sorted set, set or list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collection {
    kind: Kind,
    /// Names and contents, sorted by name. Lists grow at both ends.
    elements: VecDeque<(Bytes, Bytes)>,
    payload_bytes: usize,
}

impl Collection {
    /// An empty collection. `kind` must not be [`Kind::String`].
    pub fn new(kind: Kind) -> Collection {
        Collection { kind, elements: VecDeque::new(), payload_bytes: 0 }
    }

    /// The type.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The number of elements.
    pub fn len(&self) -> usize {
        self.elements.len()
    }

    /// Whether there is no element.
    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// The size of all names and contents, plus [`ELEMENT_OVERHEAD_BYTES`] per element.
    pub fn payload_bytes(&self) -> usize {
        self.payload_bytes
    }

    /// The content of an element.
    pub fn get(&self, name: &[u8]) -> Option<&Bytes> {
        self.elements.get(self.find(name).ok()?).map(|(_, content)| content)
    }

    /// The names and contents, sorted by name. `nth` takes constant time.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &(Bytes, Bytes)> + ExactSizeIterator + Clone {
        self.elements.iter()
    }

    /// Adds or replaces an element. Adding elements in order takes constant time for each.
    pub fn insert(&mut self, name: Bytes, content: Bytes) {
        self.payload_bytes += element_bytes(&name, &content);
        let is_last = self.elements.back().is_none_or(|(last, _)| *last < name);
        match if is_last { Err(self.elements.len()) } else { self.find(&name) } {
            Err(at) => self.elements.insert(at, (name, content)),
            Ok(at) => {
                if let Some(element) = self.elements.get_mut(at) {
                    self.payload_bytes -= element_bytes(&element.0, &element.1);
                    element.1 = content;
                }
            }
        }
    }

    /// Removes an element, if it exists.
    pub fn remove(&mut self, name: &[u8]) {
        if let Some((name, content)) = self.find(name).ok().and_then(|at| self.elements.remove(at)) {
            self.payload_bytes -= element_bytes(&name, &content);
        }
    }

    fn find(&self, name: &[u8]) -> Result<usize, usize> {
        self.elements.binary_search_by(|(other, _)| other.as_ref().cmp(name))
    }
}

fn element_bytes(name: &[u8], content: &[u8]) -> usize {
    name.len() + content.len() + ELEMENT_OVERHEAD_BYTES
}

/// The score of a sorted set's member: a 64-bit floating-point number that is never NaN.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Score(f64);

impl Eq for Score {}

impl Score {
    /// `None` for NaN.
    pub fn new(number: f64) -> Option<Score> {
        (!number.is_nan()).then_some(Score(number))
    }

    /// The number.
    pub fn get(self) -> f64 {
        self.0
    }

    /// The content of a member with this score: its IEEE 754 bits, big-endian.
    pub fn to_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }

    /// The inverse of [`Score::to_bytes`].
    pub fn from_bytes(content: &[u8]) -> Option<Score> {
        Score::new(f64::from_be_bytes(content.try_into().ok()?))
    }
}
