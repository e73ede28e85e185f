//! Tracks the live SSTables and value tables. A table is live from its listing in the manifest until it is
//! dropped. A pin defers the drop.

use super::Store;
use crate::table_store::TableStore;
use crate::volumes::{VolumeChange, VolumeWriter};
use anser_machine::{StoredTable, TableId};
use anser_storage::store::{Part, StoreError, TableEntry, TablePins, TreeStore as _};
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
        self.trees.tables.volumes.writer(self.config.volume_bytes_max)
    }

    /// The writer for the tables of a flush or compaction; `None` if they go to the table database.
    pub fn new_output(&self) -> Option<VolumeWriter> {
        self.trees.tables.uses_volumes().then(|| self.volume_writer())
    }

    /// Makes the tables of a flush or compaction durable, so that the manifest can list them.
    pub fn seal(&self, output: Option<VolumeWriter>) -> Result<VolumeChange, StoreError> {
        match output {
            Some(writer) => Ok(VolumeChange { added: writer.finish()?, replaced: Vec::new() }),
            None => self.trees.sync_part(Part::Tables).map(|()| VolumeChange::default()),
        }
    }

    /// Makes SSTables and their value tables readable.
    pub fn tables_added(&self, tables: &[TableEntry]) {
        self.port.pins.with(|pins| pins.on_listed(tables.iter().flat_map(TableEntry::ids)));
        let mut live = self.live.write().unwrap_or_else(PoisonError::into_inner);
        live.extend(tables.iter().flat_map(TableEntry::ids));
    }

    /// Drops tables that the manifest no longer lists. Those that are pinned stay readable for now.
    pub fn drop_tables(&self, tables: &[TableId]) -> Result<(), StoreError> {
        self.drop_unpinned(&self.port.pins.with(|pins| pins.on_unlisted(tables)))
    }

    /// Drops the unlisted tables whose pins have ended.
    pub fn drop_released_tables(&self) -> Result<(), StoreError> {
        self.drop_unpinned(&self.port.pins.with(TablePins::take_released))
    }

    /// Whether a pin keeps an unlisted table that is in the table database.
    pub fn pins_need_database(&self) -> bool {
        let deferred = self.port.pins.with(|pins| pins.deferred().clone());
        deferred.keys().any(|table| !self.trees.tables.volumes.has_table(*table))
    }

    fn drop_unpinned(&self, tables: &[TableId]) -> Result<(), StoreError> {
        if tables.is_empty() {
            return Ok(());
        }
        self.live.write().unwrap_or_else(PoisonError::into_inner).retain(|live| !tables.contains(live));
        self.trees.tables.drop_tables(tables)?;
        // Sync, so that a restart after a kill need not drop them again.
        self.trees.sync_part(Part::Tables)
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
