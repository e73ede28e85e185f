//! Protocol versions, and the capabilities that each one adds.
//!
//! Each connection uses the newest version that both ends support. A version adds enum variants, at the end,
//! and new encodings of states. Neither is ever sent to a peer with an older version.

use core::fmt;
use serde::{Deserialize, Serialize};

/// A protocol version. A peer that supports one also supports all earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(u8);

impl Version {
    /// The initial protocol.
    pub const ONE: Version = Version(1);
    /// Adds ring changes, anti-entropy, tombstone GC, and the exchange of clocks and the cluster protocol
    /// version.
    pub const TWO: Version = Version(2);
    /// Release 0.3.0; [`Capability`] lists its features.
    pub const THREE: Version = Version(3);
    /// Release 0.4.0; [`Capability`] lists its features.
    pub const FOUR: Version = Version(4);
    /// All versions that this build supports, newest first.
    pub const ALL: [Version; 4] = [Version::FOUR, Version::THREE, Version::TWO, Version::ONE];
    /// The newest version that this build supports.
    pub const NEWEST: Version = Version::FOUR;

    /// Whether a connection or a cluster at this version may use the capability.
    pub fn supports(self, capability: Capability) -> bool {
        self >= capability.since()
    }
}

/// A protocol feature that older peers cannot decode. Capabilities are derived from the version and never
/// sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Capability {
    /// Revocations and per-keyspace grants in the ring record.
    AccessControl,
    /// A removed node learns of its removal from members that it has never known.
    RemovalProof,
    /// Progress notices for slow pages, and cancellation of large messages by their receiver.
    TransferProgress,
    /// Frames up to [`crate::frame::MERGED_FRAME_BYTES_MAX`], for key states that merges have grown past the
    /// write limit.
    LargeStates,
    /// The notices with which the replicas of a data centre share repairs over the WAN.
    WanTransfers,
    /// Writes reach other data centres through a [relay](crate::relay), asynchronous ones on a backlog
    /// connection.
    Relay,
    /// Compressed [batches](crate::batch) of frames.
    Batches,
    /// Changes of a keyspace's replication factor.
    ReplicationChanges,
    /// The quorum scan.
    Scan,
    /// Replication lag and WAN traffic per data centre, for `cluster status`.
    WanStatus,
    /// Puts that [replace](crate::replace) a key's whole value, for restores.
    Replace,
    /// The number of undelivered hints, for backups.
    HintStatus,
    /// Linearizable keyspaces and their [messages](crate::register).
    Linearizable,
    /// Key states with cells, and the [updates](crate::update) that write them.
    Types,
    /// Large ring records are sent as deltas, and members forward records along a tree.
    RingDeltas,
    /// Members report rebuilds and full disks to each other, for the console.
    Conditions,
    /// Clients ask for the members that lack a protocol version of their choice.
    VersionDifferences,
    /// Grants and revocations in backups, and the access change that restores them.
    AccessBackup,
    /// Puts that stand for a `Set` command are [ordered](crate::replace::ordered_context) by the executor.
    OrderedSets,
    /// Data directories keep large values in value tables.
    ValueTables,
}

impl Capability {
    /// The first protocol version with this capability.
    pub const fn since(self) -> Version {
        match self {
            Capability::AccessControl
            | Capability::RemovalProof
            | Capability::WanStatus
            | Capability::Replace
            | Capability::HintStatus
            | Capability::Linearizable
            | Capability::Types
            | Capability::RingDeltas
            | Capability::Conditions
            | Capability::TransferProgress
            | Capability::ReplicationChanges
            | Capability::Scan
            | Capability::LargeStates
            | Capability::WanTransfers
            | Capability::Relay
            | Capability::Batches => Version::THREE,
            Capability::VersionDifferences
            | Capability::AccessBackup
            | Capability::OrderedSets
            | Capability::ValueTables => Version::FOUR,
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
