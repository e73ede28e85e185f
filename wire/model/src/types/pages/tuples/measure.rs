//! Measures consecutive tuples before their removal, so that their collection keeps its exact size.
//!
//! Invariant (I-351): a trim of a list or a stream loads a page only at an end of its range, under an edit,
//! or if the parent lacks its size. A reference gives the size of a leaf, and the branches without sizes
//! cover at most 1 GiB.

use super::{NO_TUPLES, Reading, Span, VisibleTuples};
use crate::types::pages::name::PageRef;
use crate::types::pages::run::TupleRun;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// A measurement in progress.
struct Measurement {
    wanted: Range<usize>,
    /// Whether it loads all leaves, since their references give exact sizes only for short names.
    reads_leaves: bool,
    bytes: usize,
    bytes_max: usize,
}

impl<'a> VisibleTuples<'a> {
    /// The size of the names and contents of the tuples with these indices, whose names are short.
    pub fn data_bytes(&self, wanted: Range<usize>) -> usize {
        self.measure(Measurement { wanted, reads_leaves: false, bytes: 0, bytes_max: usize::MAX })
    }

    /// Like [`VisibleTuples::data_bytes`], for any names. It loads all leaves, until it exceeds `bytes_max`.
    pub fn data_bytes_up_to(&self, wanted: Range<usize>, bytes_max: usize) -> usize {
        self.measure(Measurement { wanted, reads_leaves: true, bytes: 0, bytes_max })
    }

    /// Whether the pages that lookups of these tuples need fit `bytes_max`. It loads only their branches.
    pub fn lookups_fit(&self, names: &[Bytes], bytes_max: usize) -> bool {
        let is_edited = |name: &[u8]| self.layers.iter().any(|layer| layer.tuples.find(name).is_some());
        let mut counted = BTreeSet::new();
        let mut bytes = 0;
        for name in names.iter().filter(|name| !is_edited(name)) {
            let mut next = self.base.tree;
            while let Some(reference) = next {
                if counted.insert(reference.id) {
                    bytes += reference.bytes as usize;
                }
                if bytes > bytes_max {
                    return false;
                }
                let branch = if reference.height > 0 { self.base.page(reference) } else { None };
                next = branch.and_then(|branch| branch.child_for(name)).map(|child| child.page);
            }
        }
        true
    }

    fn measure(&self, mut measurement: Measurement) -> usize {
        match self.base.tree {
            Some(root) => self.measure_page(root, None, Span::WHOLE, &mut measurement),
            None => self.measure_leaf(&NO_TUPLES, Span::WHOLE, &mut measurement),
        }
        measurement.bytes
    }

    fn measure_page(
        &self,
        reference: PageRef,
        known_bytes: Option<usize>,
        span: Span<'a>,
        measurement: &mut Measurement,
    ) {
        let count = self.overlap(span, reference.tuples as usize, &measurement.wanted).len();
        if count == 0 || measurement.bytes > measurement.bytes_max {
            return;
        }
        let is_edited = || self.layers.iter().any(|layer| layer.has_edit_within(span.from, span.to));
        let is_whole = count == reference.tuples as usize && !is_edited();
        if let Some(bytes) = known_bytes.filter(|_| is_whole && !measurement.reads_leaves) {
            return measurement.add(bytes);
        }
        let Some(page) = self.base.page(reference) else {
            // The result is invalid now. This only limits the pages that are requested.
            return measurement.add(reference.bytes as usize);
        };
        match reference.height {
            0 if is_whole => measurement.add(page.tuples().data_bytes()),
            0 => self.measure_leaf(page.tuples(), span, measurement),
            _ => {
                for child in self.children_within(page, span, measurement.wanted.clone()) {
                    let span = span.of_child(page, child);
                    self.measure_page(child.page, page.data_bytes_of(child), span, measurement);
                }
            }
        }
    }

    fn measure_leaf(&self, leaf: &TupleRun, span: Span<'_>, measurement: &mut Measurement) {
        let wanted = measurement.wanted.clone();
        let mut reading = Reading { wanted, bytes_left: Some(usize::MAX), tuples: Vec::new() };
        self.read_leaf(leaf, span, &mut reading);
        measurement.add(reading.tuples.iter().map(|(name, content)| name.len() + content.len()).sum());
    }
}

impl Measurement {
    fn add(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }
}
