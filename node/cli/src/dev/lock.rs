//! The lock that keeps a second `anser dev` out of a directory, and that tells when the directory is gone.

use anyhow::{Context, Result, bail};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// An exclusive lock, held until it is dropped.
pub(super) struct DirectoryLock {
    file: File,
    path: PathBuf,
}

impl DirectoryLock {
    pub fn acquire(dir: &Path) -> Result<DirectoryLock> {
        let unusable = || format!("cannot use the directory {}", dir.display());
        let path = dir.join("lock");
        // Not truncated, since the file may belong to another program.
        let file = File::options().create(true).truncate(false).write(true).open(&path);
        let file = file.with_context(unusable)?;
        match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(DirectoryLock { file, path }),
            Err(rustix::io::Errno::WOULDBLOCK) => {
                bail!(
                    "another `anser dev` is running in {}; stop it, or choose another directory with --dir",
                    dir.display()
                )
            }
            Err(error) => Err(error).with_context(unusable),
        }
    }

    /// Whether the locked file has left its path. The directory itself does not tell: a node or another
    /// `anser dev` may have created it again. Other errors prove nothing.
    pub fn is_gone(&self) -> bool {
        match (fs::metadata(&self.path), self.file.metadata()) {
            (Ok(found), Ok(locked)) => found.dev() != locked.dev() || found.ino() != locked.ino(),
            (Err(error), _) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
            (Ok(_), Err(_)) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_directory_stays_gone_when_another_takes_its_place() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("anser-dev");
        fs::create_dir(&dir).unwrap();
        let first = DirectoryLock::acquire(&dir).unwrap();
        assert!(!first.is_gone() && DirectoryLock::acquire(&dir).is_err());
        fs::remove_dir_all(&dir).unwrap();
        assert!(first.is_gone());
        fs::create_dir(&dir).unwrap();
        let second = DirectoryLock::acquire(&dir).unwrap();
        assert!(first.is_gone() && !second.is_gone());
    }
}
