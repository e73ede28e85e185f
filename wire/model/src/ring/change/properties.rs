//! The keyspace properties that a change sets.

use crate::level::Level;
use crate::ring::catalogue::{Blind, Compression, Conflicts, Durability, Keyspace, QuorumKind, Replicas};
use serde::{Deserialize, Serialize};

/// Optional keyspace properties, for creating or altering a keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Properties {
    /// See [`Keyspace::replicas`].
    pub replicas: Option<Replicas>,
    /// See [`Keyspace::read`].
    pub read: Option<Level>,
    /// See [`Keyspace::write`].
    pub write: Option<Level>,
    /// See [`Keyspace::quorum`].
    pub quorum: Option<QuorumKind>,
    /// See [`Keyspace::conflicts`].
    pub conflicts: Option<Conflicts>,
    /// See [`Keyspace::durability`].
    pub durability: Option<Durability>,
    /// See [`Keyspace::blind`].
    pub blind: Option<Blind>,
    /// See [`Keyspace::ttl_ms`]. 0 removes the default TTL.
    pub ttl_ms: Option<u64>,
    /// See [`Keyspace::compression`].
    pub compression: Option<Compression>,
}

impl Properties {
    /// Overwrites the keyspace's properties with those that are set.
    pub(super) fn set(&self, keyspace: &mut Keyspace) {
        let Properties { replicas, read, write, quorum, conflicts, durability, blind, ttl_ms, compression } =
            self;
        if let Some(replicas) = replicas {
            keyspace.replicas = replicas.clone();
        }
        keyspace.read = read.unwrap_or(keyspace.read);
        keyspace.write = write.unwrap_or(keyspace.write);
        keyspace.quorum = quorum.unwrap_or(keyspace.quorum);
        keyspace.conflicts = conflicts.unwrap_or(keyspace.conflicts);
        keyspace.durability = durability.unwrap_or(keyspace.durability);
        keyspace.blind = blind.unwrap_or(keyspace.blind);
        if let Some(ttl_ms) = ttl_ms {
            keyspace.ttl_ms = Some(*ttl_ms).filter(|ttl_ms| *ttl_ms > 0);
        }
        keyspace.compression = compression.unwrap_or(keyspace.compression);
    }
}
