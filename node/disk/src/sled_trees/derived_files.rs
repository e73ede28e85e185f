//! The files of a database that hold no data of their own: `conf` and the snapshots. sled refuses to open
//! with a corrupt one, but recreates a missing one.
//!
//! Their checksums are verified here, since sled's error does not name the file. Removing an intact snapshot
//! would turn a corrupt `db`, which sled refuses, into one that it silently rolls back.

use super::errors::failed;
use super::snapshots::{SNAPSHOT, UNFINISHED};
use crate::retry::retry_transient;
use anser_storage::store::StoreError;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

const CONF: &str = "conf";
/// Each file ends with a CRC-32. In a snapshot, a length of this size precedes it, and is not covered.
const SNAPSHOT_LENGTH_BYTES: usize = 8;

/// The names of the files, in a directory that may be missing.
fn names_in(dir: &Path) -> Result<Vec<String>, StoreError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_snapshot = name.starts_with(SNAPSHOT) && !name.ends_with(UNFINISHED);
        if (name == CONF || is_snapshot) && entry.path().is_file() {
            names.push(name);
        }
    }
    Ok(names)
}

/// A file's content, unless it is unreadable or corrupt.
fn read_intact(dir: &Path, name: &str) -> Option<Vec<u8>> {
    let path = dir.join(name);
    let unreadable =
        |error: std::io::Error| StoreError::Unreadable(format!("cannot read {}: {error}", path.display()));
    let content = retry_transient(|| fs::read(&path).map_err(unreadable)).ok()?;
    let (rest, checksum) = content.split_last_chunk::<4>()?;
    let uncovered = if name == CONF { 0 } else { SNAPSHOT_LENGTH_BYTES };
    let covered = rest.get(..rest.len().checked_sub(uncovered)?)?;
    let is_intact = !covered.is_empty() && crc32fast::hash(covered) == u32::from_le_bytes(*checksum);
    is_intact.then_some(content)
}

/// Removes the damaged files of the database in `dir`, and returns their names.
pub(crate) fn remove_damaged(dir: &Path) -> Result<Vec<String>, StoreError> {
    let mut damaged = names_in(dir)?;
    damaged.retain(|name| read_intact(dir, name).is_none());
    for name in &damaged {
        fs::remove_file(dir.join(name)).map_err(failed)?;
    }
    Ok(damaged)
}

/// Copies the intact files to another database's directory.
pub(crate) fn copy_intact(from: &Path, to: &Path) -> Result<(), StoreError> {
    for name in names_in(from)? {
        if let Some(content) = read_intact(from, &name) {
            fs::write(to.join(name), content).map_err(failed)?;
        }
    }
    Ok(())
}
