//! The replicated state of counters, sketches, maps, sets, sorted sets and lists in available keyspaces.
//!
//! A key's cells form an observed-remove set (Bieniusa et al., "An optimized conflict-free replicated set",
//! 2012) with its own context. There are three kinds of cell:
//!
//! - an *entry* is the content of an element of a collection, or a whole sketch;
//! - a *share* is one writer's running total of the increments of an element;
//! - a *deadline* sets or removes the key's expiry time.
//!
//! Strings remain ordinary versions. A *sweep* raises the blind-write watermark, which drops all older
//! versions, entries and deadlines.
//!
//! Invariants I-40 (merging is commutative, associative and idempotent), I-42 and I-44 (an update stays until
//! it is removed, and never returns) and I-46 (a removed entry leaves nothing). They rely on each writer
//! having all its earlier writes of the key: see [`ExecutingReplica::writer`]. Deliberately absent: the
//! semantics of commands, which are in [`operation`](crate::types::operation); deltas; and the folding of
//! shares.

mod changes;
mod codec;
mod expiry;
mod inspect;
mod merge;
mod number;
mod purge;
mod update;
mod view;

pub(super) use codec::KIND;
pub use inspect::{CellBody, CellInfo};
pub use update::{BatchStamp, ExecutingReplica, Updated};
pub use view::ShownValue;

use super::KeyState;
use crate::hlc::Hlc;
use crate::types::operation::Kind;
use alloc::vec::Vec;
use bytes::Bytes;

/// The cells of a key. They stay, even if empty, until tombstone GC removes the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cells {
    seen: Seen,
    /// Sorted by dot. There are several only after concurrent writes.
    deadlines: Vec<Deadline>,
    /// The entries and shares, validated and still encoded. Every operation on them is one pass in order.
    elements: Bytes,
    /// Derived from `elements`.
    summary: Summary,
}

/// The context of the cells: the latest timestamp of each writer, sorted by writer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Seen(Vec<(u64, Hlc)>);

/// The command that created a cell. Later commands compare greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CellDot {
    stamp: Hlc,
    writer: u64,
}

/// A setting of the key's expiry time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Deadline {
    dot: CellDot,
    /// The timestamp of the first deadline that this one has replaced, directly or not; otherwise its own.
    /// The executor's clock stands in for a timestamp that was far ahead of it.
    since: Hlc,
    /// The Unix time in milliseconds; `None` if the key does not expire.
    at_ms: Option<u64>,
}

/// An entry or a share.
#[derive(Clone, Copy, Debug)]
struct Cell<'a> {
    kind: Kind,
    /// The element's name; empty for a string.
    name: &'a [u8],
    dot: CellDot,
    content: Content<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Content<'a> {
    Entry(&'a [u8]),
    Share(Share),
}

/// One writer's increments of one element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    /// Changed only by the share's writer.
    added: Total,
    /// The latest `added` that any writer has removed or overwritten; zero if there is none.
    reset: Total,
}

/// A running total, in the units of the `number` module. It wraps, so only differences are meaningful.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Total {
    stamp: Hlc,
    units: i128,
}

/// For each type, the latest timestamp of an entry or of an increment that is not reset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Summary([Option<Hlc>; KINDS.len()]);

/// The types in their order. A type's index is part of the encoding.
const KINDS: [Kind; 5] = [Kind::Map, Kind::SortedSet, Kind::Set, Kind::List, Kind::String];

impl Seen {
    fn find(&self, writer: u64) -> Result<usize, usize> {
        self.0.binary_search_by_key(&writer, |(known, _)| *known)
    }

    fn covers(&self, dot: CellDot) -> bool {
        self.find(dot.writer).ok().and_then(|at| self.0.get(at)).is_some_and(|(_, stamp)| dot.stamp <= *stamp)
    }

    fn insert(&mut self, dot: CellDot) {
        match self.find(dot.writer) {
            Ok(at) => {
                if let Some((_, stamp)) = self.0.get_mut(at) {
                    *stamp = dot.stamp.max(*stamp);
                }
            }
            Err(at) => self.0.insert(at, (dot.writer, dot.stamp)),
        }
    }

    fn dots(&self) -> impl Iterator<Item = CellDot> {
        self.0.iter().map(|&(writer, stamp)| CellDot { stamp, writer })
    }
}

impl<'a> Cell<'a> {
    /// The element that the cell belongs to.
    fn element(&self) -> (Kind, &'a [u8]) {
        (self.kind, self.name)
    }

    /// Identifies and orders the cells of one element.
    fn id(&self) -> (CellDot, bool) {
        (self.dot, matches!(self.content, Content::Share(_)))
    }

    /// The timestamp of an entry, or of a share's latest increment unless that is reset. The cell contributes
    /// to the value until a sweep passes this timestamp.
    fn written(&self) -> Option<Hlc> {
        match self.content {
            Content::Entry(_) => Some(self.dot.stamp),
            Content::Share(Share { added, reset }) => (reset.stamp < added.stamp).then_some(added.stamp),
        }
    }

    /// Whether the cell contributes to the value. A share that does not is *spent*.
    fn is_live(&self, swept: Hlc) -> bool {
        self.written() >= Some(swept)
    }

    /// What remains of the cell once it is removed: nothing of an entry. A share stays, since its writer may
    /// be adding to it concurrently.
    fn removed(self) -> Option<Cell<'a>> {
        match self.content {
            Content::Entry(_) => None,
            Content::Share(Share { added, .. }) => {
                Some(Cell { content: Content::Share(Share { added, reset: added }), ..self })
            }
        }
    }
}

impl Summary {
    fn add(&mut self, cell: &Cell<'_>) {
        if let Some(newest) = self.0.get_mut(cell.kind as usize) {
            *newest = cell.written().max(*newest);
        }
    }

    /// The types that have live cells, in order.
    fn kinds(self, swept: Hlc) -> impl Iterator<Item = Kind> {
        KINDS
            .into_iter()
            .zip(self.0)
            .filter_map(move |(kind, newest)| (newest >= Some(swept)).then_some(kind))
    }
}

impl Cells {
    /// The greatest timestamp of any cell, present or removed.
    pub(super) fn newest(&self) -> Hlc {
        self.seen.dots().map(|dot| dot.stamp).max().unwrap_or_default()
    }
}

impl KeyState {
    /// Whether the key has cells, or had any since tombstone GC last removed it. Such a state must not leave
    /// a replica before it is durable there (I-45).
    pub fn has_cells(&self) -> bool {
        self.cells.is_some()
    }

    /// [`KeyState::has_cells`] of an encoded state, from its first byte.
    pub fn encoded_has_cells(state: &[u8]) -> bool {
        state.first() == Some(&KIND)
    }

    /// The timestamp of the blind-write watermark; 0 if there is none.
    pub(crate) fn swept(&self) -> Hlc {
        self.watermark.map_or(Hlc::default(), |watermark| watermark.issued)
    }
}

#[cfg(test)]
mod tests;
