//! File system calls needed for durability.

use crate::platform;
use std::fs::File;
use std::io;
use std::path::Path;

const LOG_TARGET: &str = "anser_node::disk::durable";

/// Makes a directory's entries durable.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Removes a directory with its contents, unless it is already gone.
pub(super) fn remove_dir_if_exists(dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Drops a file's pages from the OS page cache, so that later reads reach the disk. After a failed write the
/// cache would otherwise keep serving the unwritten data, even to the next process.
pub(super) fn drop_page_cache(file: &File) {
    if let Err(error) = platform::evict(file) {
        tracing::warn!(target: LOG_TARGET, "cannot drop unwritten data from the page cache: {error}");
    }
}
