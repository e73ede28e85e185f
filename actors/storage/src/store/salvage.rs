//! Reads the newest readable state of every key of a damaged store, in key order.
//!
//! The states come from the log, from the SSTables that have an index, and from **loose blocks**, to which no
//! index leads. Where a lost manifest leaves their order unknown, a key's states are merged like those of two
//! replicas.
//!
//! Invariant (I-208): an entry that an unreadable one may have superseded is marked as possibly stale.
//! Deliberately absent: masks. A node hides such entries, but here a stale value is better than none.

mod indexed;
mod loose;
#[cfg(test)]
mod tests;

pub use crate::table::chunk::finder::VolumeSpan;
pub use loose::SalvageSource;

use super::manifest::Manifest;
use super::value_table::ValueReader;
use crate::record::{self, LossRecord};
use crate::store_key::{StoreKey, hash_of_key};
use crate::table::Stored;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use anser_machine::LogRecord;
use anser_model::KeyState;
use bytes::Bytes;
use indexed::IndexedTables;
use loose::LooseBlocks;

/// A key of the store.
#[derive(Debug)]
pub struct SalvagedEntry {
    /// The key.
    pub key: StoreKey,
    /// Its state; `None` if that is unreadable.
    pub state: Option<KeyState>,
    /// Whether the store may have lost a newer state.
    pub may_be_stale: bool,
}

/// Whether a pass over the store reads the value tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SalvagePass {
    /// It does not, so large strings of available keyspaces are empty.
    Survey,
    /// It does.
    Complete,
}

/// One entry of a key.
#[derive(Debug)]
struct Candidate {
    stored: Stored,
    /// The age of its SSTable; `None` if its order among the key's entries is unknown.
    age: Option<u64>,
    may_be_stale: bool,
}

/// What is known of a store's contents and damage.
#[derive(Debug)]
pub struct StoreSalvage {
    indexed: IndexedTables,
    loose: LooseBlocks,
    /// The latest state of each key in the log.
    logged: BTreeMap<Bytes, Bytes>,
    /// The hashes of the keys whose latest log record is lost.
    lost_keys: BTreeSet<u64>,
    has_lost_unknown_keys: bool,
    is_manifest_current: bool,
}

impl StoreSalvage {
    /// Reads the indexes of a manifest's SSTables. Unless the manifest `is_current`, any key may be stale.
    pub fn new(source: &impl SalvageSource, manifest: Manifest, is_current: bool) -> StoreSalvage {
        let indexed = IndexedTables::new(source, manifest);
        let mut loose = LooseBlocks::default();
        indexed.without_index().for_each(|table| loose.add_table(source, indexed.manifest(), table));
        StoreSalvage {
            indexed,
            loose,
            logged: BTreeMap::new(),
            lost_keys: BTreeSet::new(),
            has_lost_unknown_keys: false,
            is_manifest_current: is_current,
        }
    }

    /// Adds the blocks in the data of a volume without a row map. Add volumes in the order of their numbers.
    /// Returns the size of the gaps in the data.
    pub fn add_volume(&mut self, volume: u64, data: &[u8]) -> usize {
        self.loose.add_volume(volume, data)
    }

    /// Adds one shard's log records, in order.
    pub fn add_log(&mut self, records: Vec<LogRecord>) {
        for LogRecord { bytes, .. } in records {
            if let Ok(record) = record::decode(&bytes) {
                self.lost_keys.remove(&hash_of_key(record.key.as_bytes()));
                self.logged.insert(record.key.as_bytes().clone(), record.state);
            } else if let Some(LossRecord::Key(key)) = LossRecord::decode(&bytes) {
                self.lost_keys.insert(key.hash);
            } else {
                self.lose_unknown_keys();
            }
        }
    }

    /// Notes that the log has lost records, which may be of any key.
    pub fn lose_unknown_keys(&mut self) {
        self.has_lost_unknown_keys = true;
    }

    /// Passes every key to `visit`, also deleted ones, and stops at its first error.
    pub fn read<E>(
        &mut self,
        source: &impl SalvageSource,
        pass: SalvagePass,
        mut visit: impl FnMut(SalvagedEntry) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut window = Window { source, pass, values: ValueReader::default(), entries: BTreeMap::new() };
        // Only a current manifest proves that the log has nothing older than the SSTables.
        let age = self.is_manifest_current.then_some(u64::MAX);
        for (key, state) in &self.logged {
            window.offer(
                key.clone(),
                Candidate { stored: Stored::State(state.clone()), age, may_be_stale: false },
            );
        }
        let is_all_stale = self.has_lost_unknown_keys || !self.is_manifest_current;
        let mut indexed = self.indexed.entries(source, pass).peekable();
        let mut loose = self.loose.sorted().iter_mut().peekable();
        loop {
            // The window's first key is complete once every input has passed it.
            while let Some((key, candidate)) = indexed.next_if(|(key, _)| window.awaits(key)) {
                window.offer(key, candidate);
            }
            while let Some(block) = loose.next_if(|block| window.awaits(&block.first)) {
                for (key, stored) in block.entries(source) {
                    window.offer(key, Candidate { stored, age: block.age(), may_be_stale: true });
                }
            }
            let Some((key, candidate)) = window.entries.pop_first() else { return Ok(()) };
            let may_be_stale =
                is_all_stale || candidate.may_be_stale || self.lost_keys.contains(&hash_of_key(&key));
            let state = window.state_of(&key, &candidate.stored);
            if let Some(key) = StoreKey::parse(key) {
                visit(SalvagedEntry { key, state, may_be_stale })?;
            }
        }
    }

    /// One line for each part that could not be read so far.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.has_lost_unknown_keys {
            problems.push("the commit log may have lost writes of unknown keys".into());
        }
        if !self.lost_keys.is_empty() {
            problems
                .push(format!("the commit log has lost the latest write of {} keys", self.lost_keys.len()));
        }
        let failed = self.loose.failed();
        if failed > 0 {
            problems.push(format!("{failed} blocks were found, but could not be read again"));
        }
        problems.extend(self.indexed.problems());
        problems
    }
}

/// The entries that were read, but not yet passed on: those of the log, and about one block per table.
struct Window<'a, S> {
    source: &'a S,
    pass: SalvagePass,
    values: ValueReader,
    entries: BTreeMap<Bytes, Candidate>,
}

impl<S: SalvageSource> Window<'_, S> {
    /// Whether an input that continues at `key` must be read before the first entry is passed on.
    fn awaits(&self, key: &Bytes) -> bool {
        self.entries.first_key_value().is_none_or(|(first, _)| key <= first)
    }

    fn offer(&mut self, key: Bytes, offered: Candidate) {
        let kept = match self.entries.remove(&key) {
            Some(known) if known.age.is_none() || offered.age.is_none() => self.merge(&key, known, offered),
            Some(known) if known.age > offered.age => known,
            Some(_) | None => offered,
        };
        self.entries.insert(key, kept);
    }

    fn merge(&mut self, key: &[u8], known: Candidate, offered: Candidate) -> Candidate {
        let Some(mut state) = self.state_of(key, &known.stored) else { return offered };
        let Some(other) = self.state_of(key, &offered.stored) else { return known };
        state.merge(&other);
        Candidate { stored: Stored::State(state.encode()), age: None, may_be_stale: true }
    }

    fn state_of(&mut self, key: &[u8], stored: &Stored) -> Option<KeyState> {
        match stored {
            Stored::Head(head) if self.pass == SalvagePass::Complete => {
                KeyState::decode_shared(&self.values.read(self.source, key, head).ok()?).ok()
            }
            Stored::Head(_) | Stored::State(_) => KeyState::decode_shared(stored.metadata()).ok(),
        }
    }
}
