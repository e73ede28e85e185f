//! Finds the pages of a retired tree that its successor does not share. It reads only branches.
//!
//! Invariant (I-71): nothing is deleted before all of the successor's new branches have been read.
//! Invariant (I-72): children are deleted before their parent, so an interrupted sweep can be repeated.

use super::loaded::Pages;
use super::name::{FlushId, PageId, PageRef};
use super::{STEP_PAGES_MAX, one_step};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

/// The work that must succeed before a sweep continues.
#[derive(Debug)]
pub enum SweepStep {
    /// Load these pages, or report them [missing](Sweep::on_missing).
    Load(Vec<PageRef>),
    /// Delete these pages.
    Delete(Vec<PageId>),
    /// The retired tree can be forgotten.
    Done,
}

/// A sweep in progress. Its memory is bounded by the names of one tree.
#[derive(Debug)]
pub struct Sweep {
    /// The flush of the retired root. No page below it is newer.
    retired_flush: FlushId,
    /// The unvisited pages of the two trees.
    successor: Vec<PageRef>,
    retired: Vec<PageRef>,
    /// The roots of the subtrees that both trees have.
    shared: BTreeSet<PageId>,
    /// The pages to delete, by height.
    unused: BTreeMap<u8, Vec<PageId>>,
}

impl Sweep {
    /// `retired` must be the oldest retired tree of a decided proposal, and `successor` the next tree.
    pub fn new(retired: PageRef, successor: Option<PageRef>) -> Sweep {
        Sweep {
            retired_flush: retired.id.flush,
            successor: Vec::from_iter(successor),
            retired: vec![retired],
            shared: BTreeSet::new(),
            unused: BTreeMap::new(),
        }
    }

    /// Continues as far as `pages` and the size of a step allow.
    pub fn advance(&mut self, pages: &Pages) -> SweepStep {
        walk(&mut self.successor, pages, |page| {
            let is_new = page.id.flush > self.retired_flush;
            if !is_new {
                self.shared.insert(page.id);
            }
            is_new
        });
        if !self.successor.is_empty() {
            return SweepStep::Load(one_step(self.successor.iter().copied()));
        }
        for page in walk(&mut self.retired, pages, |page| !self.shared.contains(&page.id)) {
            self.unused.entry(page.height).or_default().push(page.id);
        }
        if !self.retired.is_empty() {
            return SweepStep::Load(one_step(self.retired.iter().copied()));
        }
        match self.unused.values_mut().find(|level| !level.is_empty()) {
            Some(level) => SweepStep::Delete(level.split_off(level.len().saturating_sub(STEP_PAGES_MAX))),
            None => SweepStep::Done,
        }
    }

    /// A quorum lacks a page. One of the retired tree was deleted, after its children. One of the successor
    /// means that another node has finished this sweep, or that data was lost, so nothing is deleted.
    pub fn on_missing(&mut self, missing: PageId) {
        self.retired.retain(|page| page.id != missing);
        if self.successor.iter().any(|page| page.id == missing) {
            self.successor.clear();
            self.retired.clear();
        }
    }
}

/// Visits the selected pages and their selected descendants, and returns them. The branches that are not
/// loaded stay in `unvisited`.
fn walk(
    unvisited: &mut Vec<PageRef>,
    pages: &Pages,
    mut select: impl FnMut(&PageRef) -> bool,
) -> Vec<PageRef> {
    let mut visited = Vec::new();
    let mut stack = core::mem::take(unvisited);
    while let Some(page) = stack.pop() {
        if !select(&page) {
            continue;
        }
        if page.height > 0 {
            let Some(branch) = pages.get(&page.id) else {
                unvisited.push(page);
                continue;
            };
            stack.extend(branch.references());
        }
        visited.push(page);
    }
    visited
}
