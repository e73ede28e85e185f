//! The tables that snapshots have pinned, and those of them whose drop is deferred.
//!
//! Invariant (I-152): a table is dropped only once the manifest does not list it, and no pin has it.
//!
//! Deliberately absent: persistence. The manifest does not list a deferred table, so the next start drops it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{FetchId, PinnedTables, TableId};

/// The pins of all shards of a store. The shards bound their number.
#[derive(Debug, Default)]
pub struct TablePins {
    pins: BTreeMap<(u32, FetchId), PinnedTables>,
    /// The tables that may be pinned: the listed and the deferred ones.
    stored: BTreeSet<TableId>,
    /// The unlisted tables that are not dropped yet, each with its size on disk.
    deferred: BTreeMap<TableId, u64>,
}

impl TablePins {
    /// Notes tables that the manifest lists. Call it before their shard learns of them.
    pub fn on_listed(&mut self, tables: impl IntoIterator<Item = TableId>) {
        self.stored.extend(tables);
    }

    /// Notes tables that the manifest has stopped listing, and returns those to drop now.
    #[must_use]
    pub fn on_unlisted(&mut self, tables: &[TableId]) -> Vec<TableId> {
        let mut unpinned = Vec::new();
        for table in tables {
            match self.pins.values().find_map(|pinned| pinned.get(table)) {
                Some(bytes) => _ = self.deferred.insert(*table, *bytes),
                None => {
                    self.stored.remove(table);
                    unpinned.push(*table);
                }
            }
        }
        unpinned
    }

    /// Adds or replaces a pin. Returns whether all its tables still exist.
    #[must_use]
    pub fn pin(&mut self, shard: u32, ticket: FetchId, tables: PinnedTables) -> bool {
        let is_complete = tables.keys().all(|table| self.stored.contains(table));
        self.pins.insert((shard, ticket), tables);
        is_complete
    }

    /// Ends a pin, if it exists.
    pub fn unpin(&mut self, shard: u32, ticket: FetchId) {
        self.pins.remove(&(shard, ticket));
    }

    /// Ends all pins of a shard.
    pub fn unpin_shard(&mut self, shard: u32) {
        self.pins.retain(|(owner, _), _| *owner != shard);
    }

    /// Returns the deferred tables that no pin has any longer. The caller must drop them.
    #[must_use]
    pub fn take_released(&mut self) -> Vec<TableId> {
        let deferred: Vec<TableId> = core::mem::take(&mut self.deferred).into_keys().collect();
        self.on_unlisted(&deferred)
    }

    /// The unlisted tables that are not dropped yet, each with its size on disk.
    pub fn deferred(&self) -> &BTreeMap<TableId, u64> {
        &self.deferred
    }

    /// The number of pins.
    pub fn count(&self) -> usize {
        self.pins.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::sync::Arc;

    const TABLES: [TableId; 3] = [TableId(1), TableId(2), TableId(3)];

    fn pinned(tables: &[TableId]) -> PinnedTables {
        Arc::new(tables.iter().map(|table| (*table, 10)).collect())
    }

    #[test]
    fn unlisted_table_is_dropped_with_its_last_pin() {
        let mut pins = TablePins::default();
        pins.on_listed(TABLES);
        assert!(pins.pin(0, FetchId(1), pinned(&TABLES[..2])));
        assert!(pins.pin(0, FetchId(2), pinned(&TABLES[..1])));
        assert_eq!(pins.on_unlisted(&TABLES), [TableId(3)]);
        assert_eq!(pins.deferred(), &*pinned(&TABLES[..2]));

        pins.unpin(1, FetchId(1));
        pins.unpin_shard(1);
        assert_eq!(pins.take_released(), [], "another shard ends no pin");
        pins.unpin(0, FetchId(1));
        assert_eq!(pins.take_released(), [TableId(2)]);
        pins.unpin_shard(0);
        assert_eq!(pins.take_released(), [TableId(1)]);
        assert!(pins.deferred().is_empty() && pins.count() == 0);
    }

    #[test]
    fn pin_of_a_dropped_table_is_incomplete() {
        let mut pins = TablePins::default();
        pins.on_listed(TABLES);
        assert!(pins.pin(0, FetchId(1), pinned(&TABLES[..1])));
        assert_eq!(pins.on_unlisted(&TABLES[..2]), [TableId(2)]);
        assert!(pins.pin(0, FetchId(2), pinned(&[TableId(1), TableId(3)])), "a deferred table still exists");
        assert!(!pins.pin(0, FetchId(3), pinned(&TABLES)));
    }
}
