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
    #[error("data directory {} belongs to node {owner}, but this is node {own}; use that node's key or an empty directory", dir.display())]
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
    Strange {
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
    #[error("data directory {} is not writable ({what}); check its owner and permissions, and under systemd \
             add its parent directory to ReadWritePaths=", dir.display())]
    NotWritable {
        /// The data directory.
        dir: PathBuf,
        /// The OS error.
        what: String,
    },
    /// A read failed with an I/O error. The data may still be intact.
    #[error(
        "cannot open data directory {}: {what}; restart once the disk is readable; if the data is lost, move the directory away and \
         the node will rebuild from other replicas", dir.display()
    )]
    Unreadable {
        /// The data directory.
        dir: PathBuf,
        /// The read that failed.
        what: String,
    },
    /// The contents are corrupt or incomplete.
    #[error("data directory {} is corrupt: {what}", dir.display())]
    Damaged {
        /// The data directory.
        dir: PathBuf,
        /// A description of the corruption.
        what: String,
    },
    /// Any other OS error.
    #[error("cannot open data directory {}: {what}; check the disk", dir.display())]
    Failed {
        /// The data directory.
        dir: PathBuf,
        /// The OS error.
        what: String,
    },
}

impl OpenError {
    pub(in crate::disk) fn of(dir: &Path, error: &StoreError) -> OpenError {
        let dir = dir.to_path_buf();
        match error {
            StoreError::Failed(what) => OpenError::Failed { dir, what: what.clone() },
            StoreError::Unreadable(what) => OpenError::Unreadable { dir, what: what.clone() },
            StoreError::Damaged(what) => OpenError::Damaged { dir, what: what.clone() },
        }
    }

    pub(super) fn io(dir: &Path, error: &io::Error) -> OpenError {
        let (dir, what) = (dir.to_path_buf(), error.to_string());
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
                OpenError::NotWritable { dir, what }
            }
            _ => OpenError::Failed { dir, what },
        }
    }
}
