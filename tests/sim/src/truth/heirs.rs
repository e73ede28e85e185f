//! What superseded what: by taking it off a copy, by a token that had seen it, or by its age.

use super::Truth;
use anser_model::RequestId;
use std::collections::BTreeSet;
use std::ops::Bound;

impl Truth {
    /// The writes that settled one: by taking it off a copy, or because their token had seen it.
    pub fn settlers(&self, write: usize) -> impl Iterator<Item = usize> + '_ {
        let written = &self.writes[write];
        let minted = |write: &usize| !self.writes[*write].dots.is_empty();
        let taken_off = written.settled_by.iter().map(|(write, _)| *write);
        taken_off.chain(written.seen_by.iter().copied().filter(minted))
    }

    /// The writes that superseded one since it is older, the oldest first. What it had seen did not.
    pub fn sweepers(&self, write: usize) -> impl DoubleEndedIterator<Item = usize> + '_ {
        let written = &self.writes[write];
        let younger = (Bound::Excluded(written.stamp()), Bound::Unbounded);
        let sweepers = self.slots[written.slot].sweepers.range(younger).map(|(_, sweeper)| *sweeper);
        sweepers.filter(move |sweeper| !self.writes[*sweeper].seen_by.contains(&write))
    }

    /// Whether this is so of a write, or of one that superseded it, directly or through others.
    pub fn has_heir(&self, write: usize, is_so: impl Fn(usize) -> bool) -> bool {
        // Nearly always it is so of the write, or of a young one that superseded it by its age.
        if is_so(write) || self.sweepers(write).rev().any(&is_so) {
            return true;
        }
        // What superseded a sweeper by its age superseded the write too: these are asked for once.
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

    /// Whether a request settled a write itself.
    pub fn is_heir(&self, rid: &RequestId, write: usize) -> bool {
        self.write_of(rid).is_some_and(|heir| self.settlers(write).any(|settler| settler == heir))
    }
}
