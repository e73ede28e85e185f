//! The changes that a command makes, and their effect on a value that is not replicated by merging.

use super::{Collection, Entry, Environment, Expiry, Kind, RemovedRange, Revision, Value};
use alloc::boxed::Box;
use bytes::Bytes;
use smallvec::SmallVec;

/// The edits of one command, in order. Empty if the key is unchanged. They name each element at most
/// once. Only those of a stream both write and remove elements.
pub type Edits = SmallVec<[Edit; 2]>;

/// One change of a key. An edit that creates the key also gives it the keyspace's TTL, except for `Replace`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Replaces the whole value and its expiry time.
    Replace {
        /// The new string; `None` deletes the key.
        string: Option<Bytes>,
        /// The expiry time, as Unix time in milliseconds.
        expires_at_ms: Option<u64>,
    },
    /// Writes an element of a collection, or a sketch. Concurrent sketches merge into their union.
    Put {
        /// The collection's type; a string for a sketch.
        kind: Kind,
        /// The element's name; empty for a sketch.
        name: Bytes,
        /// Its content.
        content: Bytes,
    },
    /// Removes an element of a collection, and the key with the last one.
    Remove {
        /// The collection's type.
        kind: Kind,
        /// The element's name.
        name: Bytes,
    },
    /// Writes the result of an increment. Concurrent increments add up where the numbers allow it.
    Count {
        /// A string, a map or a sorted set.
        kind: Kind,
        /// The element's name; empty for a string.
        name: Bytes,
        /// The new number: decimal text, or a score.
        content: Bytes,
    },
    /// Sets or removes the expiry time of an existing key.
    Expire(Option<u64>),
    /// Removes consecutive elements of a paged collection. No other edit of the command names one of them.
    RemoveRange(Box<RemovedRange>),
}

impl Edit {
    /// Applies the edits of one command to a plain value, which gets `revision`. A collection that is empty
    /// between two of them keeps its expiry time.
    pub fn perform_all(
        edits: impl IntoIterator<Item = Edit>,
        entry: &mut Option<Entry>,
        revision: Revision,
        environment: &Environment,
    ) {
        let default_expiry = environment.expiry_time(Expiry::KeyspaceDefault);
        let (mut value, mut expiry) = match entry.take() {
            Some(entry) => (Some(entry.value), entry.expires_at_ms),
            None => (None, default_expiry),
        };
        let mut changes = SmallVec::<[_; 2]>::new();
        for edit in edits {
            let (kind, change) = match edit {
                Edit::Replace { string, expires_at_ms } => {
                    expiry = if string.is_some() { expires_at_ms } else { default_expiry };
                    value = string.map(Value::Bytes);
                    changes.clear();
                    continue;
                }
                Edit::Put { kind: Kind::String, content, .. }
                | Edit::Count { kind: Kind::String, content, .. } => {
                    value = Some(Value::Bytes(content));
                    continue;
                }
                Edit::Expire(expires_at_ms) => {
                    expiry = expires_at_ms;
                    continue;
                }
                Edit::Put { kind, name, content } | Edit::Count { kind, name, content } => {
                    (kind, (name, Some(content)))
                }
                Edit::Remove { kind, name } => (kind, (name, None)),
                Edit::RemoveRange(_) => unreachable!("only a paged collection has range tombstones"),
            };
            if value.as_ref().map(Value::kind) != Some(kind) {
                value = Some(Value::Collection(Collection::new(kind)));
            }
            changes.push(change);
        }
        if let Some(Value::Collection(collection)) = &mut value {
            collection.change(&mut changes);
            if collection.is_empty() {
                return;
            }
        }
        *entry = value.map(|value| Entry { value, revision, expires_at_ms: expiry });
    }
}
