//! The supersession relation. A write supersedes another by removing it from a replica, by a context that
//! covers it, or by being a blind write with a later timestamp.

use super::Oracle;
use anser_model::RequestId;
use std::collections::BTreeSet;
use std::ops::Bound;

impl Oracle {
    /// The writes that superseded `write` by removing it from a replica, or by a context that covers it.
    pub fn superseders(&self, write: usize) -> impl Iterator<Item = usize> + '_ {
        let written = &self.writes[write];
        let minted = |write: &usize| !self.writes[*write].dots.is_empty();
        let removed_by = written.superseded_by.iter().map(|(write, _)| *write);
        removed_by.chain(written.seen_by.iter().copied().filter(minted))
    }

    /// The blind writes that superseded `write` by timestamp, oldest first. Excludes those that its own
    /// context covers.
    pub fn blind_superseders(&self, write: usize) -> impl DoubleEndedIterator<Item = usize> + '_ {
        let written = &self.writes[write];
        let younger = (Bound::Excluded(written.stamp()), Bound::Unbounded);
        let blind_superseders =
            self.slots[written.slot].blind_superseders.range(younger).map(|(_, blind_write)| *blind_write);
        blind_superseders.filter(move |blind_write| !self.writes[*blind_write].seen_by.contains(&write))
    }

    /// Whether a predicate holds for a write, or for any write that superseded it, directly or transitively.
    pub fn any_successor(&self, write: usize, predicate: impl Fn(usize) -> bool) -> bool {
        // Fast path: it nearly always holds for the write itself, or for a recent blind write.
        if predicate(write) || self.blind_superseders(write).rev().any(&predicate) {
            return true;
        }
        // A blind write that supersedes one of these also supersedes `write`, so they are collected only
        // once.
        let mut stack: Vec<usize> = self.blind_superseders(write).chain([write]).collect();
        let mut visited = BTreeSet::new();
        while let Some(next) = stack.pop() {
            if predicate(next) {
                return true;
            }
            if visited.insert(next) {
                stack.extend(self.superseders(next));
            }
        }
        false
    }

    /// Whether a request directly superseded a write.
    pub fn is_successor(&self, rid: &RequestId, write: usize) -> bool {
        self.write_of(rid)
            .is_some_and(|successor| self.superseders(write).any(|superseder| superseder == successor))
    }
}
