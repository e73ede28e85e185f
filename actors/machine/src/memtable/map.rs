//! The memtable's ordered map from store keys to entries.
//!
//! Lookups are bound by memory latency, so they avoid a tree. A hash table maps the first eight bytes of a
//! key (its *prefix*, which ends in bits of the key's hash) to a bucket of the keys that share it.
//! [`PrefixSet`] keeps the prefixes in order for range scans.
//!
//! Invariant: the prefix set and the hash tables contain the same prefixes; buckets are sorted and never
//! empty; no result depends on the iteration order of a hash table.

use super::bucket::{Bucket, BucketIter};
use super::prefix_set::{PrefixIter, PrefixSet};
use super::{MemtableEntry, MemtableKey};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::hint::black_box;
use core::ops::Range;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

/// Number of hash tables per map. Splitting shortens the stall of the shard while a table is resized.
const HASH_TABLES: usize = 32;
/// Bytes of a state to prefetch. The hardware prefetcher handles the rest.
const PREFETCH_BYTES_MAX: usize = 256;
const CACHE_LINE_BYTES: usize = 64;

type HashTable = HashMap<u64, Bucket, FixedState>;

/// An ordered map from store keys to memtable entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemtableMap {
    prefixes: PrefixSet,
    buckets: Buckets,
    len: usize,
}

/// An iterator over a map's entries, in ascending or descending key order.
#[derive(Clone, Debug)]
pub struct MemtableIter<'a> {
    bucket: BucketIter<'a>,
    /// The prefixes of the later buckets. `None` in descending order, which stays within one bucket.
    prefixes: Option<PrefixIter<'a>>,
    buckets: &'a Buckets,
}

/// The buckets, indexed by key prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Buckets(Box<[HashTable; HASH_TABLES]>);

#[expect(clippy::indexing_slicing, reason = "a remainder is less than its divisor")]
impl Buckets {
    fn get(&self, prefix: u64) -> Option<&Bucket> {
        self.0[prefix as usize % HASH_TABLES].get(&prefix)
    }

    fn table_of(&mut self, prefix: u64) -> &mut HashTable {
        &mut self.0[prefix as usize % HASH_TABLES]
    }
}

impl MemtableMap {
    /// The number of keys.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no keys.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The entry of a key.
    pub fn get(&self, key: &MemtableKey) -> Option<&MemtableEntry> {
        self.buckets.get(key.prefix())?.get(key)
    }

    /// Loads the entries of keys with these eight-byte prefixes (big endian) into the CPU cache.
    ///
    /// A lookup misses the cache on the hash table, the bucket and the state in turn. Taking each step for
    /// all keys before the next step overlaps those misses.
    pub fn prefetch(&self, prefixes: &[u64]) {
        let mut found = Vec::with_capacity(prefixes.len());
        let pairs = prefixes.iter().filter_map(|prefix| self.buckets.get(*prefix)?.likely());
        found.extend(pairs.map(|(key, entry)| (key, entry)));
        MemtableMap::prefetch_entries(&found);
    }

    /// Like [`MemtableMap::prefetch`], for entries that were already found.
    pub fn prefetch_entries(found: &[(&MemtableKey, &MemtableEntry)]) {
        for (key, entry) in found {
            black_box((
                key.prefix(),
                key.as_bytes().last().copied(),
                entry.fingerprint,
                entry.state.len(),
                entry.lsn,
            ));
        }
        for (_, MemtableEntry { state, .. }) in found {
            let front = state.get(..PREFETCH_BYTES_MAX).unwrap_or(state);
            let lines = front.iter().step_by(CACHE_LINE_BYTES).chain(front.last());
            // `is_unique` touches the reference count, which is in another cache line.
            black_box((lines.fold(0, |sum, byte| sum ^ byte), state.is_unique()));
        }
    }

    /// Sets the entry of a key and returns the previous one. [`MemtableEntry::replaces`] keeps the value from
    /// the key's first entry.
    pub fn insert(&mut self, key: &MemtableKey, entry: MemtableEntry) -> Option<MemtableEntry> {
        let prefix = key.prefix();
        let bucket = self.buckets.table_of(prefix).entry(prefix).or_insert_with(|| {
            self.prefixes.add(prefix);
            Bucket::of(Vec::new())
        });
        let previous = bucket.insert(key, entry);
        self.len += usize::from(previous.is_none());
        previous
    }

    /// Iterates over all entries.
    pub fn iter(&self) -> MemtableIter<'_> {
        MemtableIter {
            bucket: BucketIter::default(),
            prefixes: Some(self.prefixes.range(0)),
            buckets: &self.buckets,
        }
    }

    /// Iterates over the entries from `from` onwards.
    pub fn range(&self, from: &MemtableKey) -> MemtableIter<'_> {
        let mut prefixes = self.prefixes.range(from.prefix());
        let first = prefixes.next().and_then(|prefix| self.buckets.get(*prefix));
        let bucket = first.map(|first| first.starting_at(from)).unwrap_or_default();
        MemtableIter { bucket, prefixes: Some(prefixes), buckets: &self.buckets }
    }

    /// Iterates in descending order over the entries below `to` that share its first eight bytes.
    pub fn descend(&self, to: &MemtableKey) -> MemtableIter<'_> {
        let bucket = self.buckets.get(to.prefix()).map(|bucket| bucket.below(to)).unwrap_or_default();
        MemtableIter { bucket, prefixes: None, buckets: &self.buckets }
    }

    /// Removes all entries in the given key ranges, and calls `gone` for each.
    pub fn remove(
        &mut self,
        ranges: impl IntoIterator<Item = Range<MemtableKey>>,
        mut removed: impl FnMut(&MemtableKey, &MemtableEntry),
    ) {
        let mut emptied = BTreeSet::new();
        for keys in ranges {
            let prefixes = self.prefixes.range(keys.start.prefix());
            for prefix in prefixes.take_while(|prefix| **prefix <= keys.end.prefix()) {
                let table = self.buckets.table_of(*prefix);
                let mut bucket = table.remove(prefix).map(Bucket::into_pairs).unwrap_or_default();
                for (key, entry) in bucket.extract_if(.., |(key, _)| keys.contains(key)) {
                    self.len -= 1;
                    removed(&key, &entry);
                }
                if bucket.is_empty() {
                    emptied.insert(*prefix);
                } else {
                    table.insert(*prefix, Bucket::of(bucket));
                }
            }
        }
        self.prefixes.remove(emptied);
    }

    /// Consumes the map and yields its entries in order.
    pub fn into_all(self) -> impl Iterator<Item = (MemtableKey, MemtableEntry)> {
        let MemtableMap { prefixes, mut buckets, .. } = self;
        prefixes
            .into_sorted()
            .into_iter()
            .filter_map(move |prefix| buckets.table_of(prefix).remove(&prefix))
            .flat_map(Bucket::into_pairs)
    }
}

impl<'a> Iterator for MemtableIter<'a> {
    type Item = (&'a MemtableKey, &'a MemtableEntry);

    fn next(&mut self) -> Option<Self::Item> {
        let Some(prefixes) = &mut self.prefixes else { return self.bucket.next_back() };
        self.bucket.next().or_else(|| {
            self.bucket = self.buckets.get(*prefixes.next()?)?.iter();
            self.bucket.next()
        })
    }
}

impl FromIterator<(MemtableKey, MemtableEntry)> for MemtableMap {
    fn from_iter<I: IntoIterator<Item = (MemtableKey, MemtableEntry)>>(all: I) -> MemtableMap {
        let mut entries = MemtableMap::default();
        for (key, entry) in all {
            entries.insert(&key, entry);
        }
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Lsn, Random, Superseded};
    use alloc::collections::BTreeMap;
    use anser_model::merkle::Fingerprint;
    use bytes::Bytes;

    /// A key from a small set, so that keys share buckets. Some are shorter than a prefix.
    fn any_key(random: &mut Random) -> MemtableKey {
        let length = 6 + random.below(5);
        MemtableKey::from(
            (0..length).map(|at| if at < 6 { 7 } else { random.below(3) as u8 }).collect::<Bytes>(),
        )
    }

    /// A key of one of two groups, whose buckets become trees.
    fn grouped_key(random: &mut Random) -> MemtableKey {
        MemtableKey::from(Bytes::from(alloc::format!("group {} {}", random.below(2), random.below(100))))
    }

    #[test]
    fn map_matches_a_btree_map() {
        compare_with_btree_map(any_key, 10);
    }

    #[test]
    fn map_with_large_buckets_matches_a_btree_map() {
        compare_with_btree_map(grouped_key, 200);
    }

    fn compare_with_btree_map(any_key: fn(&mut Random) -> MemtableKey, removes_one_in: u64) {
        let mut random = Random::new(1);
        let mut entries = MemtableMap::default();
        let mut map = BTreeMap::new();
        for lsn in (0..5_000).map(Lsn) {
            let key = any_key(&mut random);
            let other = any_key(&mut random);
            if random.below(removes_one_in) == 0 {
                let ranges = [key..other.clone(), any_key(&mut random)..any_key(&mut random)];
                let mut removed = Vec::new();
                entries.remove(ranges.clone(), |key, entry| removed.push((key.clone(), entry.clone())));
                let expected =
                    ranges.map(|keys| Vec::from_iter(map.extract_if(.., |key, _| keys.contains(key))));
                assert_eq!(removed, expected.concat());
            } else {
                let entry = MemtableEntry {
                    state: Bytes::new(),
                    lsn,
                    fingerprint: Fingerprint::NONE,
                    replaces: Superseded::NOTHING,
                };
                assert_eq!(entries.insert(&key, entry.clone()), map.insert(key, entry));
            }
            assert_eq!((entries.len(), entries.get(&other)), (map.len(), map.get(&other)));
            assert!(entries.iter().eq(&map));
            assert!(entries.range(&other).eq(map.range(&other..)));
            let below = map.range(..&other).rev().filter(|(key, _)| key.prefix() == other.prefix());
            assert!(entries.descend(&other).eq(below));
            assert!(entries.clone().into_all().eq(map.clone()));
        }
    }
}
