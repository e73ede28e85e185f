//! Detects rows with duplicate keys, of which the last one wins.
//!
//! Memory is bounded: once the limit is reached, new keys are not remembered and are treated as unique.

use anser_client::Key;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

/// Maximum number of remembered keys. The set then takes 143 MB, and 1.5 times that while it grows.
pub(super) const KEYS_REMEMBERED_MAX: usize = 7_340_032;

/// A randomly seeded 128-bit hash of a key, so that no input can provoke collisions.
type Print = (u64, u64);

/// The set of keys seen so far.
#[derive(Default)]
pub(super) struct Keys {
    seen: HashSet<Print>,
    hashers: (RandomState, RandomState),
    /// Whether any key was not remembered because of the limit.
    pub full: bool,
}

impl Keys {
    fn print(&self, key: &Key) -> Print {
        (self.hashers.0.hash_one(key.as_bytes()), self.hashers.1.hash_one(key.as_bytes()))
    }

    /// Records a key, and returns whether it was seen before.
    pub fn came(&mut self, key: &Key) -> bool {
        self.came_within(key, KEYS_REMEMBERED_MAX)
    }

    fn came_within(&mut self, key: &Key, keys_max: usize) -> bool {
        let print = self.print(key);
        if self.seen.len() < keys_max {
            return !self.seen.insert(print);
        }
        let came = self.seen.contains(&print);
        self.full |= !came;
        came
    }
}

/// The position of the last row of each duplicated key.
#[derive(Default)]
pub(super) struct LastRows {
    keys: Keys,
    last: HashMap<Print, u64>,
}

impl LastRows {
    /// Records a row. Rows must be given in file order.
    pub fn take(&mut self, key: &Key, number: u64) {
        if self.keys.came(key) {
            self.last.insert(self.keys.print(key), number);
        }
    }

    /// Frees the set of seen keys once all rows are recorded.
    pub fn end(&mut self) {
        self.keys.seen = HashSet::new();
    }

    /// Whether a later row has the same key as row `number`.
    pub fn comes_again(&self, key: &Key, number: u64) -> bool {
        self.last.get(&self.keys.print(key)).is_some_and(|last| *last > number)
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
        let mut keys = Keys::default();
        let came = ["a", "b", "a", "c", "b", "c"].map(|text| keys.came_within(&key(text), 2));
        assert_eq!((came, keys.full), ([false, false, true, false, true, false], true));
    }

    #[test]
    fn last_row_of_a_key_is_identified() {
        let mut rows = LastRows::default();
        for (text, number) in ["a", "b", "a", "a"].into_iter().zip(1..) {
            rows.take(&key(text), number);
        }
        rows.end();
        let again =
            [("a", 1), ("b", 2), ("a", 3), ("a", 4)].map(|(text, at)| rows.comes_again(&key(text), at));
        assert_eq!(again, [true, false, true, false]);
    }
}
