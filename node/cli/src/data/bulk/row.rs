//! A key with the content that a bulk command stores or verifies.

use crate::data::saved::Piece;
use anser_client::types::StoredCollection;
use anser_client::{Key, Revision, StoredValue};
use bytes::Bytes;

/// A key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub key: Key,
    pub content: Content,
}

impl Row {
    /// Whether the row adds to the collection of an earlier row, and so is no duplicate of it.
    pub fn is_continuation(&self) -> bool {
        matches!(self.content, Content::Collection { piece: Some(Piece { offset: 1.., .. }), .. })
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

#[cfg(any(test, feature = "fuzzing"))]
impl Content {
    /// The value of each version.
    pub fn values(&self) -> Vec<&Bytes> {
        match self {
            Content::Value(value) => vec![value],
            Content::Versions(versions, _) => versions.iter().map(|version| &version.value).collect(),
            Content::Collection { .. } => Vec::new(),
        }
    }
}
