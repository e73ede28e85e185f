//! The room that a data folder has on its disk.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Folders within a data folder that are looked into for its files.
const DEPTH_MAX: u32 = 4;
/// How `stat` counts what a file takes.
const BLOCK_BYTES: u64 = 512;

/// What a data folder, which may not be there yet, has and can still get of its disk.
pub(super) fn bytes(data_dir: &Path) -> u64 {
    let from_here = Path::new(".").join(data_dir);
    let free = from_here.ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok());
    free.map_or(u64::MAX, |space| {
        space.f_bavail.saturating_mul(space.f_frsize).saturating_add(held(data_dir, DEPTH_MAX))
    })
}

/// What the files of a folder take.
fn held(dir: &Path, depth: u32) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let taken = entries.map(|entry| match entry.metadata() {
        Ok(of) if of.is_dir() && depth > 0 => held(&entry.path(), depth - 1),
        Ok(of) if of.is_file() => of.blocks().saturating_mul(BLOCK_BYTES),
        Ok(_) | Err(_) => 0,
    });
    taken.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_directory_holds_counts_as_room() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        assert!(bytes(&data) > 0, "it is not there yet");
        std::fs::create_dir_all(data.join("store/tables")).unwrap();
        std::fs::write(data.join("store/tables/db"), vec![7; 1 << 20]).unwrap();
        std::fs::File::open(data.join("store/tables/db")).unwrap().sync_all().unwrap();
        assert!(held(&data, DEPTH_MAX) >= 1 << 20);
    }
}
