//! Finds and cleans up the snapshots of its page table that sled writes on opening a database.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

/// A snapshot's name is this prefix and, in hexadecimal, the log position that it covers.
pub(super) const SNAPSHOT: &str = "snap.";
/// The extension of an incomplete snapshot.
pub(crate) const UNFINISHED: &str = "generating";

/// The log position and file name of the newest snapshot.
pub(super) fn newest(dir: &Path) -> io::Result<Option<(i64, String)>> {
    let mut newest = None;
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if let Some(place) = name.strip_prefix(SNAPSHOT).filter(|place| !place.ends_with(UNFINISHED)) {
            newest = newest.max(i64::from_str_radix(place, 16).ok().map(|place| (place, name)));
        }
    }
    Ok(newest)
}

/// Removes snapshots interrupted by a crash. sled would load one as its newest, and report the database as
/// corrupt. The log holds the same information.
pub(super) fn remove_unfinished(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == UNFINISHED) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
