//! A memtable's map: store keys in order, with what is held for each.
//!
//! A look-up waits for memory, not for the processor. So it goes through no tree: a hash table finds the first eight bytes of the key, which
//! end in bits of its hash, and the few keys that begin alike lie in a bucket. [`Words`] gives their order. Keeps: it and the tables
//! have the same words; buckets are sorted, and none is empty; nothing goes by a table's own order.

use crate::frozen::{Headed, Stored};
use crate::words::{Words, WordsFrom};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::hint::black_box;
use core::ops::Range;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

/// Hash tables of one map. One that grows moves all that it holds, while the shard waits.
const TABLES: usize = 32;
/// So much of a state is prefetched. The processor follows longer ones by itself.
const PREFETCH_BYTES_MAX: usize = 256;
const CACHE_LINE_BYTES: usize = 64;

/// Without spare room, which would be memory that no memtable counts.
type Bucket = Box<[(Headed, Stored)]>;
type Table = HashMap<u64, Bucket, FixedState>;

/// Store keys with what a memtable holds for them, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entries {
    words: Words,
    buckets: Buckets,
    len: usize,
}

/// Entries from a key on, in order.
#[derive(Clone, Debug)]
pub struct EntriesFrom<'a> {
    bucket: core::slice::Iter<'a, (Headed, Stored)>,
    words: WordsFrom<'a>,
    buckets: &'a Buckets,
}

/// The buckets, by the first word of their keys.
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

/// Where a key is in its bucket, or where it would be.
fn find(bucket: &[(Headed, Stored)], key: &Headed) -> Result<usize, usize> {
    bucket.binary_search_by(|(other, _)| other.cmp(key))
}

impl Entries {
    /// How many keys.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// What is held for a key.
    pub fn get(&self, key: &Headed) -> Option<&Stored> {
        let bucket = self.buckets.get(key.first_word());
        bucket.get(find(bucket, key).ok()?).map(|(_, stored)| stored)
    }

    /// Brings into the processor's cache what is held for keys that begin with these eight bytes (big endian).
    ///
    /// A look-up waits for table, bucket and state in turn. Here each of these steps is taken for all keys before the next, so the waits overlap.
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
            // Its count of references lies elsewhere.
            black_box((lines.fold(0, |sum, byte| sum ^ byte), state.is_unique()));
        }
    }

    /// Holds this for a key, and gives what was held before. [`Stored::replaces`] stays as the key's first entry had it.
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

    /// All of them.
    pub fn iter(&self) -> EntriesFrom<'_> {
        EntriesFrom { bucket: [].iter(), words: self.words.range(0), buckets: &self.buckets }
    }

    /// Those from a key on.
    pub fn range(&self, from: &Headed) -> EntriesFrom<'_> {
        let mut words = self.words.range(from.first_word());
        let first = words.next().map(|word| self.buckets.get(*word)).unwrap_or_default();
        let (_, first) = first.split_at(first.partition_point(|(key, _)| key < from));
        EntriesFrom { bucket: first.iter(), words, buckets: &self.buckets }
    }

    /// Changes those from a key on, up to the first that is not `within`.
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

    /// Takes out those of some ranges of keys; `gone` sees each.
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

    /// Gives all of them away, in order.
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

    /// Of few, which share their buckets; some end within the first word.
    fn any_key(random: &mut Random) -> Headed {
        let length = 6 + random.below(5);
        Headed::from((0..length).map(|at| if at < 6 { 7 } else { random.below(3) as u8 }).collect::<Bytes>())
    }

    #[test]
    fn it_does_what_a_map_of_whole_keys_does() {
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
