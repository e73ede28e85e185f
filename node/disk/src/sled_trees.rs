//! The [`TreeStore`] on sled 0.34.7, with one database for the commit log and slots and another for SSTables.
//!
//! With a single database, every commit would also sync the output of flushes and compactions, and sled would
//! keep relocating long-lived SSTables to reclaim short-lived log data. [`Database`] opens and syncs each
//! one.

pub(super) mod block_reader;
pub(super) mod database;
pub(super) mod errors;
pub(super) mod garbage;
pub(super) mod pieces;
pub(super) mod replacement;
mod replay;
mod segment_size;
pub(super) mod snapshots;

use super::probes::Probes;
use super::retry::retry_transient;
use anser_machine::TableId;
use anser_storage::store::{Part, StoreError, TreeName, TreeStore, VALUE_BYTES_MAX, Visit, recovery};
use block_reader::{BlockReader, Wait};
use bytes::Bytes;
use database::{Cleaning, Database};
use errors::{failed, read_error};
use pieces::Piece;
use segment_size::segment_bytes;
use std::ops::{Bound, ControlFlow};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

/// sled's segment size in the log database. A leaf must fit into a quarter of it.
const LOG_SEGMENT_BYTES: usize = 8 << 20;
/// The log database is read only at startup, so its cache is minimal.
const LOG_CACHE_BYTES: u64 = 1 << 20;

/// Extra accesses to a leaf after reading it. Each of sled's 256 cache shards evicts only after 64 accesses,
/// so leaves that are read once would pile up to ten times the cache size.
const EXTRA_ACCESSES: usize = 31;
/// Leaves with smaller values are too small to need the extra accesses.
const EXTRA_ACCESS_BYTES_MIN: usize = 4 << 10;

/// Subtracted in [`SledTrees::vacant_bytes`] for data that is written in one burst.
const VACANT_MARGIN_BYTES: u64 = 8 << 20;

/// The log database and the SSTable database.
#[derive(Debug)]
pub struct SledTrees {
    dir: PathBuf,
    cache_bytes: u64,
    /// These three are write-locked only to install a [`replacement`].
    log: RwLock<Arc<Database>>,
    tables: RwLock<Arc<Database>>,
    block_reader: RwLock<Arc<BlockReader>>,
    pub(super) probes: Probes,
}

/// The subdirectories of the databases within the store.
pub(super) const DATABASES: [&str; 2] = ["log", "tables"];

/// Makes sled's cache evict other leaves, after `value` was read from `key`; see [`EXTRA_ACCESSES`].
fn access_again(tree: &sled::Tree, key: &[u8], value: &[u8]) -> sled::Result<()> {
    if value.len() >= EXTRA_ACCESS_BYTES_MIN {
        for _ in 0..EXTRA_ACCESSES {
            tree.contains_key(key)?;
        }
    }
    Ok(())
}

impl SledTrees {
    /// Opens or creates the databases. sled panics on some kinds of corruption.
    pub fn open(dir: &Path, cache_bytes: u64) -> Result<SledTrees, StoreError> {
        let [log, tables] = DATABASES.map(|name| dir.join(name));
        let segment_bytes = segment_bytes(&tables).map_err(failed)?;
        // Check both before sled writes to either.
        replay::read(&log, LOG_SEGMENT_BYTES)?;
        replay::read(&tables, segment_bytes)?;
        for part in [Part::Log, Part::Tables] {
            replacement::remove_leftover(dir, part).map_err(failed)?;
        }
        let log = Database::open(&log, LOG_SEGMENT_BYTES, LOG_CACHE_BYTES)?;
        let tables = Database::open(&tables, segment_bytes, cache_bytes)?;
        let block_reader =
            BlockReader::open(&dir.join(DATABASES[1]), segment_bytes, cache_bytes).map_err(failed)?;
        Ok(SledTrees {
            dir: dir.to_path_buf(),
            cache_bytes,
            log: RwLock::new(Arc::new(log)),
            tables: RwLock::new(Arc::new(tables)),
            block_reader: RwLock::new(Arc::new(block_reader)),
            probes: Probes::default(),
        })
    }

    pub(super) fn block_reader(&self) -> Arc<BlockReader> {
        self.block_reader.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn tables(&self) -> Arc<Database> {
        self.database(Part::Tables)
    }

    /// Reads SSTable blocks directly from the file if possible, and otherwise through sled.
    pub fn blocks(&self, table: TableId, first: u32, count: u32) -> Result<Vec<Bytes>, StoreError> {
        let found = {
            let _call = self.probes.begin_delayed();
            self.block_reader().blocks(table, first, count, Wait::Allowed)
        };
        found.map_or_else(|| recovery::read_blocks(self, table, first, count), Ok)
    }

    /// Fails if any value was stored in `blobs/`.
    pub fn check_blobs(&self) -> Result<(), StoreError> {
        self.database(Part::Log).check_blobs()?;
        self.tables().check_blobs()
    }

    /// Bytes that can be written to the SSTable database before its file grows, less a safety margin.
    pub fn vacant_bytes(&self) -> u64 {
        let margin = self.segments(2).saturating_add(VACANT_MARGIN_BYTES);
        self.tables().vacant_bytes().saturating_sub(margin)
    }

    /// The size of `count` sled segments of the SSTable database.
    pub fn segments(&self, count: u64) -> u64 {
        u64::try_from(self.tables().segment_bytes).unwrap_or(u64::MAX).saturating_mul(count)
    }

    /// Runs [`Database::clean`] on the SSTable database.
    pub fn clean(&self, cleaning: &mut Cleaning) -> Result<bool, StoreError> {
        self.probes.delay();
        self.tables().clean(cleaning)
    }

    /// Disables all further writes to both databases.
    pub fn disable_writes(&self) {
        self.databases().iter().for_each(|database| database.disable_writes());
    }

    pub(super) fn databases(&self) -> [Arc<Database>; 2] {
        [Part::Log, Part::Tables].map(|part| self.database(part))
    }

    pub(super) fn database(&self, part: Part) -> Arc<Database> {
        self.slot(part).read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn slot(&self, part: Part) -> &RwLock<Arc<Database>> {
        match part {
            Part::Log => &self.log,
            Part::Tables => &self.tables,
        }
    }

    fn of(&self, tree: TreeName) -> Arc<Database> {
        self.database(tree.part())
    }

    /// Reads a value without retrying I/O errors.
    fn get_once(&self, name: TreeName, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let _call = self.probes.begin_delayed();
        let Some(tree) = self.of(name).existing(Piece::of(name, key)) else { return Ok(None) };
        let read_error = |error| read_error(name, error);
        let value = tree.get(key).map_err(read_error)?;
        if let Some(value) = &value {
            access_again(&tree, key, value).map_err(read_error)?;
        }
        // Shares sled's buffer instead of copying it.
        Ok(value.map(Bytes::from_owner))
    }
}

impl TreeStore for SledTrees {
    fn get(&self, name: TreeName, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match name {
            // The caller decides whether an SSTable read may block for retries.
            TreeName::Table(_) => self.get_once(name, key),
            TreeName::Manifest | TreeName::Slots | TreeName::Log(_) => {
                retry_transient(|| self.get_once(name, key))
            }
        }
    }

    fn salvage_chunk(&self, table: TableId, number: u32) -> Option<Bytes> {
        let _call = self.probes.begin_delayed();
        self.block_reader().chunk(table, number, Wait::Allowed)
    }

    fn put(&self, name: TreeName, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        if value.len() > VALUE_BYTES_MAX {
            return Err(StoreError::Failed(format!(
                "a value of {} bytes is too large for {name}",
                value.len()
            )));
        }
        self.of(name).put(Piece::of(name, key), key, value)?;
        if let TreeName::Table(_) = name {
            self.block_reader().follow_if_behind(self.tables().log());
        }
        Ok(())
    }

    fn remove(&self, name: TreeName, key: &[u8]) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        self.of(name).remove(Piece::of(name, key), key)
    }

    fn walk(&self, name: TreeName, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.probes.delay();
        for piece in self.of(name).pieces_of(name) {
            let Some(tree) = self.of(name).existing(piece) else { continue };
            let mut last = None;
            let flow = retry_transient(|| {
                let after = last.clone().map_or(Bound::Unbounded, Bound::Excluded);
                // Stop at the first error: sled's iterators can yield errors endlessly.
                for entry in tree.range::<sled::IVec, _>((after, Bound::Unbounded)) {
                    let (key, value) = entry.map_err(|error| read_error(name, error))?;
                    let flow = visit(&key, &value);
                    last = Some(key);
                    if flow.is_break() {
                        return Ok(flow);
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
            if flow.is_break() {
                return Ok(());
            }
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<TreeName>, StoreError> {
        let pieces = self.databases().into_iter().flat_map(|database| database.pieces());
        let mut names: Vec<TreeName> = pieces.map(|piece| piece.tree).collect();
        // The pieces of an SSTable are adjacent.
        names.dedup();
        Ok(names)
    }

    fn drop_tree(&self, tree: TreeName) -> Result<(), StoreError> {
        self.probes.delay();
        self.of(tree).check_writable()?;
        self.of(tree).pieces_of(tree).into_iter().try_for_each(|piece| {
            self.block_reader().invalidate(piece);
            self.of(tree).drop_piece(piece)?;
            // The piece's leaves stay in memory until they are collected.
            garbage::collect_all();
            Ok(())
        })
    }

    fn sync_part(&self, part: Part) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        let synced = self.database(part).sync();
        if part == Part::Tables {
            self.block_reader().follow(self.tables().log());
        }
        synced
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::{FlockOperation, flock};
    use std::fs::File;
    use std::time::Duration;

    #[test]
    fn idle_database_writes_nothing_after_large_drops() {
        /// Values per table; they fill two sled segments.
        const VALUES: u32 = 1024;
        let directory = tempfile::tempdir().unwrap();
        let trees = SledTrees::open(directory.path(), 1 << 20).unwrap();
        let table = |id| TreeName::Table(TableId(id));
        let fill = |id| {
            let put = |key: u32, value: &[u8]| trees.put(table(id), &key.to_be_bytes(), value).unwrap();
            (0..VALUES).for_each(|key| put(key, &[]));
            (0..VALUES).for_each(|key| put(key, &[7; 16 << 10]));
        };
        (0..16).for_each(fill);
        (0..11).for_each(|id| trees.drop_tree(table(id)).unwrap());
        trees.sync_part(Part::Tables).unwrap();
        (16..19).for_each(fill);
        trees.sync_part(Part::Tables).unwrap();
        let changed = || std::fs::metadata(directory.path().join("tables/db")).unwrap().modified().unwrap();
        let before = changed();
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(changed(), before);
    }

    #[test]
    fn dropping_a_table_removes_all_remaining_pieces() {
        let directory = tempfile::tempdir().unwrap();
        let tables = [7, 8].map(|id| TreeName::Table(TableId(id)));
        let chunks: Vec<u32> = (0..48).map(|piece| piece * 4096).collect();
        let trees = SledTrees::open(directory.path(), 1 << 20).unwrap();
        for (table, chunk) in tables.iter().flat_map(|table| chunks.iter().map(move |chunk| (*table, chunk)))
        {
            trees.put(table, &chunk.to_be_bytes(), &chunk.to_le_bytes()).unwrap();
        }
        assert_eq!(trees.names().unwrap(), tables);
        // Simulate a crash in the middle of a drop.
        let pieces = trees.tables().pieces_of(tables[0]);
        assert_eq!(pieces.len(), 34);
        pieces.iter().take(3).for_each(|piece| trees.tables().drop_piece(*piece).unwrap());
        trees.sync().unwrap();
        drop(trees);
        let trees = SledTrees::open(directory.path(), 1 << 20).unwrap();
        assert_eq!(trees.names().unwrap(), tables);
        trees.drop_tree(tables[0]).unwrap();
        assert_eq!(trees.names().unwrap(), [tables[1]]);
        let mut seen = Vec::new();
        trees
            .walk(tables[1], &mut |key, value| {
                seen.push(u32::from_be_bytes(key.try_into().unwrap()));
                assert_eq!(trees.get(tables[1], key).unwrap().unwrap(), value);
                ControlFlow::Continue(())
            })
            .unwrap();
        assert_eq!(seen, chunks);
    }

    #[test]
    fn dropped_space_is_vacant_until_reused() {
        let directory = tempfile::tempdir().unwrap();
        let trees = SledTrees::open(directory.path(), 1 << 20).unwrap();
        let segment = trees.tables().segment_bytes as u64;
        let fill = |id| {
            let tree = TreeName::Table(TableId(id));
            let keys = 0..u32::try_from(4 * segment / (16 << 10)).unwrap();
            keys.clone().for_each(|key| trees.put(tree, &key.to_be_bytes(), &[]).unwrap());
            keys.for_each(|key| trees.put(tree, &key.to_be_bytes(), &[7; 16 << 10]).unwrap());
            trees.sync_part(Part::Tables).unwrap();
        };
        fill(1);
        assert_eq!(trees.tables().vacant_bytes(), 0);
        trees.drop_tree(TreeName::Table(TableId(1))).unwrap();
        fill(2);
        trees.drop_tree(TreeName::Table(TableId(2))).unwrap();
        trees.sync_part(Part::Tables).unwrap();
        let vacant = trees.tables().vacant_bytes();
        let file = trees.tables().bytes_on_disk();
        assert!(vacant >= 2 * segment, "{vacant} of {file}");
        drop(trees);
        let trees = SledTrees::open(directory.path(), 1 << 20).unwrap();
        assert!(trees.tables().vacant_bytes() >= 2 * segment, "after reopening");
        for id in 3.. {
            let before = trees.tables().vacant_bytes();
            trees.put(TreeName::Table(TableId(id)), b"key", &[7; 60 << 10]).unwrap();
            if trees.tables().bytes_on_disk() > file.next_multiple_of(segment) {
                assert!(before < segment, "the file grew with {before} vacant");
                break;
            }
        }
    }

    #[test]
    fn open_waits_for_a_briefly_held_lock() {
        let directory = tempfile::tempdir().unwrap();
        drop(SledTrees::open(directory.path(), 1 << 20).unwrap());
        let db = directory.path().join("tables/db");
        let held = File::open(&db).unwrap();
        flock(&held, FlockOperation::LockExclusive).unwrap();
        let opened = std::thread::scope(|scope| {
            let opening = scope.spawn(|| SledTrees::open(directory.path(), 1 << 20).map(drop));
            std::thread::sleep(Duration::from_millis(100));
            assert!(!opening.is_finished(), "open must wait for the lock");
            drop(held);
            opening.join().unwrap()
        });
        opened.unwrap();
    }
}
