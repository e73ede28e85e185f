//! Errors from opening a data directory.

use super::format::{FORMAT, FORMATS};
use anser_model::NodeId;
use anser_storage::store::StoreError;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The reason why a data directory cannot be opened. No stored data was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds the lock.
    #[error("data directory {} is in use by another process; stop that process or choose another directory", dir.display())]
    InUse {
        /// The data directory.
        dir: PathBuf,
    },
    /// The directory belongs to another node.
    #[error("data directory {} belongs to node {owner}, but this is node {own}; use that node's key, or save the data with `anser store salvage` and use an empty directory", dir.display())]
    OtherNode {
        /// The data directory.
        dir: PathBuf,
        /// The node named in the identity file.
        owner: NodeId,
        /// This node.
        own: NodeId,
    },
    /// The directory contains a `store` that Anser did not create.
    #[error("data directory {} contains a `store` directory that Anser did not create; choose an empty directory", dir.display())]
    ForeignStore {
        /// The data directory.
        dir: PathBuf,
    },
    /// The two identity files are intact, but are of different directories.
    #[error("in data directory {}, `identity` and `store/identity` are from different directories; move away the one that does not belong to this data", dir.display())]
    MixedIdentities {
        /// The data directory.
        dir: PathBuf,
    },
    /// This build does not support the directory's format.
    #[error("data directory {} has format {found}, but this version reads formats {} to {FORMAT}; use a version that supports it", dir.display(), FORMATS[0].0)]
    UnknownFormat {
        /// The data directory.
        dir: PathBuf,
        /// The format named in the identity file.
        found: String,
    },
    /// Permission was denied, or the file system is read-only.
    #[error("data directory {} is not writable ({reason}); check its owner and permissions, and under systemd \
             add its parent directory to ReadWritePaths=", dir.display())]
    NotWritable {
        /// The data directory.
        dir: PathBuf,
        /// The OS error.
        reason: String,
    },
    /// The tables have yet to be migrated to volumes, and the disk has no room for that.
    #[error(
        "data directory {} needs {needed_mib} MiB of free disk space to migrate its tables to volumes, \
         including the disk reserve, but only {free_mib} MiB are free; nothing was changed; free or add \
         disk space, lower [limits] disk_reserve, or replace the node; the previous release works only \
         until the other members have finished their upgrade",
        dir.display()
    )]
    NoSpaceToMigrate {
        /// The data directory.
        dir: PathBuf,
        /// The space that is required.
        needed_mib: u64,
        /// The space that is available.
        free_mib: u64,
    },
    /// A read failed with an I/O error. The data may still be intact.
    #[error(
        "cannot open data directory {}: {reason}; restart once the disk is readable; if it stays unreadable, save the rest with \
         `anser store salvage` and move the directory away, and the node will rebuild from other replicas", dir.display()
    )]
    Unreadable {
        /// The data directory.
        dir: PathBuf,
        /// The read that failed.
        reason: String,
    },
    /// The contents are corrupt or incomplete.
    #[error("data directory {} is corrupt: {reason}", dir.display())]
    Corrupt {
        /// The data directory.
        dir: PathBuf,
        /// A description of the corruption.
        reason: String,
    },
    /// Any other OS error.
    #[error("cannot open data directory {}: {reason}; check the disk", dir.display())]
    Failed {
        /// The data directory.
        dir: PathBuf,
        /// The OS error.
        reason: String,
    },
}

impl OpenError {
    pub(crate) fn of(dir: &Path, error: &StoreError) -> OpenError {
        let dir = dir.to_path_buf();
        match error {
            StoreError::Failed(reason) => OpenError::Failed { dir, reason: reason.clone() },
            StoreError::Unreadable(reason) => OpenError::Unreadable { dir, reason: reason.clone() },
            StoreError::Corrupt(reason) => OpenError::Corrupt { dir, reason: reason.clone() },
        }
    }

    pub(crate) fn io(dir: &Path, error: &io::Error) -> OpenError {
        let dir = dir.to_path_buf();
        let reason = error.to_string();
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
                OpenError::NotWritable { dir, reason }
            }
            _ => OpenError::Failed { dir, reason },
        }
    }
}
