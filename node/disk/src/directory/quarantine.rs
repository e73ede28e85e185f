//! Quarantine of untrusted data directories, which are renamed and never deleted.
//!
//! I-206: neither a node nor `anser dev` deletes or replaces a quarantined directory. Also checked by
//! `node/cli/src/dev/layout.rs`.

use super::error::OpenError;
use crate::durable::sync_dir;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// Maximum number of quarantined directories, since each occupies disk space.
const QUARANTINED_MAX: u32 = 9;

/// The possible quarantine paths of a directory.
fn quarantine_paths(real: &Path) -> impl Iterator<Item = PathBuf> {
    (1..=QUARANTINED_MAX).map(|number| {
        let mut name = real.to_path_buf().into_os_string();
        name.push(format!(".aside-{number}"));
        PathBuf::from(name)
    })
}

/// Lists the quarantined predecessors of `dir` that still exist, from this or an earlier start.
pub fn quarantined_directories(dir: &Path) -> Vec<PathBuf> {
    let real = dir.canonicalize().unwrap_or_else(|_| dir.to_path_buf());
    quarantine_paths(&real).filter(|quarantined| quarantined.is_dir()).collect()
}

/// Renames `dir` to a free `.aside-N` name for an operator to inspect, and returns the new path. The contents
/// are unchanged. An empty directory with no wider permissions takes its place, since `dir` may be a symbolic
/// link, which would otherwise dangle.
pub fn quarantine(dir: &Path) -> Result<PathBuf, OpenError> {
    let io = |error: io::Error| OpenError::io(dir, &error);
    let real = dir.canonicalize().map_err(io)?;
    let mode = fs::metadata(&real).map_err(io)?.mode();
    for quarantined in quarantine_paths(&real) {
        if !quarantined.exists() {
            fs::rename(&real, &quarantined).map_err(|error| match error.kind() {
                ErrorKind::ResourceBusy => OpenError::Failed {
                    dir: dir.to_path_buf(),
                    reason: "it is a mount point, so it cannot be quarantined; save its data with \
                         `anser store salvage`, and then empty it, or set data_dir to a subdirectory"
                        .to_owned(),
                },
                _ => io(error),
            })?;
            fs::DirBuilder::new().mode(mode).create(&real).map_err(io)?;
            real.parent().map_or(Ok(()), sync_dir).map_err(io)?;
            return Ok(quarantined);
        }
    }
    let reason = format!(
        "there are already {QUARANTINED_MAX} quarantined directories next to it; save their data with \
         `anser store salvage`, and then remove them"
    );
    Err(OpenError::Failed { dir: dir.to_path_buf(), reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_leads_to_an_empty_private_directory_after_a_quarantine() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("target");
        let link = parent.path().join("data");
        fs::DirBuilder::new().mode(0o700).create(&target).unwrap();
        fs::write(target.join("identity"), "old").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();

        let quarantined = quarantine(&link).unwrap();
        assert!(quarantined.join("identity").exists());
        assert_eq!(fs::read_dir(&link).unwrap().count(), 0);
        assert_eq!(fs::metadata(&link).unwrap().mode() & 0o777, 0o700);
        assert_eq!(quarantined_directories(&link), [quarantined]);
    }

    #[test]
    fn tenth_quarantine_is_refused_and_replaces_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("data");
        fs::create_dir(&dir).unwrap();
        for number in 1..=QUARANTINED_MAX {
            assert!(quarantine(&dir).unwrap().ends_with(format!("data.aside-{number}")));
        }
        assert!(quarantine(&dir).unwrap_err().to_string().contains("anser store salvage"));
        assert!(dir.exists());
        assert_eq!(quarantined_directories(&dir).len(), 9);
    }
}
