//! The newest states of one shard, in key order, until a table holds them. One owner, so no lock; its bytes are counted
//! exactly as [`Memtable::bytes`] says.

use crate::leaves::{behind, prefix_of};
use crate::store_key::StoreKey;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use anser_machine::{Depths, Entries, EntriesFrom, Frozen, Headed, Lsn, PlainKeyspaces, Stored, Voided};
use anser_model::merkle::{Fingerprint, TreeId};
use bytes::Bytes;

/// What an entry is counted beside its key and state: the key's head, two `Bytes`, a position, two fingerprints, a length, its share of
/// the map's order and tables, and the frame of the record that its state lies in.
pub const ENTRY_OVERHEAD_BYTES: usize = 272;

/// An ordered map of whole states, each with the log position that wrote it.
#[derive(Debug, Default)]
pub struct Memtable {
    entries: Entries,
    bytes: usize,
    logged: usize,
    through: Lsn,
    /// How often trees were dropped of it.
    drops: usize,
}

impl Memtable {
    /// An empty one.
    pub fn new() -> Memtable {
        Memtable::default()
    }

    /// Puts a key's new state, which counts as `counts`, in the place of its old one. `replaces` is what anything older than
    /// this memtable holds of the key, if this is the first of it here. What the old state counted as.
    pub fn insert(
        &mut self,
        key: &StoreKey,
        state: Bytes,
        counts: Fingerprint,
        lsn: Lsn,
        replaces: Voided,
    ) -> Fingerprint {
        self.through = self.through.max(lsn);
        let added = state.len();
        self.logged = self.logged.saturating_add(key.as_bytes().len() + added);
        match self.entries.insert(key.headed().clone(), Stored { state, lsn, counts, replaces }) {
            Some(old) => {
                self.bytes = (self.bytes + added).saturating_sub(old.state.len());
                old.counts
            }
            None => {
                self.bytes += 2 * key.as_bytes().len() + added + ENTRY_OVERHEAD_BYTES;
                replaces.counts
            }
        }
    }

    /// What is older than this memtable is void, of all keys from `from` on that begin as `within` says.
    pub fn replaces_nothing(&mut self, from: Headed, within: impl Fn(&[u8]) -> bool) {
        self.entries.change(&from, |key| within(key.as_bytes()), |stored| stored.replaces = Voided::NOTHING);
    }

    /// All keys of these trees go.
    pub fn drop_trees(&mut self, trees: &BTreeSet<TreeId>) {
        self.drops += 1;
        let ranges = trees.iter().map(|tree| {
            let [from, to] = [prefix_of(*tree), behind(*tree)].map(|end| Headed::from(Bytes::from(end)));
            from..to
        });
        self.entries.remove(ranges, |key, stored| {
            let bytes = 2 * key.as_bytes().len() + stored.state.len() + ENTRY_OVERHEAD_BYTES;
            self.bytes = self.bytes.saturating_sub(bytes);
        });
        if self.entries.is_empty() {
            // It keeps nothing of the log any more.
            (self.bytes, self.logged, self.drops) = (0, 0, 0);
        }
    }

    /// How often trees were dropped of it since it began.
    pub fn drops(&self) -> usize {
        self.drops
    }

    /// What it holds for a key.
    pub fn get(&self, key: &StoreKey) -> Option<&Stored> {
        self.entries.get(key.headed())
    }

    /// Its entries from a key on.
    pub fn range(&self, from: &Headed) -> EntriesFrom<'_> {
        self.entries.range(from)
    }

    /// Its entries.
    pub(crate) fn entries(&self) -> &Entries {
        &self.entries
    }

    /// The last log position that it holds.
    pub fn through(&self) -> Lsn {
        self.through
    }

    /// Keys and states, and `ENTRY_OVERHEAD_BYTES` for each entry. Keys count twice: a state is part of a record of the log, which has its
    /// key too.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Keys and states of all inserts, those that a later one took the place of too: about what the log has of them.
    pub fn logged(&self) -> usize {
        self.logged
    }

    /// How many keys.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether it holds nothing.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Gives all entries away, to be read only, and begins anew.
    /// `depths` are those of its keys' hash trees.
    pub fn freeze(&mut self, depths: Depths, tells_dead: bool, plain: PlainKeyspaces) -> Arc<Frozen> {
        (self.bytes, self.logged, self.drops) = (0, 0, 0);
        Arc::new(Frozen { entries: core::mem::take(&mut self.entries), depths, tells_dead, plain })
    }
}
