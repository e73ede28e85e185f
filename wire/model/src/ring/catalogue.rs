//! Keyspaces and their properties. They are part of the ring record, so all nodes agree on them.

use crate::id::{KeyspaceId, RingVersion};
use crate::key::KeyspaceName;
use crate::level::Level;
use crate::name::DcName;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A keyspace's replication setting. Each distinct setting, also called a *profile*, has its own placement
/// table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Replicas {
    /// This replication factor in every data centre, capped at the data centre's number of members.
    PerDc(u8),
    /// A replication factor for each listed data centre, sorted by name.
    Table(Vec<(DcName, u8)>),
}

/// Whether fallback nodes count towards a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuorumKind {
    /// A fallback node may substitute for an unreachable replica. The receipt reports when one did. Until
    /// hinted handoff completes, a read can miss such a write even if R + W > N.
    Sloppy,
    /// Only the key's own replicas count.
    Strict,
}

/// How concurrent writes are resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Conflicts {
    /// All are kept as siblings, for the client to resolve.
    Siblings,
    /// The write with the latest timestamp wins.
    LastWriteWins,
}

/// When a replica acknowledges a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Durability {
    /// After it is synced to disk. Reads also return only synced data.
    Fsync,
    /// Once it is in memory; it is synced within a second. A crash may lose writes that were acknowledged or
    /// read since the last sync. Incompatible with [`QuorumKind::Strict`].
    Interval,
}

/// How a blind write (one without a context) is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Blind {
    /// It supersedes the versions with older timestamps. Newer versions remain.
    Supersede,
    /// It becomes a sibling.
    Sibling,
    /// It is rejected.
    Reject,
}

/// How a keyspace's SSTable blocks are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compression {
    /// Blocks are compressed with LZ4 if that makes them smaller.
    Lz4,
    /// No compression, for values that are already compressed.
    Off,
}

/// A keyspace and its properties.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyspace {
    /// The ID, which is never reused.
    pub id: KeyspaceId,
    /// The name, unique within the cluster.
    pub name: KeyspaceName,
    /// The replication setting. In a ring record it is also the key of the keyspace's placement table, and
    /// carries a marker while the setting changes; [`Replicas::setting`] removes that.
    pub replicas: Replicas,
    /// The default consistency level of reads.
    pub read: Level,
    /// The default consistency level of writes.
    pub write: Level,
    /// Whether quorums are sloppy or strict.
    pub quorum: QuorumKind,
    /// How concurrent writes are resolved.
    pub conflicts: Conflicts,
    /// When replicas acknowledge a write.
    pub durability: Durability,
    /// How writes without a context are handled.
    pub blind: Blind,
    /// The default TTL in milliseconds, for writes that specify none. With `None` they never expire.
    pub ttl_ms: Option<u64>,
    /// The ring version that created the keyspace, or last changed its quorum mode or durability. It is a
    /// lower bound on the epoch of its keys, so requests that use the earlier settings are refused.
    pub since: RingVersion,
    /// How SSTable blocks are compressed.
    pub compression: Compression,
}

impl Keyspace {
    /// The `default` keyspace of a new cluster. Its properties are also the defaults for new keyspaces.
    pub fn first() -> Keyspace {
        Keyspace {
            id: KeyspaceId(1),
            name: KeyspaceName::default(),
            replicas: Replicas::PerDc(3),
            read: Level::Quorum,
            write: Level::Quorum,
            quorum: QuorumKind::Sloppy,
            conflicts: Conflicts::Siblings,
            durability: Durability::Fsync,
            blind: Blind::Supersede,
            ttl_ms: None,
            since: RingVersion(1),
            compression: Compression::Lz4,
        }
    }
}
