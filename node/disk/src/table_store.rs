//! Where a store keeps its manifest and tables: in the catalogues and in volumes, or in the table database of
//! formats 6 to 10, or in both during the migration.
//!
//! Invariant: the catalogues are valid, and new tables go to volumes, exactly if the directory `volumes`
//! exists. It is created once both catalogues are durable, and only in a directory of format 11 or later.

use super::catalogue::{CATALOGUES, CatalogueFault, Catalogues, TableSizes};
use super::durable::sync_dir;
use super::probes::Probes;
use super::sled_trees::database::Database;
use super::sled_trees::errors::failed;
use super::table_database::{TABLES, TableDatabase};
use super::volumes::{VolumeChange, Volumes};
use anser_machine::TableId;
use anser_storage::store::{Manifest, Part, StoreError, TreeName, TreeStore as _, recovery};
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

const LOG_TARGET: &str = "anser_node::disk::migration";
/// The subdirectory of the volumes within the store.
pub(super) const VOLUMES: &str = "volumes";
/// The subdirectories with databases that sled opens at startup, if they exist.
pub(super) const TABLE_DATABASES: [&str; 3] = [TABLES, CATALOGUES[0], CATALOGUES[1]];

/// Why a database was not replaced, by a copy or by volumes.
#[derive(Debug)]
pub(super) enum ReplaceError {
    /// The old database stays in use, unchanged.
    Abandoned(StoreError),
    /// The store must stop. The old database and its replacement both hold all its data.
    Fatal(StoreError),
}

/// Parameters of [`TableStore::open`].
#[derive(Clone, Debug)]
pub(super) struct TableStoreConfig {
    /// The directory of the volumes. It is outside the store only if that is a copy for inspection.
    pub volumes: PathBuf,
    /// sled's cache for the table database.
    pub cache_bytes: u64,
    pub open_volumes_max: usize,
    /// The number of manifest changes that the witness has seen.
    pub changes_min: u64,
    pub probes: Probes,
}

/// The manifest and tables of a store.
#[derive(Debug)]
pub(super) struct TableStore {
    pub volumes: Arc<Volumes>,
    store: PathBuf,
    probes: Probes,
    /// Whether the catalogues exist. Their lock is held during syncs.
    uses_volumes: AtomicBool,
    catalogues: Mutex<Option<Catalogues>>,
    /// `None` once the migration is complete.
    database: RwLock<Option<TableDatabase>>,
}

impl TableStore {
    /// Opens or creates the tables. Call [`TableStore::repair_catalogues`] before any change.
    pub fn open(store: &Path, config: TableStoreConfig) -> Result<TableStore, StoreError> {
        let TableStoreConfig { volumes, cache_bytes, open_volumes_max, changes_min, probes } = config;
        let uses_volumes = volumes.try_exists().map_err(failed)?;
        let volumes = Arc::new(Volumes::new(volumes, open_volumes_max, probes.clone()));
        let catalogues = uses_volumes.then(|| Catalogues::open(store, changes_min, &probes)).transpose()?;
        let mut needs_database = true;
        if let Some(contents) = catalogues.as_ref().map(Catalogues::contents) {
            volumes.load(contents.maps(), |table| contents.tables.contains_key(&table));
            needs_database =
                !contents.unmigrated.is_empty() && TableDatabase::exists(store).map_err(failed)?;
        }
        let database = needs_database.then(|| TableDatabase::open(store, cache_bytes, probes.clone()));
        Ok(TableStore {
            volumes,
            store: store.to_path_buf(),
            probes,
            uses_volumes: AtomicBool::new(uses_volumes),
            catalogues: Mutex::new(catalogues),
            database: RwLock::new(database.transpose()?),
        })
    }

    /// Whether a store has either kind of tables.
    pub fn exists(store: &Path) -> std::io::Result<bool> {
        Ok(store.join(VOLUMES).try_exists()? || TableDatabase::exists(store)?)
    }

    fn catalogues(&self) -> MutexGuard<'_, Option<Catalogues>> {
        self.catalogues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes both catalogues agree.
    pub fn repair_catalogues(&self) -> Result<(), StoreError> {
        self.catalogues().as_mut().map_or(Ok(()), Catalogues::repair)
    }

    /// Deletes what the catalogues do not list. Call it at startup, once the store is known to be complete.
    pub fn delete_unlisted(&self) -> Result<(), StoreError> {
        let Some(catalogues) = &*self.catalogues() else { return Ok(()) };
        self.volumes.delete_unlisted()?;
        if catalogues.contents().unmigrated.is_empty() {
            TableDatabase::delete(&self.store).map_err(failed)?;
        }
        Ok(())
    }

    /// Whether new tables go to volumes.
    pub fn uses_volumes(&self) -> bool {
        self.uses_volumes.load(Ordering::Acquire)
    }

    /// The table database, as long as it is needed for reads.
    pub fn database(&self) -> Option<TableDatabase> {
        self.database.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The table database, as long as it is written.
    pub fn written_database(&self) -> Option<TableDatabase> {
        self.database().filter(|_| !self.uses_volumes())
    }

    /// The table database, if a table is not in volumes.
    fn database_of(&self, table: TableId) -> Option<TableDatabase> {
        // In this order, since the migration may move the table and close the database at any time.
        self.database().filter(|_| !self.volumes.has_table(table))
    }

    /// Reads, verifies and decompresses up to `count` adjacent blocks, of about `chunks` chunks.
    pub fn blocks(
        &self,
        table: TableId,
        first: u32,
        count: u32,
        chunks: u32,
    ) -> Result<Vec<Bytes>, StoreError> {
        match self.database_of(table) {
            Some(database) => recovery::read_blocks(&*database.trees, table, first, count),
            None => self.volumes.blocks(table, first, count, chunks),
        }
    }

    /// Reads the chunks from `first`, as [`anser_storage::store::row`] encodes them.
    pub fn packed_chunks(&self, table: TableId, first: u32) -> Result<Option<Bytes>, StoreError> {
        match self.database_of(table) {
            Some(database) => database.trees.get(TreeName::Table(table), &first.to_be_bytes()),
            None => self.volumes.packed_chunks(table, first),
        }
    }

    /// The encoded manifest, if it is in the catalogues.
    pub fn catalogued_manifest(&self) -> Option<Bytes> {
        self.catalogues().as_ref().map(|catalogues| catalogues.contents().manifest.clone())
    }

    /// The catalogues that were found damaged, until [`TableStore::repair_catalogues`].
    pub fn catalogue_faults(&self) -> Vec<CatalogueFault> {
        self.catalogues().as_ref().map(|catalogues| catalogues.faults().to_vec()).unwrap_or_default()
    }

    /// Durably records a manifest and its new volumes, calls `on_durable`, and makes those volumes readable.
    pub fn commit(
        &self,
        manifest: &Manifest,
        change: VolumeChange,
        on_durable: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        if let Some(catalogues) = &mut *self.catalogues() {
            catalogues.commit(manifest, &change)?;
            on_durable()?;
            if !change.added.is_empty() || !change.replaced.is_empty() {
                self.volumes.apply(change, |table| catalogues.contents().tables.contains_key(&table));
            }
            return Ok(());
        }
        let trees = self.database().ok_or_else(|| failed("the table database is closed"))?.trees;
        let stale = Manifest::CELL.write(&*trees, &manifest.encode())?;
        trees.sync_part(Part::Tables)?;
        on_durable()?;
        stale.sweep(&*trees)
    }

    /// Drops tables that the manifest does not list.
    pub fn drop_tables(&self, tables: &[TableId]) -> Result<(), StoreError> {
        let Some(database) = self.written_database() else {
            self.volumes.drop_tables(tables);
            return Ok(());
        };
        tables.iter().try_for_each(|table| database.trees.drop_tree(TreeName::Table(*table)))
    }

    /// Copies the current manifest to new catalogues, and has new tables go to volumes from then on.
    pub fn start_migration(&self, manifest: &Manifest) -> Result<(), ReplaceError> {
        let created =
            Catalogues::create(&self.store, manifest, &self.probes).map_err(ReplaceError::Abandoned)?;
        let volumes = self.store.join(VOLUMES);
        if let Err(error) = std::fs::create_dir(&volumes) {
            let is_absent = volumes.try_exists().is_ok_and(|exists| !exists);
            let kind = if is_absent { ReplaceError::Abandoned } else { ReplaceError::Fatal };
            return Err(kind(failed(error)));
        }
        // From here on, the next start may ignore the table database's manifest, so it must not change.
        let synced = sync_dir(&self.store).map_err(|error| ReplaceError::Fatal(failed(error)));
        if synced.is_err() {
            self.disable_writes();
            return synced;
        }
        *self.catalogues() = Some(created);
        self.uses_volumes.store(true, Ordering::Release);
        Ok(())
    }

    /// The tables that the migration has yet to copy.
    pub fn unmigrated(&self) -> TableSizes {
        self.catalogues()
            .as_ref()
            .map(|catalogues| catalogues.contents().unmigrated.clone())
            .unwrap_or_default()
    }

    /// Deletes the table database, if every table is in volumes. After a failure, the next start tries again.
    pub fn finish_migration(&self) {
        if !self.uses_volumes() || !self.unmigrated().is_empty() {
            return;
        }
        let closed = self.database.write().unwrap_or_else(PoisonError::into_inner).take();
        drop(closed);
        if let Err(error) = TableDatabase::delete(&self.store) {
            tracing::warn!(target: LOG_TARGET, "cannot delete the obsolete table database: {error}");
        }
    }

    /// The open sled databases: the catalogues and the table database.
    pub fn databases(&self) -> Vec<Arc<Database>> {
        let mut databases = Vec::from_iter(self.catalogues().iter().flat_map(Catalogues::databases));
        databases.extend(self.database().map(|database| database.trees.database()));
        databases
    }

    /// The size of all files.
    pub fn bytes_on_disk(&self) -> u64 {
        let in_databases: u64 = self.databases().iter().map(|database| database.bytes_on_disk()).sum();
        let in_volumes: u64 = self.volumes.usage().iter().map(|volume| volume.file_bytes).sum();
        in_databases + in_volumes
    }

    /// Disables all further writes to the manifest.
    pub fn disable_writes(&self) {
        self.databases().iter().for_each(|database| database.disable_writes());
    }
}
