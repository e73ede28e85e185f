//! A key with the content that a bulk command stores or verifies.

use crate::bulk::saved::{Piece, SavedKey};
use anser_client::types::StoredCollection;
use anser_client::{Key, Revision, StoredValue};
use bytes::Bytes;

/// A key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportRow {
    pub key: Key,
    pub content: Content,
}

impl ImportRow {
    /// Whether the row adds to the collection of an earlier row, and so is no duplicate of it.
    pub fn is_continuation(&self) -> bool {
        self.content.piece().is_some_and(|piece| piece.offset > 0)
    }

    /// The size of the key and its values.
    pub fn bytes(&self) -> usize {
        self.key.as_bytes().len() + self.content.bytes()
    }
}

impl From<SavedKey> for ImportRow {
    fn from(saved: SavedKey) -> ImportRow {
        let hidden = saved.hidden();
        let SavedKey { key, versions, collections, revision, piece } = saved;
        let content = match collections.into_iter().next() {
            Some(collection) => Content::Collection { collection, hidden, revision, piece },
            None => Content::Versions(versions, revision),
        };
        ImportRow { key, content }
    }
}

/// The content of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A value for an ordinary write, to which the keyspace's `blind` and `ttl` apply.
    Value(Bytes),
    /// The versions that replace the key's whole value, and the revision that its new one must exceed.
    Versions(Vec<StoredValue>, Option<Revision>),
    /// Like `Versions`, for a collection. `hidden` counts the row's further values, which cannot be stored.
    Collection {
        collection: StoredCollection,
        hidden: usize,
        revision: Option<Revision>,
        piece: Option<Piece>,
    },
}

impl Content {
    /// The place of the content in a large collection, if it is only a part of one.
    pub fn piece(&self) -> Option<Piece> {
        match self {
            Content::Collection { piece, .. } => *piece,
            Content::Value(_) | Content::Versions(..) => None,
        }
    }

    /// The size of the values.
    pub fn bytes(&self) -> usize {
        match self {
            Content::Value(value) => value.len(),
            Content::Versions(versions, _) => versions.iter().map(|version| version.value.len()).sum(),
            Content::Collection { collection, .. } => collection.elements().payload_bytes(),
        }
    }

    /// The value of each version.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn values(&self) -> Vec<&Bytes> {
        match self {
            Content::Value(value) => vec![value],
            Content::Versions(versions, _) => versions.iter().map(|version| &version.value).collect(),
            Content::Collection { .. } => Vec::new(),
        }
    }
}
