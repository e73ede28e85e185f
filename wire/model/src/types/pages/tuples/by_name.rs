//! Reads tuples by their names, while hidden [twins](crate::types::pages::twins) leave them without ranks.
//!
//! Invariant (I-355): a read returns every visible tuple up to its last one, and ends early only after it has
//! found one. Hidden tuples count towards its size, since their pages are loaded too.

use super::{Cursor, NO_TUPLES, Span, VisibleTuples};
use crate::types::pages::name::PageRef;
use crate::types::pages::run::{TUPLE_OVERHEAD_BYTES, TupleRun};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// A read in progress.
struct NamedReading<'a> {
    names: Range<&'a [u8]>,
    count_max: usize,
    bytes_max: usize,
    bytes: usize,
    tuples: Vec<(Bytes, Bytes)>,
    /// Whether it has ended before the last of the names.
    is_cut: bool,
}

impl<'a> VisibleTuples<'a> {
    /// The first tuples with these names, up to `count_max`, and until the examined ones exceed `bytes_max`.
    /// Also returns whether further ones may follow.
    pub fn read_by_name(
        &self,
        names: Range<&[u8]>,
        count_max: usize,
        bytes_max: usize,
    ) -> (Vec<(Bytes, Bytes)>, bool) {
        let mut reading =
            NamedReading { names, count_max, bytes_max, bytes: 0, tuples: Vec::new(), is_cut: false };
        match self.base.tree {
            Some(root) => self.scan_page(root, Span::WHOLE, &mut reading),
            None => self.scan_leaf(&NO_TUPLES, Span::WHOLE, &mut reading),
        }
        (reading.tuples, reading.is_cut)
    }

    /// The greatest name before `name` in any layer, whether or not its tuple is visible.
    pub fn last_stored_before(&self, name: &[u8]) -> Option<Bytes> {
        let last_edit = |run: &TupleRun| Some(run.shared_tuple(run.rank(name).checked_sub(1)?).0);
        let in_tree = self.rank_in_tree(name).checked_sub(1).and_then(|rank| self.name_in_tree(rank));
        self.layers.iter().filter_map(|layer| last_edit(&layer.tuples)).chain(in_tree).max()
    }

    fn name_in_tree(&self, mut rank: usize) -> Option<Bytes> {
        let mut page = self.base.page(self.base.tree?)?;
        while let Some(child) = page.children().iter().rfind(|child| child.tuples_before <= rank) {
            rank -= child.tuples_before;
            page = self.base.page(child.page)?;
        }
        Some(page.tuples().shared_tuple(rank).0)
    }

    /// Ends the read if it has enough.
    fn cut_if_full(&self, reading: &mut NamedReading<'_>) -> bool {
        let has_result = !reading.tuples.is_empty() || self.base.has_faults();
        let is_full = reading.tuples.len() >= reading.count_max || reading.bytes > reading.bytes_max;
        reading.is_cut |= has_result && is_full;
        reading.is_cut
    }

    fn scan_page(&self, reference: PageRef, span: Span<'a>, reading: &mut NamedReading<'_>) {
        let is_outside =
            span.from >= reading.names.end || span.to.is_some_and(|to| to <= reading.names.start);
        if is_outside || self.cut_if_full(reading) {
            return;
        }
        let Some(page) = self.base.page(reference) else {
            // The size of the tuples below a branch is unknown, so later pages may not be needed.
            reading.is_cut = reference.height > 0;
            reading.bytes += reference.bytes as usize;
            return;
        };
        if reference.height == 0 {
            return self.scan_leaf(page.tuples(), span, reading);
        }
        page.children()
            .iter()
            .for_each(|child| self.scan_page(child.page, span.of_child(page, child), reading));
    }

    fn scan_leaf(&self, leaf: &TupleRun, span: Span<'_>, reading: &mut NamedReading<'_>) {
        let first = span.from.max(reading.names.start);
        let end = span.to.map_or(reading.names.end, |to| to.min(reading.names.end));
        let [edits, frozen] = self.layers;
        let mut cursors =
            [&edits.tuples, &frozen.tuples, leaf].map(|run| Cursor { run, index: run.rank(first) });
        while let Some(name) = cursors.iter().filter_map(Cursor::name).min()
            && name < end
            && !self.cut_if_full(reading)
        {
            reading.bytes += TUPLE_OVERHEAD_BYTES + name.len();
            if let Some((name, content)) = self.pass(&mut cursors, name) {
                reading.bytes += content.len();
                reading.tuples.push((name, content));
            }
        }
    }
}
