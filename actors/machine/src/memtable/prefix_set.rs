//! A sorted set of eight-byte key prefixes, which gives the memtable's hash map its order.
//!
//! Inserting into a large tree misses the CPU cache at every level. New prefixes therefore go into a small
//! tree that fits in the cache, and is merged into a sorted vector when full.

use alloc::collections::{BTreeSet, btree_set};
use alloc::vec::Vec;
use core::iter::Peekable;

/// Capacity of the small tree. Each merge passes over the entire vector.
const RECENT_MAX: usize = 4096;

/// A sorted set of prefixes. Its two parts are disjoint.
#[derive(Clone, Debug, Default)]
pub(crate) struct PrefixSet {
    merged: Vec<u64>,
    recent: BTreeSet<u64>,
}

/// An iterator over prefixes, in ascending order.
#[derive(Clone, Debug)]
pub(crate) struct PrefixIter<'a> {
    merged: &'a [u64],
    recent: Peekable<btree_set::Range<'a, u64>>,
}

impl PrefixSet {
    /// Adds a prefix, which must not be in the set.
    pub fn add(&mut self, prefix: u64) {
        self.recent.insert(prefix);
        if self.recent.len() >= RECENT_MAX {
            self.merge();
        }
    }

    /// Removes prefixes in one pass. All of them must be in the set.
    pub fn remove(&mut self, removed: BTreeSet<u64>) {
        if !removed.is_empty() {
            self.merge();
            let mut removed = removed.into_iter().peekable();
            self.merged.retain(|prefix| removed.next_if_eq(prefix).is_none());
        }
    }

    /// Iterates over the prefixes from `from` onwards.
    pub fn range(&self, from: u64) -> PrefixIter<'_> {
        let (_, merged) = self.merged.split_at(self.merged.partition_point(|prefix| *prefix < from));
        PrefixIter { merged, recent: self.recent.range(from..).peekable() }
    }

    /// Consumes the set and returns its prefixes in order.
    pub fn into_sorted(mut self) -> Vec<u64> {
        self.merge();
        self.merged
    }

    fn merge(&mut self) {
        self.merged.extend(core::mem::take(&mut self.recent));
        // The stable sort detects the two sorted runs and merges them in linear time.
        self.merged.sort();
    }
}

impl PartialEq for PrefixSet {
    fn eq(&self, other: &PrefixSet) -> bool {
        self.range(0).eq(other.range(0))
    }
}

impl Eq for PrefixSet {}

impl<'a> Iterator for PrefixIter<'a> {
    type Item = &'a u64;

    fn next(&mut self) -> Option<&'a u64> {
        let merged = self.merged.first();
        let recent = self.recent.next_if(|recent| merged.is_none_or(|merged| *recent < merged));
        recent.or_else(|| self.merged.split_off_first())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Random;

    #[test]
    fn set_matches_a_btree_set() {
        let mut random = Random::new(1);
        let mut prefixes = PrefixSet::default();
        let mut set = BTreeSet::new();
        for nth in 1..8 * RECENT_MAX {
            let prefix = random.below(100_000);
            if set.insert(prefix) {
                prefixes.add(prefix);
            }
            if nth % (3 * RECENT_MAX) == 0 {
                prefixes.remove(set.extract_if(.., |prefix| prefix % 3 == 0).collect());
            }
            let from = random.below(100_000);
            assert!(prefixes.range(from).take(8).eq(set.range(from..).take(8)));
            assert!(prefixes.recent.len() < RECENT_MAX);
        }
        assert!(prefixes.range(0).eq(&set));
        assert_eq!(prefixes.into_sorted(), Vec::from_iter(set));
    }
}
