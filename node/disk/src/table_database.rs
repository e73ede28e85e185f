//! The table database of data formats 6 to 10: one sled database, `store/tables`, with the manifest and every
//! table.
//!
//! A node writes it while a member of its cluster runs an older release, or while its disk has no room for
//! the migration to [volumes](crate::volumes). It then only reads it, and deletes it after the migration. Its
//! space is reclaimed like that of the log.
//!
//! Deliberately absent: reads by offset. Every block is read through sled, on a fetch thread.

mod segment_size;

use crate::durable::remove_dir_if_exists;
use crate::probes::Probes;
use crate::sled_trees::errors::failed;
use crate::sled_trees::{SledConfig, SledTrees, replacement};
use anser_storage::store::StoreError;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The subdirectory of the database within the store.
pub(crate) const TABLES: &str = "tables";
/// Approximate bytes per tree in the page of tree names, which must fit into a quarter segment.
const NAME_BYTES: usize = 24;
/// Vacant space does not count this many segments and bytes, for data that is written in one burst.
const VACANT_MARGIN_SEGMENTS: u64 = 2;
const VACANT_MARGIN_BYTES: u64 = 8 << 20;

/// An open table database.
#[derive(Clone, Debug)]
pub(crate) struct TableDatabase {
    pub trees: Arc<SledTrees>,
}

impl TableDatabase {
    /// Opens or creates the database. sled reads everything that was written since it was last opened.
    pub fn open(store: &Path, cache_bytes: u64, probes: Probes) -> Result<TableDatabase, StoreError> {
        let dir = store.join(TABLES);
        let segment_bytes = segment_size::segment_bytes(&dir).map_err(failed)?;
        let config = SledConfig { dir, segment_bytes, cache_bytes };
        config.read_ahead()?;
        Ok(TableDatabase { trees: Arc::new(SledTrees::open(config, probes)?) })
    }

    /// Whether a store has the database's file.
    pub fn exists(store: &Path) -> io::Result<bool> {
        store.join(TABLES).join("db").try_exists()
    }

    /// Deletes what is left of the database.
    pub fn delete(store: &Path) -> io::Result<()> {
        let dir = store.join(TABLES);
        replacement::remove_leftover(&dir)?;
        remove_dir_if_exists(&dir)
    }

    /// Bytes that can be written before the file grows, less a safety margin.
    pub fn vacant_bytes(&self) -> u64 {
        let database = self.trees.database();
        let margin = VACANT_MARGIN_SEGMENTS * database.segment_bytes as u64 + VACANT_MARGIN_BYTES;
        database.vacant_bytes().saturating_sub(margin)
    }

    /// Whether the number of trees is near the point at which the page of tree names would go to `blobs/`.
    pub fn is_near_table_limit(&self) -> bool {
        let database = self.trees.database();
        database.tree_count().saturating_mul(NAME_BYTES) >= database.segment_bytes / 4 / 4 * 3
    }
}
