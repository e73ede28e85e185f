//! Replaces a database with a new one that holds only its live data.
//!
//! The immutable trees are copied to a directory beside it, such as `tables.new`, while the database stays in
//! use. Tree names are never reused, so the copy catches up by comparing lists of pieces. The few mutable
//! trees are copied last, with writes blocked. Not cleaning in place, since sled keeps a record of every
//! dropped leaf, and many such records pin the end of the file.
//!
//! Invariant: a complete database is in place at every instant. The copy is durable before one atomic rename
//! exchanges the directories, and the rename is durable before the new database is written again. A leftover
//! directory is never opened.

use super::block_reader::BlockReader;
use super::database::Database;
use super::errors::{failed, guarded, read_error};
use super::pieces::Piece;
use super::{DATABASES, LOG_CACHE_BYTES, SledTrees, access_again, garbage};
use crate::durable::sync_dir;
use anser_storage::store::{Part, StoreError, TreeName};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::sled_trees::replacement";

/// Entries copied at a time: 16 leaves.
const BATCH_ENTRIES: usize = 144;
/// A step starts on no further piece after this time.
const STEP_TIME: Duration = Duration::from_millis(200);

fn directory(store: &Path, part: Part) -> PathBuf {
    let [log, tables] = DATABASES;
    store.join(if part == Part::Log { log } else { tables })
}

/// The directory that holds the copy, and after the exchange the old database.
pub(crate) fn spare_directory(store: &Path, part: Part) -> PathBuf {
    directory(store, part).with_extension("new")
}

/// Removes an unfinished copy, or a database that was replaced.
pub(super) fn remove_leftover(store: &Path, part: Part) -> io::Result<()> {
    let spare = spare_directory(store, part);
    if spare.try_exists()? {
        // A killed process may have left an exchange that is not durable yet.
        sync_dir(store)?;
        fs::remove_dir_all(spare)?;
    }
    Ok(())
}

/// A copy of a database. Dropping it removes whichever of the two is not in use.
pub(crate) struct Replacement {
    store: PathBuf,
    part: Part,
    /// The copy, and after the exchange the old database.
    database: Arc<Database>,
    /// The direct reader of that database, if it holds SSTables.
    block_reader: Option<Arc<BlockReader>>,
    copied_bytes: u64,
}

impl Replacement {
    /// Creates an empty copy.
    pub fn begin(trees: &SledTrees, part: Part) -> Result<Replacement, StoreError> {
        remove_leftover(&trees.dir, part).map_err(failed)?;
        let dir = spare_directory(&trees.dir, part);
        let segment_bytes = trees.database(part).segment_bytes;
        let cache_bytes = if part == Part::Log { LOG_CACHE_BYTES } else { trees.cache_bytes };
        let database = Arc::new(guarded(|| Database::open(&dir, segment_bytes, cache_bytes))?);
        let open_reader = || BlockReader::open(&dir, segment_bytes, cache_bytes).map(Arc::new);
        let block_reader = (part == Part::Tables).then(open_reader).transpose().map_err(failed)?;
        Ok(Replacement { store: trees.dir.clone(), part, database, block_reader, copied_bytes: 0 })
    }

    /// The size of the values copied so far, including those that were dropped since.
    pub fn copied_bytes(&self) -> u64 {
        self.copied_bytes
    }

    /// Copies trees that will never change again, for a short time. Returns whether the copy has caught up.
    pub fn step(
        &mut self,
        trees: &SledTrees,
        is_immutable: impl Fn(TreeName) -> bool,
    ) -> Result<bool, StoreError> {
        trees.probes.delay();
        self.catch_up(&trees.database(self.part), is_immutable, STEP_TIME)
    }

    /// Makes the copy hold the selected trees of `source` and no others. Returns false if time ran out.
    fn catch_up(
        &mut self,
        source: &Database,
        is_selected: impl Fn(TreeName) -> bool,
        time_max: Duration,
    ) -> Result<bool, StoreError> {
        let wanted: BTreeSet<Piece> =
            source.pieces().into_iter().filter(|piece| is_selected(piece.tree)).collect();
        let copied: BTreeSet<Piece> = self.database.pieces().into_iter().collect();
        let began = Instant::now();
        for &piece in wanted.symmetric_difference(&copied) {
            if began.elapsed() >= time_max {
                return Ok(false);
            }
            if wanted.contains(&piece) {
                guarded(|| self.copy(source, piece))?;
            } else {
                self.database.drop_piece(piece)?;
                garbage::collect_all();
            }
        }
        self.database.sync()?;
        Ok(true)
    }

    fn copy(&mut self, source: &Database, piece: Piece) -> Result<(), StoreError> {
        let Some(tree) = source.existing(piece) else { return Ok(()) };
        self.database.tree(piece)?;
        let read_error = |error| read_error(piece, error);
        let mut entries = tree.iter();
        loop {
            let batch: sled::Result<Vec<_>> = entries.by_ref().take(BATCH_ENTRIES).collect();
            let batch = batch.map_err(read_error)?;
            // Keys are preallocated, as in the original, so that leaves split while they are small.
            for (key, value) in &batch {
                access_again(&tree, key, value).map_err(read_error)?;
                self.database.put(piece, key, &[])?;
            }
            for (key, value) in batch.iter().filter(|(_, value)| !value.is_empty()) {
                self.database.put(piece, key, value)?;
                self.copied_bytes += value.len() as u64;
            }
            if let Some(block_reader) = &self.block_reader {
                block_reader.follow_if_behind(self.database.log());
            }
            garbage::collect();
            if batch.len() < BATCH_ENTRIES {
                return Ok(());
            }
        }
    }

    /// Copies the remaining trees, makes the copy durable, and puts it in place of the database. After an
    /// error, the old one is still in place and the copy must be dropped.
    ///
    /// Nothing else may write to the database until [`Replacement::sync_exchange`] has succeeded.
    pub fn exchange(&mut self, trees: &SledTrees) -> Result<(), StoreError> {
        let source = trees.database(self.part);
        source.check_writable()?;
        self.catch_up(&source, |_| true, Duration::MAX)?;
        self.database.check_blobs()?;
        let spare = spare_directory(&self.store, self.part);
        for entry in fs::read_dir(&spare).map_err(failed)? {
            entry.and_then(|entry| File::open(entry.path())?.sync_all()).map_err(failed)?;
        }
        sync_dir(&spare).and_then(|()| sync_dir(&self.store)).map_err(failed)?;
        let current = directory(&self.store, self.part);
        renameat_with(CWD, &spare, CWD, &current, RenameFlags::EXCHANGE).map_err(failed)?;
        if let Some(block_reader) = &mut self.block_reader {
            block_reader.follow(self.database.log());
            std::mem::swap(
                &mut *trees.block_reader.write().unwrap_or_else(PoisonError::into_inner),
                block_reader,
            );
        }
        let mut slot = trees.slot(self.part).write().unwrap_or_else(PoisonError::into_inner);
        std::mem::swap(&mut *slot, &mut self.database);
        Ok(())
    }

    /// Makes the exchange durable. After an error, either database may be in place at the next start.
    pub fn sync_exchange(self) -> Result<Replacement, StoreError> {
        match sync_dir(&self.store) {
            Ok(()) => Ok(self),
            Err(error) => {
                // Both must stay intact.
                std::mem::forget(self);
                Err(failed(error))
            }
        }
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        if let Err(error) = remove_leftover(&self.store, self.part) {
            tracing::warn!(target: LOG_TARGET, "cannot remove {}: {error}", spare_directory(&self.store, self.part).display());
        }
    }
}
