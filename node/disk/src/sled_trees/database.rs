//! A wrapper around one sled 0.34.7 database that makes its writes durable.
//!
//! sled's `flush` ends with `sync_file_range`, which does not survive a power failure, so `fdatasync` is
//! called on a second descriptor afterwards. A message larger than a quarter segment would go to `blobs/`,
//! which is never synced, so segments are large, values are small, and that directory is checked for blobs.
//!
//! Deliberately absent: knowledge of which trees exist and what they hold.

mod cleaning;
pub(crate) mod io_threads;
mod small_syncs;

pub(crate) use cleaning::Cleaning;

use super::errors::{failed, guarded, read_error, sled_error, too_corrupt_to_write};
use super::pieces::TreePiece;
use super::snapshots;
use crate::durable::drop_page_cache;
use crate::retry::backoff;
use crate::space::try_to_write;
use anser_storage::store::StoreError;
use small_syncs::SmallSyncs;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::sled_trees::database";

/// A larger cache would only hold leaves that were just written or compacted. Hot blocks have their own.
const CACHE_BYTES_MAX: u64 = 64 << 20;

/// The timeout and polling interval for the lock on sled's file.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Minimum number of syncs per segment; see [`SledDatabase::sync_if_due`]. One write can fill half a segment,
/// with a rewritten leaf and a relocated one.
const SYNCS_PER_SEGMENT: i64 = 2;
/// An arbitrary page ID, for the aborted reservation in [`SledDatabase::end`].
const SOME_PAGE: u64 = 1;

/// Maximum number of unreadable leaves that one write tolerates.
const DAMAGED_LEAVES_MAX: usize = 64;

/// Whether sled has stored a value in `blobs`. It names each by its log position, and ignores other files.
pub(crate) fn has_blobs(blobs: &Path) -> std::io::Result<bool> {
    for entry in std::fs::read_dir(blobs)? {
        if entry?.file_name().to_string_lossy().parse::<i64>().is_ok() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// An open sled database.
pub(crate) struct SledDatabase {
    db: sled::Db,
    /// A second descriptor for sled's file.
    file: File,
    blobs: PathBuf,
    pub segment_bytes: usize,
    /// All trees. sled's own map stays locked while it reads a tree in order to drop it.
    open: RwLock<BTreeMap<TreePiece, sled::Tree>>,
    /// Handles of the trees dropped since the last sync. Dropping a tree's last handle blocks on a full
    /// flush, which is free right after a sync.
    dropped: Mutex<Vec<sled::Tree>>,
    /// Shared by writers and readers, exclusive for a sync; see [`SledDatabase::sync_if_due`]. It also
    /// serializes syncs: the OS reports a failed write to only one `fdatasync` caller per descriptor, so a
    /// concurrent caller would see a false success.
    writing: RwLock<()>,
    /// The end of sled's log at the last sync.
    synced: AtomicI64,
    /// Whether anything was written since the last sync.
    is_dirty: AtomicBool,
    /// Whether a start would discard this database, so that it need not survive a power failure.
    is_spare: AtomicBool,
    broken: AtomicBool,
    small_syncs: SmallSyncs,
    #[cfg(test)]
    pub sync_hook: Mutex<Option<SyncHook>>,
}

/// A test hook, called with `false` after each flush and with `true` after the following `fdatasync`.
#[cfg(test)]
pub(crate) type SyncHook = Box<dyn FnMut(bool) + Send>;

impl std::fmt::Debug for SledDatabase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Database")
    }
}

/// Runs a write, tolerating corruption elsewhere in the file. sled relocates leaves during writes, and
/// reports an unreadable one to the writer even though the write succeeded. It skips that leaf from then on.
fn write_despite_corruption<T>(mut write: impl FnMut() -> sled::Result<T>) -> Result<T, StoreError> {
    let mut pauses = backoff();
    for _ in 0..DAMAGED_LEAVES_MAX {
        match write().map_err(|error| read_error("a leaf being relocated", error)) {
            Err(StoreError::Corrupt(reason)) => {
                tracing::warn!(target: LOG_TARGET, "during a write: {reason}")
            }
            Err(StoreError::Unreadable(reason)) => {
                tracing::warn!(target: LOG_TARGET, "during a write: {reason}");
                pauses.next().into_iter().for_each(std::thread::sleep);
            }
            done => return done,
        }
    }
    Err(too_corrupt_to_write())
}

/// Prepares sled's file for opening. Waits for its lock, which sled tries only once, and syncs the writes of
/// a killed process, since sled assumes that everything it finds is durable.
///
/// After this process closes a database, a sled thread or a forked child may briefly still hold the lock. The
/// directory lock excludes other Anser processes, and sled reports any other holder.
pub(super) fn prepare_file(dir: &Path) -> std::io::Result<()> {
    // Open for writing: network file systems require that for an exclusive lock.
    let file = match File::options().read(true).write(true).open(dir.join("db")) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let begun = Instant::now();
    while let Err(error) = file.try_lock() {
        match error {
            TryLockError::Error(error) => return Err(error),
            TryLockError::WouldBlock if begun.elapsed() >= LOCK_TIMEOUT => return Ok(()),
            TryLockError::WouldBlock => std::thread::park_timeout(LOCK_POLL_INTERVAL),
        }
    }
    file.sync_all().inspect_err(|_| drop_page_cache(&file))?;
    // Unlock explicitly, since a forked child may share the descriptor by now.
    file.unlock()
}

impl SledDatabase {
    pub fn open(dir: &Path, segment_bytes: usize, cache_bytes: u64) -> Result<SledDatabase, StoreError> {
        snapshots::remove_unfinished(dir).map_err(failed)?;
        prepare_file(dir).map_err(failed)?;
        let config = sled::Config::new()
            .path(dir)
            .mode(sled::Mode::HighThroughput)
            .segment_size(segment_bytes)
            .cache_capacity(cache_bytes.min(CACHE_BYTES_MAX))
            // Disable the background thread. Once half the file is free, it relocates the file's tail
            // endlessly, because each move creates a new tail. sled also cleans during writes.
            .flush_every_ms(None);
        let db = config.open().map_err(|error| {
            // sled also writes while opening, and an unwritable disk does not imply corruption.
            if try_to_write(dir).is_ok() { read_error("the database file", error) } else { sled_error(error) }
        })?;
        io_threads::park_surplus(&db);
        // sled writes `conf` once, and cannot open without it.
        File::open(dir.join("conf")).and_then(|conf| conf.sync_all()).map_err(failed)?;
        let file = File::options().read(true).write(true).open(dir.join("db")).map_err(failed)?;
        let pieces = db.tree_names().into_iter().filter_map(|name| TreePiece::parse(&name));
        let open: Result<_, StoreError> =
            pieces.map(|piece| Ok((piece, db.open_tree(piece.to_string()).map_err(sled_error)?))).collect();
        let open = RwLock::new(open?);
        let database = SledDatabase {
            db,
            file,
            blobs: dir.join("blobs"),
            segment_bytes,
            open,
            dropped: Mutex::default(),
            writing: RwLock::new(()),
            synced: AtomicI64::new(0),
            is_dirty: AtomicBool::new(true),
            is_spare: AtomicBool::new(false),
            broken: AtomicBool::new(false),
            small_syncs: SmallSyncs::open(&dir.join("db"), segment_bytes).map_err(failed)?,
            #[cfg(test)]
            sync_hook: Mutex::default(),
        };
        database.check_blobs()?;
        Ok(database)
    }

    /// A spare database is synced only on request. It must be synced before it ceases to be spare.
    pub fn set_spare(&self, is_spare: bool) {
        self.is_spare.store(is_spare, Ordering::Release);
    }

    pub fn check_blobs(&self) -> Result<(), StoreError> {
        match has_blobs(&self.blobs) {
            Ok(false) => Ok(()),
            Ok(true) => Err(StoreError::Failed("a value is in blobs/, which is never synced".into())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(failed(error)),
        }
    }

    pub fn bytes_on_disk(&self) -> u64 {
        self.file.metadata().map_or(0, |metadata| metadata.len())
    }

    /// Bytes in free segments, which sled fills before growing the file. sled does not report them, but its
    /// log iterator lists the segments in use.
    pub fn vacant_bytes(&self) -> u64 {
        let used = self.log().iter_from(0).segments.len();
        let segment_bytes = u64::try_from(self.segment_bytes).unwrap_or(u64::MAX);
        // The last segment may be incomplete.
        let segments = self.bytes_on_disk().div_ceil(segment_bytes);
        segments.saturating_sub(u64::try_from(used).unwrap_or(u64::MAX)).saturating_mul(segment_bytes)
    }

    /// Opens or creates a tree.
    pub fn tree(&self, piece: TreePiece) -> Result<sled::Tree, StoreError> {
        if let Some(tree) = self.existing(piece) {
            return Ok(tree);
        }
        let tree = self.write(|| write_despite_corruption(|| self.db.open_tree(piece.to_string())))?;
        self.open.write().unwrap_or_else(PoisonError::into_inner).insert(piece, tree.clone());
        Ok(tree)
    }

    pub fn existing(&self, piece: TreePiece) -> Option<sled::Tree> {
        self.open.read().unwrap_or_else(PoisonError::into_inner).get(&piece).cloned()
    }

    pub fn pieces(&self) -> Vec<TreePiece> {
        self.open.read().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }

    pub fn drop_piece(&self, piece: TreePiece) -> Result<(), StoreError> {
        let handle = self.open.write().unwrap_or_else(PoisonError::into_inner).remove(&piece);
        // sled reads every leaf to free it, and stops at a corrupt one, leaking the rest. If that is the
        // first leaf, the tree reappears at the next start and is dropped again. Its number is never reused.
        let drop_tree = || self.db.drop_tree(piece.to_string()).map_err(|error| read_error(piece, error));
        let dropped = self.write(|| guarded(drop_tree));
        self.dropped.lock().unwrap_or_else(PoisonError::into_inner).extend(handle);
        match dropped {
            Err(StoreError::Corrupt(reason) | StoreError::Unreadable(reason)) => {
                tracing::warn!(target: LOG_TARGET, "{piece} was dropped, but some of its space was not freed: {reason}");
                Ok(())
            }
            done => done.map(drop),
        }
    }

    /// Disables all further writes, including the final sync.
    pub fn disable_writes(&self) {
        self.broken.store(true, Ordering::Release);
        drop_page_cache(&self.file);
    }

    pub fn check_writable(&self) -> Result<(), StoreError> {
        if self.broken.load(Ordering::Acquire) {
            return Err(StoreError::Failed("an earlier write to the database failed".into()));
        }
        Ok(())
    }

    pub fn put(&self, piece: TreePiece, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let tree = self.tree(piece)?;
        self.insert(&tree, key, value)
    }

    fn insert(&self, tree: &sled::Tree, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.write(|| write_despite_corruption(|| tree.insert(key, value)).map(drop))
    }

    pub fn remove(&self, piece: TreePiece, key: &[u8]) -> Result<(), StoreError> {
        let Some(tree) = self.existing(piece) else { return Ok(()) };
        self.write(|| write_despite_corruption(|| tree.remove(key)).map(drop))
    }

    /// Runs `read` while no sync is in progress, since sled may write during a read to complete a leaf split.
    pub fn read<T>(&self, read: impl FnOnce() -> T) -> T {
        let _shared = self.writing.read().unwrap_or_else(PoisonError::into_inner);
        read()
    }

    /// Runs `write` while no sync is in progress.
    fn write<T>(&self, write: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        self.sync_if_due()?;
        let _shared = self.writing.read().unwrap_or_else(PoisonError::into_inner);
        self.is_dirty.store(true, Ordering::Release);
        write()
    }

    /// Syncs if enough of a segment was written since the last sync. Called before each write.
    ///
    /// sled assumes that written data is durable. It records that in the next segment, and after a power
    /// failure ignores gaps before the recorded position. It also reuses a segment two segments after
    /// relocating its contents. Both are safe only if every segment contains a sync, with no concurrent
    /// writes.
    fn sync_if_due(&self) -> Result<(), StoreError> {
        self.check_writable()?;
        let segment_bytes = i64::try_from(self.segment_bytes).unwrap_or(i64::MAX);
        let end = {
            let _shared = self.writing.read().unwrap_or_else(PoisonError::into_inner);
            self.end()?
        };
        self.small_syncs.writing(end.unsigned_abs());
        let is_due = end - self.synced.load(Ordering::Acquire) >= segment_bytes / SYNCS_PER_SEGMENT;
        if is_due && !self.is_spare.load(Ordering::Acquire) {
            self.sync()?;
        }
        Ok(())
    }

    /// sled's internal log.
    fn log(&self) -> &sled::Log {
        &self.db.context.pagecache.log
    }

    /// The end of sled's log. sled reveals it only to writers, so this makes an empty reservation and aborts
    /// it.
    fn end(&self) -> Result<i64, StoreError> {
        let reserved = self.log().reserve(sled::LogKind::Free, SOME_PAGE, &(), &sled::pin());
        reserved.and_then(|reserved| reserved.abort()).map(|(end, _)| end).map_err(sled_error)
    }

    /// Syncs if anything was written since the last sync.
    pub fn sync_if_dirty(&self) -> Result<(), StoreError> {
        if self.is_dirty.load(Ordering::Acquire) { self.sync() } else { self.check_writable() }
    }

    /// Makes all earlier writes durable.
    pub fn sync(&self) -> Result<(), StoreError> {
        let _alone = self.writing.write().unwrap_or_else(PoisonError::into_inner);
        self.check_writable()?;
        let flushed = self.db.flush().map_err(sled_error);
        self.call_hook(false);
        let synced = flushed.and_then(|_| self.file.sync_data().map_err(failed));
        if synced.is_err() {
            self.disable_writes();
        }
        let end = self.log().stable_offset();
        let previous_end = self.synced.swap(end, Ordering::AcqRel);
        self.is_dirty.store(false, Ordering::Release);
        self.call_hook(true);
        if synced.is_ok() {
            self.small_syncs.synced(&self.db, previous_end.unsigned_abs(), end.unsigned_abs());
        }
        let dropped = std::mem::take(&mut *self.dropped.lock().unwrap_or_else(PoisonError::into_inner));
        drop(dropped);
        synced
    }

    /// Blocks reads, writes and syncs while the guard is held.
    #[cfg(test)]
    pub fn freeze(&self) -> impl Sized {
        self.writing.write().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(not(test))]
    fn call_hook(&self, _is_durable: bool) {}

    #[cfg(test)]
    fn call_hook(&self, is_durable: bool) {
        if let Some(watch) = &mut *self.sync_hook.lock().unwrap() {
            watch(is_durable);
        }
    }
}

impl Drop for SledDatabase {
    /// sled flushes when its last handle is dropped, and panics on failure. A failed write must not be
    /// retried, so in that case a handle is leaked.
    fn drop(&mut self) {
        if self.sync().is_err() {
            std::mem::forget(self.db.clone());
        }
    }
}
