//! The content of a scanned key, before its values are decoded.

use crate::revision::{Revision, revision_of};
use crate::types::StoredCollection;
use anser_model::Key;
use anser_model::operation::{Entry, Value};
use anser_proto::client::ShownVersion;
use anser_proto::scan::{KeyContent, ScannedKey};

/// A key with its undecoded versions and its collections.
pub(super) struct StoredKey {
    pub key: Key,
    pub versions: Vec<ShownVersion>,
    pub collections: Vec<StoredCollection>,
    pub revision: Option<Revision>,
}

impl StoredKey {
    pub fn new(ScannedKey { key, content, .. }: ScannedKey, is_linearizable: bool) -> StoredKey {
        let (entry, hidden, versions) = match content {
            KeyContent::Omitted | KeyContent::Kind(_) => (None, Vec::new(), Vec::new()),
            KeyContent::Values(versions) => (None, Vec::new(), versions),
            KeyContent::Collection(entry) => (Some(entry), Vec::new(), Vec::new()),
            KeyContent::Clash { entry, collections, strings } => (Some(entry), collections, strings),
        };
        let Some(Entry { value: Value::Collection(visible), revision, expires_at_ms }) = entry else {
            let revision = versions.first().and_then(revision_of);
            return StoredKey { key, versions, collections: Vec::new(), revision };
        };
        let all = [visible].into_iter().chain(hidden);
        let collections = all.map(|elements| StoredCollection::new(elements, expires_at_ms)).collect();
        // In an available keyspace the revision is a digest.
        StoredKey { key, versions, collections, revision: is_linearizable.then(|| Revision::of(revision)) }
    }
}
