//! Tracks the live SSTables and value tables. A table is live from its listing in the manifest until it is
//! dropped. A pin defers the drop.

use super::{Store, lock};
use crate::table_store::TableStore;
use crate::volumes::VolumeWriter;
use anser_machine::{StoredTable, TableId};
use anser_proto::Capability;
use anser_storage::store::{TableEntry, TablePins};
use bytes::Bytes;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

impl Store {
    /// Allocates an ID for a new table.
    pub fn next_table(&self) -> TableId {
        TableId(self.next_table.fetch_add(1, Ordering::Relaxed))
    }

    /// A writer of new volumes.
    pub fn volume_writer(&self) -> VolumeWriter {
        let mut writer = self.trees.tables.volumes.writer(self.config.volume_bytes_max);
        writer.keeps_index_copies = self.keeps_index_copies();
        writer
    }

    /// Whether the directory's format has index copies.
    pub fn keeps_index_copies(&self) -> bool {
        lock(&self.identity).required_version.supports(Capability::DamageRecovery)
    }

    /// Makes SSTables, their index copies and their value tables readable.
    pub fn tables_added(&self, tables: &[TableEntry]) {
        self.port.pins.with(|pins| pins.on_listed(tables.iter().flat_map(TableEntry::ids)));
        let mut live = self.live.write().unwrap_or_else(PoisonError::into_inner);
        live.extend(tables.iter().flat_map(TableEntry::ids));
    }

    /// Drops tables that the manifest no longer lists. Those that are pinned stay readable for now.
    pub fn drop_tables(&self, tables: &[TableId]) {
        self.drop_unpinned(&self.port.pins.with(|pins| pins.on_unlisted(tables)));
    }

    /// Drops the unlisted tables whose pins have ended.
    pub fn drop_released_tables(&self) {
        self.drop_unpinned(&self.port.pins.with(TablePins::take_released));
    }

    /// Whether a pin keeps an unlisted table that is in the table database.
    pub fn pins_need_database(&self) -> bool {
        let deferred = self.port.pins.with(|pins| pins.deferred().clone());
        deferred.keys().any(|table| !self.trees.tables.volumes.has_table(*table))
    }

    fn drop_unpinned(&self, tables: &[TableId]) {
        if tables.is_empty() {
            return;
        }
        self.live.write().unwrap_or_else(PoisonError::into_inner).retain(|live| !tables.contains(live));
        self.trees.tables.volumes.drop_tables(tables);
    }

    /// Runs `read` while `table` cannot be dropped. Returns `None` if it is already gone.
    pub fn with_table<T>(&self, table: TableId, read: impl FnOnce(&TableStore) -> T) -> Option<T> {
        let live = self.live.read().unwrap_or_else(PoisonError::into_inner);
        live.contains(&table).then(|| read(&self.trees.tables))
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
