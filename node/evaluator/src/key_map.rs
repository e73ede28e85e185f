//! A map by key whose clones share most of their memory.
//!
//! Each call of a batch runs in a clone of the batch's keys, and so does a script that may have to start
//! again. With a plain map, each of them would copy all entries.

use anser_model::Key;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// The square root of the 262,144 keys that a call may use. A clone copies the pointers of the buckets in
/// use, and its first change copies one bucket.
const BUCKETS: u64 = 512;

#[derive(Clone, Debug, Default)]
pub(crate) struct KeyMap<V> {
    buckets: BTreeMap<u64, Arc<BTreeMap<Key, V>>>,
}

impl<V: Clone + Default> KeyMap<V> {
    pub fn get(&self, key: &Key) -> Option<&V> {
        self.buckets.get(&bucket_of(key))?.get(key)
    }

    pub fn get_mut(&mut self, key: &Key) -> Option<&mut V> {
        Arc::make_mut(self.buckets.get_mut(&bucket_of(key))?).get_mut(key)
    }

    pub fn get_or_insert_default(&mut self, key: Key) -> &mut V {
        Arc::make_mut(self.buckets.entry(bucket_of(&key)).or_default()).entry(key).or_default()
    }

    pub fn clear(&mut self) {
        self.buckets.clear();
    }
}

fn bucket_of(key: &Key) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(key.as_bytes()) % BUCKETS
}

#[cfg(test)]
mod tests {
    use super::{Arc, Key, KeyMap};

    #[test]
    fn change_of_a_clone_copies_few_entries_and_leaves_the_original() {
        let key = |number: usize| Key::new(format!("job:{number}")).unwrap();
        let shared = Arc::new(0);
        let mut original = KeyMap::default();
        for number in 0..4096 {
            *original.get_or_insert_default(key(number)) = Arc::clone(&shared);
        }
        let mut clone = original.clone();
        *clone.get_mut(&key(7)).unwrap() = Arc::new(1);
        assert!(Arc::strong_count(&shared) < 4096 + 32);
        assert_eq!(original.get(&key(7)), Some(&shared));
        assert_eq!((0..4096).map(|number| **clone.get(&key(number)).unwrap()).sum::<u8>(), 1);
    }
}
