//! What a copy or a client has seen of a key: a version vector over actors.
//!
//! Keeps: entries are sorted by actor, none is zero, none is ever truncated. So a key that is written over many restarts has a long
//! one: an entry for each life that wrote it.

use crate::encoding::{ByteReader, put_length, put_varint};
use crate::id::{Dot, DotAuthor, InstanceId, NodeId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Minimum size of an encoded entry: node ID, instance ID and counter.
pub(crate) const ENTRY_BYTES_MIN: usize = 16 + 8 + 1;

/// `context[a] = n` says that all dots (a, 1..=n) of this key are known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<(DotAuthor, u64)>")]
pub struct Context(Vec<(DotAuthor, u64)>);

/// Entries that are not sorted by actor, or have a zero counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a context's entries are sorted by actor and start at 1")]
pub struct BadContext;

impl TryFrom<Vec<(DotAuthor, u64)>> for Context {
    type Error = BadContext;

    fn try_from(entries: Vec<(DotAuthor, u64)>) -> Result<Context, BadContext> {
        let sorted = entries.iter().zip(entries.iter().skip(1)).all(|(a, b)| a.0 < b.0);
        if sorted && entries.iter().all(|(_, counter)| *counter > 0) {
            Ok(Context(entries))
        } else {
            Err(BadContext)
        }
    }
}

impl Context {
    /// The highest known counter of an actor; 0 if none.
    pub fn get(&self, actor: &DotAuthor) -> u64 {
        match self.0.binary_search_by(|(a, _)| a.cmp(actor)) {
            Ok(at) => self.0.get(at).map_or(0, |(_, counter)| *counter),
            Err(_) => 0,
        }
    }

    /// Whether a dot is known.
    pub fn contains(&self, dot: &Dot) -> bool {
        self.get(&dot.actor) >= dot.counter
    }

    /// Adds all dots of an actor up to `dot.counter`.
    pub fn insert(&mut self, dot: &Dot) {
        match self.0.binary_search_by(|(a, _)| a.cmp(&dot.actor)) {
            Ok(at) => {
                if let Some((_, counter)) = self.0.get_mut(at) {
                    *counter = (*counter).max(dot.counter);
                }
            }
            Err(at) if dot.counter > 0 => self.0.insert(at, (dot.actor, dot.counter)),
            Err(_) => {}
        }
    }

    /// Takes a dot out, and with it all later ones of its actor.
    pub(crate) fn forget_from(&mut self, dot: &Dot) {
        self.0.retain_mut(|(actor, counter)| {
            if *actor == dot.actor {
                *counter = (*counter).min(dot.counter.saturating_sub(1));
            }
            *counter > 0
        });
    }

    /// Adds all that `other` knows.
    pub fn merge(&mut self, other: &Context) {
        for (actor, counter) in &other.0 {
            self.insert(&Dot { actor: *actor, counter: *counter });
        }
    }

    /// Whether everything `other` knows is known here.
    pub fn covers(&self, other: &Context) -> bool {
        other.0.iter().all(|(actor, counter)| self.get(actor) >= *counter)
    }

    /// The entries, sorted by actor.
    pub fn entries(&self) -> &[(DotAuthor, u64)] {
        &self.0
    }

    /// How many actors.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether nothing is known.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the encoding that key states and tokens share: `count, (node 16, instance 8, counter)*`.
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        put_length(out, self.len());
        for (author, counter) in &self.0 {
            out.extend_from_slice(&author.node.0);
            out.extend_from_slice(&author.instance.0.to_le_bytes());
            put_varint(out, *counter);
        }
    }

    /// Decodes the output of [`Context::encode_into`].
    pub(crate) fn read(reader: &mut ByteReader<'_>) -> Option<Context> {
        let count = reader.count(ENTRY_BYTES_MIN)?;
        let mut entries = Vec::with_capacity(count);
        for _ in 0..count {
            let author = DotAuthor { node: NodeId(reader.array()?), instance: InstanceId(reader.u64()?) };
            entries.push((author, reader.canonical_varint()?));
        }
        Context::try_from(entries).ok()
    }
}
