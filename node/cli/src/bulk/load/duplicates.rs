//! Detects rows with duplicate keys, of which the last one wins.
//!
//! Memory is bounded: once the limit is reached, new keys are not remembered and are treated as unique.

use anser_client::Key;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

/// Maximum number of remembered keys. The set then takes 143 MB, and 1.5 times that while it grows.
pub(super) const KEYS_REMEMBERED_MAX: usize = 7_340_032;

/// A randomly seeded 128-bit hash of a key, so that no input can provoke collisions.
type Fingerprint = (u64, u64);

/// The set of keys seen so far.
#[derive(Default)]
pub(super) struct SeenKeys {
    seen: HashSet<Fingerprint>,
    hashers: (RandomState, RandomState),
    /// Whether any key was not remembered because of the limit.
    pub full: bool,
}

impl SeenKeys {
    fn fingerprint(&self, key: &Key) -> Fingerprint {
        (self.hashers.0.hash_one(key.as_bytes()), self.hashers.1.hash_one(key.as_bytes()))
    }

    /// Records a key, and returns whether it was seen before.
    pub fn is_duplicate(&mut self, key: &Key) -> bool {
        self.is_duplicate_within(key, KEYS_REMEMBERED_MAX)
    }

    fn is_duplicate_within(&mut self, key: &Key, keys_max: usize) -> bool {
        let fingerprint = self.fingerprint(key);
        if self.seen.len() < keys_max {
            return !self.seen.insert(fingerprint);
        }
        let is_duplicate = self.seen.contains(&fingerprint);
        self.full |= !is_duplicate;
        is_duplicate
    }
}

/// The position of the last row of each duplicated key.
#[derive(Default)]
pub(super) struct LastRows {
    keys: SeenKeys,
    last: HashMap<Fingerprint, u64>,
}

impl LastRows {
    /// Records a row. Rows must be given in file order.
    pub fn take(&mut self, key: &Key, number: u64) {
        if self.keys.is_duplicate(key) {
            self.last.insert(self.keys.fingerprint(key), number);
        }
    }

    /// Frees the set of seen keys once all rows are recorded.
    pub fn end(&mut self) {
        self.keys.seen = HashSet::new();
    }

    /// Whether a later row has the same key as row `number`.
    pub fn has_later_row(&self, key: &Key, number: u64) -> bool {
        self.last.get(&self.keys.fingerprint(key)).is_some_and(|last| *last > number)
    }

    /// Whether any key was not remembered because of the limit.
    pub fn is_full(&self) -> bool {
        self.keys.full
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Key {
        Key::new(text.to_owned()).unwrap()
    }

    #[test]
    fn keys_are_remembered_up_to_the_bound() {
        let mut keys = SeenKeys::default();
        let is_duplicate = ["a", "b", "a", "c", "b", "c"].map(|text| keys.is_duplicate_within(&key(text), 2));
        assert_eq!((is_duplicate, keys.full), ([false, false, true, false, true, false], true));
    }

    #[test]
    fn last_row_of_a_key_is_identified() {
        let mut rows = LastRows::default();
        for (text, number) in ["a", "b", "a", "a"].into_iter().zip(1..) {
            rows.take(&key(text), number);
        }
        rows.end();
        let again =
            [("a", 1), ("b", 2), ("a", 3), ("a", 4)].map(|(text, at)| rows.has_later_row(&key(text), at));
        assert_eq!(again, [true, false, true, false]);
    }
}
