//! The content of a scanned key, before and after its values are decoded.

use crate::codec::Codec;
use crate::entry::Version;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::KeyspaceHandle;
use crate::revision::{Revision, revision_of};
use crate::types::{LargeCollection, StoredCollection};
use anser_model::Key;
use anser_model::types::operation::{COMMAND_BYTES_MAX, Entry, Kind, Rejection, Summary, Value};
use anser_proto::client::ShownVersion;
use anser_proto::drivers::snapshot::WholeContent;
use anser_proto::queries::scan::{KeyContent, ScannedKey};
use bytes::Bytes;

/// A key that a [`Scan`](super::Scan) or a [`Range`](super::Range) has found.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScanEntry<V = Bytes> {
    /// The key.
    pub key: Key,
    /// The key's value, or several siblings if concurrent writes conflict. Empty only with
    /// `keys_only`, and for a collection of a [typed](super::Scan::typed) scan.
    pub versions: Vec<Version<V>>,
    /// The key's collection, in a [typed](super::Scan::typed) scan. If types were created concurrently, the
    /// first is the one that commands see, and it hides the others and the `versions`.
    pub collections: Vec<StoredCollection>,
    /// Set instead of `collections` for a collection of over 4 MiB, or with lost pages. See
    /// [`with_large`](super::Scan::with_large).
    pub large: Option<LargeCollection>,
    revision: Option<Revision>,
    has_lost_pages: bool,
}

impl<V> ScanEntry<V> {
    /// The key's revision. `None` in an available keyspace, and with `keys_only`.
    pub fn revision(&self) -> Option<Revision> {
        self.revision
    }

    /// Whether the collection is in [`large`](Self::large) only because a part of it was lost. A scan does
    /// not read a collection of over 4 MiB, and so finds no loss there.
    pub fn has_lost_pages(&self) -> bool {
        self.has_lost_pages
    }
}

impl ScanEntry {
    /// Wraps the nodes' representation of a key of an available keyspace, which may change in any release.
    #[doc(hidden)]
    pub fn of_available(key: Key, content: KeyContent) -> ScanEntry {
        StoredKey::of_content(key, content, false).into_raw_entry()
    }

    /// The same for a key of a linearizable keyspace.
    #[doc(hidden)]
    pub fn of_register(key: Key, content: WholeContent) -> ScanEntry {
        StoredKey::of_register(key, content).into_raw_entry()
    }

    /// A key that a feed has reported.
    pub(crate) fn of_change(key: Key, content: KeyContent, is_linearizable: bool) -> ScanEntry {
        let stored = StoredKey::of_content(key, content, is_linearizable);
        let has_lost_pages = stored.has_lost_pages();
        ScanEntry { has_lost_pages, ..stored.into_raw_entry() }
    }

    /// Merges the versions into one value, as a get does.
    pub(crate) fn merged_value<C: Codec>(&self, keyspace: &KeyspaceHandle<C>) -> Result<Option<C::Value>> {
        if self.large.is_some() || !self.collections.is_empty() {
            let message =
                format!("the key {} holds a collection; read it from the change's `entry`", self.key);
            return Err(Error::new(ErrorKind::WrongType, message));
        }
        keyspace.merge(&self.key, self.versions.iter().cloned().map(ShownVersion::from).collect(), None)
    }
}

/// A key with its undecoded versions and its collections.
pub(super) struct StoredKey {
    pub key: Key,
    pub versions: Vec<ShownVersion>,
    pub collections: Vec<StoredCollection>,
    pub large: Option<Summary>,
    pub revision: Option<Revision>,
}

impl StoredKey {
    pub fn new(ScannedKey { key, content, .. }: ScannedKey, is_linearizable: bool) -> StoredKey {
        StoredKey::of_content(key, content, is_linearizable)
    }

    /// A key of a linearizable keyspace, as a typed scan returns it.
    pub fn of_register(key: Key, content: WholeContent) -> StoredKey {
        StoredKey::of_content(key, register_content(content), true)
    }

    fn of_content(key: Key, content: KeyContent, is_linearizable: bool) -> StoredKey {
        let (entry, hidden, versions) = match content {
            KeyContent::Omitted | KeyContent::Kind(_) => (None, Vec::new(), Vec::new()),
            KeyContent::Large(summary) => {
                let revision = Some(Revision::of(summary.revision));
                return StoredKey {
                    key,
                    versions: Vec::new(),
                    collections: Vec::new(),
                    large: Some(summary),
                    revision,
                };
            }
            KeyContent::Values(versions) => (None, Vec::new(), versions),
            KeyContent::Collection(entry) => (Some(entry), Vec::new(), Vec::new()),
            KeyContent::Clash { entry, collections, strings } => (Some(entry), collections, strings),
        };
        let Some(Entry { value: Value::Collection(visible), revision, expires_at_ms }) = entry else {
            let revision = versions.first().and_then(revision_of);
            return StoredKey { key, versions, collections: Vec::new(), large: None, revision };
        };
        let all = [visible].into_iter().chain(hidden);
        let collections = all.map(|elements| StoredCollection::new(elements, expires_at_ms)).collect();
        // In an available keyspace the revision is a digest.
        StoredKey {
            key,
            versions,
            collections,
            large: None,
            revision: is_linearizable.then(|| Revision::of(revision)),
        }
    }

    /// Nodes return the elements of every intact collection that fits a reply.
    fn has_lost_pages(&self) -> bool {
        self.large.is_some_and(|summary| summary.bytes <= COMMAND_BYTES_MAX as u64)
    }

    fn into_raw_entry(self) -> ScanEntry {
        let StoredKey { key, versions, collections, large, revision } = self;
        let versions = versions.into_iter().map(Version::from).collect();
        ScanEntry {
            key,
            versions,
            collections,
            large: large.map(LargeCollection::new),
            revision,
            has_lost_pages: false,
        }
    }

    /// Decodes all versions.
    pub fn into_entry<C: Codec>(
        self,
        keyspace: &KeyspaceHandle<C>,
        allows_large: bool,
    ) -> Result<ScanEntry<C::Value>> {
        let has_lost_pages = self.has_lost_pages();
        let StoredKey { key, versions, collections, large, revision } = self;
        if has_lost_pages && !allows_large {
            let message =
                format!("the collection {key} has lost pages; delete the key, or restore it from a backup");
            return Err(Error::new(ErrorKind::DataLost, message));
        }
        // A program that copies `collections` would otherwise skip the key silently.
        if large.is_some() && !allows_large {
            return Err(Error::rejected(keyspace.target.name()?, &key, Rejection::TooManyElements));
        }
        let large = large.map(LargeCollection::new);
        Ok(ScanEntry {
            versions: keyspace.decode(&key, versions)?,
            key,
            collections,
            large,
            revision,
            has_lost_pages,
        })
    }

    /// Merges the versions into one value, as a get does.
    pub fn into_value<C: Codec>(self, keyspace: &KeyspaceHandle<C>) -> Result<(Key, C::Value)> {
        let StoredKey { key, versions, collections, large, .. } = self;
        let kind = collections.first().map(|collection| collection.elements().kind());
        if let Some(kind) = kind.or(large.map(|large| large.kind)) {
            return Err(Error::wrong_type(keyspace.target.name()?, &key, kind));
        }
        let no_values = || Error::new(ErrorKind::InvalidInput, "a scan with `keys_only` has no values");
        let value = keyspace.merge(&key, versions, None)?.ok_or_else(no_values)?;
        Ok((key, value))
    }
}

/// The content of a key of a linearizable keyspace, as the page of a typed scan holds it.
pub(super) fn register_content(content: WholeContent) -> KeyContent {
    match content {
        WholeContent::Entry(entry) if entry.value.kind() == Kind::String => {
            KeyContent::Values(vec![entry.into()])
        }
        WholeContent::Entry(entry) => KeyContent::Collection(entry),
        WholeContent::Large(summary) => KeyContent::Large(summary),
    }
}
