//! Keys and keyspaces as backups and exports save them.

mod scope;

use anser_client::scan::ScanEntry;
use anser_client::types::StoredCollection;
use anser_client::{Key, Revision, StoredValue};
use anser_model::types::operation::Kind;
pub use scope::{BackupPart, SavedKeyspace, SavedSnapshot, TornCollections};
use serde::{Deserialize, Serialize};

/// The first bytes of every backup. The first is not ASCII, so that no text file starts with them.
pub const MAGIC: [u8; 8] = *b"\x89ANSERBK";

/// A key with everything that a copy of it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedKey {
    pub key: Key,
    /// The strings, oldest first. Empty only if there is a collection.
    pub versions: Vec<StoredValue>,
    /// The first is the key's value. It hides the others and the strings, which were created concurrently.
    pub collections: Vec<StoredCollection>,
    /// The revision of a key from a linearizable keyspace, which has one value.
    pub revision: Option<Revision>,
    /// Set if the collection is only a part of the key's value. A key's pieces are consecutive.
    pub piece: Option<Piece>,
}

/// The place of some elements in a collection that is too large for one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The number of elements in the earlier pieces.
    pub offset: u64,
    #[serde(rename = "last")]
    pub is_last: bool,
}

pub(crate) fn is_stream(collection: &StoredCollection) -> bool {
    collection.elements().kind() == Kind::Stream
}

impl SavedKey {
    /// Whether this continues the collection of the previous entry, and so is no further key.
    pub fn is_continuation(&self) -> bool {
        self.piece.is_some_and(|piece| piece.offset > 0)
    }

    /// The size of the key and its values.
    pub fn bytes(&self) -> usize {
        let strings = self.versions.iter().map(|version| version.value.len());
        let collections = self.collections.iter().map(|collection| collection.elements().payload_bytes());
        self.key.as_bytes().len() + strings.chain(collections).sum::<usize>()
    }

    /// The number of values that the key's collection hides.
    pub fn hidden(&self) -> usize {
        self.collections.len().checked_sub(1).map_or(0, |others| others + self.versions.len())
    }
}

impl From<ScanEntry> for SavedKey {
    fn from(entry: ScanEntry) -> SavedKey {
        let revision = entry.revision();
        let key = entry.key;
        let mut versions = entry.versions;
        versions.sort_by_key(|version| version.written_at_ms);
        let versions = versions.into_iter().map(StoredValue::from).collect();
        SavedKey { key, versions, collections: entry.collections, revision, piece: None }
    }
}
