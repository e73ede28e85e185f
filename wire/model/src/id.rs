//! Identifiers of nodes, data directories, writes, ring versions, keyspaces and partitions.
//!
//! Each is a newtype, so they cannot be confused.

use alloc::string::String;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use serde::{Deserialize, Serialize};

/// Declares a 128-bit ID that displays as 32 hexadecimal digits.
macro_rules! id128 {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
        pub struct $name(pub [u8; 16]);

        /// The order of the bytes, which is quicker to compute on one number.
        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0))
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Hash for $name {
            #[inline]
            fn hash<H: Hasher>(&self, hasher: &mut H) {
                hasher.write_u128(u128::from_le_bytes(self.0));
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl core::str::FromStr for $name {
            type Err = BadId;

            fn from_str(text: &str) -> Result<Self, BadId> {
                let mut bytes = [0; 16];
                if text.len() != 32 || !text.is_ascii() {
                    return Err(BadId);
                }
                for (byte, at) in bytes.iter_mut().zip((0..32).step_by(2)) {
                    let digits = text.get(at..at + 2).ok_or(BadId)?;
                    *byte = u8::from_str_radix(digits, 16).map_err(|_| BadId)?;
                }
                Ok($name(bytes))
            }
        }
    };
}

/// A string that is not 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid ID: expected 32 hexadecimal digits")]
pub struct BadId;

id128! {
    /// Identifies a node: the hash of its public key. Never reused.
    NodeId
}
id128! {
    /// Identifies a data directory. Generated randomly when the directory is created.
    DirectoryId
}
id128! {
    /// Identifies a cluster. Generated randomly by `anser init` and checked in every handshake, so that two
    /// clusters cannot merge by accident.
    ClusterId
}

/// The last bytes of the ID of a cluster that removes long-dead members by default.
const REMOVAL_MARK: [u8; 5] = [0xa5, 0xe7, 0x00, 0x05, 0x01];
/// The bytes before that mark in the ID of a cluster whose keyspaces leave a margin by default.
const MARGIN_MARK: [u8; 3] = [0x3a, 0x00, 0x07];
const MARGIN_MARK_BYTES: core::ops::Range<usize> = 8..11;

impl ClusterId {
    /// This ID, marked as that of a cluster whose initial members all support automatic removal.
    ///
    /// The mark is part of the ID, like the version of a UUID. Not a field of the ring record, since the
    /// genesis keeps the format that every release reads.
    #[must_use]
    pub fn with_removal_by_default(mut self) -> ClusterId {
        if let Some(last) = self.0.last_chunk_mut() {
            *last = REMOVAL_MARK;
        }
        self
    }

    /// Whether the ID has the mark of [`ClusterId::with_removal_by_default`].
    pub fn has_removal_by_default(self) -> bool {
        self.0.ends_with(&REMOVAL_MARK)
    }

    /// This ID, marked as that of a cluster whose keyspaces leave disk space to each other by default.
    #[must_use]
    pub fn with_margin_by_default(mut self) -> ClusterId {
        if let Some(mark) = self.0.get_mut(MARGIN_MARK_BYTES) {
            mark.copy_from_slice(&MARGIN_MARK);
        }
        self
    }

    /// Whether the ID has the mark of [`ClusterId::with_margin_by_default`].
    pub fn has_margin_by_default(self) -> bool {
        self.0.get(MARGIN_MARK_BYTES) == Some(MARGIN_MARK.as_slice())
    }
}

impl NodeId {
    /// Derives the ID from a public key in DER form (SubjectPublicKeyInfo).
    pub fn of_public_key(der: &[u8]) -> NodeId {
        let mut id = [0; 16];
        blake3::Hasher::new().update(der).finalize_xof().fill(&mut id);
        NodeId(id)
    }

    /// The first eight hexadecimal digits, for tables and logs.
    pub fn short(&self) -> String {
        alloc::format!("{self}").chars().take(8).collect()
    }
}

/// A node and the data directory that it runs with.
///
/// A node that returns with a different directory than the ring record lists still rejoins, and its replicas
/// are rebuilt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The node's ID.
    pub node: NodeId,
    /// The ID of its data directory. The SDK exposes this field, so its name is fixed.
    pub folder: DirectoryId,
}

/// Identifies one instance of a replica, which lasts until its shard restarts or loses data.
///
/// The ID is random and is never stored as the replica's own, so a replica that has lost state cannot reuse a
/// dot. Reserving counters on disk instead would cost syncs, and a directory restored from a backup would use
/// them twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct InstanceId(pub u64);

impl InstanceId {
    /// The ID of the next instance, for a replica that loses data while its process keeps running.
    ///
    /// The mapping is a bijection, so two distinct IDs never have the same successor. Source: Steele et al.,
    /// SplitMix64 (2014).
    #[must_use]
    pub fn next(self) -> InstanceId {
        InstanceId(mix64(self.0.wrapping_add(0x9e37_79b9_7f4a_7c15)))
    }
}

/// The finalizer of SplitMix64 (Steele et al., 2014): a bijective 64-bit hash.
pub(crate) fn mix64(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// The author of a dot: one replica instance on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DotAuthor {
    /// The node that minted the dot.
    pub node: NodeId,
    /// The replica instance on that node. The SDK exposes this field, so its name is fixed.
    pub life: InstanceId,
}

/// The unique ID of a version: its author and that author's write counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The replica instance that minted the version.
    pub actor: DotAuthor,
    /// The author's write counter, starting at 1.
    pub counter: u64,
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:016x}.{}", self.actor.node.short(), self.actor.life.0, self.counter)
    }
}

/// Identifies a write request. The client keeps it across all retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// Identifies the client. Generated randomly each time a client starts.
    pub writer: u128,
    /// The client's sequence number.
    pub seq: u64,
}

impl RequestId {
    /// The 64-bit hash used in key states and context tokens. It is persisted, so it must never change.
    pub fn hash64(&self) -> u64 {
        let mut bytes = [0; 24];
        let (writer, seq) = bytes.split_at_mut(16);
        writer.copy_from_slice(&self.writer.to_le_bytes());
        seq.copy_from_slice(&self.seq.to_le_bytes());
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }

    /// The 64-bit hash used in registers from protocol 7. One client's hashes differ as its sequence numbers
    /// do, so a list of them can be stored as differences. It is persisted, so it must never change.
    pub fn sequential_hash(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.writer.to_le_bytes()).wrapping_add(self.seq)
    }
}

/// The sequence number of a ring record. Each decided record raises it by one; 0 means "no record yet".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RingVersion(pub u64);

impl RingVersion {
    /// The length of a *reign*, a block of ring versions. Recovery from a lost voting majority starts the
    /// next reign, so its record outranks every record of the old voters, however many they had decided.
    const REIGN: u64 = 1_000_000_000;

    /// The following version.
    #[must_use]
    pub fn next(self) -> RingVersion {
        RingVersion(self.0.saturating_add(1))
    }

    /// The first version of the next reign (block of 10^9 versions), for recovery from a lost voting
    /// majority.
    #[must_use]
    pub fn next_reign(self) -> RingVersion {
        RingVersion((self.0 / RingVersion::REIGN).saturating_add(1).saturating_mul(RingVersion::REIGN))
    }
}

/// The counter that tombstone GC raises to fence off older messages. It never decreases, and is stored
/// separately from the data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GcGeneration(pub u64);

/// Identifies a keyspace. Never reused, even if a keyspace of the same name is created again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyspaceId(pub u32);

/// The index, from 0, of one of the ring's fixed, equal hash ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PartitionId(pub u16);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mix64_matches_splitmix64() {
        // The published outputs for seed 0. The n-th input is n times the golden gamma.
        let first = [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4, 0x06c4_5d18_8009_454f];
        for (n, output) in (1..).zip(first) {
            assert_eq!(mix64(0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(n)), output, "{n}");
        }
    }
}
