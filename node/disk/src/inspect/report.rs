//! The findings and errors of an inspection.

use crate::directory::OpenError;
use anser_model::{DirectoryId, NodeId};
use anser_storage::store::check::Finding;
use std::path::PathBuf;

/// The [`CorruptPart::place`] for the store as a whole.
pub(super) const STORE: &str = "the store";
/// The [`CorruptPart::meaning`] for a store that cannot be read.
pub(super) const UNREADABLE: &str = "a node that opens it will exit or hang";

/// The identity of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryInfo {
    /// The directory's ID.
    pub directory: DirectoryId,
    /// The owner.
    pub node: NodeId,
    /// The number of shards.
    pub shards: u32,
    /// The data format.
    pub format: u32,
}

/// One result of an inspection. Results are reported in the order of discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InspectEvent {
    /// The directory's identity.
    DirectoryInfo(DirectoryInfo),
    /// The size of the store on disk, in bytes.
    OnDisk(u64),
    /// A finding within the store's trees.
    Store(Finding),
    /// Corruption outside the store's trees.
    Corruption(CorruptPart),
}

/// A corrupt or missing part of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptPart {
    /// The affected part.
    pub place: &'static str,
    /// A description of the corruption.
    pub description: String,
    /// Its consequence for the node.
    pub meaning: &'static str,
}

/// The reason why a directory cannot be inspected. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The directory is in use, or has an unsupported format.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The path is not a data directory.
    #[error("{} is not a data directory{hint}", dir.display())]
    NoDirectory {
        /// The given path.
        dir: PathBuf,
        /// A suggestion of another path, or empty.
        hint: String,
    },
    /// There is not enough disk space for the temporary copy.
    #[error("a temporary copy of the store needs {needed} bytes, but {} has only {free} free; choose another directory with --scratch", scratch.display())]
    NoSpace {
        /// The parent directory of the copy.
        scratch: PathBuf,
        /// Bytes required.
        needed: u64,
        /// Bytes available.
        free: u64,
    },
    /// Copying the store failed.
    #[error("cannot copy the store to {} ({description}); choose another directory with --scratch", scratch.display())]
    CopyFailed {
        /// The parent directory of the copy.
        scratch: PathBuf,
        /// The OS error.
        description: String,
    },
    /// Any other OS error.
    #[error("{}: {description}", path.display())]
    Failed {
        /// The affected path.
        path: PathBuf,
        /// The OS error.
        description: String,
    },
}
