//! Fallbacks without CPU affinity, and without control of the page cache.

use rustix::io::Errno;
use std::fs::File;
use std::io::{self, ErrorKind};

/// The errors with which file systems report their own corruption.
pub(crate) const CORRUPTION_ERRORS: &[Errno] = &[Errno::BADMSG];

/// As many numbers as there are CPUs; empty if unknown.
pub(crate) fn allowed_processors() -> Vec<usize> {
    (0..std::thread::available_parallelism().map_or(0, usize::from)).collect()
}

/// Leaves the thread to the scheduler.
pub(crate) fn pin_thread(_processors: impl IntoIterator<Item = usize>) {}

/// Always the first CPU. Its reader is woken first, and the others whenever it is busy.
pub(crate) fn current_processor() -> usize {
    0
}

/// Keeps the pages. Data that a failed write left in the cache may therefore be read as if it were on disk.
pub(crate) fn evict(_file: &File) -> io::Result<()> {
    Ok(())
}

/// Always fails, since any read might wait for the disk. A reader thread then reads the block.
pub(crate) fn read_cached(_file: &File, _target: &mut [u8], _offset: u64) -> io::Result<()> {
    Err(ErrorKind::WouldBlock.into())
}

/// The paths of open files are unknown.
#[cfg(all(test, not(target_os = "linux")))]
pub(crate) fn open_files() -> Vec<std::path::PathBuf> {
    Vec::new()
}
