//! Store access for background work (flushes and compaction), which yields the CPU at regular intervals.

use super::retry::retry_transient;
use super::sled_trees::errors::failed;
use super::sled_trees::garbage;
use super::store_trees::StoreTrees;
use super::time_slice::TimeSlice;
use super::volumes::VolumeWriter;
use anser_machine::TableId;
use anser_storage::store::{Part, StoreError, TreeName, TreeStore, Visit};
use bytes::Bytes;
use std::cell::RefCell;

/// A [`TreeStore`] that checks its time slice before each operation, and retries transient read errors.
#[derive(Debug)]
pub(super) struct BackgroundTrees<'a> {
    trees: &'a StoreTrees,
    slice: TimeSlice,
    /// Receives new tables. Without it, they go to the table database.
    output: Option<RefCell<&'a mut VolumeWriter>>,
}

impl<'a> BackgroundTrees<'a> {
    pub fn of(trees: &'a StoreTrees) -> BackgroundTrees<'a> {
        BackgroundTrees { trees, slice: TimeSlice::begin(), output: None }
    }

    /// Has new tables go to volumes, if there is a writer.
    pub fn writing_to(self, output: Option<&'a mut VolumeWriter>) -> BackgroundTrees<'a> {
        BackgroundTrees { output: output.map(RefCell::new), ..self }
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

    fn salvage_chunk(&self, table: TableId, number: u32) -> Option<Bytes> {
        self.trees.salvage_chunk(table, number)
    }

    fn catalogued_manifest(&self) -> Option<Bytes> {
        self.trees.catalogued_manifest()
    }

    fn put(&self, tree: TreeName, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.yield_if_over();
        let (Some(output), TreeName::Table(table)) = (&self.output, tree) else {
            return self.trees.put(tree, key, value);
        };
        if value.is_empty() {
            // It only preallocates a key in the table database.
            return Ok(());
        }
        let first = u32::from_be_bytes(key.try_into().map_err(failed)?);
        output.borrow_mut().put(table, first, value)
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

    fn sync_part(&self, part: Part) -> Result<(), StoreError> {
        self.trees.sync_part(part)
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
