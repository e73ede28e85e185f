//! The temporary file of a backup, `FILE.RANDOM.partial`, and the deletion of abandoned ones.
//!
//! Invariant: a job holds a lock on its partial file, and a locked file is never deleted. The lock ends with
//! the process, so no clock decides whether a job still runs, unless the file system has no locks.

use crate::failure::Failure;
use crate::output;
use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;
use tempfile::TempPath;

const SUFFIX: &str = ".partial";
/// The number of letters and digits before the suffix.
const RANDOM_CHARS: usize = 6;
/// Most attempts to create a file. One fails if another job finds the file before it is locked.
const CREATE_ATTEMPTS_MAX: usize = 8;
/// On a file system without locks, a file is abandoned once it has not changed for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// A locked partial file, which is deleted when this is dropped.
pub(crate) struct Partial {
    path: TempPath,
    _lock: File,
}

impl Partial {
    /// Creates a partial file for the backup `name`, and returns it with a handle for writing.
    pub fn create(directory: &Path, name: &OsStr) -> Result<(Partial, File), Failure> {
        let failed = |error: io::Error| Failure::usage(format!("cannot create a temporary file: {error}"));
        let mut prefix = name.to_owned();
        prefix.push(".");
        let mut builder = tempfile::Builder::new();
        builder.prefix(&prefix).rand_bytes(RANDOM_CHARS).suffix(SUFFIX);
        for _ in 0..CREATE_ATTEMPTS_MAX {
            let (file, path) = builder.tempfile_in(directory).map_err(failed)?.into_parts();
            if !matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && path.exists() {
                return Ok((Partial { path, _lock: file.try_clone().map_err(failed)? }, file));
            }
        }
        Err(Failure::usage("cannot create a temporary file: another program locks or deletes it"))
    }

    /// Renames the file, and replaces any file at `target`.
    pub fn rename(self, target: &Path) -> io::Result<()> {
        self.path.persist(target).map_err(|failed| failed.error)
    }

    /// Renames the file, or returns it if `target` exists.
    pub fn rename_if_free(self, target: &Path) -> io::Result<Option<Partial>> {
        let Partial { path, _lock } = self;
        let Err(failed) = path.persist_noclobber(target) else { return Ok(None) };
        let partial = Partial { path: failed.path, _lock };
        if target.symlink_metadata().is_ok() {
            return Ok(Some(partial));
        }
        // Some file systems have neither exclusive renames nor hard links.
        partial.rename(target).map(|()| None)
    }
}

/// Deletes the partial files that killed jobs left for the backups whose names `is_own` accepts. A failure is
/// a warning, since the backup may succeed regardless.
pub(super) fn delete_abandoned(directory: &Path, is_own: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
        if !is_file || !backup_name(&entry.file_name().to_string_lossy()).is_some_and(&is_own) {
            continue;
        }
        let path = entry.path();
        match delete_if_abandoned(&path) {
            Ok(true) => output::note(&format!("deleted the abandoned file {}", path.display())),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                output::note(&format!("warning: cannot delete {}: {error}", path.display()));
            }
            Ok(false) | Err(_) => {}
        }
    }
}

/// The lock is held during the deletion, so that a job that has only just created the file notices it.
fn delete_if_abandoned(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    let is_abandoned = match file.try_lock_shared() {
        Ok(()) => true,
        Err(TryLockError::WouldBlock) => false,
        Err(TryLockError::Error(_)) => {
            file.metadata()?.modified()?.elapsed().is_ok_and(|age| age >= ABANDONED_AFTER)
        }
    };
    if is_abandoned {
        fs::remove_file(path)?;
    }
    Ok(is_abandoned)
}

/// The name of the backup to which a partial file belongs; `None` for any other file.
fn backup_name(name: &str) -> Option<&str> {
    let (backup, random) = name.strip_suffix(SUFFIX)?.rsplit_once('.')?;
    let is_random = random.len() == RANDOM_CHARS && random.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_random.then_some(backup)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_partial_files_of_this_backup_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let (running, writer) = Partial::create(directory.path(), OsStr::new("shop")).unwrap();
        drop(writer);
        let abandoned = "shop.x1Y2z3.partial";
        let others = ["shop", "shop.old.partial", "shop.eu.x1Y2z3.partial"];
        for name in others.into_iter().chain([abandoned]) {
            fs::write(path(name), "").unwrap();
        }
        delete_abandoned(directory.path(), |name| name == "shop");
        assert!(!path(abandoned).exists());
        assert!(running.path.exists() && others.iter().all(|name| path(name).exists()));
    }
}
