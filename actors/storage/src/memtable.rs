//! The active memtable: a shard's newest key states, in key order, with size accounting.
//!
//! It has one owner and needs no lock. The underlying map is [`MemtableMap`].

use crate::merkle_deltas::{end_of_tree, prefix_of};
use crate::store_key::StoreKey;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use anser_machine::{FrozenMemtable, Lsn, MemtableEntry, MemtableKey, MemtableMap, Superseded};
use anser_model::KeyState;
use anser_model::merkle::{Fingerprint, TreeId};
use bytes::Bytes;

/// Bytes charged per entry in addition to its key and state: the inline key head, two `Bytes`, an LSN, two
/// fingerprints, a length, a share of the map's indexes, and the framing of the log record that contains the
/// state.
pub const ENTRY_OVERHEAD_BYTES: usize = 272;

/// A mutable, ordered map of complete key states, each with the LSN that wrote it.
#[derive(Debug, Default)]
pub struct Memtable {
    entries: MemtableMap,
    bytes: usize,
    logged: usize,
    obsoletes: usize,
    /// The number of states with stubs.
    stubs: u64,
    through: Lsn,
    /// The number of drop requests applied to this memtable.
    drops: usize,
}

impl Memtable {
    /// Creates an empty memtable.
    pub fn new() -> Memtable {
        Memtable::default()
    }

    /// Sets a key's state, and returns the fingerprint of its previous state. `replaces` describes the key's
    /// state outside this memtable, and is used only for the key's first insert.
    pub fn insert(
        &mut self,
        key: &StoreKey,
        state: Bytes,
        fingerprint: Fingerprint,
        lsn: Lsn,
        replaces: Superseded,
    ) -> Fingerprint {
        self.through = self.through.max(lsn);
        let added = state.len();
        self.logged = self.logged.saturating_add(key.as_bytes().len() + added);
        self.stubs += u64::from(KeyState::encoded_has_stubs(&state));
        let entry = MemtableEntry { state, lsn, fingerprint, replaces };
        match self.entries.insert(key.memtable_key(), entry) {
            Some(old) => {
                self.bytes = (self.bytes + added).saturating_sub(old.state.len());
                self.obsoletes = self.obsoletes.saturating_add(key.as_bytes().len() + old.state.len());
                self.stubs -= u64::from(KeyState::encoded_has_stubs(&old.state));
                old.fingerprint
            }
            None => {
                self.bytes += 2 * key.as_bytes().len() + added + ENTRY_OVERHEAD_BYTES;
                self.obsoletes = self.obsoletes.saturating_add(replaces.bytes as usize);
                replaces.fingerprint
            }
        }
    }

    /// Removes all keys of the given trees.
    pub fn drop_trees(&mut self, trees: &BTreeSet<TreeId>) {
        self.drops += 1;
        let ranges = trees.iter().map(|tree| {
            let [from, to] =
                [prefix_of(*tree), end_of_tree(*tree)].map(|end| MemtableKey::from(Bytes::from(end)));
            from..to
        });
        self.entries.remove(ranges, |key, stored| {
            let bytes = 2 * key.as_bytes().len() + stored.state.len() + ENTRY_OVERHEAD_BYTES;
            self.bytes = self.bytes.saturating_sub(bytes);
            self.stubs -= u64::from(KeyState::encoded_has_stubs(&stored.state));
            self.obsoletes = self.obsoletes.saturating_add(key.as_bytes().len() + stored.state.len());
        });
        if self.entries.is_empty() {
            // An empty memtable pins no log records.
            self.reset_counters();
        }
    }

    fn reset_counters(&mut self) {
        self.bytes = 0;
        self.logged = 0;
        self.obsoletes = 0;
        self.stubs = 0;
        self.drops = 0;
    }

    /// The number of drop requests applied since the memtable was last empty.
    pub fn drops(&self) -> usize {
        self.drops
    }

    /// The entry of a key.
    pub fn get(&self, key: &StoreKey) -> Option<&MemtableEntry> {
        self.entries.get(key.memtable_key())
    }

    pub(crate) fn entries(&self) -> &MemtableMap {
        &self.entries
    }

    /// The greatest LSN inserted.
    pub fn through(&self) -> Lsn {
        self.through
    }

    /// The accounted size: keys, states and `ENTRY_OVERHEAD_BYTES` per entry. Keys count twice, because a
    /// state shares the allocation of its log record, which also contains the key.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of all inserted keys and states, including overwritten ones: roughly the log space that the
    /// memtable pins.
    pub fn logged(&self) -> usize {
        self.logged
    }

    /// The bytes that stay on disk only because the memtable is not flushed: its overwritten and dropped log
    /// records, and the states in SSTables that it supersedes.
    pub fn obsoletes(&self) -> usize {
        self.obsoletes
    }

    /// The number of states with stubs.
    pub fn stubs(&self) -> u64 {
        self.stubs
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the memtable has no keys.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Moves all entries into an immutable memtable, leaving this one empty. Its other fields are those of
    /// `settings`.
    pub fn freeze(&mut self, settings: FrozenMemtable) -> Arc<FrozenMemtable> {
        self.reset_counters();
        Arc::new(FrozenMemtable { entries: core::mem::take(&mut self.entries), ..settings })
    }
}
