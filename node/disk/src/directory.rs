//! Locks and creates a data directory, and verifies that it belongs to this node.
//!
//! - `LOCK` is locked by the process that uses the directory.
//! - `identity` names the owner, and exists only once creation is complete. From format 12,
//!   `store/identity` is its second copy.
//! - `store/` holds the sled databases, including the volumes, and the log files.
//! - `witness` records the last synced positions.

mod error;
mod format;
mod identity;
mod quarantine;

pub use error::OpenError;
pub(super) use format::EMPTY_VERSION;
pub use format::FORMAT;
pub(super) use identity::{IDENTITY, IDENTITY_NEW, Identity, IdentityFiles};
pub use quarantine::{quarantine, quarantined_directories};

use super::config::DiskConfig;
use super::durable::sync_dir;
use super::log_files::has_log;
use super::sled_trees::LOG;
use super::table_store::TableStore;
use super::witness;
use anser_model::DirectoryId;
use anser_storage::store::StoreError;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

pub(super) const LOCK: &str = "LOCK";
pub(super) const STORE: &str = "store";

/// An exclusive lock on a data directory, released on drop.
#[derive(Debug)]
pub(super) struct Lock(File);

impl Lock {
    /// Locks `file` without blocking.
    pub fn take(file: File) -> Result<Lock, TryLockError> {
        file.try_lock()?;
        Ok(Lock(file))
    }
}

impl Drop for Lock {
    /// Unlocks explicitly, because a forked child shares the descriptor until it calls `exec`.
    fn drop(&mut self) {
        // On failure, the lock is released when the last descriptor is closed.
        let _ = self.0.unlock();
    }
}

/// A locked data directory that belongs to this node.
#[derive(Debug)]
pub(super) struct Directory {
    pub dir: PathBuf,
    pub lock: Lock,
    pub identity: Identity,
    pub store: PathBuf,
    /// Whether the directory is new, and still needs [`Directory::finish_creation`].
    pub created: bool,
}

/// Locks `dir` and checks its identity, or starts creating it.
pub(super) fn open(dir: &Path, config: &DiskConfig) -> Result<Directory, OpenError> {
    let io = |error: io::Error| OpenError::io(dir, &error);
    fs::create_dir_all(dir).map_err(io)?;
    let file = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK)).map_err(io)?;
    let lock = Lock::take(file).map_err(|error| match error {
        TryLockError::WouldBlock => OpenError::InUse { dir: dir.to_path_buf() },
        TryLockError::Error(error) => io(error),
    })?;
    let store = dir.join(STORE);
    let damaged = |reason: &str| OpenError::Corrupt { dir: dir.to_path_buf(), reason: reason.into() };
    let files = IdentityFiles::read(dir);
    let (identity, created) = match files.identity()? {
        Some(identity) => {
            if identity.node != config.node {
                let dir = dir.to_path_buf();
                return Err(OpenError::OtherNode { dir, owner: identity.node, own: config.node });
            }
            if !has_store(&store).map_err(io)? {
                return Err(damaged("the store is missing"));
            }
            (files.repair(identity), false)
        }
        None => {
            if store.try_exists().map_err(io)? && !dir.join(IDENTITY_NEW).try_exists().map_err(io)? {
                // Quarantine only directories that Anser created.
                let is_own = has_store(&store).map_err(io)?;
                let foreign = OpenError::ForeignStore { dir: dir.to_path_buf() };
                return Err(if is_own { damaged("the identity file is missing") } else { foreign });
            }
            (begin_creation(dir, config).map_err(io)?, true)
        }
    };
    Ok(Directory { dir: dir.to_path_buf(), lock, identity, store, created })
}

/// Whether the log and the tables exist.
fn has_store(store: &Path) -> io::Result<bool> {
    Ok(has_log(store)? && TableStore::exists(store)?)
}

/// Starts creating a data directory, removing the remains of any interrupted attempt.
fn begin_creation(dir: &Path, config: &DiskConfig) -> io::Result<Identity> {
    for removed in [fs::remove_dir_all(dir.join(STORE)), fs::remove_file(dir.join(witness::NAME))] {
        match removed {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    let mut directory = DirectoryId::default();
    getrandom::fill(&mut directory.0).map_err(io::Error::other)?;
    let identity = Identity {
        directory,
        node: config.node,
        shards: config.shards.max(1),
        required_version: EMPTY_VERSION,
        is_empty: true,
        generation: 0,
    };
    identity.write_to(&dir.join(IDENTITY_NEW))?;
    sync_dir(dir)?;
    Ok(identity)
}

impl Directory {
    /// Commits the creation by renaming the identity file. The store must be complete and synced.
    pub fn finish_creation(&self) -> Result<(), StoreError> {
        let finish = || {
            sync_dir(&self.store.join(LOG))?;
            sync_dir(&self.store)?;
            sync_dir(&self.dir)?;
            fs::rename(self.dir.join(IDENTITY_NEW), self.dir.join(IDENTITY))?;
            sync_dir(&self.dir)?;
            match self.dir.canonicalize()?.parent() {
                Some(parent) => sync_dir(parent),
                None => Ok(()),
            }
        };
        finish().map_err(|error: io::Error| StoreError::Failed(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_released_while_a_child_process_holds_the_descriptor() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(LOCK);
        let lock = Lock::take(File::create(&path).unwrap()).unwrap();
        let _of_the_child = lock.0.try_clone().unwrap();
        let again = || Lock::take(File::open(&path).unwrap());
        assert!(again().is_err());
        drop(lock);
        assert!(again().is_ok());
    }
}
