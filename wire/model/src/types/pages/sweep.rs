//! Finds the pages of a retired tree that its successor does not share. It reads only branches.
//!
//! Invariant (I-71): nothing is deleted before all of the successor's new branches have been read.
//! Invariant (I-72): children are deleted before their parent, so an interrupted sweep can be repeated.

use super::loaded::Pages;
use super::name::{FlushId, PageId, PageRef};
use super::{STEP_PAGES_MAX, one_step};
use alloc::collections::{BTreeMap, BTreeSet};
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

/// A sweep in progress. Its memory is bounded by the branches that one flush has written, and by one step for
/// each level of the retired tree (I-353).
#[derive(Debug)]
pub struct Sweep {
    /// The flush of the retired root. No page below it is newer.
    retired_flush: FlushId,
    /// The unvisited pages of the successor.
    successor: Vec<PageRef>,
    /// The roots of the subtrees that both trees have.
    shared: BTreeSet<PageId>,
    /// The retired root, until the successor has been read.
    root: Option<PageRef>,
    /// The unvisited branches that only the retired tree has, by height. No level is empty.
    unvisited: BTreeMap<u8, Vec<PageRef>>,
    /// The branches of the current step, which have been taken from the lowest of those levels.
    opening: Vec<PageRef>,
    /// The pages to delete, by height. No level is empty.
    unused: BTreeMap<u8, Vec<PageId>>,
}

impl Sweep {
    /// `retired` must be the oldest retired tree of a decided proposal, and `successor` the next tree.
    pub fn new(retired: PageRef, successor: Option<PageRef>) -> Sweep {
        Sweep {
            retired_flush: retired.id.flush,
            successor: Vec::from_iter(successor),
            shared: BTreeSet::new(),
            root: Some(retired),
            unvisited: BTreeMap::new(),
            opening: Vec::new(),
            unused: BTreeMap::new(),
        }
    }

    /// Continues as far as `pages` and the size of a step allow.
    pub fn advance(&mut self, pages: &Pages) -> SweepStep {
        self.find_shared(pages);
        if !self.successor.is_empty() {
            return SweepStep::Load(one_step(self.successor.iter().copied()));
        }
        if let Some(root) = self.root.take() {
            self.discover(root);
        }
        loop {
            self.open(pages);
            if !self.opening.is_empty() {
                return SweepStep::Load(self.opening.clone());
            }
            if let Some(deleted) = self.take_deletable() {
                return SweepStep::Delete(deleted);
            }
            // Depth first, so that pages are deleted before many more are found.
            let Some(mut lowest) = self.unvisited.first_entry() else { return SweepStep::Done };
            let level = lowest.get_mut();
            self.opening = one_step(level.iter().rev().copied());
            level.truncate(level.len() - self.opening.len());
            if level.is_empty() {
                lowest.remove();
            }
        }
    }

    /// A quorum lacks a page. One of the retired tree was deleted, after its children. One of the successor
    /// means that another node has finished this sweep, or that data was lost, so nothing is deleted.
    pub fn on_missing(&mut self, missing: PageId) {
        self.opening.retain(|page| page.id != missing);
        if self.successor.iter().any(|page| page.id == missing) {
            self.successor.clear();
            self.root = None;
        }
    }

    /// Visits the successor's new pages. Its branches that are not loaded stay unvisited.
    fn find_shared(&mut self, pages: &Pages) {
        let mut stack = core::mem::take(&mut self.successor);
        while let Some(page) = stack.pop() {
            if page.id.flush <= self.retired_flush {
                self.shared.insert(page.id);
            } else if page.height > 0 {
                match pages.get(&page.id) {
                    Some(branch) => stack.extend(branch.references()),
                    None => self.successor.push(page),
                }
            }
        }
    }

    /// Notes a page of the retired tree.
    fn discover(&mut self, page: PageRef) {
        match page.height {
            _ if self.shared.contains(&page.id) => {}
            0 => self.unused.entry(0).or_default().push(page.id),
            height => self.unvisited.entry(height).or_default().push(page),
        }
    }

    /// Visits the loaded branches of the current step.
    fn open(&mut self, pages: &Pages) {
        for page in core::mem::take(&mut self.opening) {
            let Some(branch) = pages.get(&page.id) else {
                self.opening.push(page);
                continue;
            };
            branch.references().for_each(|child| self.discover(child));
            self.unused.entry(page.height).or_default().push(page.id);
        }
    }

    /// Takes pages whose descendants are all deleted. While branches are unvisited, it waits for a full step.
    fn take_deletable(&mut self) -> Option<Vec<PageId>> {
        if let Some((&lowest_unvisited, _)) = self.unvisited.first_key_value() {
            // A higher page may be an ancestor of that branch.
            let count: usize = self.unused.range(..=lowest_unvisited).map(|(_, level)| level.len()).sum();
            if count < STEP_PAGES_MAX {
                return None;
            }
        }
        let mut lowest = self.unused.first_entry()?;
        let level = lowest.get_mut();
        let deleted = level.split_off(level.len().saturating_sub(STEP_PAGES_MAX));
        if level.is_empty() {
            lowest.remove();
        }
        Some(deleted)
    }

    /// The number of the retired tree's pages whose names are in memory.
    #[cfg(test)]
    pub(super) fn held_names(&self) -> usize {
        let unvisited: usize = self.unvisited.values().map(Vec::len).sum();
        unvisited + self.opening.len() + self.unused.values().map(Vec::len).sum::<usize>()
    }
}
