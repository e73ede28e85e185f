//! The causal context of a key: a version vector with one counter per dot author.
//!
//! An *author* is one instance of a replica actor, which has one counter for all its keys. The dots of one
//! key therefore have gaps. The highest still stands for all earlier ones, since an author mints on a state
//! that has seen all its earlier versions of the key. A replica actor becomes a new author when it restarts,
//! loses data, or drops a partition in which it has minted.
//!
//! A *timed* counter is also an upper bound on the timestamps of the writes that it covers, which lets a
//! state [prune](crate::KeyState::prune_context) its context. The counters of an author are all timed, or
//! none is. Those of release 0.6.0 and earlier count from 1, and say nothing about time.
//!
//! Invariant: entries are sorted by author, and no counter is zero.

use crate::encoding::{ByteReader, put_length, put_varint};
use crate::hlc::Hlc;
use crate::id::{Dot, DotAuthor, InstanceId, NodeId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Minimum size of an encoded entry: node ID, instance ID and counter.
pub(crate) const ENTRY_BYTES_MIN: usize = 16 + 8 + 1;

/// The lowest timed counter, from which a new author counts. As a timestamp it lies in 1970, and an author
/// that counts from 1 never reaches it.
pub const TIMED_COUNTER_MIN: u64 = 1 << 50;

/// The counter that follows an author's `last` one, for a write with the timestamp `issued`.
#[inline]
pub fn next_counter(last: u64, issued: Hlc) -> u64 {
    let next = last.saturating_add(1);
    if last >= TIMED_COUNTER_MIN { next.max(issued.0) } else { next }
}

/// Whether a counter proves that all writes which it covers have timestamps before `time`.
#[inline]
pub fn is_counter_before(counter: u64, time: Hlc) -> bool {
    (TIMED_COUNTER_MIN..time.0).contains(&counter)
}

/// A version vector: `context[a] = n` covers the dots `(a, 1..=n)` of this key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<(DotAuthor, u64)>")]
pub struct Context(Vec<(DotAuthor, u64)>);

/// The entries of a context are not strictly sorted by author, or a counter is zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("context entries must be sorted by author and have non-zero counters")]
pub struct BadContext;

impl TryFrom<Vec<(DotAuthor, u64)>> for Context {
    type Error = BadContext;

    fn try_from(entries: Vec<(DotAuthor, u64)>) -> Result<Context, BadContext> {
        let sorted = entries.is_sorted_by(|a, b| a.0 < b.0);
        if sorted && entries.iter().all(|(_, counter)| *counter > 0) {
            Ok(Context(entries))
        } else {
            Err(BadContext)
        }
    }
}

impl Context {
    /// The highest counter of an author, or 0 if the author has no entry.
    pub fn get(&self, actor: &DotAuthor) -> u64 {
        let at = self.0.binary_search_by(|(a, _)| a.cmp(actor)).ok();
        at.and_then(|at| self.0.get(at)).map_or(0, |(_, counter)| *counter)
    }

    /// Whether the context covers a dot.
    pub fn contains(&self, dot: &Dot) -> bool {
        self.get(&dot.actor) >= dot.counter
    }

    /// Adds a dot, and with it all earlier dots of its author.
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

    /// Removes a dot, and with it all later dots of its author.
    pub(crate) fn remove_from(&mut self, dot: &Dot) {
        self.0.retain_mut(|(actor, counter)| {
            if *actor == dot.actor {
                *counter = (*counter).min(dot.counter.saturating_sub(1));
            }
            *counter > 0
        });
    }

    /// Keeps the entries for which `keep` holds. It gets each as the last dot that it covers.
    #[inline]
    pub(crate) fn retain(&mut self, keep: impl Fn(&Dot) -> bool) {
        self.0.retain(|(actor, counter)| keep(&Dot { actor: *actor, counter: *counter }));
    }

    /// Takes the pointwise maximum of both contexts.
    pub fn merge(&mut self, other: &Context) {
        for (actor, counter) in &other.0 {
            self.insert(&Dot { actor: *actor, counter: *counter });
        }
    }

    /// Whether this context contains every dot that `other` contains.
    pub fn covers(&self, other: &Context) -> bool {
        other.0.iter().all(|(actor, counter)| self.get(actor) >= *counter)
    }

    /// The entries, sorted by author.
    pub fn entries(&self) -> &[(DotAuthor, u64)] {
        &self.0
    }

    /// The number of authors.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the context has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the encoding that key states and tokens share: `count, (node 16, instance 8, counter)*`.
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        put_length(out, self.len());
        for (author, counter) in &self.0 {
            out.extend_from_slice(&author.node.0);
            out.extend_from_slice(&author.life.0.to_le_bytes());
            put_varint(out, *counter);
        }
    }

    /// Decodes the output of [`Context::encode_into`].
    pub(crate) fn read(reader: &mut ByteReader<'_>) -> Option<Context> {
        let count = reader.count(ENTRY_BYTES_MIN)?;
        let mut entries = Vec::with_capacity(count);
        for _ in 0..count {
            entries.push(read_entry(reader)?);
        }
        Context::try_from(entries).ok()
    }
}

/// Decodes one entry of a context.
#[inline(always)]
pub(crate) fn read_entry(reader: &mut ByteReader<'_>) -> Option<(DotAuthor, u64)> {
    let author = DotAuthor { node: NodeId(reader.array()?), life: InstanceId(reader.u64()?) };
    Some((author, reader.canonical_varint()?))
}
