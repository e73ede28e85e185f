//! Reads tuples by their names, while hidden [twins](crate::types::pages::twins) leave them without ranks.
//!
//! Invariant (I-355): a read returns every visible tuple up to its last one, and ends early only after it has
//! found one, unless it may be empty. Hidden tuples count towards its size, since their pages are loaded too.

use super::{Cursor, NO_TUPLES, Span, VisibleTuples};
use crate::types::pages::name::PageRef;
use crate::types::pages::run::{TUPLE_OVERHEAD_BYTES, TupleRun};
use crate::types::pages::segments::SegmentedRun;
use alloc::borrow::ToOwned;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// Most bytes of pages that one pass requests in its search for a visible tuple.
const SEARCH_BYTES_MAX: usize = 8 << 20;
/// The size that such a search assumes for the leaves of a missing branch.
const BRANCH_LEAVES_BYTES: usize = 1 << 20;

/// The point at which a read ends early.
#[derive(Clone, Copy)]
pub(crate) struct ReadLimit {
    /// The number of visible tuples.
    pub count_max: usize,
    /// The size of the examined tuples.
    pub bytes_max: usize,
    /// Whether it ends there even if it has found no visible tuple.
    pub may_be_empty: bool,
}

/// A read in progress.
struct NamedReading<'a> {
    names: Range<&'a [u8]>,
    limit: ReadLimit,
    bytes: usize,
    /// The name of the last examined tuple.
    last: Vec<u8>,
    /// Whether it has lacked a page after only hidden tuples, and so has raised its limit.
    is_searching: bool,
    tuples: Vec<(Bytes, Bytes)>,
    /// Whether it has ended before the last of the names.
    is_cut: bool,
}

impl NamedReading<'_> {
    /// Counts a missing page. Each pass repeats the earlier ones, so a search for the first visible tuple
    /// requests as much again as it has examined.
    fn skip_missing(&mut self, reference: PageRef) {
        if !self.is_searching && self.tuples.is_empty() && self.bytes > self.limit.bytes_max {
            self.is_searching = true;
            self.limit.bytes_max = self.bytes + self.bytes.min(SEARCH_BYTES_MAX);
        }
        match reference.height {
            0 => self.bytes += reference.bytes as usize,
            1 if self.is_searching => self.bytes += BRANCH_LEAVES_BYTES,
            // The size of the tuples below a branch is unknown, so later pages may not be needed.
            _ => self.is_cut = true,
        }
    }
}

impl<'a> VisibleTuples<'a> {
    /// The first tuples with these names. If further ones may follow, also the last name that it examined.
    pub fn read_by_name(
        &self,
        names: Range<&[u8]>,
        limit: ReadLimit,
    ) -> (Vec<(Bytes, Bytes)>, Option<Bytes>) {
        let mut reading = NamedReading {
            names,
            limit,
            bytes: 0,
            last: Vec::new(),
            is_searching: false,
            tuples: Vec::new(),
            is_cut: false,
        };
        match self.base.tree {
            Some(root) => self.scan_page(root, Span::WHOLE, &mut reading),
            None => self.scan_leaf(&NO_TUPLES, Span::WHOLE, &mut reading),
        }
        (reading.tuples, reading.is_cut.then(|| reading.last.into()))
    }

    /// The greatest name before `name` in any layer, whether or not its tuple is visible.
    pub fn last_stored_before(&self, name: &[u8]) -> Option<Bytes> {
        let last_edit = |run: &SegmentedRun| Some(run.shared_tuple(run.rank(name).checked_sub(1)?).0);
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
        let ReadLimit { count_max, bytes_max, may_be_empty } = reading.limit;
        let has_result = may_be_empty || !reading.tuples.is_empty() || self.base.has_faults();
        let is_full = reading.tuples.len() >= count_max || reading.bytes > bytes_max;
        reading.is_cut |= has_result && is_full;
        reading.is_cut
    }

    fn scan_page(&self, reference: PageRef, span: Span<'a>, reading: &mut NamedReading<'_>) {
        let is_outside =
            span.from >= reading.names.end || span.to.is_some_and(|to| to <= reading.names.start);
        if is_outside || self.cut_if_full(reading) {
            return;
        }
        let Some(page) = self.base.page(reference) else { return reading.skip_missing(reference) };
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
        let mut cursors = self.runs(leaf).map(|run| Cursor { run, index: run.rank(first) });
        while let Some(name) = cursors.iter().filter_map(Cursor::name).min()
            && name < end
            && !self.cut_if_full(reading)
        {
            reading.bytes += TUPLE_OVERHEAD_BYTES + name.len();
            name.clone_into(&mut reading.last);
            if let Some((name, content)) = self.pass(&mut cursors, leaf, name) {
                reading.bytes += content.len();
                reading.tuples.push((name, content));
            }
        }
    }
}
