//! Measures the disk space of a store's files.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The unit of a file's block count.
const BLOCK_BYTES: u64 = 512;

/// The space allocated to all files in and below a directory. Files may disappear meanwhile.
pub fn used_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => used_bytes(&entry.path()),
            Ok(metadata) => metadata.blocks() * BLOCK_BYTES,
            Err(_) => 0,
        })
        .sum()
}
