//! Merging and sweeping cells, each in one pass.
//!
//! Invariants I-40, and I-44: a cell that one side has seen but lacks was removed, and does not return from
//! the other side. A merge never resets a share, or its result would depend on the order of merges.

use super::codec::CellWriter;
use super::{Cell, CellDot, Cells, Content, Share};
use crate::hlc::Hlc;
use crate::state::KeyState;
use alloc::boxed::Box;
use core::cmp::Ordering;
use core::iter;

impl KeyState {
    /// Merges the other side's cells, once the watermarks are merged. Returns whether the cells changed.
    pub(in crate::state) fn merge_cells(&mut self, other: &KeyState) -> bool {
        if self.cells == other.cells {
            // Neither side has a cell below its own watermark.
            return false;
        }
        let none = Cells::default();
        let [mine, theirs] = [&self.cells, &other.cells].map(|cells| cells.as_deref().unwrap_or(&none));
        let merged = mine.merged(theirs, self.swept());
        let is_changed = merged != *mine;
        self.cells = Some(Box::new(merged));
        is_changed
    }

    /// Removes the cells below a watermark that a write has just raised. The write has seen the older shares,
    /// and so resets them: otherwise a concurrent increment would bring back their totals.
    pub(in crate::state) fn sweep_cells(&mut self) {
        let swept = self.swept();
        let Some(cells) = &mut self.cells else { return };
        let mut out = CellWriter::new(cells.seen.clone(), 0);
        out.extend(
            cells.iter().filter_map(|cell| if cell.is_live(swept) { Some(cell) } else { cell.removed() }),
        );
        let deadlines = cells.deadlines.iter().copied().filter(|deadline| deadline.dot.stamp >= swept);
        **cells = out.finish(deadlines.collect());
    }
}

impl Cells {
    fn merged(&self, other: &Cells, swept: Hlc) -> Cells {
        let mut seen = self.seen.clone();
        other.seen.dots().for_each(|dot| seen.insert(dot));
        let mut out = CellWriter::new(seen, self.elements.len().max(other.elements.len()));
        let order = |a: &Cell<'_>, b: &Cell<'_>| (a.element(), a.id()).cmp(&(b.element(), b.id()));
        let cells = align(self.iter(), other.iter(), order)
            .filter_map(|pair| self.survivor(other, pair, |cell| cell.dot, join));
        out.extend(cells.filter(|cell| matches!(cell.content, Content::Share(_)) || cell.is_live(swept)));
        let deadlines = align(self.deadlines.iter(), other.deadlines.iter(), |a, b| a.dot.cmp(&b.dot))
            .filter_map(|pair| self.survivor(other, pair, |deadline| deadline.dot, Ord::max));
        out.finish(deadlines.copied().filter(|deadline| deadline.dot.stamp >= swept).collect())
    }

    /// The rule of an observed-remove set: a cell on one side stays unless the other side has seen it.
    fn survivor<T>(
        &self,
        other: &Cells,
        pair: (Option<T>, Option<T>),
        dot: impl Fn(&T) -> CellDot,
        join: impl Fn(T, T) -> T,
    ) -> Option<T> {
        match pair {
            (Some(mine), Some(theirs)) => Some(join(mine, theirs)),
            (mine, None) => mine.filter(|cell| !other.seen.covers(dot(cell))),
            (None, theirs) => theirs.filter(|cell| !self.seen.covers(dot(cell))),
        }
    }
}

/// Combines both sides' copies of one cell. Entries are immutable, so they differ only if a writer ID was
/// used twice.
fn join<'a>(mine: Cell<'a>, theirs: Cell<'a>) -> Cell<'a> {
    let content = match (mine.content, theirs.content) {
        (Content::Share(a), Content::Share(b)) => {
            Content::Share(Share { added: a.added.max(b.added), reset: a.reset.max(b.reset) })
        }
        (a, b) => a.max(b),
    };
    Cell { content, ..mine }
}

/// Walks two sorted sequences together, and pairs their equal items.
fn align<T>(
    left: impl Iterator<Item = T>,
    right: impl Iterator<Item = T>,
    order: impl Fn(&T, &T) -> Ordering,
) -> impl Iterator<Item = (Option<T>, Option<T>)> {
    let mut left = left.peekable();
    let mut right = right.peekable();
    iter::from_fn(move || {
        let order = match (left.peek(), right.peek()) {
            (None, None) => return None,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(a), Some(b)) => order(a, b),
        };
        Some(match order {
            Ordering::Less => (left.next(), None),
            Ordering::Equal => (left.next(), right.next()),
            Ordering::Greater => (None, right.next()),
        })
    })
}
