//! The interface beneath the commit log, the slots and the catalogues: named, ordered key-value trees.

use alloc::string::String;
use alloc::vec::Vec;
use anser_machine::TableId;
use bytes::Bytes;
use core::fmt;
use core::ops::ControlFlow;

/// Maximum size of a stored value. sled would move larger values out of its log, into files that are never
/// synced.
pub const VALUE_BYTES_MAX: usize = 64 * 1024;

/// A failed store operation. A failed write or sync is never retried, because its effect is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// A read, write or sync failed.
    #[error("disk failure: {0}")]
    Failed(String),
    /// A read returned an I/O error. This may be transient, and does not imply corruption.
    #[error("disk read error: {0}")]
    Unreadable(String),
    /// The data differs from what was written.
    #[error("corrupt data: {0}")]
    Corrupt(String),
}

/// The name of one of the store's trees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TreeName {
    /// Contains the records of a catalogue, or the manifest's cell in a table database.
    Manifest,
    /// Contains the slots' cells.
    Slots,
    /// A commit log segment.
    Log(u64),
    /// An SSTable or a value table in the table database of data formats 6 to 10.
    Table(TableId),
}

impl TreeName {
    /// Parses the output of `Display`.
    pub fn parse(name: &str) -> Option<TreeName> {
        let (kind, number) = name.split_once('/').unwrap_or((name, ""));
        match kind {
            "manifest" if number.is_empty() => Some(TreeName::Manifest),
            "slots" if number.is_empty() => Some(TreeName::Slots),
            "log" => number.parse().ok().map(TreeName::Log),
            "sst" => number.parse().ok().map(|id| TreeName::Table(TableId(id))),
            _ => None,
        }
    }
}

impl fmt::Display for TreeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TreeName::Manifest => f.write_str("manifest"),
            TreeName::Slots => f.write_str("slots"),
            TreeName::Log(segment) => write!(f, "log/{segment}"),
            TreeName::Table(TableId(id)) => write!(f, "sst/{id}"),
        }
    }
}

/// Receives each key and value of a tree, and decides whether to continue.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Ordered trees of keys, with values of at most [`VALUE_BYTES_MAX`].
///
/// After a crash, they contain all changes made before the last successful `sync`, followed by a prefix of
/// the later changes.
pub trait TreeStore {
    /// Reads a value.
    fn get(&self, tree: TreeName, key: &[u8]) -> Result<Option<Bytes>, StoreError>;
    /// Writes a value, creating the tree if necessary.
    fn put(&self, tree: TreeName, key: &[u8], value: &[u8]) -> Result<(), StoreError>;
    /// Removes a key.
    fn remove(&self, tree: TreeName, key: &[u8]) -> Result<(), StoreError>;
    /// Visits keys and values in order, until `visit` breaks or an error occurs.
    fn walk(&self, tree: TreeName, visit: &mut Visit<'_>) -> Result<(), StoreError>;
    /// Lists all existing trees.
    fn names(&self) -> Result<Vec<TreeName>, StoreError>;
    /// Removes a tree with all its keys.
    fn drop_tree(&self, tree: TreeName) -> Result<(), StoreError>;
    /// Makes all earlier changes durable. After an error the store must not be used again.
    fn sync(&self) -> Result<(), StoreError>;
}
