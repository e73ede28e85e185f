//! The [`TreeStore`] on one sled 0.34.7 database that stays open: the commit log with the slots, a catalogue,
//! or the table database of formats 6 to 10. The tables in that one are only read, and only by key.
//!
//! They are separate databases, because every commit would otherwise also sync the output of flushes, and
//! sled would keep relocating long-lived data to reclaim the log. [`SledDatabase`] opens and syncs each one.

pub(super) mod database;
pub(super) mod derived_files;
pub(super) mod errors;
pub(super) mod garbage;
pub(super) mod pieces;
pub(super) mod replacement;
mod replay;
pub(super) mod snapshots;

use super::probes::DiskProbes;
use super::retry::retry_transient;
use anser_storage::store::{StoreError, TreeName, TreeStore, VALUE_BYTES_MAX, Visit};
use bytes::Bytes;
use database::SledDatabase;
use errors::{failed, read_error};
use pieces::TreePiece;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

/// The subdirectory of the log database within the store.
pub(super) const LOG: &str = "log";
/// sled's segment size in the log database. A leaf must fit into a quarter of it.
const LOG_SEGMENT_BYTES: usize = 8 << 20;
/// The log database is read only at startup, so its cache is minimal.
const LOG_CACHE_BYTES: u64 = 1 << 20;

/// Extra accesses to a leaf after reading it. Each of sled's 256 cache shards evicts only after 64 accesses,
/// so leaves that are read once would pile up to ten times the cache size.
const EXTRA_ACCESSES: usize = 31;
/// Leaves with smaller values are too small to need the extra accesses.
const EXTRA_ACCESS_BYTES_MIN: usize = 4 << 10;

/// The place and sizes of a database.
#[derive(Clone, Debug)]
pub(super) struct SledConfig {
    pub dir: PathBuf,
    pub segment_bytes: usize,
    pub cache_bytes: u64,
}

impl SledConfig {
    /// The log database of a store.
    pub fn log(store: &Path) -> SledConfig {
        SledConfig { dir: store.join(LOG), segment_bytes: LOG_SEGMENT_BYTES, cache_bytes: LOG_CACHE_BYTES }
    }

    /// Reads what sled will replay. Call it before [`SledTrees::open`], which would take an I/O error for the
    /// end of the data.
    pub fn read_ahead(&self) -> Result<(), StoreError> {
        replay::read(&self.dir, self.segment_bytes)
    }
}

/// The trees of one database.
#[derive(Debug)]
pub(super) struct SledTrees {
    config: SledConfig,
    /// Write-locked only to install a [`replacement`].
    database: RwLock<Arc<SledDatabase>>,
    probes: DiskProbes,
}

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
    /// Opens or creates the database. sled panics on some kinds of corruption.
    pub fn open(config: SledConfig, probes: DiskProbes) -> Result<SledTrees, StoreError> {
        replacement::remove_leftover(&config.dir).map_err(failed)?;
        let database = SledDatabase::open(&config.dir, config.segment_bytes, config.cache_bytes)?;
        Ok(SledTrees { config, database: RwLock::new(Arc::new(database)), probes })
    }

    pub fn database(&self) -> Arc<SledDatabase> {
        self.database.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads a value without retrying I/O errors.
    fn get_once(&self, name: TreeName, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let _call = self.probes.begin_delayed();
        let database = self.database();
        let Some(tree) = database.existing(TreePiece::of(name, key)) else { return Ok(None) };
        let read_error = |error| read_error(name, error);
        let value = database.read(|| tree.get(key)).map_err(read_error)?;
        if let Some(value) = &value {
            database.read(|| access_again(&tree, key, value)).map_err(read_error)?;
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

    fn put(&self, name: TreeName, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        if value.len() > VALUE_BYTES_MAX {
            return Err(StoreError::Failed(format!(
                "a value of {} bytes is too large for {name}",
                value.len()
            )));
        }
        self.database().put(TreePiece::of(name, key), key, value)
    }

    fn remove(&self, name: TreeName, key: &[u8]) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        self.database().remove(TreePiece::of(name, key), key)
    }

    fn walk(&self, name: TreeName, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.probes.delay();
        let database = self.database();
        let Some(tree) = database.existing(TreePiece::of(name, &[])) else { return Ok(()) };
        let mut last = None;
        retry_transient(|| {
            let after = last.clone().map_or(Bound::Unbounded, Bound::Excluded);
            let mut entries = tree.range::<sled::IVec, _>((after, Bound::Unbounded));
            // Stop at the first error: sled's iterators can yield errors endlessly.
            while let Some(entry) = database.read(|| entries.next()) {
                let (key, value) = entry.map_err(|error| read_error(name, error))?;
                if visit(&key, &value).is_break() {
                    break;
                }
                last = Some(key);
            }
            Ok(())
        })
    }

    fn names(&self) -> Result<Vec<TreeName>, StoreError> {
        let mut names: Vec<TreeName> = self.database().pieces().iter().map(|piece| piece.tree).collect();
        // The pieces of an SSTable are adjacent.
        names.dedup();
        Ok(names)
    }

    fn drop_tree(&self, tree: TreeName) -> Result<(), StoreError> {
        self.probes.delay();
        self.database().drop_piece(TreePiece::of(tree, &[]))?;
        // The tree's leaves stay in memory until they are collected.
        garbage::collect_all();
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        self.database().sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::TableId;
    use rustix::fs::{FlockOperation, flock};
    use std::fs::File;
    use std::ops::ControlFlow;
    use std::time::Duration;

    fn open(store: &Path) -> SledTrees {
        SledTrees::open(SledConfig::log(store), DiskProbes::default()).unwrap()
    }

    #[test]
    fn idle_database_writes_nothing_after_large_drops() {
        /// Values per table; they fill two sled segments.
        const VALUES: u32 = 1024;
        let directory = tempfile::tempdir().unwrap();
        let trees = open(directory.path());
        let table = |id| TreeName::Table(TableId(id));
        let fill = |id| {
            let put = |key: u32, value: &[u8]| trees.put(table(id), &key.to_be_bytes(), value).unwrap();
            (0..VALUES).for_each(|key| put(key, &[]));
            (0..VALUES).for_each(|key| put(key, &[7; 16 << 10]));
        };
        (0..16).for_each(fill);
        (0..11).for_each(|id| trees.drop_tree(table(id)).unwrap());
        trees.sync().unwrap();
        (16..19).for_each(fill);
        trees.sync().unwrap();
        let changed = || std::fs::metadata(directory.path().join("log/db")).unwrap().modified().unwrap();
        let before = changed();
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(changed(), before);
    }

    #[test]
    fn table_of_many_pieces_is_listed_once_and_read_by_key() {
        let directory = tempfile::tempdir().unwrap();
        let table = TreeName::Table(TableId(7));
        let keys = Vec::from_iter((0..48_u32).map(|piece| (piece * 4096).to_be_bytes()));
        let trees = open(directory.path());
        keys.iter().for_each(|key| trees.put(table, key, key).unwrap());
        drop(trees);
        let trees = open(directory.path());
        assert_eq!((trees.names().unwrap(), trees.database().pieces().len()), (vec![table], 34));
        assert!(keys.iter().all(|key| trees.get(table, key).unwrap().unwrap() == key.as_slice()));
    }

    #[test]
    fn dropped_space_is_vacant_until_reused() {
        let directory = tempfile::tempdir().unwrap();
        let trees = open(directory.path());
        let segment = trees.database().segment_bytes as u64;
        let fill = |id| {
            let tree = TreeName::Table(TableId(id));
            let keys = 0..u32::try_from(4 * segment / (16 << 10)).unwrap();
            keys.clone().for_each(|key| trees.put(tree, &key.to_be_bytes(), &[]).unwrap());
            keys.for_each(|key| trees.put(tree, &key.to_be_bytes(), &[7; 16 << 10]).unwrap());
            trees.sync().unwrap();
        };
        fill(1);
        assert_eq!(trees.database().vacant_bytes(), 0);
        trees.drop_tree(TreeName::Table(TableId(1))).unwrap();
        fill(2);
        trees.drop_tree(TreeName::Table(TableId(2))).unwrap();
        trees.sync().unwrap();
        let vacant = trees.database().vacant_bytes();
        let file = trees.database().bytes_on_disk();
        assert!(vacant >= 2 * segment, "{vacant} of {file}");
        drop(trees);
        let trees = open(directory.path());
        assert!(trees.database().vacant_bytes() >= 2 * segment, "after reopening");
        for id in 3.. {
            let before = trees.database().vacant_bytes();
            trees.put(TreeName::Table(TableId(id)), b"key", &[7; 60 << 10]).unwrap();
            if trees.database().bytes_on_disk() > file.next_multiple_of(segment) {
                assert!(before < segment, "the file grew with {before} vacant");
                break;
            }
        }
    }

    #[test]
    fn new_database_syncs_by_itself_only_once_it_is_in_place() {
        let directory = tempfile::tempdir().unwrap();
        let config = SledConfig::log(directory.path());
        let trees = SledTrees::create_beside(config, DiskProbes::default()).unwrap();
        let (sender, syncs) = std::sync::mpsc::channel();
        *trees.database().sync_hook.lock().unwrap() = Some(Box::new(move |_| _ = sender.send(())));
        let fill_segment = |id| {
            for key in 0..LOG_SEGMENT_BYTES / (16 << 10) {
                trees.put(TreeName::Log(id), &key.to_be_bytes(), &[7; 16 << 10]).unwrap();
            }
        };
        fill_segment(1);
        assert_eq!(syncs.try_iter().count(), 0);
        trees.sync().unwrap();
        trees.move_into_place().unwrap();
        syncs.try_iter().for_each(drop);
        fill_segment(2);
        assert!(syncs.try_iter().count() > 0);
    }

    #[test]
    fn reads_wait_for_a_sync() {
        let directory = tempfile::tempdir().unwrap();
        let trees = open(directory.path());
        trees.put(TreeName::Slots, b"key", b"value").unwrap();
        let database = trees.database();
        let as_in_a_sync = database.freeze();
        std::thread::scope(|scope| {
            let get = scope.spawn(|| trees.get(TreeName::Slots, b"key"));
            let walk = scope.spawn(|| trees.walk(TreeName::Slots, &mut |_, _| ControlFlow::Continue(())));
            std::thread::sleep(Duration::from_millis(100));
            assert!(!get.is_finished() && !walk.is_finished());
            drop(as_in_a_sync);
            assert_eq!(get.join().unwrap().unwrap().unwrap(), b"value".as_slice());
            walk.join().unwrap().unwrap();
        });
    }

    #[test]
    fn open_waits_for_a_briefly_held_lock() {
        let directory = tempfile::tempdir().unwrap();
        drop(open(directory.path()));
        let db = directory.path().join("log/db");
        let held = File::open(&db).unwrap();
        flock(&held, FlockOperation::LockExclusive).unwrap();
        std::thread::scope(|scope| {
            let opening = scope.spawn(|| drop(open(directory.path())));
            std::thread::sleep(Duration::from_millis(100));
            assert!(!opening.is_finished(), "open must wait for the lock");
            drop(held);
            opening.join().unwrap();
        });
    }
}
