//! Estimates the disk capacity available to a data directory, for the default memory target.

use crate::disk::Space;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Maximum depth of subdirectories to scan.
const DEPTH_MAX: u32 = 4;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Free space plus the space that `data_dir` already uses. The directory need not exist.
pub(super) fn bytes(data_dir: &Path) -> u64 {
    let from_here = Path::new(".").join(data_dir);
    let space = from_here.ancestors().find_map(|dir| Space::of(dir).ok());
    space.map_or(u64::MAX, |space| space.free_bytes.saturating_add(used_bytes(data_dir, DEPTH_MAX)))
}

/// The disk space used by the files in `dir`.
fn used_bytes(dir: &Path, depth: u32) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let taken = entries.map(|entry| match entry.metadata() {
        Ok(of) if of.is_dir() && depth > 0 => used_bytes(&entry.path(), depth - 1),
        Ok(of) if of.is_file() => of.blocks().saturating_mul(BLOCK_BYTES),
        Ok(_) | Err(_) => 0,
    });
    taken.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_space_counts_as_capacity() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        assert!(bytes(&data) > 0, "the directory does not exist yet");
        std::fs::create_dir_all(data.join("store/tables")).unwrap();
        std::fs::write(data.join("store/tables/db"), vec![7; 1 << 20]).unwrap();
        std::fs::File::open(data.join("store/tables/db")).unwrap().sync_all().unwrap();
        assert!(used_bytes(&data, DEPTH_MAX) >= 1 << 20);
    }
}
