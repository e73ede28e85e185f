//! Merges frozen edits into a tree, by copying the paths that they change.
//!
//! Invariant (I-72): the pages depend only on the tree and the frozen edits, so a node that repeats a flush
//! writes the same ones. It proceeds in steps, whose memory does not depend on the size of the tree.
//!
//! Invariant (I-352): it drops a subtree that a range tombstone hides without reading it.

use super::builder::Builder;
use super::layer::Layer;
use super::loaded::Pages;
use super::name::{FlushId, PageRef};
use super::page::Page;
use super::run::TupleRun;
use super::twins::SCORES_START;
use super::{STEP_BYTES_MAX, STEP_PAGES_MAX, one_step};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// The edits that a pending flush merges into the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrozenEdits {
    /// The ID of the proposal that froze them.
    pub flush: FlushId,
    /// The Unix time of that proposal.
    pub time_ms: u64,
    /// The size of a full page.
    pub page_bytes: usize,
    /// Whether the new branches record the sizes of their subtrees.
    pub records_sizes: bool,
    /// The edits.
    pub edits: Layer,
}

/// The work that must succeed before a flush continues.
#[derive(Debug)]
pub enum FlushStep {
    /// Load these pages of the old tree.
    Load(Vec<PageRef>),
    /// Store these pages of the new tree.
    Write(Vec<Page>),
    /// The flush is complete, with this tree; `None` if it has no tuples.
    Done(Option<PageRef>),
}

/// A flush in progress.
#[derive(Debug)]
pub struct Flush {
    edits: Layer,
    /// The rest of the old tree, with its leftmost part last.
    unvisited: Vec<Subtree>,
    builder: Builder,
}

#[derive(Debug)]
struct Subtree {
    separator: Bytes,
    page: PageRef,
    /// The indices of the edits within its range.
    edits: Range<usize>,
    /// The number of the tree's tuples before it.
    tuples_before: usize,
    /// The size of its names and contents, if its parent has that.
    data_bytes: Option<usize>,
}

/// What a flush does with a subtree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Treatment {
    Reuse,
    Rewrite,
    /// None of its tuples remains.
    Drop,
}

impl Flush {
    /// Both arguments must be from one decided proposal.
    pub fn new(tree: Option<PageRef>, frozen: &FrozenEdits) -> Flush {
        let edits = 0..frozen.edits.tuples.len();
        let builder = Builder::new(frozen.flush, frozen.page_bytes, frozen.records_sizes);
        let mut flush = Flush { edits: frozen.edits.clone(), unvisited: Vec::new(), builder };
        match tree {
            Some(page) => flush.unvisited.push(Subtree {
                separator: Bytes::new(),
                page,
                edits,
                tuples_before: 0,
                data_bytes: None,
            }),
            None => flush.merge(&TupleRun::new(), edits),
        }
        flush
    }

    /// Continues as far as `pages` and the size of a step allow.
    pub fn advance(&mut self, pages: &Pages) -> FlushStep {
        while !self.has_full_step() {
            let Some(subtree) = self.unvisited.pop() else {
                let tree = self.builder.finish();
                if self.builder.built.is_empty() {
                    return FlushStep::Done(tree);
                }
                break;
            };
            if self.try_without_reading(&subtree) {
                continue;
            }
            let Some(page) = pages.get(&subtree.page.id) else {
                let is_edited = |later: &&Subtree| self.treatment(later) == Treatment::Rewrite;
                let edited = self.unvisited.iter().rev().filter(is_edited);
                let lacking = edited.map(|later| later.page).filter(|page| pages.get(&page.id).is_none());
                let wanted = one_step([subtree.page].into_iter().chain(lacking));
                self.unvisited.push(subtree);
                return FlushStep::Load(wanted);
            };
            self.open(subtree, page);
        }
        let count = one_step(self.builder.built.iter().map(Page::reference)).len();
        FlushStep::Write(self.builder.built.drain(..count).collect())
    }

    /// Reuses or drops a subtree as a whole, if that is possible.
    fn try_without_reading(&mut self, subtree: &Subtree) -> bool {
        match self.treatment(subtree) {
            Treatment::Reuse => self.builder.try_reuse(&subtree.separator, subtree.page, subtree.data_bytes),
            Treatment::Rewrite => false,
            Treatment::Drop => {
                self.builder.begin_leaf(subtree.separator.clone());
                self.merge(&TupleRun::new(), subtree.edits.clone());
                true
            }
        }
    }

    fn treatment(&self, subtree: &Subtree) -> Treatment {
        let tuples = subtree.page.tuples as usize;
        match self.edits.tombstones.count_hidden(subtree.tuples_before..subtree.tuples_before + tuples) {
            0 if subtree.edits.is_empty() && !self.may_have_hidden_twins(subtree) => Treatment::Reuse,
            hidden if hidden == tuples && hidden > 0 => Treatment::Drop,
            _ => Treatment::Rewrite,
        }
    }

    /// Hidden twins are scattered, so the flush must read all tuples by hash to find them.
    fn may_have_hidden_twins(&self, subtree: &Subtree) -> bool {
        self.edits.tombstones.count_twins() > 0 && subtree.separator < SCORES_START
    }

    /// Whether a leaf that was read only in search of hidden twins can stay as it is.
    fn is_spared(&self, subtree: &Subtree, leaf: &TupleRun) -> bool {
        let is_hidden = |(name, content)| self.edits.tombstones.hides(name, content);
        self.may_have_hidden_twins(subtree)
            && subtree.edits.is_empty()
            && !(0..leaf.len()).map(|index| leaf.tuple(index)).any(is_hidden)
    }

    fn has_full_step(&self) -> bool {
        let built = &self.builder.built;
        built.len() >= STEP_PAGES_MAX
            || built.iter().map(|page| page.encoded().len()).sum::<usize>() >= STEP_BYTES_MAX
    }

    /// Replaces a subtree with its children, or with its edited tuples.
    fn open(&mut self, subtree: Subtree, page: &Page) {
        if subtree.page.height == 0 {
            if self.is_spared(&subtree, page.tuples())
                && self.builder.try_reuse(&subtree.separator, subtree.page, subtree.data_bytes)
            {
                return;
            }
            self.builder.begin_leaf(subtree.separator);
            return self.merge(page.tuples(), subtree.edits);
        }
        let mut end = subtree.edits.end;
        for child in page.children().iter().rev() {
            let separator = match child.index {
                0 => subtree.separator.clone(),
                index => page.tuples().shared_tuple(index).0,
            };
            let start = self.edits.tuples.rank(&separator);
            self.unvisited.push(Subtree {
                separator,
                page: child.page,
                edits: start..end,
                tuples_before: subtree.tuples_before + child.tuples_before,
                data_bytes: page.data_bytes_of(child),
            });
            end = start;
        }
    }

    fn merge(&mut self, leaf: &TupleRun, edits: Range<usize>) {
        let stored = (0..leaf.len()).map(|index| leaf.shared_tuple(index));
        let mut stored =
            stored.filter(|(name, content)| !self.edits.tombstones.hides(name, content)).peekable();
        for index in edits {
            let (edited, _) = self.edits.tuples.tuple(index);
            while let Some(tuple) = stored.next_if(|(name, _)| name.as_ref() < edited) {
                self.builder.push_tuple(tuple);
            }
            stored.next_if(|(name, _)| name == edited);
            if let Some(tuple) = self.edits.written(index) {
                self.builder.push_tuple(tuple);
            }
        }
        stored.for_each(|tuple| self.builder.push_tuple(tuple));
    }
}
