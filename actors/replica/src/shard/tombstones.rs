//! Keys of which nothing is left but that they were deleted, or whose values have an end: what may be forgotten one day.
//!
//! Bounded: where there are more, the rest is found in the memtable and the tables once these are forgotten; and so is what was in tables
//! before a start. Those know which of their blocks have such keys. Deliberately absent: whether they may be forgotten now.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::KeyState;
use anser_model::merkle::TreeId;
use anser_model::ring::Within;
use anser_proto::Tick;
use anser_storage::StoreKey;
use bytes::Bytes;
use core::ops::Bound;

/// Most bytes of keys; and of those whose values have not ended yet.
const BYTES_MAX: usize = 8 << 20;
const ENDING_BYTES_MAX: usize = BYTES_MAX / 2;
/// With fewer of those that have, more are looked for.
const FEW_BYTES: usize = BYTES_MAX / 4;
/// So many bytes of a stored key are those of its partition and keyspace.
const TREE_BYTES: usize = 6;
/// What a key takes beside its bytes.
const KEY_OVERHEAD: usize = 72;
/// Between two looks at what tables have: longer each time that nothing came of it.
const LOOK_AGAIN_MS: u64 = 60_000;
const LOOK_AGAIN_MS_MAX: u64 = 24 * 3_600_000;
/// The same where some could not be read.
const MISSED_AGAIN_MS: u64 = 5_000;
/// Between two pages of one look: requests come first.
const PAGE_PAUSE_MS: u64 = 50;

/// See the module.
#[derive(Debug)]
pub(crate) struct Graves {
    keys: BTreeMap<Bytes, Grave>,
    bytes: usize,
    /// Those of keys that had a value when they came.
    ending: usize,
    /// How many notes were taken.
    notes: u64,
    /// The key up to which it was dealt with them last.
    last: Bytes,
    /// From where on tables are looked through, if they are.
    from: Option<Bytes>,
    found: bool,
    missed: bool,
    asked: Option<u64>,
    /// From where on the memtable has some that there was no room for, and when it is looked through.
    passed_by: Option<Bytes>,
    recall_at: Tick,
    /// When tables are looked through further, or anew; and when that last ended.
    look_at: Tick,
    looked_at: Tick,
    pause_ms: u64,
}

impl Default for Graves {
    fn default() -> Graves {
        Graves {
            keys: BTreeMap::new(),
            bytes: 0,
            ending: 0,
            notes: 0,
            last: Bytes::new(),
            from: Some(Bytes::new()),
            found: false,
            missed: false,
            asked: None,
            passed_by: None,
            recall_at: Tick(0),
            look_at: Tick(0),
            looked_at: Tick(0),
            pause_ms: LOOK_AGAIN_MS,
        }
    }
}

/// What is known of one.
#[derive(Clone, Copy, Debug)]
struct Grave {
    /// From when on it is dead, in milliseconds since 1970.
    from_ms: u64,
    is_ending: bool,
    /// Which note it is of.
    noted: u64,
}

/// Whether nothing is shown of a state at a time, in milliseconds since 1970, nor will be.
pub(crate) fn is_dead(state: &KeyState, at_ms: u64) -> bool {
    state.live().is_empty() || state.dead_from_ms().is_some_and(|from| from <= at_ms)
}

impl Graves {
    /// A key has another state, dead from then on if it is ever; `is_ending` if it has a value until then.
    pub fn note(&mut self, key: &StoreKey, dead_from_ms: Option<u64>, is_ending: bool) {
        let bytes = bytes_of(key);
        if !self.keys.is_empty() {
            self.remove(key);
        }
        let Some(from_ms) = dead_from_ms else { return };
        let ending = if is_ending { bytes } else { 0 };
        if self.bytes + bytes <= BYTES_MAX && self.ending + ending <= ENDING_BYTES_MAX {
            // A copy: what it is a part of would stay with it.
            let grave = Grave { from_ms, is_ending, noted: self.notes };
            self.keys.insert(Bytes::copy_from_slice(key.as_bytes()), grave);
            (self.bytes, self.ending) = (self.bytes + bytes, self.ending + ending);
            self.notes += 1;
        } else if !is_ending {
            // It is to be found, in memory or in tables by then, however often nothing was.
            let key = key.as_bytes();
            if self.passed_by.as_ref().is_none_or(|first| key < first) {
                self.passed_by = Some(Bytes::copy_from_slice(key));
            }
            self.pause_ms = LOOK_AGAIN_MS;
            if self.from.is_none() {
                self.look_at = self.look_at.min(self.looked_at.plus_ms(LOOK_AGAIN_MS));
            }
        }
    }

    fn remove(&mut self, key: &StoreKey) {
        if let Some(before) = self.keys.remove(key.as_bytes()) {
            let bytes = bytes_of(key);
            self.bytes = self.bytes.saturating_sub(bytes);
            self.ending = self.ending.saturating_sub(if before.is_ending { bytes } else { 0 });
        }
    }

    /// A key was found in a table, dead from then on. What was noted of it since is newer.
    pub fn find(&mut self, key: &StoreKey, dead_from_ms: u64, is_ending: bool) {
        if !self.keys.contains_key(key.as_bytes()) {
            self.note(key, Some(dead_from_ms), is_ending);
        }
    }

    /// The number of what was noted of a key, and from when on it is dead.
    pub fn noted(&self, key: &StoreKey) -> Option<(u64, u64)> {
        self.keys.get(key.as_bytes()).map(|grave| (grave.noted, grave.from_ms))
    }

    /// All that is of these trees is dropped.
    pub fn forget_trees(&mut self, trees: &BTreeSet<TreeId>) {
        for TreeId { partition, keyspace } in trees {
            let from = StoreKey::before(*partition, *keyspace, Within(0));
            let is_of_tree = |key: &Bytes| key.get(..TREE_BYTES) == from.get(..TREE_BYTES);
            let keys = self.keys.range(from.clone()..).map(|(key, _)| key.clone());
            let keys: Vec<Bytes> = keys.take_while(is_of_tree).collect();
            keys.into_iter().filter_map(StoreKey::parse).for_each(|key| self.remove(&key));
        }
    }

    /// A key was seen to have a value again, or to be forgotten; unless something was noted of it since.
    pub fn is_none(&mut self, key: &StoreKey, noted: u64) {
        if self.noted(key).is_some_and(|(last, _)| last == noted) {
            self.remove(key);
        }
    }

    /// How many are known.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Some of those that are dead by then, from where the last ones ended; at most `count`.
    pub fn next(&self, by_ms: u64, count: usize, is_due: impl Fn(&StoreKey) -> bool) -> Vec<StoreKey> {
        let behind = self.keys.range::<Bytes, _>((Bound::Excluded(&self.last), Bound::Unbounded));
        let before = self.keys.range::<Bytes, _>(..=&self.last);
        let dead = behind.chain(before).filter(|(_, grave)| grave.from_ms <= by_ms);
        let keys = dead.filter_map(|(key, _)| StoreKey::parse(key.clone()));
        keys.filter(is_due).take(count).collect()
    }

    /// It was dealt with all up to this key: others come next.
    pub fn passed(&mut self, key: &StoreKey) {
        self.last = key.as_bytes().clone();
    }
}

fn bytes_of(key: &StoreKey) -> usize {
    key.as_bytes().len() + KEY_OVERHEAD
}

/// Looking for more.
impl Graves {
    fn are_few(&self) -> bool {
        self.bytes.saturating_sub(self.ending) < FEW_BYTES
    }

    /// When that goes on.
    pub fn wakes_at(&self) -> Option<Tick> {
        let recall = self.passed_by.as_ref().map(|_| self.recall_at);
        self.are_few().then(|| recall.into_iter().fold(self.look_at, Tick::min))
    }

    /// The key from which on the memtable is to be looked through now, if it is.
    pub fn recall(&mut self, now: Tick) -> Option<Bytes> {
        if !self.are_few() || self.recall_at > now {
            return None;
        }
        let from = self.passed_by.take()?;
        self.recall_at = now.plus_ms(PAGE_PAUSE_MS);
        Some(from)
    }

    /// The rest of the memtable begins at this key, if there is one.
    pub fn recalled(&mut self, rest: Option<Bytes>) {
        // What there was no room for comes before.
        self.passed_by = self.passed_by.take().or(rest);
    }

    /// The key from which on tables are to be looked through now, if they are.
    pub fn look(&mut self, now: Tick) -> Option<Bytes> {
        if !self.are_few() || self.look_at > now {
            return None;
        }
        self.look_at = now.plus_ms(PAGE_PAUSE_MS);
        Some(self.from.get_or_insert_default().clone())
    }

    /// What is dead so many milliseconds from now is looked for too: the next look may come no sooner.
    pub fn ahead_ms(&self) -> u64 {
        self.pause_ms.saturating_mul(2)
    }

    /// A page was asked for, by this operation, which may take so long.
    pub fn wait(&mut self, seq: u64, until: Tick) {
        (self.asked, self.look_at) = (Some(seq), until);
    }

    /// Whether an operation was to look through tables, and its answer comes first.
    pub fn hears(&mut self, seq: u64) -> bool {
        self.asked.take_if(|asked| *asked == seq).is_some()
    }

    /// All is looked through up to a key.
    pub fn looked(&mut self, now: Tick, behind: Bytes, found: bool) {
        self.from = Some(behind);
        self.found |= found;
        self.look_at = now.plus_ms(PAGE_PAUSE_MS);
    }

    /// Some can't be read now.
    pub fn miss(&mut self) {
        self.missed = true;
    }

    /// There is no more.
    pub fn looked_through(&mut self, now: Tick) {
        self.pause_ms =
            if self.found { LOOK_AGAIN_MS } else { self.pause_ms.saturating_mul(2).min(LOOK_AGAIN_MS_MAX) };
        self.look_at = now.plus_ms(if self.missed { MISSED_AGAIN_MS } else { self.pause_ms });
        self.looked_at = now;
        (self.from, self.found, self.missed) = (None, false, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KEYSPACE, key};
    use anser_model::PartitionId;

    fn at(name: &str) -> StoreKey {
        StoreKey::new(PartitionId(1), KEYSPACE, Default::default(), &key(name))
    }

    #[test]
    fn those_that_are_dead_come_in_turn() {
        let mut graves = Graves::default();
        for (name, from_ms) in [("a", Some(5)), ("b", Some(50)), ("c", Some(6)), ("d", None), ("e", Some(7))]
        {
            graves.note(&at(name), from_ms, name == "b");
        }
        assert_eq!((graves.len(), graves.ending), (4, bytes_of(&at("b"))));
        let all = |_: &StoreKey| true;
        assert_eq!(graves.next(10, 2, all), [at("a"), at("c")]);
        graves.passed(&at("c"));
        assert_eq!(graves.next(10, 2, all), [at("e"), at("a")]);
        graves.passed(&at("a"));
        assert_eq!(graves.next(50, 9, |key| *key != at("c")), [at("b"), at("e"), at("a")]);
        for name in ["a", "b", "c", "e"] {
            graves.note(&at(name), None, false);
        }
        assert_eq!((graves.len(), graves.bytes, graves.ending), (0, 0, 0));
    }

    #[test]
    fn more_is_looked_for_while_few_are_known() {
        let mut graves = Graves::default();
        assert_eq!(graves.look(Tick(0)), Some(Bytes::new()));
        graves.looked(Tick(0), Bytes::from_static(b"x"), true);
        assert_eq!(graves.look(Tick(0)), None, "requests come first");
        assert_eq!(graves.look(graves.look_at), Some(Bytes::from_static(b"x")));
        graves.looked_through(Tick(0));
        assert_eq!(graves.wakes_at(), Some(Tick(0).plus_ms(LOOK_AGAIN_MS)));
        assert_eq!(graves.look(graves.look_at), Some(Bytes::new()), "from the beginning");
        graves.looked_through(Tick(0));
        assert_eq!(graves.wakes_at(), Some(Tick(0).plus_ms(2 * LOOK_AGAIN_MS)), "in vain");
        let mut number = 0;
        while graves.wakes_at().is_some() {
            number += 1;
            graves.note(&at(&format!("{number}")), Some(1), false);
        }
        assert!(graves.bytes >= FEW_BYTES && graves.bytes < FEW_BYTES + 200);
        let before = graves.len();
        (0..200_000).for_each(|number| graves.note(&at(&format!("later {number}")), Some(99), true));
        assert!(graves.ending <= ENDING_BYTES_MAX && graves.len() > before);
    }

    #[test]
    fn those_that_there_was_no_room_for_are_found_in_the_memtable() {
        let mut graves = Graves::default();
        let all: Vec<StoreKey> = (0..100_000).map(|number| at(&format!("{number:06}"))).collect();
        all.iter().for_each(|key| graves.note(key, Some(1), false));
        let known = graves.len();
        assert!(known < all.len() && graves.recall(Tick(0)).is_none(), "not while many are known");
        all[..known].iter().for_each(|key| graves.note(key, None, false));
        assert_eq!(graves.wakes_at(), Some(Tick(0)));
        assert_eq!(graves.recall(Tick(0)), Some(all[known].as_bytes().clone()));
        all[known..].iter().for_each(|key| graves.find(key, 1, false));
        graves.recalled(None);
        assert_eq!(graves.len(), all.len() - known);
        assert!(graves.recall(Tick(1_000_000)).is_none(), "there is no more");
    }
}
