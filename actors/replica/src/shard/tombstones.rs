//! A bounded in-memory index of the keys that tombstone GC may erase: deleted keys, and keys with a TTL.
//!
//! Every write updates the index. [`crate::tombstone_gc`] scans the memtables and SSTables for keys that did
//! not fit, or were flushed before a restart, and decides when a key may be erased.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::MemtableKey;
use anser_model::KeyState;
use anser_model::merkle::TreeId;
use anser_model::ring::KeyPosition;
use anser_model::state::register::Register;
use anser_storage::StoreKey;
use bytes::Bytes;
use core::ops::Bound;

/// Maximum size of the index, and of its keys that have not expired yet.
const BYTES_MAX: usize = 8 << 20;
const EXPIRING_BYTES_MAX: usize = BYTES_MAX / 2;
/// The index needs refilling when its dead keys take less than this.
const LOW_BYTES: usize = BYTES_MAX / 4;
/// Length of the partition and keyspace prefix of a stored key.
const TREE_PREFIX_BYTES: usize = 6;
/// Memory used by an entry in addition to its key.
const ENTRY_OVERHEAD_BYTES: usize = 104;

/// Candidates for tombstone GC, in key order.
#[derive(Debug, Default)]
pub(crate) struct TombstoneIndex {
    /// Every write searches it, and these keys compare without following a pointer.
    entries: BTreeMap<MemtableKey, TombstoneEntry>,
    bytes: usize,
    expiring_bytes: usize,
    next_revision: u64,
    /// The last key that a GC run started on. The next run continues after it.
    cursor: Bytes,
    /// The lowest deleted key that did not fit.
    overflow: Option<Bytes>,
    /// The earliest expiry among the keys with a value that did not fit.
    refused_expiry_ms: Option<u64>,
}

/// The index entry of one key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TombstoneEntry {
    /// The Unix time from which the key has no visible value.
    pub dead_from_ms: u64,
    /// Changes with every write to the key.
    pub revision: u64,
    /// Whether the key still had a value when it was indexed.
    is_expiring: bool,
}

/// Whether a state has no visible value from the Unix time `at_ms` on.
pub(crate) fn is_dead(state: &KeyState, at_ms: u64) -> bool {
    state.is_empty() || state.dead_from_ms().is_some_and(|from| from <= at_ms)
}

/// Whether erasing `state` removes nothing that the `selected` state lacks.
///
/// A register must be unchanged (I-36). With a higher promise, the replica would forget a vote. So must the
/// cells be (I-44): their context may record a removal that another replica has not received.
pub(crate) fn is_covered(state: &KeyState, selected: &KeyState) -> bool {
    let identity = |register: &Register| (register.promised(), register.accepted_id());
    state.register().map(identity) == selected.register().map(identity)
        && state.has_same_cells(selected)
        && state.live().iter().all(|(rid, _)| selected.live().iter().any(|(other, _)| other == rid))
}

impl TombstoneIndex {
    /// Records a key's new state. `dead_from_ms` is `None` if the key has a value that never expires.
    ///
    /// The index may keep the key's buffer, which must hold nothing else.
    pub fn update(&mut self, key: &StoreKey, dead_from_ms: Option<u64>, is_expiring: bool) {
        let Some(dead_from_ms) = dead_from_ms else { return self.remove(key) };
        let bytes = entry_bytes(key);
        let place = self.entries.entry(key.memtable_key().clone());
        if let Entry::Occupied(old) = &place {
            self.bytes -= bytes;
            self.expiring_bytes -= if old.get().is_expiring { bytes } else { 0 };
        }
        let expiring_bytes = self.expiring_bytes + if is_expiring { bytes } else { 0 };
        if self.bytes + bytes <= BYTES_MAX && expiring_bytes <= EXPIRING_BYTES_MAX {
            place.insert_entry(TombstoneEntry { dead_from_ms, is_expiring, revision: self.next_revision });
            self.bytes += bytes;
            self.expiring_bytes = expiring_bytes;
            self.next_revision += 1;
            return;
        }
        if let Entry::Occupied(old) = place {
            old.remove();
        }
        if is_expiring {
            self.refused_expiry_ms = Some(dead_from_ms.min(self.refused_expiry_ms.unwrap_or(u64::MAX)));
        } else if self.overflow.as_ref().is_none_or(|lowest| key.as_bytes() < lowest) {
            self.overflow = Some(key.as_bytes().clone());
        }
    }

    /// Adds a key that a scan found, unless it has an entry already, which is newer.
    pub fn add_scanned(&mut self, key: &StoreKey, dead_from_ms: u64, is_expiring: bool) {
        // The key may be a slice of a block.
        if self.get(key).is_none()
            && let Some(copy) = StoreKey::parse(Bytes::copy_from_slice(key.as_bytes()))
        {
            self.update(&copy, Some(dead_from_ms), is_expiring);
        }
    }

    pub fn get(&self, key: &StoreKey) -> Option<TombstoneEntry> {
        self.entries.get(key.memtable_key()).copied()
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// The earliest time from which an indexed key is dead.
    pub fn earliest_dead_ms(&self) -> Option<u64> {
        self.entries.values().map(|entry| entry.dead_from_ms).min()
    }

    /// Changes whenever a key is added or removed.
    pub fn version(&self) -> (u64, usize) {
        (self.next_revision, self.entries.len())
    }

    #[inline]
    fn remove(&mut self, key: &StoreKey) {
        if let Some(entry) = self.entries.remove(key.memtable_key()) {
            let bytes = entry_bytes(key);
            self.bytes = self.bytes.saturating_sub(bytes);
            self.expiring_bytes =
                self.expiring_bytes.saturating_sub(if entry.is_expiring { bytes } else { 0 });
        }
    }

    /// Removes a key that turned out to be live or erased, unless it was written after `revision`.
    pub fn remove_revision(&mut self, key: &StoreKey, revision: u64) {
        if self.get(key).is_some_and(|entry| entry.revision == revision) {
            self.remove(key);
        }
    }

    /// Removes all keys of some trees.
    pub fn remove_trees(&mut self, trees: &BTreeSet<TreeId>) {
        for TreeId { partition, keyspace } in trees {
            let from = StoreKey::before(*partition, *keyspace, KeyPosition(0));
            let is_in_tree = |key: &Bytes| key.get(..TREE_PREFIX_BYTES) == from.get(..TREE_PREFIX_BYTES);
            let keys =
                self.entries.range(MemtableKey::from(from.clone())..).map(|(key, _)| key.as_bytes().clone());
            let keys: Vec<Bytes> = keys.take_while(is_in_tree).collect();
            keys.into_iter().filter_map(StoreKey::parse).for_each(|key| self.remove(&key));
        }
    }

    /// The keys that are dead at `at_ms`, starting after the cursor and wrapping around.
    pub fn dead_keys(&self, at_ms: u64) -> impl Iterator<Item = StoreKey> {
        let cursor = MemtableKey::from(self.cursor.clone());
        let after = self.entries.range((Bound::Excluded(cursor.clone()), Bound::Unbounded));
        let before = self.entries.range(..=cursor);
        let dead = after.chain(before).filter(move |(_, entry)| entry.dead_from_ms <= at_ms);
        dead.filter_map(|(key, _)| StoreKey::parse(key.as_bytes().clone()))
    }

    pub fn set_cursor(&mut self, key: &StoreKey) {
        self.cursor = key.as_bytes().clone();
    }

    /// Whether the index holds so few dead keys that a scan should look for more.
    pub fn is_low(&self) -> bool {
        self.bytes.saturating_sub(self.expiring_bytes) < LOW_BYTES
    }

    pub fn has_overflowed(&self) -> bool {
        self.overflow.is_some()
    }

    pub fn has_refused_expiry(&self) -> bool {
        self.refused_expiry_ms.is_some()
    }

    /// Treats all keys as overflowed, once a key that did not fit has expired. The scans that follow find
    /// the next such expiry, since the index refuses its key again.
    pub fn overflow_if_expired(&mut self, now_ms: u64) {
        if self.refused_expiry_ms.take_if(|expiry_ms| *expiry_ms <= now_ms).is_some() {
            self.overflow = Some(Bytes::new());
        }
    }

    /// Takes the key from which the memtables may hold deleted keys that are not indexed.
    pub fn take_overflow(&mut self) -> Option<Bytes> {
        self.overflow.take()
    }

    /// Records where an unfinished memtable scan continues, unless a lower key has overflowed since.
    pub fn resume_overflow_at(&mut self, rest: Option<Bytes>) {
        self.overflow = self.overflow.take().or(rest);
    }
}

fn entry_bytes(key: &StoreKey) -> usize {
    key.as_bytes().len() + ENTRY_OVERHEAD_BYTES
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
    fn dead_keys_are_selected_round_robin() {
        let mut index = TombstoneIndex::default();
        for (name, from_ms) in [("a", Some(5)), ("b", Some(50)), ("c", Some(6)), ("d", None), ("e", Some(7))]
        {
            index.update(&at(name), from_ms, name == "b");
        }
        assert_eq!((index.len(), index.expiring_bytes), (4, entry_bytes(&at("b"))));
        assert_eq!(index.earliest_dead_ms(), Some(5));
        assert_eq!(Vec::from_iter(index.dead_keys(10)), [at("a"), at("c"), at("e")]);
        index.set_cursor(&at("c"));
        assert_eq!(Vec::from_iter(index.dead_keys(10)), [at("e"), at("a"), at("c")]);
        index.set_cursor(&at("a"));
        assert_eq!(Vec::from_iter(index.dead_keys(50)), [at("b"), at("c"), at("e"), at("a")]);
        for name in ["a", "b", "c", "e"] {
            index.update(&at(name), None, false);
        }
        assert_eq!((index.len(), index.bytes, index.expiring_bytes), (0, 0, 0));
    }

    #[test]
    fn dead_keys_fill_the_index_and_expiring_keys_have_their_own_limit() {
        let mut index = TombstoneIndex::default();
        while index.is_low() {
            index.update(&at(&index.len().to_string()), Some(1), false);
        }
        assert!(index.bytes >= LOW_BYTES && index.bytes < LOW_BYTES + 200);
        let before = index.len();
        (0..200_000).for_each(|number| index.update(&at(&format!("later {number}")), Some(99), true));
        assert!(index.expiring_bytes <= EXPIRING_BYTES_MAX && index.len() > before);
    }

    #[test]
    fn the_lowest_key_that_did_not_fit_is_remembered() {
        let mut index = TombstoneIndex::default();
        let all: Vec<StoreKey> = (0..100_000).map(|number| at(&format!("{number:06}"))).collect();
        all.iter().for_each(|key| index.update(key, Some(1), false));
        let indexed = index.len();
        assert!(indexed < all.len() && !index.is_low());
        all[..indexed].iter().for_each(|key| index.update(key, None, false));
        assert!(index.is_low() && index.has_overflowed());
        assert_eq!(index.take_overflow(), Some(all[indexed].as_bytes().clone()));
        all[indexed..].iter().for_each(|key| index.add_scanned(key, 1, false));
        index.resume_overflow_at(None);
        assert_eq!((index.len(), index.take_overflow()), (all.len() - indexed, None));
    }
}
