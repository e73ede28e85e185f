//! Lowers the fixed cost of a sync while a database syncs often and writes little, as the log of a lightly
//! loaded node does.
//!
//! A sync that extends the file must also write the file's size, which is a second write to the device, or a
//! journal commit. So the file is extended with zeros ahead of sled, which reads zeros as the end of its log.
//!
//! Invariant: zeros are only appended, with `O_APPEND`, and so never replace anything that sled has written.

use super::io_threads;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// Syncs count as small once this many of them together have written at most [`WINDOW_BYTES_MAX`]. Single
/// syncs vary too much, since sled rewrites a leaf after every few changes.
const WINDOW_SYNCS: u64 = 64;
/// For larger syncs, writing the zeros first costs more than it saves.
const WINDOW_BYTES_MAX: u64 = WINDOW_SYNCS * (16 << 10);
/// The file is extended whenever sled passes a multiple of this size, to the next multiple but one.
const STEP_BYTES: u64 = 128 << 10;
/// Zeros are written in pages. Larger writes get larger units of the page cache, which each sync would scan.
const ZERO_PAGE: [u8; 4096] = [0; 4096];

/// The recent syncs of one database.
pub(super) struct SmallSyncs {
    appender: File,
    segment_bytes: u64,
    window_syncs: AtomicU64,
    /// The end of sled's log when the window began.
    window_start: AtomicU64,
    are_small: AtomicBool,
}

impl SmallSyncs {
    /// `path` is sled's file.
    pub fn open(path: &Path, segment_bytes: usize) -> io::Result<SmallSyncs> {
        let appender = File::options().append(true).open(path)?;
        Ok(SmallSyncs {
            appender,
            segment_bytes: segment_bytes as u64,
            window_syncs: AtomicU64::new(0),
            window_start: AtomicU64::new(0),
            are_small: AtomicBool::new(false),
        })
    }

    /// Call it before each write, with the end of sled's log.
    pub fn writing(&self, end: u64) {
        if !self.are_small.load(Relaxed) || !self.fits_window(end) {
            io_threads::resume();
        }
    }

    /// Call it after a successful sync, with the end of sled's log at the previous sync and at this one.
    pub fn synced(&self, db: &sled::Db, previous_end: u64, end: u64) {
        let syncs = self.window_syncs.fetch_add(1, Relaxed) + 1;
        let are_small = self.fits_window(end);
        if syncs == WINDOW_SYNCS || !are_small {
            self.window_syncs.store(0, Relaxed);
            self.window_start.store(end, Relaxed);
            self.are_small.store(are_small, Relaxed);
            if are_small {
                io_threads::suspend_unused(db);
            }
        }
        if self.are_small.load(Relaxed) && previous_end / STEP_BYTES != end / STEP_BYTES {
            // Best effort: on a full or failing disk, sled's next write reports the error.
            let _ = self.extend(end % self.segment_bytes);
        }
    }

    fn fits_window(&self, end: u64) -> bool {
        end.saturating_sub(self.window_start.load(Relaxed)) <= WINDOW_BYTES_MAX
    }

    /// Extends the file's last segment, if it is incomplete. sled has filled it up to `offset`.
    fn extend(&self, offset: u64) -> io::Result<()> {
        let allocated = self.appender.metadata()?.len() % self.segment_bytes;
        if allocated == 0 {
            return Ok(());
        }
        let wanted = ((offset / STEP_BYTES + 2) * STEP_BYTES).min(self.segment_bytes);
        let pages = wanted.saturating_sub(allocated) / ZERO_PAGE.len() as u64;
        (0..pages).try_for_each(|_| (&self.appender).write_all(&ZERO_PAGE))
    }
}
