//! Pre-reads the data that sled replays on opening, so that an I/O error aborts startup.
//!
//! sled treats a read error as the end of its log, and overwrites everything after it. Data read here comes
//! from the page cache when sled reads it, unless it exceeds memory. The check must run first, because sled
//! also zeroes vacant segments while opening.
//!
//! Deliberately absent: verification. sled checks integrity, and the witness checks completeness.

use super::snapshots;
use crate::retry::retry_transient;
use anser_storage::store::StoreError;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// A segment starts with a checksum (4 bytes) and its log position (8 bytes).
const HEADER_BYTES: usize = 12;
/// The read buffer size.
const CHUNK_BYTES: usize = 1 << 20;

/// Reads the newest snapshot and all segments written after it. Succeeds if the database does not exist yet.
pub(super) fn read(dir: &Path, segment_bytes: usize) -> Result<(), StoreError> {
    let refused = |path: &Path, error: &io::Error| {
        StoreError::Unreadable(format!("cannot read {}: {error}", path.display()))
    };
    let path = dir.join("db");
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        file => file.map_err(|error| refused(&path, &error))?,
    };
    let since = snapshots::newest(dir).map_err(|error| refused(dir, &error))?;
    if let Some((_, name)) = &since {
        let snapshot = dir.join(name);
        retry_transient(|| std::fs::read(&snapshot).map_err(|error| refused(&snapshot, &error)))?;
    }
    let segment = i64::try_from(segment_bytes).unwrap_or(i64::MAX);
    let since = since.map_or(0, |(place, _)| place / segment * segment);
    let length = file.metadata().map_err(|error| refused(&path, &error))?.len();
    let chunk_bytes = CHUNK_BYTES.min(segment_bytes);
    let mut buffer = vec![0; chunk_bytes];
    let mut read_at = |at: u64, bytes: usize| -> Result<_, StoreError> {
        let left = usize::try_from(length.saturating_sub(at)).unwrap_or(usize::MAX);
        let to = buffer.get_mut(..bytes.min(left)).unwrap_or_default();
        let refused =
            |error| StoreError::Unreadable(format!("cannot read {} at byte {at}: {error}", path.display()));
        retry_transient(|| file.read_exact_at(to, at).map_err(refused))?;
        Ok(to.first_chunk().copied())
    };
    for start in (0..length).step_by(segment_bytes) {
        let is_newer = |header: [u8; HEADER_BYTES]| {
            log_position(&header) >= since && log_position(&header) % segment == 0
        };
        if read_at(start, HEADER_BYTES)?.is_some_and(is_newer) {
            let chunks = (start..length).step_by(chunk_bytes).take(segment_bytes / chunk_bytes);
            chunks.into_iter().try_for_each(|at| read_at(at, chunk_bytes).map(drop))?;
        }
    }
    Ok(())
}

/// A segment's log position. For a vacant segment the result is not a multiple of the segment size.
fn log_position(header: &[u8; HEADER_BYTES]) -> i64 {
    let [.., a, b, c, d, e, f, g, h] = *header;
    i64::from_le_bytes([a, b, c, d, e, f, g, h]) ^ i64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sled_trees::database::prepare_file;

    const SEGMENT_BYTES: usize = 256 << 10;

    #[test]
    fn finds_segments_written_since_the_last_open() {
        let directory = tempfile::tempdir().unwrap();
        read(&directory.path().join("none"), SEGMENT_BYTES).unwrap();
        let open = || {
            prepare_file(directory.path()).unwrap();
            let config = sled::Config::new().path(directory.path()).segment_size(SEGMENT_BYTES);
            config.flush_every_ms(None).open().unwrap()
        };
        let newer = || {
            let since = snapshots::newest(directory.path()).unwrap().map_or(0, |(place, _)| place);
            let since = since / SEGMENT_BYTES as i64 * SEGMENT_BYTES as i64;
            let file = std::fs::read(directory.path().join("db")).unwrap();
            let places =
                file.chunks(SEGMENT_BYTES).map(|segment| log_position(segment.first_chunk().unwrap()));
            places.filter(|place| *place >= since && place % SEGMENT_BYTES as i64 == 0).count()
        };
        let write = |db: &sled::Db, values: u32| {
            (0..values).for_each(|key| drop(db.insert(key.to_be_bytes(), vec![7; 16 << 10]).unwrap()));
            db.flush().unwrap();
        };
        let db = open();
        write(&db, 64);
        assert!(newer() >= 4, "all segments are new");
        drop(db);
        let db = open();
        write(&db, 1);
        assert!((1..=3).contains(&newer()), "{} segments", newer());
        read(directory.path(), SEGMENT_BYTES).unwrap();
    }
}
