//! The memtable entries whose keys share their first eight bytes.
//!
//! That is usually one entry, but it may be a whole key group. A slice is reallocated for every new key, so
//! filling a group would take quadratic time. Large buckets are therefore trees.

use super::{MemtableEntry, MemtableKey};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, btree_map};
use alloc::vec::Vec;
use core::slice;

/// Most entries of a slice.
const SLICE_ENTRIES_MAX: usize = 32;

type Pair = (MemtableKey, MemtableEntry);

/// Entries in key order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Bucket {
    /// Boxed, because spare capacity would be memory that the memtable does not account for.
    Slice(Box<[Pair]>),
    #[expect(clippy::box_collection, reason = "keeps every slot of the hash tables small")]
    Tree(Box<BTreeMap<MemtableKey, MemtableEntry>>),
}

/// An iterator over a bucket's entries.
#[derive(Clone, Debug)]
pub(super) enum BucketIter<'a> {
    Slice(slice::Iter<'a, Pair>),
    Tree(btree_map::Range<'a, MemtableKey, MemtableEntry>),
}

/// The index of a key in a slice, or the index at which to insert it.
fn find(pairs: &[Pair], key: &MemtableKey) -> Result<usize, usize> {
    pairs.binary_search_by(|(other, _)| other.cmp(key))
}

/// The entries below a key, and the others.
fn split<'a>(pairs: &'a [Pair], key: &MemtableKey) -> (&'a [Pair], &'a [Pair]) {
    pairs.split_at(pairs.partition_point(|(other, _)| other < key))
}

/// Overwrites an entry, except for [`MemtableEntry::replaces`], and returns its previous value.
fn replace(previous: &mut MemtableEntry, entry: MemtableEntry) -> MemtableEntry {
    core::mem::replace(previous, MemtableEntry { replaces: previous.replaces, ..entry })
}

impl Bucket {
    /// The bucket of sorted entries.
    pub fn of(pairs: Vec<Pair>) -> Bucket {
        if pairs.len() <= SLICE_ENTRIES_MAX {
            Bucket::Slice(pairs.into())
        } else {
            Bucket::Tree(Box::new(pairs.into_iter().collect()))
        }
    }

    pub fn into_pairs(self) -> Vec<Pair> {
        match self {
            Bucket::Slice(pairs) => pairs.into(),
            Bucket::Tree(tree) => tree.into_iter().collect(),
        }
    }

    /// The entry that a lookup probably wants, without reading it.
    pub fn likely(&self) -> Option<&Pair> {
        match self {
            Bucket::Slice(pairs) => pairs.first(),
            Bucket::Tree(_) => None,
        }
    }

    pub fn get(&self, key: &MemtableKey) -> Option<&MemtableEntry> {
        match self {
            Bucket::Slice(pairs) => pairs.get(find(pairs, key).ok()?).map(|(_, entry)| entry),
            Bucket::Tree(tree) => tree.get(key),
        }
    }

    /// Sets the entry of a key, and returns the previous one. The key is borrowed, since its first clone
    /// allocates.
    pub fn insert(&mut self, key: &MemtableKey, entry: MemtableEntry) -> Option<MemtableEntry> {
        match self {
            Bucket::Slice(pairs) => match find(pairs, key) {
                Ok(at) => pairs.get_mut(at).map(|(_, previous)| replace(previous, entry)),
                Err(at) => {
                    let mut grown = core::mem::take(pairs).into_vec();
                    grown.reserve_exact(1);
                    grown.insert(at, (key.clone(), entry));
                    *self = Bucket::of(grown);
                    None
                }
            },
            Bucket::Tree(tree) => match tree.entry(key.clone()) {
                btree_map::Entry::Occupied(previous) => Some(replace(previous.into_mut(), entry)),
                btree_map::Entry::Vacant(vacant) => {
                    vacant.insert(entry);
                    None
                }
            },
        }
    }

    pub fn iter(&self) -> BucketIter<'_> {
        match self {
            Bucket::Slice(pairs) => BucketIter::Slice(pairs.iter()),
            Bucket::Tree(tree) => BucketIter::Tree(tree.range::<MemtableKey, _>(..)),
        }
    }

    /// The entries from a key onwards.
    pub fn starting_at(&self, key: &MemtableKey) -> BucketIter<'_> {
        match self {
            Bucket::Slice(pairs) => BucketIter::Slice(split(pairs, key).1.iter()),
            Bucket::Tree(tree) => BucketIter::Tree(tree.range(key..)),
        }
    }

    /// The entries below a key.
    pub fn below(&self, key: &MemtableKey) -> BucketIter<'_> {
        match self {
            Bucket::Slice(pairs) => BucketIter::Slice(split(pairs, key).0.iter()),
            Bucket::Tree(tree) => BucketIter::Tree(tree.range(..key)),
        }
    }
}

impl Default for BucketIter<'_> {
    fn default() -> Self {
        BucketIter::Slice([].iter())
    }
}

impl<'a> Iterator for BucketIter<'a> {
    type Item = (&'a MemtableKey, &'a MemtableEntry);

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            BucketIter::Slice(pairs) => pairs.next().map(|(key, entry)| (key, entry)),
            BucketIter::Tree(range) => range.next(),
        }
    }
}

impl DoubleEndedIterator for BucketIter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        match self {
            BucketIter::Slice(pairs) => pairs.next_back().map(|(key, entry)| (key, entry)),
            BucketIter::Tree(range) => range.next_back(),
        }
    }
}
