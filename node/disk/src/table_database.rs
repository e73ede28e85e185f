//! The table database of data formats 6 to 10: one sled database, `store/tables`, with the manifest and every
//! table.
//!
//! A node only reads it, and deletes it after the migration to [volumes](crate::volumes).
//!
//! A table is a tree with one value per bundle, keyed by the number of its first chunk (big endian). The
//! value has each chunk behind its length (4 bytes, little endian). All other keys have empty values.
//!
//! Deliberately absent: reads by offset. Every block is read through sled, on a fetch thread.

mod segment_size;

use crate::durable::remove_dir_if_exists;
use crate::probes::DiskProbes;
use crate::sled_trees::errors::{failed, guarded};
use crate::sled_trees::{SledConfig, SledTrees, replacement};
use anser_machine::TableId;
use anser_storage::store::cell::DurableCell;
use anser_storage::store::{BUNDLE_CHUNKS, ChunkSource, Manifest, StoreError, TreeName, TreeStore as _};
use bytes::Bytes;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The subdirectory of the database within the store.
pub(crate) const TABLES: &str = "tables";
/// The cell that holds the manifest.
pub(crate) const MANIFEST: DurableCell = DurableCell { tree: TreeName::Manifest, name: 0 };

/// An open table database.
#[derive(Clone, Debug)]
pub(crate) struct TableDatabase {
    pub trees: Arc<SledTrees>,
}

impl TableDatabase {
    /// Opens the database. sled reads everything that was written since it was last opened.
    pub fn open(store: &Path, cache_bytes: u64, probes: DiskProbes) -> Result<TableDatabase, StoreError> {
        let dir = store.join(TABLES);
        let segment_bytes = segment_size::segment_bytes(&dir).map_err(failed)?;
        let config = SledConfig { dir, segment_bytes, cache_bytes };
        config.read_ahead()?;
        Ok(TableDatabase { trees: Arc::new(SledTrees::open(config, probes)?) })
    }

    /// The database's file in a store.
    pub fn file(store: &Path) -> PathBuf {
        store.join(TABLES).join("db")
    }

    /// Whether a store has the database's file.
    pub fn exists(store: &Path) -> io::Result<bool> {
        TableDatabase::file(store).try_exists()
    }

    /// Deletes what is left of the database.
    pub fn delete(store: &Path) -> io::Result<()> {
        let dir = store.join(TABLES);
        replacement::remove_leftover(&dir)?;
        remove_dir_if_exists(&dir)
    }

    /// Reads and verifies the manifest. It is obsolete once the migration has started.
    pub fn manifest(&self) -> Result<Manifest, StoreError> {
        let stored = MANIFEST.read(&*self.trees)?;
        let stored = stored.ok_or_else(|| StoreError::Corrupt("the manifest is missing".into()))?;
        Ok(Manifest::decode(&stored)?)
    }
}

impl ChunkSource for TableDatabase {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        let skipped = first % BUNDLE_CHUNKS;
        let key = (first - skipped).to_be_bytes();
        let bundle = guarded(|| self.trees.get(TreeName::Table(table), &key))?.unwrap_or_default();
        Ok(chunks_of(&bundle).skip(skipped as usize).collect())
    }
}

/// The complete chunks of a stored bundle. Never panics.
fn chunks_of(bundle: &Bytes) -> impl Iterator<Item = Bytes> {
    let mut rest: &[u8] = bundle;
    (0..BUNDLE_CHUNKS).map_while(move |_| {
        let (length, after_length) = rest.split_first_chunk()?;
        let (chunk, after) = after_length.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        rest = after;
        Some(bundle.slice_ref(chunk))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_bundle_yields_its_complete_chunks() {
        let bundle = Bytes::from_static(b"\x03\0\0\0one\0\0\0\0\x05\0\0\0three");
        assert_eq!(Vec::from_iter(chunks_of(&bundle)), ["one", "", "three"]);
        for kept in 0..bundle.len() {
            let expected = usize::from(kept >= 7) + usize::from(kept >= 11);
            assert_eq!(chunks_of(&bundle.slice(..kept)).count(), expected, "{kept} bytes");
        }
    }
}
