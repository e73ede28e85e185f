//! The inputs of a machine: messages, disk replies and facts, with the state snapshots that facts carry.

use crate::clock::ClockCorrection;
use crate::damage::{HoleReport, Repair};
use crate::disk::Feedback;
use crate::gc_pause::GcPause;
use crate::lsn::{FeedHorizons, Lsn};
use crate::table::TableSummary;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_model::merkle::TreeId;
use anser_model::ring::{DcName, HeldHealing, HeldRemoval, MoveProgress, Record, Replicas};
use anser_model::{NodeId, PartitionId, RingVersion};
use anser_proto::damage::{DamageReport, HoleWait};
use anser_proto::keyspace_limit::FullKeyspaces;
use anser_proto::quorum::cut::CutReport;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::join::JoinStatus;
use anser_proto::quorum::sync::MemberCondition;
use anser_proto::risk::{
    CertificateRisks, CorruptionReport, ExpiringClient, LostPage, RiskReport, ScrubStatus,
};
use anser_proto::{Envelope, Tick, Version};
use core::net::SocketAddr;

/// An input to a machine.
#[allow(
    clippy::large_enum_variant,
    reason = "nearly all are envelopes, and boxing each would cost more than it saves"
)]
#[derive(Clone, Debug)]
pub enum Event {
    /// A message from a local actor, a peer or a client.
    Message(Envelope),
    /// A reply or notification from the disk.
    Own(Feedback),
    /// A change in the node's state.
    Fact(Fact),
}

/// A state snapshot, broadcast to all actors of a node.
///
/// A fact replaces the previous one of its kind, so a restarted machine needs only the latest of each.
/// [`Fact::PeerSeen`], [`Fact::EntryHeld`] and [`Fact::LossAccepted`] are one-off events instead.
///
/// A restarted machine also receives the facts that it has published itself. The publishers are:
///
/// - Membership: `RingAdopted`, `PeersChanged`, `StutteringChanged`, `HealingHeld`, `RemovalsHeld`,
///   `JoinAnswered`, `EntryHeld`, `LossAccepted`, `DirectoryChecked`, `ClusterProtocol`, `ReportedProtocol`
///   and `ClocksCompared`.
/// - The replica actors: every fact that names a shard.
/// - The syncer: `TombstoneGcPaused`, `HintsRuledOut`, `ConditionsChanged`, `RisksChanged`, `CutsChanged`,
///   `DamageChanged` and `FullKeyspacesChanged`.
/// - The coordinators: `LostPageRead`.
/// - The compactor: `ScrubChanged`.
/// - The hint store: `HandedOff`.
/// - The node's runtime: the remaining facts, about its connections, certificates and disk.
#[derive(Clone, Debug)]
pub enum Fact {
    /// The node has adopted a ring record and stored it durably.
    RingAdopted(Arc<Record>),
    /// The known peers or their liveness changed.
    PeersChanged(Arc<Peers>),
    /// The members that are paused most of the time, which may include this node.
    StutteringChanged(Arc<BTreeSet<NodeId>>),
    /// The long-dead members that a guard keeps from being replaced, as this node sees them.
    HealingHeld(Arc<[HeldHealing]>),
    /// The members that are due for removal but may have the last copy of a write, as this node sees them.
    RemovalsHeld(Arc<[HeldRemoval]>),
    /// A majority of each key's replicas has fetched all that this node stored at this ring version, which
    /// asked for a confirmation.
    HandedOff(RingVersion),
    /// The cluster's answer to this node's requests to join; `None` once the answers have ceased. It is
    /// obsolete when the node has a ring record.
    JoinAnswered(Option<JoinStatus>),
    /// This node has no ring record, and stays out of a cluster that may have a member before
    /// [`Version::OLDEST`]. A one-off event, which every further sign of such a member repeats.
    EntryHeld,
    /// A shard started or stopped serving requests.
    ShardChanged {
        /// The shard.
        shard: u32,
        /// Whether the shard serves requests.
        serving: bool,
    },
    /// The status of a shard's replicas changed, for example because a rebuild started or finished.
    ReplicasChanged {
        /// The shard.
        shard: u32,
        /// The new status.
        copies: Arc<ReplicaSummary>,
    },
    /// An operator has accepted a data loss.
    LossAccepted(Arc<AcceptedLoss>),
    /// A shard's set of SSTables, or one of its feed horizons, changed.
    TablesChanged {
        /// The shard.
        shard: u32,
        /// All SSTables of the shard.
        tables: Arc<[TableSummary]>,
        /// Compaction keeps the LSNs and purge markers above these, and all LSNs of other keyspaces.
        horizons: FeedHorizons,
    },
    /// The Merkle roots of a shard changed. Published at most once per second.
    RootsChanged {
        /// The shard.
        shard: u32,
        /// The roots of the serving replicas.
        roots: Arc<TreeRoots>,
        /// The earliest Unix time, in milliseconds, at which a candidate for tombstone GC was deleted,
        /// expires or got too long a context. `None` without candidates.
        dead_from_ms: Option<u64>,
    },
    /// The hints that a shard stores changed. Changes are coalesced.
    HintsChanged {
        /// The shard.
        shard: u32,
        /// All hinted trees of the shard.
        trees: Arc<HintedTrees>,
        /// The ring version under which those trees are hints.
        ring_version: RingVersion,
    },
    /// Why this node's tombstone GC is paused; `None` once it has resumed.
    TombstoneGcPaused(Option<Arc<GcPause>>),
    /// While tombstone GC is paused, the data centres whose members are all up and were found without hints.
    /// Each has the Unix time, in milliseconds, up to which its writes have therefore reached a replica.
    HintsRuledOut(Arc<BTreeMap<DcName, u64>>),
    /// Whether replicated writes from another data centre reach this node late, so that more are probably in
    /// transit.
    BacklogArriving(bool),
    /// The members that report problems, including this node.
    ConditionsChanged(Arc<BTreeMap<NodeId, Arc<MemberCondition>>>),
    /// The members' risk reports, including this node's.
    RisksChanged(Arc<BTreeMap<NodeId, Arc<RiskReport>>>),
    /// The members that are not dead, but to which this node cannot connect.
    UnreachableChanged(Arc<BTreeSet<NodeId>>),
    /// The members that report a partial cut, including this node.
    CutsChanged(Arc<BTreeMap<NodeId, Arc<CutReport>>>),
    /// The members that report open holes or quarantined directories, including this node.
    DamageChanged(Arc<BTreeMap<NodeId, Arc<DamageReport>>>),
    /// The paths of the node's quarantined directories.
    QuarantineChanged(Arc<[String]>),
    /// The progress of scrubbing; `None` if it is off, or the node has no SSTable.
    ScrubChanged(Option<ScrubStatus>),
    /// A request needed a lost page of a large collection.
    LostPageRead(LostPage),
    /// The node's recent clients whose certificates expire soon.
    ExpiringClientsChanged(Arc<[ExpiringClient]>),
    /// The problems of the node's certificates have changed.
    CertificatesChecked(CertificateRisks),
    /// The node's free disk space changed.
    DiskSpaceChanged(DiskSpace),
    /// The keyspaces that are full on this node. None is, until every member can decode their report.
    KeyspaceLimitsReached(Arc<FullKeyspaces>),
    /// The members that report full keyspaces, including this node.
    FullKeyspacesChanged(Arc<BTreeMap<NodeId, Arc<FullKeyspaces>>>),
    /// The number of records that a shard has durably logged since its data directory was created. It jumps
    /// ahead if the end of the log is lost. Changes are coalesced.
    LogGrown {
        /// The shard.
        shard: u32,
        /// The number of records; `None` if the log cannot be recovered.
        records: Option<u64>,
    },
    /// The verdict on the node's data directory, from comparing it with the progress that other members
    /// remember.
    DirectoryChecked(DirectoryTrust),
    /// The cluster protocol version: every member, dead ones included, supports it, so its messages and
    /// formats may be used.
    ///
    /// The version is durable and never decreases. At startup it is published before the ring record. Until
    /// it is published, [`Version::OLDEST`] applies.
    ClusterProtocol(Version),
    /// A cluster protocol version that is durable on another member, but not yet on this node.
    ///
    /// The node's requests may use it, so that they keep their guarantees while its disk is full. Its stored
    /// formats await [`Fact::ClusterProtocol`].
    ReportedProtocol(Version),
    /// The skew between the members' system clocks, and this node's correction. The correction takes effect
    /// before this fact is delivered.
    ClocksCompared(Arc<ClockOffsets>),
    /// The newest protocol version that both this node and a peer support, as of the peer's last hello.
    PeerProtocol {
        /// The peer.
        node: NodeId,
        /// The version.
        version: Version,
    },
    /// A node answered at an address that this node dialled, such as a seed's; or this node itself has a new
    /// address. Hosts deliver this fact once and never replay it.
    PeerSeen {
        /// The node that answered.
        node: NodeId,
        /// Its address.
        address: SocketAddr,
    },
}

/// A data loss that an operator has accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptedLoss {
    /// Identifies the request in [`ReplicaSummary::stored_acceptance`].
    pub number: u64,
    /// Partitions to rebuild from only the listed nodes.
    pub whole: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    /// Trees whose only replica is lost or has holes. They resume with what is still readable.
    pub gone: BTreeSet<TreeId>,
}

/// Whether a node may trust its data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryTrust {
    /// No member remembers a later state of the directory, so it contains every acknowledged write.
    Current,
    /// The directory is stale: members remember a later state of it, or a directory that replaced it. Its
    /// data must not be served.
    Stale {
        /// Whether it may be quarantined and rebuilt, which requires that every other member's directory is
        /// sound.
        replaceable: bool,
    },
    /// The node was permanently removed from the cluster. Its data must not be served.
    Removed,
}

/// The skew between the members' wall clocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockOffsets {
    /// The correction of this node's system clock, which matches the majority or undoes a jump.
    pub correction: ClockCorrection,
    /// The time of the jump that the correction undoes, until a majority confirms or refutes the jump.
    pub jumped_at: Option<Tick>,
    /// The members whose clocks are off by more than a second, and how far each is ahead, in milliseconds.
    /// The reference is the majority's time, or this node's clock if no majority agrees.
    pub ahead_ms: BTreeMap<NodeId, i64>,
    /// Whether a majority of members agrees.
    pub agreed: bool,
    /// The *confirmed time* minus the monotonic clock, in milliseconds: the time that a majority of the
    /// members' clocks has reached or, without a majority, the slowest reachable clock. `None` until the
    /// first confirmation.
    pub confirmed_base_ms: Option<i64>,
}

/// The free space on a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Determines which writes are accepted.
    pub level: SpaceLevel,
    /// Bytes that compaction may use: the space beyond the reserve or, while writes are refused, all but the
    /// last part of the reserve.
    pub free_bytes: u64,
    /// Bytes that can be written before the level becomes [`SpaceLevel::Full`].
    pub writable_bytes: u64,
}

impl DiskSpace {
    /// The bytes that compaction could use if writes were refused.
    pub fn free_bytes_with_reserve(self) -> u64 {
        if self.level != SpaceLevel::Enough {
            return self.free_bytes;
        }
        // Compaction's share is two thirds of the writable part of the reserve.
        self.free_bytes.saturating_add(self.writable_bytes.saturating_sub(self.free_bytes) / 3 * 2)
    }
}

/// Which writes the free disk space allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpaceLevel {
    /// No writes: even deletes would exhaust the reserve, or the disk is not writable.
    Full,
    /// Only deletes, so that space can be reclaimed.
    Low,
    /// All writes.
    Enough,
}

impl Default for DiskSpace {
    /// Assumes enough space until the disk has been measured.
    fn default() -> DiskSpace {
        DiskSpace { level: SpaceLevel::Enough, free_bytes: u64::MAX, writable_bytes: u64::MAX }
    }
}

/// The status of a shard's replicas under the node's current ring record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaSummary {
    /// The number of partitions that serve requests.
    pub serving: u32,
    /// The partitions being rebuilt. They accept writes but serve no reads, and their earlier data is
    /// discarded.
    pub joining: BTreeSet<PartitionId>,
    /// How many of those partitions have no other replica to rebuild from.
    pub alone: u32,
    /// Lost trees that had no other replica. They serve nothing until an operator accepts the loss, although
    /// their partitions may serve other keyspaces.
    pub gone: BTreeSet<TreeId>,
    /// How many rebuilding partitions have waited a long time for a source replica.
    pub waiting: u32,
    /// For each node, how many rebuilding partitions wait for it, because it is unreachable or does not serve
    /// the partition either. Two nodes that lost the same partition wait for each other.
    pub awaited: BTreeMap<NodeId, u32>,
    /// Whether all replicas refuse writes because this data directory replaced a lost one, whose tombstone GC
    /// fence is not yet known.
    pub is_unfenced: bool,
    /// Incoming transfers: replicas that are moving to this node, or that must receive the data of a
    /// departing replica.
    pub arrivals: IncomingTransfers,
    /// The number of holes: key ranges that corruption has made unreadable, and whose repair has not ended.
    pub holes: u32,
    /// The partitions with a hole that serves no reads, because other replicas have not filled it yet.
    pub hole_partitions: BTreeSet<PartitionId>,
    /// The holes that refuse keys of the shard's replicas.
    pub open_holes: Vec<HoleReport>,
    /// The trees that have no other replica, and a hole or an unreadable block. They serve their other keys,
    /// and wait for an operator to accept the loss.
    pub damaged_sole_replicas: BTreeSet<TreeId>,
    /// The partitions that serve nothing of a keyspace, since log records with unknown keys are lost. A sole
    /// replica does not count beside a replicated keyspace.
    pub lost_with_log: BTreeSet<PartitionId>,
    /// The compactions that the filled holes wait for.
    pub repairs: Vec<Arc<Repair>>,
    /// The partitions with a hole that has waited a long time for enough intact sources.
    pub stuck_holes: BTreeSet<PartitionId>,
    /// What the holes of each tree wait for, if they are stuck or their loss was accepted.
    pub hole_waits: BTreeMap<TreeId, HoleWait>,
    /// How many holes were found since the machine started.
    pub holes_found: u64,
    /// How many holes were repaired since the machine started.
    pub holes_repaired: u64,
    /// The number of the latest accepted loss whose effects on the shard are durable.
    pub stored_acceptance: Option<u64>,
}

impl ReplicaSummary {
    /// The counts of the shard's holes.
    pub fn corruption(&self) -> CorruptionReport {
        let mut stuck = self.stuck_holes.clone();
        // A tree with a wait is either in `stuck_holes`, or is being filled after an accepted loss.
        let unaccepted =
            self.damaged_sole_replicas.iter().filter(|tree| !self.hole_waits.contains_key(*tree));
        stuck.extend(unaccepted.map(|tree| tree.partition));
        CorruptionReport {
            holes: self.holes,
            stuck_partitions: u32::try_from(stuck.len()).unwrap_or(u32::MAX),
            found: self.holes_found,
            repaired: self.holes_repaired,
        }
    }
}

/// The epoch and progress of each incoming transfer, by partition and replication factor.
pub type IncomingTransfers = BTreeMap<(PartitionId, Replicas), (RingVersion, MoveProgress)>;

/// The Merkle trees that a shard stores as hints, each with the LSN of its last change.
pub type HintedTrees = BTreeMap<TreeId, Lsn>;

/// 64 bits of each Merkle tree's root hash; 0 for an empty tree.
pub type TreeRoots = BTreeMap<TreeId, u64>;

/// All known peers, excluding this node.
pub type Peers = BTreeMap<NodeId, PeerView>;

/// This node's view of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerView {
    /// The peer's QUIC address.
    pub address: SocketAddr,
    /// The peer's liveness according to gossip.
    pub state: PeerState,
    /// The peer's incarnation.
    pub incarnation: u64,
}
