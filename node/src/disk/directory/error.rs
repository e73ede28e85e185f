//! Why a data folder is not opened.

use super::format::{FORMAT, FORMATS};
use anser_model::NodeId;
use anser_storage::store::StoreError;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Why a data folder can't be used. Nothing that is stored was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has it open.
    #[error("data folder {} is in use by another process; stop that one, or choose another folder", dir.display())]
    InUse {
        /// The folder.
        dir: PathBuf,
    },
    /// It is another node's.
    #[error("data folder {} belongs to node {owner}, this is node {own}; use that node's key, or an empty folder", dir.display())]
    OtherNode {
        /// The folder.
        dir: PathBuf,
        /// Whose it is.
        owner: NodeId,
        /// Who wants it.
        own: NodeId,
    },
    /// No node made it.
    #[error("data folder {} has a folder `store` that no node made; choose an empty folder", dir.display())]
    Strange {
        /// The folder.
        dir: PathBuf,
    },
    /// It was made by another version.
    #[error("data folder {} has format {found}, this version reads formats {} to {FORMAT}; use a version that reads it", dir.display(), FORMATS[0].0)]
    UnknownFormat {
        /// The folder.
        dir: PathBuf,
        /// Its format.
        found: String,
    },
    /// Its permissions forbid it.
    #[error("data folder {} can't be written ({what}); check its owner and permissions, and under systemd \
         add its parent directory to ReadWritePaths=", dir.display())]
    NotWritable {
        /// The folder.
        dir: PathBuf,
        /// What the system says.
        what: String,
    },
    /// The disk refuses to read it. What is there may be whole.
    #[error(
        "data folder {} can't be opened: {what}; start again once the disk gives it; if it is lost, move the folder away, and an \
         empty one is refilled from other replicas", dir.display()
    )]
    Unreadable {
        /// The folder.
        dir: PathBuf,
        /// What can't be read.
        what: String,
    },
    /// Its content can't be trusted.
    #[error("data folder {} can't be trusted: {what}", dir.display())]
    Damaged {
        /// The folder.
        dir: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// The system refused something else.
    #[error("data folder {} can't be opened: {what}; check the disk", dir.display())]
    Failed {
        /// The folder.
        dir: PathBuf,
        /// What the system says.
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
