//! A key as backups and exports save it.

use anser_client::scan::ScanEntry;
use anser_client::{Key, Revision, StoredValue};

/// A key with everything that a copy of it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedKey {
    pub key: Key,
    /// Oldest first; never empty.
    pub versions: Vec<StoredValue>,
    /// The revision of a key from a linearizable keyspace, which has one version.
    pub revision: Option<Revision>,
}

impl SavedKey {
    /// The size of the key and its values.
    pub fn bytes(&self) -> usize {
        self.key.as_bytes().len() + self.versions.iter().map(|version| version.value.len()).sum::<usize>()
    }
}

impl From<ScanEntry> for SavedKey {
    fn from(entry: ScanEntry) -> SavedKey {
        let (revision, key, mut versions) = (entry.revision(), entry.key, entry.versions);
        versions.sort_by_key(|version| version.written_at_ms);
        SavedKey { key, versions: versions.into_iter().map(StoredValue::from).collect(), revision }
    }
}
