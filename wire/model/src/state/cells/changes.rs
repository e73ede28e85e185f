//! The edits of a batch, collected per element and then written to the cells in one pass.
//!
//! Invariants: an edit removes exactly the cells that its command has seen (I-42), and a writer changes
//! `added` only in its own shares. Only their writer drops spent shares, since no other knows that they will
//! not grow again (I-44).

use super::codec::CellWriter;
use super::view::ElementSum;
use super::{Cell, CellDot, Cells, Content, Deadline, Share, Total};
use crate::hlc::Hlc;
use crate::types::operation::Kind;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use core::iter;

/// Edits that are not yet in the cells.
#[derive(Debug, Default)]
pub(super) struct CellChanges {
    elements: BTreeMap<(Kind, Bytes), Change>,
    /// Whether the existing deadlines go.
    drops_deadlines: bool,
    deadline: Option<Deadline>,
}

/// The net effect of the edits of one element, in the order of the fields.
#[derive(Debug, Default)]
struct Change {
    /// Whether the existing cells are removed.
    removes: bool,
    entry: Option<(Hlc, Bytes)>,
    /// The number that the element must add up to.
    sum: Option<Total>,
}

/// The surroundings in which changes are written.
#[derive(Clone, Copy, Debug)]
pub(super) struct CellEnvironment<'a> {
    /// The writer, and its latest timestamp.
    pub dot: CellDot,
    pub swept: Hlc,
    /// The key's newest string, to which a counter's shares add.
    pub string: Option<&'a [u8]>,
}

impl CellChanges {
    /// Whether a key without cells needs none for these changes.
    pub fn adds_no_cell(&self) -> bool {
        self.elements.is_empty() && self.deadline.is_none()
    }

    /// Removes an element's cells, and writes a new entry if there is one.
    pub fn overwrite(&mut self, kind: Kind, name: Bytes, entry: Option<(Hlc, Bytes)>) {
        self.elements.insert((kind, name), Change { removes: true, entry, sum: None });
    }

    /// Adds the difference between `sum` and an element's current number to the writer's share.
    pub fn count(&mut self, kind: Kind, name: Bytes, sum: Total) {
        self.elements.entry((kind, name)).or_default().sum = Some(sum);
    }

    pub fn drop_deadlines(&mut self) {
        self.drops_deadlines = true;
        self.deadline = None;
    }

    /// Replaces all deadlines. The new one inherits their earliest `since`, so that any older setting that
    /// they kept from firing still does not fire.
    pub fn expire(&mut self, cells: Option<&Cells>, new: Deadline) {
        let existing = cells.into_iter().flat_map(|cells| self.kept_deadlines(cells));
        let since = existing.chain(&self.deadline).map(|deadline| deadline.since).fold(new.since, Hlc::min);
        self.drops_deadlines = true;
        self.deadline = Some(Deadline { since, ..new });
    }

    fn kept_deadlines<'a>(&self, cells: &'a Cells) -> &'a [Deadline] {
        if self.drops_deadlines { &[] } else { cells.deadlines.as_slice() }
    }

    /// The cells after these changes.
    pub fn write(&self, cells: &Cells, target: CellEnvironment<'_>) -> Cells {
        let mut seen = cells.seen.clone();
        seen.insert(target.dot);
        // Ages grow with the writer's timestamp, and with them their encodings.
        let mut out = CellWriter::new(seen, cells.elements.len() * 9 / 8 + 64 * self.elements.len());
        let mut existing = cells.iter().filter_map(|cell| target.tidy(cell)).peekable();
        let mut own = Vec::new();
        for ((kind, name), change) in &self.elements {
            let element = (*kind, name.as_ref());
            out.extend(iter::from_fn(|| existing.next_if(|cell| cell.element() < element)));
            own.extend(iter::from_fn(|| existing.next_if(|cell| cell.element() == element)));
            change.apply(&mut own, *kind, name, target);
            out.extend(own.drain(..));
        }
        out.extend(existing);
        out.finish(self.kept_deadlines(cells).iter().chain(&self.deadline).copied().collect())
    }
}

impl CellEnvironment<'_> {
    /// Drops the writer's own spent shares, and resets those of other writers that a sweep has passed.
    fn tidy<'a>(&self, cell: Cell<'a>) -> Option<Cell<'a>> {
        if cell.is_live(self.swept) { Some(cell) } else { self.remove(cell) }
    }

    fn remove<'a>(&self, cell: Cell<'a>) -> Option<Cell<'a>> {
        cell.removed().filter(|share| share.dot.writer != self.dot.writer)
    }
}

impl Change {
    /// Applies the change to the cells of one element. New cells are later than all others.
    fn apply<'a>(
        &'a self,
        cells: &mut Vec<Cell<'a>>,
        kind: Kind,
        name: &'a [u8],
        target: CellEnvironment<'_>,
    ) {
        let writer = target.dot.writer;
        let cell = |stamp, content| Cell { kind, name, dot: CellDot { stamp, writer }, content };
        if self.removes {
            cells.retain_mut(|cell| target.remove(*cell).map(|reset| *cell = reset).is_some());
        }
        cells.extend(self.entry.as_ref().map(|(stamp, content)| cell(*stamp, Content::Entry(content))));
        let Some(Total { stamp, units: sum }) = self.sum else { return };
        let mut element = ElementSum::new(if kind == Kind::String { target.string } else { None });
        cells.iter().filter(|cell| cell.is_live(target.swept)).for_each(|cell| element.add(cell));
        let units = sum.wrapping_sub(element.number(kind).unwrap_or_default());
        let own_share = cells.iter_mut().find_map(|cell| match &mut cell.content {
            Content::Share(share) if cell.dot.writer == writer => Some(share),
            Content::Share(_) | Content::Entry(_) => None,
        });
        if let Some(share) = own_share {
            share.added = Total { stamp, units: share.added.units.wrapping_add(units) };
        } else {
            let share = Share { added: Total { stamp, units }, reset: Total::default() };
            cells.push(cell(stamp, Content::Share(share)));
        }
    }
}
