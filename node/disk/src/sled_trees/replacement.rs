//! Replaces a database with a new one that holds only its live data.
//!
//! The immutable trees are copied to a directory beside it, such as `log.new`, while the database stays in
//! use. Tree names are never reused, so the copy catches up by comparing lists of pieces. The few mutable
//! trees are copied last, with writes blocked. Not cleaning in place, since sled keeps a record of every
//! dropped leaf, and many such records pin the end of the file.
//!
//! Invariant: a complete database is in place at every instant. The copy is durable before one atomic rename
//! exchanges the directories, and the rename is durable before the new database is written again. A leftover
//! directory is never opened.

use super::database::SledDatabase;
use super::errors::{failed, guarded, read_error};
use super::pieces::TreePiece;
use super::snapshots::SNAPSHOT;
use super::{SledConfig, SledTrees, access_again, garbage};
use crate::durable::sync_dir;
use crate::probes::DiskProbes;
use anser_storage::store::{StoreError, TreeName};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::sled_trees::replacement";

/// Entries copied at a time: 16 leaves.
const BATCH_ENTRIES: usize = 144;
/// A step starts on no further piece after this time.
const STEP_TIME: Duration = Duration::from_millis(200);

/// The directory that holds the copy of the database in `dir`, and after the exchange the old database.
pub(crate) fn spare_directory(dir: &Path) -> PathBuf {
    dir.with_extension("new")
}

fn sync_parent(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), sync_dir)
}

/// Removes an unfinished copy, or a database that was replaced.
pub(crate) fn remove_leftover(dir: &Path) -> io::Result<()> {
    let spare = spare_directory(dir);
    if spare.try_exists()? {
        // A killed process may have left an exchange that is not durable yet.
        sync_parent(dir)?;
        fs::remove_dir_all(spare)?;
    }
    Ok(())
}

impl SledTrees {
    /// Creates an empty database, to replace one that is not open, and may be corrupt or missing.
    pub fn create_beside(config: SledConfig, probes: DiskProbes) -> Result<SledTrees, StoreError> {
        remove_leftover(&config.dir).map_err(failed)?;
        let spare = spare_directory(&config.dir);
        let database = SledDatabase::open(&spare, config.segment_bytes, config.cache_bytes)?;
        database.set_spare(true);
        Ok(SledTrees { config, database: RwLock::new(Arc::new(database)), probes })
    }

    /// Durably puts such a database in place, once it is synced. It has no snapshot yet, so renaming `db` is
    /// enough. Unlike an exchange of directories, that works on every file system.
    pub fn move_into_place(&self) -> io::Result<()> {
        self.database().set_spare(false);
        let dir = &self.config.dir;
        let spare = spare_directory(dir);
        fs::create_dir_all(dir)?;
        // The old snapshots do not describe the new file, and the old file is complete without them.
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(SNAPSHOT) {
                fs::remove_file(entry.path())?;
                sync_dir(dir)?;
            }
        }
        // Freeing a large file is slow. This descriptor moves that work from the rename to another thread.
        let old_file = File::open(dir.join("db"));
        for name in ["conf", "db"] {
            fs::rename(spare.join(name), dir.join(name))?;
        }
        File::open(dir.join("db"))?.sync_all()?;
        sync_dir(dir)?;
        // This also syncs the parent, in which `dir` may be new.
        remove_leftover(dir)?;
        // A failed spawn closes the descriptor too.
        let _ = std::thread::Builder::new().name("anser-old-log".into()).spawn(move || drop(old_file));
        Ok(())
    }
}

/// A copy of a database. Dropping it removes whichever of the two is not in use.
pub(crate) struct DatabaseCopy {
    trees: Arc<SledTrees>,
    /// The copy, and after the exchange the old database.
    database: Arc<SledDatabase>,
    copied_bytes: u64,
}

impl DatabaseCopy {
    /// Creates an empty copy.
    pub fn begin(trees: Arc<SledTrees>) -> Result<DatabaseCopy, StoreError> {
        let SledConfig { dir, segment_bytes, cache_bytes } = &trees.config;
        remove_leftover(dir).map_err(failed)?;
        let database = guarded(|| SledDatabase::open(&spare_directory(dir), *segment_bytes, *cache_bytes))?;
        Ok(DatabaseCopy { trees, database: Arc::new(database), copied_bytes: 0 })
    }

    /// The size of the values copied so far, including those that were dropped since.
    pub fn copied_bytes(&self) -> u64 {
        self.copied_bytes
    }

    /// Copies trees that will never change again, for a short time. Returns whether the copy has caught up.
    pub fn step(&mut self, is_immutable: impl Fn(TreeName) -> bool) -> Result<bool, StoreError> {
        self.trees.probes.delay();
        self.catch_up(&self.trees.database(), is_immutable, STEP_TIME)
    }

    /// Makes the copy hold the selected trees of `source` and no others. Returns false if time ran out.
    fn catch_up(
        &mut self,
        source: &SledDatabase,
        is_selected: impl Fn(TreeName) -> bool,
        time_max: Duration,
    ) -> Result<bool, StoreError> {
        let wanted: BTreeSet<TreePiece> =
            source.pieces().into_iter().filter(|piece| is_selected(piece.tree)).collect();
        let copied: BTreeSet<TreePiece> = self.database.pieces().into_iter().collect();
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

    fn copy(&mut self, source: &SledDatabase, piece: TreePiece) -> Result<(), StoreError> {
        let Some(tree) = source.existing(piece) else { return Ok(()) };
        self.database.tree(piece)?;
        let read_error = |error| read_error(piece, error);
        let mut entries = tree.iter();
        loop {
            let batch: sled::Result<Vec<_>> = source.read(|| entries.by_ref().take(BATCH_ENTRIES).collect());
            let batch = batch.map_err(read_error)?;
            // Keys are preallocated, as in the original, so that leaves split while they are small.
            for (key, value) in &batch {
                source.read(|| access_again(&tree, key, value)).map_err(read_error)?;
                self.database.put(piece, key, &[])?;
            }
            for (key, value) in batch.iter().filter(|(_, value)| !value.is_empty()) {
                self.database.put(piece, key, value)?;
                self.copied_bytes += value.len() as u64;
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
    /// Nothing else may write to the database until [`DatabaseCopy::sync_exchange`] has succeeded.
    pub fn exchange(&mut self) -> Result<(), StoreError> {
        let source = self.trees.database();
        source.check_writable()?;
        self.catch_up(&source, |_| true, Duration::MAX)?;
        self.database.check_blobs()?;
        let current = &self.trees.config.dir;
        let spare = spare_directory(current);
        for entry in fs::read_dir(&spare).map_err(failed)? {
            entry.and_then(|entry| File::open(entry.path())?.sync_all()).map_err(failed)?;
        }
        sync_dir(&spare).and_then(|()| sync_parent(current)).map_err(failed)?;
        renameat_with(CWD, &spare, CWD, current, RenameFlags::EXCHANGE).map_err(failed)?;
        let mut slot = self.trees.database.write().unwrap_or_else(PoisonError::into_inner);
        std::mem::swap(&mut *slot, &mut self.database);
        Ok(())
    }

    /// Makes the exchange durable. After an error, either database may be in place at the next start.
    pub fn sync_exchange(self) -> Result<DatabaseCopy, StoreError> {
        match sync_parent(&self.trees.config.dir) {
            Ok(()) => Ok(self),
            Err(error) => {
                // Both must stay intact.
                std::mem::forget(self);
                Err(failed(error))
            }
        }
    }
}

impl Drop for DatabaseCopy {
    fn drop(&mut self) {
        let dir = &self.trees.config.dir;
        if let Err(error) = remove_leftover(dir) {
            tracing::warn!(target: LOG_TARGET, "cannot remove {}: {error}", spare_directory(dir).display());
        }
    }
}
