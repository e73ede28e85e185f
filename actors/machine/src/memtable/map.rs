//! The memtable's ordered map from store keys to entries.
//!
//! Lookups are bound by memory latency, so they avoid a tree. A hash table maps the first eight bytes of a
//! key (its *prefix*, which ends in bits of the key's hash) to a bucket of the few keys that share it.
//! [`Words`] keeps the prefixes in order for range scans.
//!
//! Invariant: the prefix set and the hash tables contain the same prefixes; buckets are sorted and never
//! empty; no result depends on the iteration order of a hash table.

use super::prefix_set::{Words, WordsFrom};
use super::{Headed, Stored};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::hint::black_box;
use core::ops::Range;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

/// Number of hash tables per map. Splitting shortens the stall of the shard while a table is resized.
const TABLES: usize = 32;
/// Bytes of a state to prefetch. The hardware prefetcher handles the rest.
const PREFETCH_BYTES_MAX: usize = 256;
const CACHE_LINE_BYTES: usize = 64;

/// A boxed slice, because spare capacity would be memory that the memtable does not account for.
type Bucket = Box<[(Headed, Stored)]>;
type Table = HashMap<u64, Bucket, FixedState>;

/// An ordered map from store keys to memtable entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entries {
    words: Words,
    buckets: Buckets,
    len: usize,
}

/// An iterator over a map's entries, in key order.
#[derive(Clone, Debug)]
pub struct EntriesFrom<'a> {
    bucket: core::slice::Iter<'a, (Headed, Stored)>,
    words: WordsFrom<'a>,
    buckets: &'a Buckets,
}

/// The buckets, indexed by key prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Buckets(Box<[Table; TABLES]>);

#[expect(clippy::indexing_slicing, reason = "a remainder is less than its divisor")]
impl Buckets {
    fn get(&self, word: u64) -> &[(Headed, Stored)] {
        self.0[word as usize % TABLES].get(&word).map_or(&[], |bucket| bucket)
    }

    fn table_of(&mut self, word: u64) -> &mut Table {
        &mut self.0[word as usize % TABLES]
    }
}

/// The index of a key in its bucket, or the index at which to insert it.
fn find(bucket: &[(Headed, Stored)], key: &Headed) -> Result<usize, usize> {
    bucket.binary_search_by(|(other, _)| other.cmp(key))
}

impl Entries {
    /// The number of keys.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no keys.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The entry of a key.
    pub fn get(&self, key: &Headed) -> Option<&Stored> {
        let bucket = self.buckets.get(key.first_word());
        bucket.get(find(bucket, key).ok()?).map(|(_, stored)| stored)
    }

    /// Loads the entries of keys with these eight-byte prefixes (big endian) into the CPU cache.
    ///
    /// A lookup misses the cache on the hash table, the bucket and the state in turn. Taking each step for
    /// all keys before the next step overlaps those misses.
    pub fn prefetch(&self, words: &[u64]) {
        let mut found = Vec::with_capacity(words.len());
        found.extend(words.iter().filter_map(|word| self.buckets.get(*word).first()));
        for (key, stored) in &found {
            black_box((
                key.first_word(),
                key.as_bytes().len(),
                stored.counts,
                stored.state.len(),
                stored.lsn,
            ));
        }
        for (_, Stored { state, .. }) in &found {
            let front = state.get(..PREFETCH_BYTES_MAX).unwrap_or(state);
            let lines = front.iter().step_by(CACHE_LINE_BYTES).chain(front.last());
            // `is_unique` touches the reference count, which is in another cache line.
            black_box((lines.fold(0, |sum, byte| sum ^ byte), state.is_unique()));
        }
    }

    /// Sets the entry of a key and returns the previous one. [`Stored::replaces`] keeps the value from the
    /// key's first entry.
    pub fn insert(&mut self, key: Headed, stored: Stored) -> Option<Stored> {
        let word = key.first_word();
        let bucket = self.buckets.table_of(word).entry(word).or_default();
        match find(bucket, &key) {
            Ok(at) => {
                let (_, held) = bucket.get_mut(at)?;
                Some(core::mem::replace(held, Stored { replaces: held.replaces, ..stored }))
            }
            Err(at) => {
                if bucket.is_empty() {
                    self.words.add(word);
                }
                let mut grown = core::mem::take(bucket).into_vec();
                grown.reserve_exact(1);
                grown.insert(at, (key, stored));
                *bucket = grown.into();
                self.len += 1;
                None
            }
        }
    }

    /// Iterates over all entries.
    pub fn iter(&self) -> EntriesFrom<'_> {
        EntriesFrom { bucket: [].iter(), words: self.words.range(0), buckets: &self.buckets }
    }

    /// Iterates over the entries from `from` onwards.
    pub fn range(&self, from: &Headed) -> EntriesFrom<'_> {
        let mut words = self.words.range(from.first_word());
        let first = words.next().map(|word| self.buckets.get(*word)).unwrap_or_default();
        let (_, first) = first.split_at(first.partition_point(|(key, _)| key < from));
        EntriesFrom { bucket: first.iter(), words, buckets: &self.buckets }
    }

    /// Applies `change` to the entries from `from` onwards, stopping at the first key that is not `within`.
    pub fn change(&mut self, from: &Headed, within: impl Fn(&Headed) -> bool, change: impl Fn(&mut Stored)) {
        for word in self.words.range(from.first_word()) {
            let bucket = self.buckets.table_of(*word).get_mut(word).into_iter().flatten();
            for (key, stored) in bucket.filter(|(key, _)| key >= from) {
                if !within(key) {
                    return;
                }
                change(stored);
            }
        }
    }

    /// Removes all entries in the given key ranges, and calls `gone` for each.
    pub fn remove(
        &mut self,
        ranges: impl IntoIterator<Item = Range<Headed>>,
        mut gone: impl FnMut(&Headed, &Stored),
    ) {
        let mut emptied = BTreeSet::new();
        for keys in ranges {
            let words = self.words.range(keys.start.first_word());
            for word in words.take_while(|word| **word <= keys.end.first_word()) {
                let table = self.buckets.table_of(*word);
                let mut bucket = table.remove(word).unwrap_or_default().into_vec();
                for (key, stored) in bucket.extract_if(.., |(key, _)| keys.contains(key)) {
                    self.len -= 1;
                    gone(&key, &stored);
                }
                if bucket.is_empty() {
                    emptied.insert(*word);
                } else {
                    table.insert(*word, bucket.into());
                }
            }
        }
        self.words.remove(emptied);
    }

    /// Consumes the map and yields its entries in order.
    pub fn into_all(self) -> impl Iterator<Item = (Headed, Stored)> {
        let Entries { words, mut buckets, .. } = self;
        words.into_sorted().into_iter().filter_map(move |word| buckets.table_of(word).remove(&word)).flatten()
    }
}

impl<'a> Iterator for EntriesFrom<'a> {
    type Item = (&'a Headed, &'a Stored);

    fn next(&mut self) -> Option<Self::Item> {
        if self.bucket.len() == 0 {
            self.bucket = self.buckets.get(*self.words.next()?).iter();
        }
        self.bucket.next().map(|(key, stored)| (key, stored))
    }
}

impl FromIterator<(Headed, Stored)> for Entries {
    fn from_iter<I: IntoIterator<Item = (Headed, Stored)>>(all: I) -> Entries {
        let mut entries = Entries::default();
        for (key, stored) in all {
            entries.insert(key, stored);
        }
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Lsn, Random, Voided};
    use alloc::collections::BTreeMap;
    use anser_model::merkle::Fingerprint;
    use bytes::Bytes;

    /// A key from a small set, so that keys share buckets. Some are shorter than a prefix.
    fn any_key(random: &mut Random) -> Headed {
        let length = 6 + random.below(5);
        Headed::from((0..length).map(|at| if at < 6 { 7 } else { random.below(3) as u8 }).collect::<Bytes>())
    }

    #[test]
    fn map_matches_a_btree_map() {
        let mut random = Random::new(1);
        let (mut entries, mut map) = (Entries::default(), BTreeMap::new());
        for lsn in (0..5_000).map(Lsn) {
            let (key, other) = (any_key(&mut random), any_key(&mut random));
            if random.below(10) == 0 {
                let ranges = [key..other.clone(), any_key(&mut random)..any_key(&mut random)];
                let mut gone = Vec::new();
                entries.remove(ranges.clone(), |key, stored| gone.push((key.clone(), stored.clone())));
                let expected =
                    ranges.map(|keys| Vec::from_iter(map.extract_if(.., |key, _| keys.contains(key))));
                assert_eq!(gone, expected.concat());
            } else {
                let stored =
                    Stored { state: Bytes::new(), lsn, counts: Fingerprint::NONE, replaces: Voided::NOTHING };
                assert_eq!(entries.insert(key.clone(), stored.clone()), map.insert(key, stored));
            }
            assert_eq!((entries.len(), entries.get(&other)), (map.len(), map.get(&other)));
            assert!(entries.iter().eq(&map));
            assert!(entries.range(&other).eq(map.range(&other..)));
            let end = any_key(&mut random);
            entries.change(&other, |key| *key != end, |stored| stored.lsn = lsn);
            map.range_mut(other..)
                .take_while(|(key, _)| **key != end)
                .for_each(|(_, stored)| stored.lsn = lsn);
            assert!(entries.clone().into_all().eq(map.clone()));
        }
    }
}
