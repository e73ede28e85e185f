//! The manifest and the tables of a store: in the catalogues and in volumes. During the migration, some
//! tables are still in the table database of formats 6 to 10.
//!
//! Invariant: the catalogues are valid if the directory `volumes` exists. It is created once both
//! catalogues are durable, and before their first commit. Without it, they are valid unless a table database
//! is as new as they are.

use super::catalogue::Catalogues;
use super::durable::sync_dir;
use super::probes::DiskProbes;
use super::sled_trees::database::SledDatabase;
use super::sled_trees::errors::failed;
use super::table_database::{TABLES, TableDatabase};
use super::volumes::Volumes;
use anser_machine::TableId;
use anser_storage::catalogue::{CATALOGUES, CatalogueFault, TableSizes};
use anser_storage::store::{ChunkSource, Manifest, StoreError, recovery};
use anser_storage::volume::VolumeChange;
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

const LOG_TARGET: &str = "anser_node::disk::migration";
/// The subdirectory of the volumes within the store.
pub(super) const VOLUMES: &str = "volumes";
/// The subdirectories with databases that sled opens at startup, if they exist.
pub(super) const TABLE_DATABASES: [&str; 3] = [TABLES, CATALOGUES[0], CATALOGUES[1]];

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
    pub probes: DiskProbes,
}

/// The manifest and tables of a store.
#[derive(Debug)]
pub(super) struct TableStore {
    pub volumes: Arc<Volumes>,
    store: PathBuf,
    /// Locked during syncs.
    catalogues: Mutex<Catalogues>,
    /// `None` once the migration is complete.
    database: RwLock<Option<TableDatabase>>,
}

impl TableStore {
    /// Opens the tables. A store without volumes, catalogues or a table database is empty. Call
    /// [`TableStore::repair_catalogues`] before any change, and [`TableStore::activate`] before a commit.
    pub fn open(store: &Path, config: TableStoreConfig) -> Result<TableStore, StoreError> {
        let TableStoreConfig { volumes, cache_bytes, open_volumes_max, changes_min, probes } = config;
        let has_database = TableDatabase::exists(store).map_err(failed)?;
        let open_database = || TableDatabase::open(store, cache_bytes, probes.clone());
        let mut database = None;
        let has_only_catalogues = !has_database && Catalogues::exist(store);
        let catalogues = if has_only_catalogues || volumes.try_exists().map_err(failed)? {
            let catalogues = Catalogues::open(store, changes_min, &probes)?;
            if has_database && !catalogues.pair.contents().unmigrated.is_empty() {
                database = Some(open_database()?);
            }
            catalogues
        } else if has_database {
            let manifest = database.insert(open_database()?).manifest()?;
            // Newer catalogues prove that the migration has begun, and that its volumes are lost.
            Catalogues::open(store, changes_min.max(manifest.changes + 1), &probes)
                .or_else(|_| Catalogues::new(store, &manifest, &probes))?
        } else {
            Catalogues::new(store, &Manifest::default(), &probes)?
        };
        let index = catalogues.pair.contents().index();
        Ok(TableStore {
            volumes: Arc::new(Volumes::new(volumes, index, open_volumes_max, probes)),
            store: store.to_path_buf(),
            catalogues: Mutex::new(catalogues),
            database: RwLock::new(database),
        })
    }

    /// Whether a store has either kind of tables.
    pub fn exists(store: &Path) -> std::io::Result<bool> {
        Ok(store.join(VOLUMES).try_exists()? || Catalogues::exist(store) || TableDatabase::exists(store)?)
    }

    fn catalogues(&self) -> MutexGuard<'_, Catalogues> {
        self.catalogues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes both catalogues exist and agree.
    pub fn repair_catalogues(&self) -> Result<(), StoreError> {
        self.catalogues().repair()
    }

    /// Makes the catalogues valid, and deletes what they do not list. Call it at startup, once the store is
    /// known to be complete. The manifest of the table database is ignored from then on.
    pub fn activate(&self) -> Result<(), StoreError> {
        std::fs::create_dir_all(self.store.join(VOLUMES)).map_err(failed)?;
        sync_dir(&self.store).map_err(failed)?;
        self.volumes.delete_unlisted()?;
        self.volumes.check_sizes();
        self.finish_migration();
        Ok(())
    }

    /// The table database, as long as it is needed for reads.
    pub fn database(&self) -> Option<TableDatabase> {
        self.database.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The table database, if a table is not in volumes.
    fn database_of(&self, table: TableId) -> Option<TableDatabase> {
        // In this order, since the migration may move the table and close the database at any time.
        let database = self.database()?;
        if self.volumes.has_table(table) { None } else { Some(database) }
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
            Some(database) => recovery::read_blocks(&database, table, first, count),
            None => self.volumes.blocks(table, first, count, chunks),
        }
    }

    /// The manifest as of the last commit.
    pub fn manifest(&self) -> Result<Manifest, StoreError> {
        Ok(Manifest::decode(&self.catalogues().pair.contents().manifest)?)
    }

    /// The catalogues that were found damaged, until [`TableStore::repair_catalogues`].
    pub fn catalogue_faults(&self) -> Vec<CatalogueFault> {
        self.catalogues().pair.faults().to_vec()
    }

    /// Durably records a manifest and its new volumes, calls `on_durable`, and makes those volumes readable.
    pub fn commit(
        &self,
        manifest: &Manifest,
        change: VolumeChange,
        on_durable: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut catalogues = self.catalogues();
        catalogues.commit(manifest, &change)?;
        on_durable()?;
        if !change.added.is_empty() || !change.replaced.is_empty() {
            self.volumes.apply(change, |table| catalogues.pair.contents().tables.contains_key(&table));
        }
        Ok(())
    }

    /// The tables that the migration has yet to copy.
    pub fn unmigrated(&self) -> TableSizes {
        self.catalogues().pair.contents().unmigrated.clone()
    }

    /// Deletes the table database, if every table is in volumes. After a failure, the next start tries again.
    pub fn finish_migration(&self) {
        if !self.unmigrated().is_empty() {
            return;
        }
        let closed = self.database.write().unwrap_or_else(PoisonError::into_inner).take();
        drop(closed);
        if let Err(error) = TableDatabase::delete(&self.store) {
            tracing::warn!(target: LOG_TARGET, "cannot delete the obsolete table database: {error}");
        }
    }

    /// The open sled databases: the catalogues and the table database.
    pub fn databases(&self) -> Vec<Arc<SledDatabase>> {
        let mut databases = self.catalogues().databases();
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

impl ChunkSource for TableStore {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        match self.database_of(table) {
            Some(database) => database.chunks_from(table, first),
            None => self.volumes.chunks_from(table, first),
        }
    }
}
