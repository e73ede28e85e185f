//! What is told of a folder that is looked at.

use crate::disk::directory::OpenError;
use anser_model::{DirectoryId, NodeId};
use anser_storage::store::check::Finding;
use std::path::PathBuf;

/// The store as a whole, as a place of damage.
pub(super) const STORE: &str = "the store";
/// What a damage there means.
pub(super) const UNREADABLE: &str = "a node that opens it ends or hangs";

/// Whose a folder is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Whose {
    /// The folder's identity.
    pub directory: DirectoryId,
    /// The node's.
    pub node: NodeId,
    /// How many shards it has.
    pub shards: u32,
    /// Its format.
    pub format: u32,
}

/// What is told of a folder, in the order in which it is found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Told {
    /// Whose it is.
    Whose(Whose),
    /// Bytes that its store takes on disk.
    OnDisk(u64),
    /// From within the store.
    Store(Finding),
    /// Something outside of the store's trees is not as it was left.
    Damage(Damage),
}

/// Something that is not as it was left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Where.
    pub place: &'static str,
    /// What is wrong with it.
    pub what: String,
    /// What that means.
    pub meaning: &'static str,
}

/// Why a folder can't be looked at. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// It is in use, or of another version.
    #[error(transparent)]
    Unopened(#[from] OpenError),
    /// There is no data folder.
    #[error("{} is no data folder{hint}", dir.display())]
    NoDirectory {
        /// Where one was looked for.
        dir: PathBuf,
        /// Where there might be one.
        hint: String,
    },
    /// There is no room for the copy.
    #[error("a copy of its store needs {needed} bytes, and {} has {free} free; name a folder with room by --scratch", scratch.display())]
    NoRoom {
        /// Where it should go.
        scratch: PathBuf,
        /// Its bytes.
        needed: u64,
        /// Bytes that are free.
        free: u64,
    },
    /// The copy could not be made.
    #[error("its store can't be copied to {} ({what}); name another folder by --scratch", scratch.display())]
    Uncopied {
        /// Where it should go.
        scratch: PathBuf,
        /// What the system says.
        what: String,
    },
    /// The system refused something else.
    #[error("{}: {what}", path.display())]
    Failed {
        /// Of what.
        path: PathBuf,
        /// What the system says.
        what: String,
    },
}
