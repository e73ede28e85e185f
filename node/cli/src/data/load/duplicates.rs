//! Keys that several rows of a file have: the last row counts. What remembers keys has a bound; past it, a key that is new
//! passes for one that no other row has.

use anser_client::Key;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

/// Most keys that are remembered. A set of so many takes 143 MB, and half as much again while it grows.
pub(super) const KEYS_REMEMBERED_MAX: usize = 7_340_032;

/// A key, as 128 bits that no file can foresee.
type Print = (u64, u64);

/// The keys that came.
#[derive(Default)]
pub(super) struct Keys {
    seen: HashSet<Print>,
    hashers: (RandomState, RandomState),
    /// Some keys were not remembered any more.
    pub full: bool,
}

impl Keys {
    fn print(&self, key: &Key) -> Print {
        (self.hashers.0.hash_one(key.as_bytes()), self.hashers.1.hash_one(key.as_bytes()))
    }

    /// Whether a key came before. It is remembered.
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

/// Where the last row of each key is that several rows have.
#[derive(Default)]
pub(super) struct LastRows {
    keys: Keys,
    last: HashMap<Print, u64>,
}

impl LastRows {
    /// Takes a row, in the file's order.
    pub fn take(&mut self, key: &Key, number: u64) {
        if self.keys.came(key) {
            self.last.insert(self.keys.print(key), number);
        }
    }

    /// Forgets the keys that one row has.
    pub fn end(&mut self) {
        self.keys.seen = HashSet::new();
    }

    /// Whether a later row has the key of this one.
    pub fn comes_again(&self, key: &Key, number: u64) -> bool {
        self.last.get(&self.keys.print(key)).is_some_and(|last| *last > number)
    }

    /// Whether some keys were not remembered any more.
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
    fn the_last_row_of_a_key_is_known() {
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
