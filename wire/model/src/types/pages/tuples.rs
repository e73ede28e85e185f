//! Reads the tuples of a collection: its edits, over its frozen edits, over its tree.
//!
//! A read that lacks a page records a *fault*, and continues with an arbitrary result, so that one pass finds
//! the missing pages of a whole batch. Invariant (I-70): the caller discards all results after a fault.

mod by_content;
mod by_name;
mod measure;

pub(crate) use by_name::ReadLimit;

use super::PageExtensions;
use super::layer::Layer;
use super::loaded::Pages;
use super::name::PageRef;
use super::page::{Child, Page};
use super::run::{TUPLE_OVERHEAD_BYTES, TupleRun};
use super::segments::SegmentedRun;
use super::tombstones::RangeTombstone;
use super::twins::SCORES_START;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;
use core::cell::RefCell;
use core::ops::Range;

/// Most faults that one pass reports.
const FAULTS_MAX: usize = 4096;

static NO_TUPLES: TupleRun = TupleRun::new();
static NO_EDITS: Layer = Layer::new();

/// The layers below a paged value, and the faults of the reads from them.
#[derive(Debug)]
pub struct BaseLayers<'a> {
    tree: Option<PageRef>,
    frozen: &'a Layer,
    pages: &'a Pages,
    faults: RefCell<BTreeSet<PageRef>>,
    /// The newer forms that a write may leave.
    pub(crate) extensions: Option<PageExtensions>,
    /// The size by which a write may exceed the usual limit on a layer of edits.
    pub(crate) extra_edits_bytes: usize,
}

impl<'a> BaseLayers<'a> {
    pub(crate) fn new(tree: Option<PageRef>, frozen: Option<&'a Layer>, pages: &'a Pages) -> BaseLayers<'a> {
        BaseLayers {
            tree,
            frozen: frozen.unwrap_or(&NO_EDITS),
            pages,
            faults: RefCell::default(),
            extensions: None,
            extra_edits_bytes: 0,
        }
    }

    /// The pages that were missing. Unless there is none, every result is invalid.
    pub fn into_faults(self) -> BTreeSet<PageRef> {
        self.faults.into_inner()
    }

    /// The root of the tree, and the frozen edits.
    pub(crate) fn layers(&self) -> (Option<PageRef>, &'a Layer) {
        (self.tree, self.frozen)
    }

    pub(crate) fn has_faults(&self) -> bool {
        !self.faults.borrow().is_empty()
    }

    /// The size of the pages that were missing.
    pub(crate) fn missing_bytes(&self) -> usize {
        self.faults.borrow().iter().map(|page| page.bytes as usize).sum()
    }

    fn page(&self, reference: PageRef) -> Option<&'a Page> {
        let page = self.pages.get(&reference.id);
        if page.is_none() && self.faults.borrow().len() < FAULTS_MAX {
            self.faults.borrow_mut().insert(reference);
        }
        page
    }

    /// The leaf whose range includes a name, and the number of the tree's tuples before it.
    fn leaf_for(&self, name: &[u8]) -> Option<(&'a TupleRun, usize)> {
        let mut page = self.page(self.tree?)?;
        let mut tuples_before = 0;
        while let Some(child) = page.child_for(name) {
            tuples_before += child.tuples_before;
            page = self.page(child.page)?;
        }
        Some((page.tuples(), tuples_before))
    }
}

/// The visible tuples, in the order of their names.
pub(crate) struct VisibleTuples<'a> {
    base: &'a BaseLayers<'a>,
    /// The upper layer first.
    layers: [&'a Layer; 2],
}

/// The part of the tuples that belongs to one page.
#[derive(Clone, Copy)]
struct Span<'a> {
    /// The least name.
    from: &'a [u8],
    /// The least name of the next page.
    to: Option<&'a [u8]>,
    /// The number of the tree's tuples in earlier pages.
    tuples_before: usize,
}

impl<'a> Span<'a> {
    const WHOLE: Span<'static> = Span { from: &[], to: None, tuples_before: 0 };

    /// The part of a branch's span that belongs to a child.
    fn of_child(self, branch: &'a Page, child: &Child) -> Span<'a> {
        Span {
            from: if child.index == 0 { self.from } else { branch.tuples().tuple(child.index).0 },
            to: branch.tuples().name(child.index + 1).or(self.to),
            tuples_before: self.tuples_before + child.tuples_before,
        }
    }
}

/// A read of consecutive tuples in progress.
struct Reading {
    wanted: Range<usize>,
    /// `None` once the limit is exceeded.
    bytes_left: Option<usize>,
    tuples: Vec<(Bytes, Bytes)>,
}

type LeafVisitor<'a> = dyn FnMut(&TupleRun, Span<'_>, &mut Reading) + 'a;

impl Reading {
    fn spend(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.and_then(|left| left.checked_sub(bytes));
    }
}

impl<'a> VisibleTuples<'a> {
    pub fn new(edits: &'a Layer, base: &'a BaseLayers<'a>) -> VisibleTuples<'a> {
        VisibleTuples { base, layers: [edits, base.frozen] }
    }

    pub fn base(&self) -> &'a BaseLayers<'a> {
        self.base
    }

    /// The content of a tuple.
    pub fn get(&self, name: &[u8]) -> Option<Bytes> {
        let unless_hidden = |(_, content): (Bytes, Bytes), depth| {
            let is_hidden =
                self.layers.iter().take(depth).any(|above| above.tombstones.hides(name, &content));
            (!is_hidden).then_some(content)
        };
        for (depth, layer) in self.layers.iter().enumerate() {
            if let Some(index) = layer.tuples.find(name) {
                return unless_hidden(layer.written(index)?, depth);
            }
            if layer.tombstones.covers(name) {
                return None;
            }
        }
        let (leaf, _) = self.base.leaf_for(name)?;
        unless_hidden(leaf.shared_tuple(leaf.find(name)?), self.layers.len())
    }

    /// Whether a tombstone hides [twins](super::twins). The tuples by hash then have no ranks, and can only
    /// be [read by name](VisibleTuples::read_by_name).
    pub fn has_hidden_twins(&self) -> bool {
        self.layers.iter().any(|layer| layer.tombstones.count_twins() > 0)
    }

    /// The number of tuples before a name.
    pub fn rank(&self, name: &[u8]) -> usize {
        self.edited_rank(name, self.rank_in_tree(name))
    }

    /// The tombstone with which the upper layer hides these names.
    pub fn tombstone(&self, names: Range<Bytes>, hides_twins: bool) -> RangeTombstone {
        let below = VisibleTuples::new(&NO_EDITS, self.base);
        RangeTombstone { ranks: below.rank(&names.start)..below.rank(&names.end), names, hides_twins }
    }

    /// The tuples with these indices. It stops after the tuple with which their encoded size exceeds
    /// `bytes_max`.
    pub fn read(&self, wanted: Range<usize>, bytes_max: usize) -> Vec<(Bytes, Bytes)> {
        let mut reading = Reading { wanted, bytes_left: Some(bytes_max), tuples: Vec::new() };
        self.visit_leaves(&mut reading, &mut |leaf, span, reading| self.read_leaf(leaf, span, reading));
        reading.tuples
    }

    /// Visits the leaves with wanted tuples in order, until the limit of the read is exceeded.
    fn visit_leaves(&self, reading: &mut Reading, visit: &mut LeafVisitor<'_>) {
        match self.base.tree {
            Some(root) => self.visit_page(root, Span::WHOLE, reading, visit),
            None => visit(&NO_TUPLES, Span::WHOLE, reading),
        }
    }

    fn rank_in_tree(&self, name: &[u8]) -> usize {
        self.base.leaf_for(name).map_or(0, |(leaf, tuples_before)| tuples_before + leaf.rank(name))
    }

    /// The rank of a name, given its rank in the tree.
    fn edited_rank(&self, name: &[u8], in_tree: usize) -> usize {
        if self.has_hidden_twins() && name < SCORES_START {
            return 0;
        }
        self.layers.iter().rev().fold(in_tree, |below, layer| {
            let hidden = layer.tombstones.count_hidden(0..below) + layer.tombstones.count_twins();
            below.saturating_sub(hidden).saturating_add_signed(layer.tuples.growth_before(name))
        })
    }

    /// The wanted indices within a span that has `tuples` tuples in the tree.
    fn overlap(&self, span: Span<'_>, tuples: usize, wanted: &Range<usize>) -> Range<usize> {
        let start = self.edited_rank(span.from, span.tuples_before);
        let end = span.to.map_or(usize::MAX, |to| self.edited_rank(to, span.tuples_before + tuples));
        start.max(wanted.start)..end.min(wanted.end)
    }

    fn visit_page(
        &self,
        reference: PageRef,
        span: Span<'a>,
        reading: &mut Reading,
        visit: &mut LeafVisitor<'_>,
    ) {
        if self.overlap(span, reference.tuples as usize, &reading.wanted).is_empty() {
            return;
        }
        let Some(page) = self.base.page(reference) else {
            // The size of the tuples below a branch is unknown, so later pages may not be needed.
            return reading.spend(if reference.height == 0 { reference.bytes as usize } else { usize::MAX });
        };
        if reference.height == 0 {
            return visit(page.tuples(), span, reading);
        }
        for child in self.children_within(page, span, reading.wanted.clone()) {
            if reading.bytes_left.is_none() {
                break;
            }
            self.visit_page(child.page, span.of_child(page, child), reading, visit);
        }
    }

    /// The children of a branch that may have tuples with these indices.
    fn children_within(
        &self,
        branch: &'a Page,
        span: Span<'a>,
        wanted: Range<usize>,
    ) -> impl Iterator<Item = &'a Child> {
        let start_of = move |child: &Child| {
            let span = span.of_child(branch, child);
            self.edited_rank(span.from, span.tuples_before)
        };
        let begun = branch.children().partition_point(|child| start_of(child) <= wanted.start);
        let rest = branch.children().iter().skip(begun.saturating_sub(1));
        rest.take_while(move |child| start_of(child) < wanted.end)
    }

    fn read_leaf(&self, leaf: &TupleRun, span: Span<'_>, reading: &mut Reading) {
        let indices = self.overlap(span, leaf.len(), &reading.wanted);
        let runs = self.runs(leaf);
        // Removed names share the rank of the next tuple, which is therefore the greatest name with its rank.
        let is_reached = |name: &[u8]| {
            let rank = || self.edited_rank(name, span.tuples_before + leaf.rank(name));
            name < span.from || (span.to.is_none_or(|to| name < to) && rank() <= indices.start)
        };
        let reached = runs.iter().filter_map(|run| run.name(run.partition_point(is_reached).checked_sub(1)?));
        let Some(first) = reached.max() else { return };
        let mut cursors = runs.map(|run| Cursor { run, index: run.rank(first) });
        let end = reading.tuples.len() + indices.len();
        while reading.tuples.len() < end && reading.bytes_left.is_some() {
            let Some(name) = cursors.iter().filter_map(Cursor::name).min() else { return };
            if let Some((name, content)) = self.pass(&mut cursors, leaf, name) {
                reading.spend(TUPLE_OVERHEAD_BYTES + name.len() + content.len());
                reading.tuples.push((name, content));
            }
        }
    }

    /// The runs that a read of a leaf merges, from the top.
    fn runs<'leaf>(&'leaf self, leaf: &'leaf TupleRun) -> [MergedRun<'leaf>; 3] {
        let [edits, frozen] = self.layers;
        [MergedRun::Edits(&edits.tuples), MergedRun::Edits(&frozen.tuples), MergedRun::Leaf(leaf)]
    }

    /// Advances the cursors of the two layers and of a leaf past a name. Returns its tuple, if it is visible.
    fn pass(&self, cursors: &mut [Cursor<'_>; 3], leaf: &TupleRun, name: &[u8]) -> Option<(Bytes, Bytes)> {
        let [edits, frozen] = self.layers;
        let is_hidden = |layer: &Layer, (_, content): &(Bytes, Bytes)| layer.tombstones.hides(name, content);
        let below = match cursors.each_mut().map(|cursor| cursor.pass(name)) {
            [Some(index), _, _] => return edits.written(index),
            [None, Some(index), _] => frozen.written(index),
            [None, None, index] => Some(leaf.shared_tuple(index?)).filter(|it| !is_hidden(frozen, it)),
        };
        below.filter(|it| !is_hidden(edits, it))
    }
}

/// The tuples of one layer in a merge.
#[derive(Clone, Copy)]
enum MergedRun<'a> {
    Edits(&'a SegmentedRun),
    Leaf(&'a TupleRun),
}

impl<'a> MergedRun<'a> {
    fn name(self, index: usize) -> Option<&'a [u8]> {
        match self {
            MergedRun::Edits(run) => run.name(index),
            MergedRun::Leaf(run) => run.name(index),
        }
    }

    fn partition_point(self, holds: impl Fn(&[u8]) -> bool) -> usize {
        match self {
            MergedRun::Edits(run) => run.partition_point(holds),
            MergedRun::Leaf(run) => run.partition_point(holds),
        }
    }

    fn rank(self, name: &[u8]) -> usize {
        self.partition_point(|other| other < name)
    }
}

/// The next tuple of one layer in a merge.
struct Cursor<'a> {
    run: MergedRun<'a>,
    index: usize,
}

impl<'a> Cursor<'a> {
    fn name(&self) -> Option<&'a [u8]> {
        self.run.name(self.index)
    }

    /// Advances if the next tuple has this name, and returns its index.
    fn pass(&mut self, name: &[u8]) -> Option<usize> {
        let passed = (self.name()? == name).then_some(self.index)?;
        self.index += 1;
        Some(passed)
    }
}
