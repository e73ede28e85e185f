//! Routes a store's trees: the slots and the commit log to [sled](super::sled_trees) or to
//! [files](super::segment_files). The [tables](super::table_store) are opened with them.
//!
//! A segment stays where it was created until it is dropped, so `[storage] commit_log` can change at any
//! restart without a migration.
//!
//! Invariant: a crash preserves a prefix of the writes, across both backends.

use super::probes::DiskProbes;
use super::segment_files::SegmentFiles;
use super::sled_trees::{SledConfig, SledTrees};
use super::table_store::{TableStore, TableStoreConfig};
use anser_storage::store::{StoreError, TreeName, TreeStore, Visit};
use bytes::Bytes;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

/// The subdirectory for segment files, created with the first one.
pub(super) const SEGMENTS: &str = "segments";

/// The [`TreeStore`] of a data directory, and its tables. A copy of only the log has `()` for those.
#[derive(Debug)]
pub(super) struct StoreTrees<T = TableStore> {
    pub log: Arc<SledTrees>,
    pub segments: SegmentFiles,
    pub tables: T,
    probes: DiskProbes,
}

impl StoreTrees {
    /// Opens or creates the trees. No database is written unless it and the log are readable.
    pub fn open(dir: &Path, config: TableStoreConfig) -> Result<StoreTrees, StoreError> {
        let probes = config.probes.clone();
        let segments = SegmentFiles::open(dir.join(SEGMENTS))?;
        let log = SledConfig::log(dir);
        log.read_ahead()?;
        let tables = TableStore::open(dir, config)?;
        let log = SledTrees::open(log, probes.clone())?;
        Ok(StoreTrees::new(log, segments, tables, probes))
    }

    /// The size of the log's files.
    pub fn log_bytes(&self) -> u64 {
        self.log.database().bytes_on_disk() + self.segments.bytes()
    }

    /// Fails if any value was stored in `blobs/`.
    pub fn check_blobs(&self) -> Result<(), StoreError> {
        self.log.database().check_blobs()
    }

    /// Disables all further writes.
    pub fn disable_writes(&self) {
        self.log.database().disable_writes();
        self.tables.disable_writes();
        self.segments.disable_writes();
    }
}

impl<T> StoreTrees<T> {
    pub fn new(log: SledTrees, segments: SegmentFiles, tables: T, probes: DiskProbes) -> StoreTrees<T> {
        StoreTrees { log: Arc::new(log), segments, tables, probes }
    }

    /// The segment number, if `tree` is a log segment stored in a file.
    fn segment(&self, tree: TreeName) -> Option<u64> {
        match tree {
            TreeName::Log(segment) => Some(segment).filter(|segment| self.segments.has(*segment)),
            TreeName::Manifest | TreeName::Slots | TreeName::Table(_) => None,
        }
    }

    /// Syncs the segment files before a write to the log database, to preserve write order.
    fn keep_order(&self) -> Result<(), StoreError> {
        self.segments.sync()
    }
}

impl<T> TreeStore for StoreTrees<T> {
    fn get(&self, tree: TreeName, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        if self.segment(tree).is_none() {
            return self.log.get(tree, key);
        }
        let mut found = None;
        self.walk(tree, &mut |at, value| {
            if at == key {
                found = Some(Bytes::copy_from_slice(value));
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }

    /// Records in a segment file must be appended in order. Empty values, which preallocate keys in sled, are
    /// skipped there.
    fn put(&self, tree: TreeName, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let Some(segment) = self.segment(tree) else {
            self.keep_order()?;
            return self.log.put(tree, key, value);
        };
        if value.is_empty() {
            return Ok(());
        }
        let _call = self.probes.begin_delayed();
        self.log.database().sync_if_dirty()?;
        self.segments.append(segment, key, value)
    }

    fn remove(&self, tree: TreeName, key: &[u8]) -> Result<(), StoreError> {
        match self.segment(tree) {
            Some(_) => Err(StoreError::Failed(format!("{tree} is append-only"))),
            None => {
                self.keep_order()?;
                self.log.remove(tree, key)
            }
        }
    }

    fn walk(&self, tree: TreeName, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        match self.segment(tree) {
            Some(segment) => self.segments.walk(segment, visit),
            None => self.log.walk(tree, visit),
        }
    }

    fn names(&self) -> Result<Vec<TreeName>, StoreError> {
        let mut names = self.log.names()?;
        names.extend(self.segments.segments().into_iter().map(TreeName::Log));
        Ok(names)
    }

    fn drop_tree(&self, tree: TreeName) -> Result<(), StoreError> {
        match self.segment(tree) {
            Some(segment) => self.segments.remove(segment),
            None => self.log.drop_tree(tree),
        }
    }

    fn sync(&self) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        self.log.database().sync_if_dirty()?;
        self.segments.sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::open_trees;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[test]
    fn writes_become_durable_in_order_across_backends() {
        let directory = tempfile::tempdir().unwrap();
        let trees = open_trees(directory.path());
        trees.sync().unwrap();
        trees.segments.begin(1).unwrap();
        let syncs = Arc::new(AtomicU32::new(0));
        let counted = syncs.clone();
        let count = move |is_durable| {
            counted.fetch_add(u32::from(is_durable), Ordering::Relaxed);
        };
        *trees.log.database().sync_hook.lock().unwrap() = Some(Box::new(count));
        let in_log = |number: u64| trees.put(TreeName::Log(1), &number.to_be_bytes(), b"record").unwrap();
        let synced = || (syncs.load(Ordering::Relaxed), trees.segments.is_synced());

        in_log(0);
        assert_eq!(synced(), (0, false), "no earlier write needs a sync");
        trees.put(TreeName::Slots, b"slot", b"1").unwrap();
        assert_eq!(synced(), (0, true));
        in_log(1);
        assert_eq!(synced(), (1, false));
        trees.remove(TreeName::Slots, b"slot").unwrap();
        assert_eq!(synced(), (1, true));
    }

    #[test]
    fn segment_stays_in_the_backend_where_it_was_created() {
        let directory = tempfile::tempdir().unwrap();
        let trees = open_trees(directory.path());
        let in_sled = TreeName::Log(1);
        let in_file = TreeName::Log(2);
        trees.put(in_sled, &[0; 8], b"old").unwrap();
        trees.segments.begin(2).unwrap();
        trees.put(in_file, &[0; 8], &[]).unwrap();
        trees.put(in_file, &[0; 8], b"new").unwrap();
        trees.sync().unwrap();
        drop(trees);
        let trees = open_trees(directory.path());
        assert_eq!(trees.names().unwrap(), [in_sled, in_file]);
        for (tree, value) in [(in_sled, b"old"), (in_file, b"new")] {
            assert_eq!(trees.get(tree, &[0; 8]).unwrap().unwrap(), value.as_slice());
            trees.drop_tree(tree).unwrap();
            assert_eq!(trees.get(tree, &[0; 8]).unwrap(), None);
        }
        assert_eq!(trees.names().unwrap(), []);
    }
}
