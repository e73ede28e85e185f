//! The elements of a paged collection, as one command reads them.
//!
//! Invariant (I-70): a command that exceeds its budget gets incomplete results, and is then rejected.

use crate::types::operation::collection::element_bytes;
use crate::types::operation::paged::{element_of, element_tuple};
use crate::types::operation::{COMMAND_BYTES_MAX, Collection, ELEMENT_OVERHEAD_BYTES, Paged, READ_BYTES_MAX};
use crate::types::pages::{BaseLayers, VisibleTuples};
use alloc::vec::Vec;
use bytes::Bytes;
use core::cell::Cell;
use core::ops::Range;

/// The elements have the indices from 0, in the order of their tuples. In a sorted set they then repeat, in
/// the order of their scores.
pub(super) struct PagedView<'a> {
    pub paged: &'a Paged,
    pub tuples: VisibleTuples<'a>,
    /// `None` once the budget is exceeded.
    bytes_left: Cell<Option<usize>>,
}

impl<'a> PagedView<'a> {
    pub fn new(paged: &'a Paged, base: &'a BaseLayers<'a>) -> PagedView<'a> {
        PagedView {
            paged,
            tuples: VisibleTuples::new(&paged.edits, base),
            bytes_left: Cell::new(Some(READ_BYTES_MAX)),
        }
    }

    pub fn is_over_budget(&self) -> bool {
        self.bytes_left.get().is_none()
    }

    pub fn get(&self, name: &[u8]) -> Option<Bytes> {
        self.tuples.get(&element_tuple(self.paged.kind, name))
    }

    /// The first of these elements, until they exceed about `bytes_max`. They do not count towards the
    /// budget.
    pub fn leading(&self, indices: Range<usize>, bytes_max: usize) -> Vec<(Bytes, Bytes)> {
        let tuples = self.tuples.read(indices, bytes_max);
        tuples.into_iter().map(|tuple| element_of(self.paged.kind, tuple)).collect()
    }

    pub fn at(&self, index: usize) -> Option<(Bytes, Bytes)> {
        self.leading(index..index + 1, 0).pop()
    }

    /// The elements with these indices.
    pub fn range(&self, indices: Range<usize>) -> Vec<(Bytes, Bytes)> {
        let Some(bytes_left) = self.afford(indices.len()) else { return Vec::new() };
        // No tuple is larger than its element, so a read that stops early has exceeded the budget.
        let elements = self.leading(indices, bytes_left);
        let bytes = elements.iter().map(|(name, content)| element_bytes(name, content)).sum();
        self.bytes_left.set(bytes_left.checked_sub(bytes));
        elements
    }

    /// The rest of the budget. Exceeds it if this many distinct elements cannot fit, without reading them.
    pub fn afford(&self, count: usize) -> Option<usize> {
        let is_whole = count == self.paged.length;
        let bytes_min = if is_whole { self.paged.payload_bytes } else { count * ELEMENT_OVERHEAD_BYTES };
        self.bytes_left.update(|left| left.filter(|left| *left >= bytes_min));
        self.bytes_left.get()
    }

    /// The number of elements of average size that fit the rest of the budget.
    pub fn affordable(&self) -> usize {
        let average_bytes = self.paged.payload_bytes / self.paged.length.max(1);
        self.bytes_left.get().unwrap_or(0) / (average_bytes + 1)
    }

    pub fn whole(&self) -> Collection {
        self.collect(self.range(0..self.paged.length))
    }

    /// The collection as a value. It has a lower limit, since its reader may expand it to JSON.
    pub fn copy(&self) -> Collection {
        self.bytes_left.update(|left| left.map(|left| left.min(COMMAND_BYTES_MAX)));
        self.whole()
    }

    /// A collection of some of the elements.
    pub fn collect(&self, mut elements: Vec<(Bytes, Bytes)>) -> Collection {
        elements.sort_unstable_by(|left, right| left.0.cmp(&right.0));
        Collection::from_valid(self.paged.kind, elements)
    }
}
