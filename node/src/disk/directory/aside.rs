//! Folders that can't be trusted: they are renamed, and never deleted.

use super::error::OpenError;
use crate::disk::durable::sync_dir;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Most folders that are set aside: each takes room.
const ASIDE_MAX: u32 = 9;

/// The names that a folder is set aside under.
fn asides(real: &Path) -> impl Iterator<Item = PathBuf> {
    (1..=ASIDE_MAX).map(|number| {
        let mut name = real.to_path_buf().into_os_string();
        name.push(format!(".aside-{number}"));
        PathBuf::from(name)
    })
}

/// The folders that were set aside from this place, at this start or an earlier one, and are there still.
pub fn set_aside_before(dir: &Path) -> Vec<PathBuf> {
    let real = dir.canonicalize().unwrap_or_else(|_| dir.to_path_buf());
    asides(&real).filter(|aside| aside.is_dir()).collect()
}

/// Renames a folder that can't be trusted to a free name beside it, for an operator to look at; nothing in it is changed.
pub fn set_aside(dir: &Path) -> Result<PathBuf, OpenError> {
    let io = |error: io::Error| OpenError::io(dir, &error);
    let real = dir.canonicalize().map_err(io)?;
    for aside in asides(&real) {
        if !aside.exists() {
            fs::rename(&real, &aside).map_err(|error| match error.kind() {
                ErrorKind::ResourceBusy => OpenError::Failed {
                    dir: dir.to_path_buf(),
                    what: "it can't be renamed, since it is a mount point; empty it, or let data_dir be a folder \
                           inside it"
                        .to_owned(),
                },
                _ => io(error),
            })?;
            real.parent().map_or(Ok(()), sync_dir).map_err(io)?;
            return Ok(aside);
        }
    }
    let what = format!("{ASIDE_MAX} folders were set aside beside it already; look at those first");
    Err(OpenError::Failed { dir: dir.to_path_buf(), what })
}
