//! Positions in the commit log, which disk requests and memtable entries refer to.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use anser_model::KeyspaceId;

/// A log sequence number: the position of a record in one shard's commit log. Consecutive records differ by
/// one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lsn(pub u64);

impl Lsn {
    /// Precedes every record. An SSTable entry that stores no LSN has this one.
    pub const NONE: Lsn = Lsn(0);
}

/// A shard's horizon for each keyspace with a change feed. Consumers may still ask for the changes above it.
pub type FeedHorizons = Arc<BTreeMap<KeyspaceId, Lsn>>;
