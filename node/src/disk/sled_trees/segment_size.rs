//! How large the segments of a database's file are: as befits the disk when it is made, and the same from then on.

use crate::disk::space::total_bytes;
use std::path::Path;

/// A disk has room for about so many segments, where they are not fixed. Small ones on a small disk: sled frees one only when nothing
/// of it is in use, and clears one that is half empty. Large ones on a large disk: it writes the names of all trees into a quarter of one.
const SEGMENTS_OF_DISK: u64 = 1 << 15;
/// A leaf of the manifest must fit into a quarter of one.
const SEGMENT_BYTES_MIN: u64 = 2 << 20;
/// sled takes no larger ones.
const SEGMENT_BYTES_MAX: u64 = 16 << 20;
/// How sled notes it, for ever.
const SEGMENT_NOTED: &str = "segment_size: ";

/// How large the segments of a database are: as it was made, or as befits the disk.
pub(super) fn segment_bytes(dir: &Path) -> std::io::Result<usize> {
    let noted = std::fs::read(dir.join("conf")).unwrap_or_default();
    let noted = String::from_utf8_lossy(&noted);
    let noted = noted.lines().find_map(|line| line.strip_prefix(SEGMENT_NOTED)?.parse().ok());
    // Whether that is so, sled checks.
    if let Some(noted) = noted.filter(|noted: &u64| noted.is_power_of_two() && *noted <= SEGMENT_BYTES_MAX) {
        return usize::try_from(noted).map_err(std::io::Error::other);
    }
    std::fs::create_dir_all(dir)?;
    usize::try_from(segment_bytes_for(total_bytes(dir)?)).map_err(std::io::Error::other)
}

/// What befits a disk of so many bytes.
fn segment_bytes_for(total_bytes: u64) -> u64 {
    (total_bytes / SEGMENTS_OF_DISK).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX).next_power_of_two()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_befit_the_disk_and_sled() {
        let sizes = [(0, 2), (1, 2), (64, 2), (65, 4), (252, 8), (500, 16), (1 << 10, 16), (100 << 10, 16)];
        for (total_gib, segment_mib) in sizes {
            let segment_bytes = segment_bytes_for(total_gib << 30);
            assert_eq!(segment_bytes, segment_mib << 20, "{total_gib} GiB");
            let directory = tempfile::tempdir().unwrap();
            let config = sled::Config::new().path(directory.path().join("db"));
            config.segment_size(usize::try_from(segment_bytes).unwrap()).open().unwrap();
        }
    }
}
