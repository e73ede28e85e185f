//! Quarantine of untrusted data directories, which are renamed and never deleted.

use super::error::OpenError;
use crate::disk::durable::sync_dir;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Maximum number of quarantined directories, since each occupies disk space.
const ASIDE_MAX: u32 = 9;

/// The possible quarantine paths of a directory.
fn asides(real: &Path) -> impl Iterator<Item = PathBuf> {
    (1..=ASIDE_MAX).map(|number| {
        let mut name = real.to_path_buf().into_os_string();
        name.push(format!(".aside-{number}"));
        PathBuf::from(name)
    })
}

/// Lists the quarantined predecessors of `dir` that still exist, from this or an earlier start.
pub fn set_aside_before(dir: &Path) -> Vec<PathBuf> {
    let real = dir.canonicalize().unwrap_or_else(|_| dir.to_path_buf());
    asides(&real).filter(|aside| aside.is_dir()).collect()
}

/// Renames `dir` to a free `.aside-N` name for an operator to inspect, and returns the new path. The contents
/// are unchanged.
pub fn set_aside(dir: &Path) -> Result<PathBuf, OpenError> {
    let io = |error: io::Error| OpenError::io(dir, &error);
    let real = dir.canonicalize().map_err(io)?;
    for aside in asides(&real) {
        if !aside.exists() {
            fs::rename(&real, &aside).map_err(|error| match error.kind() {
                ErrorKind::ResourceBusy => OpenError::Failed {
                    dir: dir.to_path_buf(),
                    what: "it is a mount point, so it cannot be quarantined; empty it, or set data_dir to a \
                           subdirectory"
                        .to_owned(),
                },
                _ => io(error),
            })?;
            real.parent().map_or(Ok(()), sync_dir).map_err(io)?;
            return Ok(aside);
        }
    }
    let what =
        format!("there are already {ASIDE_MAX} quarantined directories next to it; inspect and remove them");
    Err(OpenError::Failed { dir: dir.to_path_buf(), what })
}
