//! The supersession relation. A write supersedes another by removing it from a replica, by a context that
//! covers it, or by being a blind write with a later timestamp.

use super::Truth;
use anser_model::RequestId;
use std::collections::BTreeSet;
use std::ops::Bound;

impl Truth {
    /// The writes that superseded `write` by removing it from a replica, or by a context that covers it.
    pub fn settlers(&self, write: usize) -> impl Iterator<Item = usize> + '_ {
        let written = &self.writes[write];
        let minted = |write: &usize| !self.writes[*write].dots.is_empty();
        let taken_off = written.settled_by.iter().map(|(write, _)| *write);
        taken_off.chain(written.seen_by.iter().copied().filter(minted))
    }

    /// The blind writes that superseded `write` by timestamp, oldest first. Excludes those that its own
    /// context covers.
    pub fn sweepers(&self, write: usize) -> impl DoubleEndedIterator<Item = usize> + '_ {
        let written = &self.writes[write];
        let younger = (Bound::Excluded(written.stamp()), Bound::Unbounded);
        let sweepers = self.slots[written.slot].sweepers.range(younger).map(|(_, sweeper)| *sweeper);
        sweepers.filter(move |sweeper| !self.writes[*sweeper].seen_by.contains(&write))
    }

    /// Whether a predicate holds for a write, or for any write that superseded it, directly or transitively.
    pub fn has_heir(&self, write: usize, is_so: impl Fn(usize) -> bool) -> bool {
        // Fast path: it nearly always holds for the write itself, or for a recent blind write.
        if is_so(write) || self.sweepers(write).rev().any(&is_so) {
            return true;
        }
        // A blind write that supersedes one of these also supersedes `write`, so they are collected only
        // once.
        let mut stack: Vec<usize> = self.sweepers(write).chain([write]).collect();
        let mut visited = BTreeSet::new();
        while let Some(next) = stack.pop() {
            if is_so(next) {
                return true;
            }
            if visited.insert(next) {
                stack.extend(self.settlers(next));
            }
        }
        false
    }

    /// Whether a request directly superseded a write.
    pub fn is_heir(&self, rid: &RequestId, write: usize) -> bool {
        self.write_of(rid).is_some_and(|heir| self.settlers(write).any(|settler| settler == heir))
    }
}
