//! A memtable's map: store keys in order, with what is held for each.
//!
//! A look-up waits for memory, not for the processor. So the tree holds only the first eight bytes of keys, which end in bits of their hash,
//! and is a quarter as large as one of whole entries. The few keys that begin alike lie in a bucket. Keeps: buckets are sorted, and none is
//! empty.

use crate::frozen::{Headed, Stored};
use alloc::collections::{BTreeMap, btree_map};
use alloc::vec::Vec;

type Bucket = Vec<(Headed, Stored)>;

/// Store keys with what a memtable holds for them, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entries {
    buckets: BTreeMap<u64, Bucket>,
    len: usize,
}

/// Entries from a key on, in order.
#[derive(Clone, Debug)]
pub struct EntriesFrom<'a> {
    bucket: core::slice::Iter<'a, (Headed, Stored)>,
    buckets: btree_map::Range<'a, u64, Bucket>,
}

/// Where a key is in its bucket, or where it would be.
fn find(bucket: &Bucket, key: &Headed) -> Result<usize, usize> {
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
        let bucket = self.buckets.get(&key.first_word())?;
        bucket.get(find(bucket, key).ok()?).map(|(_, stored)| stored)
    }

    /// Holds this for a key, and gives what was held before. [`Stored::replaces`] stays as the key's first entry had it.
    pub fn insert(&mut self, key: Headed, stored: Stored) -> Option<Stored> {
        let bucket = self.buckets.entry(key.first_word()).or_default();
        match find(bucket, &key) {
            Ok(at) => {
                let (_, held) = bucket.get_mut(at)?;
                Some(core::mem::replace(held, Stored { replaces: held.replaces, ..stored }))
            }
            Err(at) => {
                // Spare room would be memory that no memtable counts.
                bucket.reserve_exact(1);
                bucket.insert(at, (key, stored));
                self.len += 1;
                None
            }
        }
    }

    /// All of them.
    pub fn iter(&self) -> EntriesFrom<'_> {
        EntriesFrom { bucket: [].iter(), buckets: self.buckets.range(..) }
    }

    /// Those from a key on.
    pub fn range(&self, from: &Headed) -> EntriesFrom<'_> {
        let mut buckets = self.buckets.range(from.first_word()..);
        let first = buckets
            .next()
            .and_then(|(_, bucket)| bucket.get(bucket.partition_point(|(key, _)| key < from)..));
        EntriesFrom { bucket: first.unwrap_or_default().iter(), buckets }
    }

    /// The same, to be changed.
    pub fn range_mut(&mut self, from: Headed) -> impl Iterator<Item = (&Headed, &mut Stored)> {
        let entries = self.buckets.range_mut(from.first_word()..).flat_map(|(_, bucket)| bucket);
        entries.skip_while(move |(key, _)| *key < from).map(|(key, stored)| (&*key, stored))
    }

    /// Takes out those of a range of keys; `gone` sees each.
    pub fn remove(&mut self, keys: core::ops::Range<Headed>, mut gone: impl FnMut(&Headed, &Stored)) {
        let emptied = |_: &u64, bucket: &mut Bucket| {
            for (key, stored) in bucket.extract_if(.., |(key, _)| keys.contains(key)) {
                self.len -= 1;
                gone(&key, &stored);
            }
            bucket.is_empty()
        };
        self.buckets.extract_if(keys.start.first_word()..=keys.end.first_word(), emptied).for_each(drop);
    }
}

impl<'a> Iterator for EntriesFrom<'a> {
    type Item = (&'a Headed, &'a Stored);

    fn next(&mut self) -> Option<Self::Item> {
        if self.bucket.len() == 0 {
            self.bucket = self.buckets.next()?.1.iter();
        }
        self.bucket.next().map(|(key, stored)| (key, stored))
    }
}

impl IntoIterator for Entries {
    type Item = (Headed, Stored);
    type IntoIter = core::iter::Flatten<btree_map::IntoValues<u64, Bucket>>;

    fn into_iter(self) -> Self::IntoIter {
        self.buckets.into_values().flatten()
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
            if key < other && random.below(10) == 0 {
                let mut gone = Vec::new();
                entries.remove(key.clone()..other.clone(), |key, stored| {
                    gone.push((key.clone(), stored.clone()))
                });
                assert!(map.extract_if(key..other.clone(), |_, _| true).eq(gone));
            } else {
                let stored =
                    Stored { state: Bytes::new(), lsn, counts: Fingerprint::NONE, replaces: Voided::NOTHING };
                assert_eq!(entries.insert(key.clone(), stored.clone()), map.insert(key, stored));
            }
            assert_eq!((entries.len(), entries.get(&other)), (map.len(), map.get(&other)));
            assert!(entries.iter().eq(&map));
            assert!(entries.range(&other).eq(map.range(&other..)));
            assert!(entries.range_mut(other.clone()).eq(map.range_mut(other..)));
        }
    }
}
