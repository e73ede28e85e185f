//! Finds sled's segment size for a table database. The release that created it chose the size from that of
//! the disk.

use crate::space::total_bytes;
use std::path::Path;

/// The target number of segments per disk.
const SEGMENTS_PER_DISK: u64 = 1 << 15;
const SEGMENT_BYTES_MIN: u64 = 2 << 20;
/// sled's maximum.
const SEGMENT_BYTES_MAX: u64 = 16 << 20;
/// The prefix of the line in sled's `conf` file that records the size.
const CONF_PREFIX: &str = "segment_size: ";

/// The segment size of the database in `dir`, or the size for its disk if `conf` is lost.
pub(super) fn segment_bytes(dir: &Path) -> std::io::Result<usize> {
    let recorded = std::fs::read(dir.join("conf")).unwrap_or_default();
    let recorded = String::from_utf8_lossy(&recorded);
    let recorded = recorded.lines().find_map(|line| line.strip_prefix(CONF_PREFIX)?.parse().ok());
    // sled verifies the file itself.
    if let Some(recorded) =
        recorded.filter(|recorded: &u64| recorded.is_power_of_two() && *recorded <= SEGMENT_BYTES_MAX)
    {
        return usize::try_from(recorded).map_err(std::io::Error::other);
    }
    usize::try_from(segment_bytes_for(total_bytes(dir)?)).map_err(std::io::Error::other)
}

/// The segment size for a disk of `total_bytes`.
fn segment_bytes_for(total_bytes: u64) -> u64 {
    (total_bytes / SEGMENTS_PER_DISK).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX).next_power_of_two()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_size_scales_with_the_disk_and_sled_accepts_it() {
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
