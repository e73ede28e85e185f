//! Tracks the live SSTables and value tables. A table is live from its listing in the manifest until it is
//! dropped.

use super::Store;
use crate::sled_trees::SledTrees;
use anser_machine::{StoredTable, TableId};
use anser_storage::store::{Part, StoreError, TableEntry, TreeName, TreeStore as _};
use bytes::Bytes;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

impl Store {
    /// Allocates an ID for a new table.
    pub fn next_table(&self) -> TableId {
        TableId(self.next_table.fetch_add(1, Ordering::Relaxed))
    }

    /// Makes SSTables and their value tables readable.
    pub fn tables_added(&self, tables: &[TableEntry]) {
        let mut live = self.live.write().unwrap_or_else(PoisonError::into_inner);
        live.extend(tables.iter().flat_map(TableEntry::ids));
    }

    /// Drops tables that the manifest no longer lists.
    pub fn drop_tables(&self, tables: &[TableId]) -> Result<(), StoreError> {
        self.live.write().unwrap_or_else(PoisonError::into_inner).retain(|live| !tables.contains(live));
        tables.iter().try_for_each(|table| self.trees.drop_tree(TreeName::Table(*table)))?;
        // Sync, so that a restart after a kill need not drop them again.
        self.trees.sync_part(Part::Tables)
    }

    /// Runs `read` while `table` cannot be dropped. Returns `None` if it is already gone.
    pub fn with_table<T>(&self, table: TableId, read: impl FnOnce(&SledTrees) -> T) -> Option<T> {
        let live = self.live.read().unwrap_or_else(PoisonError::into_inner);
        live.contains(&table).then(|| read(&self.trees.sled))
    }
}

/// Splits newly written tables into manifest entries and descriptions for their shard.
pub(crate) fn listed(written: Vec<(TableEntry, Bytes)>) -> (Vec<TableEntry>, Vec<StoredTable>) {
    written
        .into_iter()
        .map(|(entry, meta)| {
            let stored = entry.with(meta);
            (entry, stored)
        })
        .unzip()
}
