//! Store access for background work (flushes and compaction), which yields the CPU at regular intervals.

use super::retry::retry_transient;
use super::sled_trees::garbage;
use super::store_trees::StoreTrees;
use super::time_slice::ThreadSlice;
use super::volumes::VolumeWriter;
use anser_machine::TableId;
use anser_storage::store::{ChunkSource, ChunkStore, StoreError, TreeName, TreeStore, Visit};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// A view of the store that checks its time slice before each operation, and retries transient read errors.
#[derive(Debug)]
pub(super) struct BackgroundTrees<'a> {
    trees: &'a StoreTrees,
    slice: ThreadSlice,
    /// The tables in which a read has failed all its retries.
    unreadable: RefCell<BTreeSet<TableId>>,
}

impl<'a> BackgroundTrees<'a> {
    pub fn of(trees: &'a StoreTrees) -> BackgroundTrees<'a> {
        BackgroundTrees { trees, slice: ThreadSlice::begin(), unreadable: RefCell::default() }
    }

    /// Takes the tables in which a read has failed all its retries.
    pub fn take_unreadable(&self) -> BTreeSet<TableId> {
        self.unreadable.take()
    }

    /// Adds a place for new tables.
    pub fn writing_to(self, output: &'a mut VolumeWriter) -> BackgroundJob<'a> {
        BackgroundJob { input: self, output: RefCell::new(output) }
    }

    /// Yields if the time slice is over, then frees sled's garbage before more is produced.
    fn yield_if_over(&self) {
        if self.slice.yield_if_over() {
            garbage::collect();
        }
    }
}

impl TreeStore for BackgroundTrees<'_> {
    fn get(&self, tree: TreeName, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.yield_if_over();
        retry_transient(|| self.trees.get(tree, key))
    }

    fn put(&self, tree: TreeName, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.yield_if_over();
        self.trees.put(tree, key, value)
    }

    fn remove(&self, tree: TreeName, key: &[u8]) -> Result<(), StoreError> {
        self.yield_if_over();
        self.trees.remove(tree, key)
    }

    fn walk(&self, tree: TreeName, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.trees.walk(tree, &mut |key, value| {
            self.yield_if_over();
            visit(key, value)
        })
    }

    fn names(&self) -> Result<Vec<TreeName>, StoreError> {
        self.trees.names()
    }

    fn drop_tree(&self, tree: TreeName) -> Result<(), StoreError> {
        self.trees.drop_tree(tree)
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.trees.sync()
    }
}

impl ChunkSource for BackgroundTrees<'_> {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        self.yield_if_over();
        let read = retry_transient(|| self.trees.tables.chunks_from(table, first));
        if matches!(read, Err(StoreError::Unreadable(_))) {
            self.unreadable.borrow_mut().insert(table);
        }
        read
    }
}

/// The store of a flush, compaction or rewrite, whose output goes to new volumes.
#[derive(Debug)]
pub(super) struct BackgroundJob<'a> {
    input: BackgroundTrees<'a>,
    output: RefCell<&'a mut VolumeWriter>,
}

impl ChunkSource for BackgroundJob<'_> {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        self.input.chunks_from(table, first)
    }
}

impl ChunkStore for BackgroundJob<'_> {
    fn append(&self, table: TableId, first: u32, bundle: &[Bytes]) -> Result<(), StoreError> {
        self.input.yield_if_over();
        self.output.borrow_mut().append(table, first, bundle)
    }

    fn keeps_index_copies(&self) -> bool {
        self.output.borrow().keeps_index_copies
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::{Duration, Instant};

    #[test]
    fn each_time_slice_collects_garbage() {
        let directory = tempfile::tempdir().unwrap();
        let trees = crate::tests::open_trees(directory.path());
        let background = BackgroundTrees::of(&trees);
        let gone = Arc::new(AtomicBool::new(false));
        let flag = gone.clone();
        sled::pin().defer(move || flag.store(true, Ordering::Release));
        let since = Instant::now();
        while !gone.load(Ordering::Acquire) {
            assert!(since.elapsed() < Duration::from_secs(10), "the garbage was not collected");
            background.yield_if_over();
        }
    }
}
