//! The results of reads and writes through a [`KeyspaceHandle`](crate::KeyspaceHandle).

use crate::revision::Revision;
use crate::site::Site;
use anser_model::Dot;
use anser_proto::client::{GetReceipt, PutReceipt, ShownVersion};
use bytes::Bytes;

/// All current versions of a key. Returned by [`KeyspaceHandle::entry`](crate::KeyspaceHandle::entry).
#[derive(Clone, Debug, Eq)]
#[non_exhaustive]
pub struct Entry<V = Bytes> {
    /// The versions: none if the key does not exist, and several (siblings) if concurrent writes conflict.
    pub versions: Vec<Version<V>>,
    /// The causal context of the read: an opaque token. A write that passes it to
    /// [`context`](crate::request::Put::context) supersedes exactly these versions. A missing key also has
    /// one.
    pub context: String,
    /// How many replicas replied.
    pub receipt: GetReceipt,
    /// The data centre that served the read. Comparisons of entries ignore it.
    pub site: Site,
}

/// One version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Version<V = Bytes> {
    /// The value.
    pub value: V,
    /// The unique ID of the write.
    pub dot: Dot,
    /// The time of the write, in milliseconds since the Unix epoch.
    pub written_at_ms: u64,
    /// The expiry time, in milliseconds since the Unix epoch; `None` if the value does not expire.
    pub expires_at_ms: Option<u64>,
}

/// The acknowledgement of a put or delete.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stored {
    /// The causal context of the write. A write that passes it to [`context`](crate::request::Put::context)
    /// supersedes this one, but no sibling that the writer has not read. Empty after a write with a
    /// condition; use `revision` there.
    pub context: String,
    /// How many replicas had acknowledged the write when it returned.
    pub receipt: PutReceipt,
    /// The data centre that served the write.
    pub site: Site,
    /// The key's new revision; `None` after a delete, and in an available keyspace.
    pub revision: Option<Revision>,
}

impl<V> Entry<V> {
    /// The key's revision; `None` if the key does not exist, and in an available keyspace.
    pub fn revision(&self) -> Option<Revision> {
        self.versions.first().and_then(Version::revision)
    }
}

// Not derived: a program that compares two reads must not take another site for a change.
impl<V: PartialEq> PartialEq for Entry<V> {
    fn eq(&self, other: &Entry<V>) -> bool {
        let Entry { versions, context, receipt, site: _ } = self;
        *versions == other.versions && *context == other.context && *receipt == other.receipt
    }
}

impl<V> Version<V> {
    /// The value's revision; `None` in an available keyspace.
    pub fn revision(&self) -> Option<Revision> {
        Revision::in_dot(self.dot)
    }
}

impl From<ShownVersion> for Version {
    fn from(ShownVersion { value, dot, written_at_ms, expires_at_ms }: ShownVersion) -> Version {
        Version { value, dot, written_at_ms, expires_at_ms }
    }
}

impl From<Version> for ShownVersion {
    fn from(Version { value, dot, written_at_ms, expires_at_ms }: Version) -> ShownVersion {
        ShownVersion { value, dot, written_at_ms, expires_at_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::DcName;
    use anser_model::{Level, RingVersion};

    fn read(dc: &str, context: &str) -> Entry {
        let receipt =
            GetReceipt { replicas: 3, answered: 3, fallbacks: 0, step: RingVersion(1), level: Level::Quorum };
        let site = Site::of(&DcName::new(dc).unwrap());
        Entry { versions: Vec::new(), context: context.to_owned(), receipt, site }
    }

    #[test]
    fn equal_reads_are_equal_at_any_site() {
        assert_eq!(read("dc1", "a"), read("dc2", "a"));
        assert_ne!(read("dc1", "a"), read("dc1", "b"));
    }
}
