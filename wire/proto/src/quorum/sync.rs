//! The protocol for anti-entropy, hinted handoff and tombstone GC.
//!
//! Syncers compare the roots of their nodes' Merkle trees, and instruct their local replicas to fetch the
//! differences from the peer.
//!
//! Invariant: syncers see only hashes. Key states travel from replica to replica ([`crate::replicate`]).

use crate::damage::DamageReport;
use crate::keyspace_limit::FullKeyspaces;
use crate::quorum::catch_up::RelayedCatchUp;
use crate::quorum::cut::CutReport;
use crate::risk::{ExpiringClient, RiskReport};
use crate::usage::{UsageReport, UsageSummary};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::{GcGeneration, Hlc, Key, KeyspaceId, NodeId, PartitionId, RingVersion};
use serde::{Deserialize, Serialize};

/// Maximum number of trees compared in one message. Further partitions wait for the next one.
pub const ROOTS_MAX: usize = 4096;
/// Maximum number of trees dropped in one request, since the shard serves nothing else meanwhile.
pub const DROPS_MAX: usize = 512;
/// Maximum number of partitions listed in a [`MemberCondition`], which keeps it small enough for the control
/// lane.
pub const LISTED_PARTITIONS_MAX: usize = 4096;
/// Minimum interval between two [`SyncReply::PageInTransit`] notices for one page.
pub const PAGE_NOTICE_INTERVAL_MS: u64 = 500;

/// Identifies the Merkle tree of one keyspace in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MerkleTreeName {
    /// The partition.
    pub partition: PartitionId,
    /// The keyspace.
    pub keyspace: KeyspaceId,
}

/// A request to a syncer, or from a syncer or hint store to a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncRequest {
    /// Asks which of these trees differ on the receiver. Reply: `DifferingTrees`.
    CompareRoots {
        /// Trees that both nodes hold, each with the low 64 bits of its root hash; at most [`ROOTS_MAX`].
        roots: Vec<(MerkleTreeName, u64)>,
    },
    /// Instructs a replica to repair one tree from another node's replica. A syncer sends it only to replicas
    /// on its own node. A hint store sends it to other nodes, naming its own node as the source. Reply:
    /// `TreeRepaired`.
    RepairTree {
        /// The tree to repair.
        tree: MerkleTreeName,
        /// The node to read from.
        with: NodeId,
    },
    /// Raises the tombstone GC fence, below which messages are refused. Sent to a syncer for its whole node,
    /// or by a syncer to a local shard. Reply: `Fenced`.
    Fence {
        /// States that were read or minted in an earlier GC generation are refused.
        gc_generation: GcGeneration,
        /// Writes first attempted at or before this time are refused. The receiver caps it by its own clock
        /// and retry window.
        floor: Hlc,
    },
    /// Gives a shard in a new, empty data directory its first fence, learned from another member. Sent only
    /// by the syncer of the same node. Reply: `Fenced`.
    InitFence {
        /// Well above the member's GC generation, since the lost directory may have seen a later one.
        gc_generation: GcGeneration,
        /// Writes first attempted at or before this time are refused.
        floor: Hlc,
    },
    /// Instructs a shard to ensure that all replicas store a batch of its tombstones and expired values. This
    /// and `PurgeTombstones` are sent only by the syncer of the same node. Reply: `TombstonesReplicated`.
    ReplicateTombstones {
        /// Only keys that were deleted or had expired by this time are selected.
        floor: Hlc,
    },
    /// Instructs a shard to purge that batch from all replicas. Reply: `TombstonesPurged`.
    PurgeTombstones {
        /// The GC generation that every member has reached.
        gc_generation: GcGeneration,
    },
    /// Drops hints that their target replicas have stored. Sent only by the hint store of the same node.
    /// Reply: `Dropped`.
    DropHints {
        /// The trees, each with the log position of its last change when it was handed off; at most
        /// [`DROPS_MAX`]. Trees that have changed since are kept.
        trees: Vec<(MerkleTreeName, u64)>,
    },
}

/// The reply to a [`SyncRequest`], or a notice, which has no reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncReply {
    /// The result of a comparison of roots.
    DifferingTrees {
        /// The requested trees that differ.
        trees: Vec<MerkleTreeName>,
    },
    /// The repair is complete, and durable on this replica.
    TreeRepaired {
        /// The number of keys that were missing or stale.
        keys: u64,
        /// The size of the keys and states that were read.
        bytes: u64,
    },
    /// The fence is durable.
    Fenced {
        /// The receiver's GC generation.
        gc_generation: GcGeneration,
        /// The receiver's GC floor.
        floor: Hlc,
        /// Identifies the replica instances that were fenced. It changes with each start, actor restart and
        /// data loss.
        instance: u64,
        /// The receiver's ring version.
        since: RingVersion,
    },
    /// All replicas store the batch.
    TombstonesReplicated {
        /// The number of keys in the batch.
        keys: u64,
        /// The shard's GC generation at that time.
        gc_generation: GcGeneration,
    },
    /// The batch was purged.
    TombstonesPurged {
        /// The number of keys purged.
        keys: u64,
    },
    /// The unchanged hints were durably dropped.
    Dropped,
    /// The page that answers this operation is queued or in flight on a link that makes progress: keep
    /// waiting. Sent by the source's network.
    PageInTransit,
    /// Answers `PageInTransit` if the requester has abandoned the page. The source's network stops sending
    /// it.
    PageCancelled,
    /// The sender's replica is fetching a tree from another data centre, so the receiver's need not. Repeated
    /// while that lasts. This and the next two go to syncers.
    FetchingTree {
        /// The tree.
        tree: MerkleTreeName,
    },
    /// A replica in the receiver's data centre has fetched missing keys from another one. Sent by its syncer,
    /// or by the hint store that it read from.
    TreeFetched {
        /// The tree to repair.
        tree: MerkleTreeName,
        /// The node to repair it from.
        by: NodeId,
    },
    /// Replicated writes from another data centre reach the sender late. Repeated while that lasts.
    BacklogArriving,
    /// The sender's problems, repeated while it has any and sent once more when they end. Goes to every
    /// member's syncer.
    Condition(Box<MemberCondition>),
    /// A repair has listed keys of a grouped keyspace. Sent only to the syncer of the replica's own node.
    GroupsListed {
        /// The tree that was repaired.
        tree: MerkleTreeName,
        /// The node that it was repaired from.
        source: NodeId,
        /// The number of local keys that were compared.
        keys: u64,
    },
    /// The risks to the sender's data. Goes to every member's syncer.
    Risks(Box<RiskReport>),
    /// The live members to which the sender cannot connect, repeated while there are any and sent once more
    /// afterwards. Goes to every member's syncer.
    Cut(CutReport),
    /// The sender's open holes and quarantined directories, repeated like `Cut`.
    Damage(Box<DamageReport>),
    /// The sender's clients whose certificates expire soon, repeated like `Risks`.
    ExpiringClients(Vec<ExpiringClient>),
    /// Asks a node of the same data centre to catch up.
    CatchUpWanted(Box<RelayedCatchUp>),
    /// The answer of a node that has caught up. Other nodes send none.
    CaughtUp {
        /// The question.
        asked: Box<RelayedCatchUp>,
        /// The node has the writes that are older than this.
        age_us: u64,
    },
    /// A member's figures for the console, sent to each collector. This and the next one need
    /// [`crate::Capability::UsageReports`]. They are addressed to the syncer, and taken by the node's
    /// monitoring.
    UsageReport(Box<UsageReport>),
    /// A collector's sum of the reports, sent to each member that has reported.
    UsageSummary(Box<UsageSummary>),
    /// The keyspaces that are full on the sender, repeated like `Cut`. Needs
    /// [`crate::Capability::KeyspaceLimits`].
    FullKeyspaces(FullKeyspaces),
}

/// The problems of a running member, which failure detection does not reveal. The default has none. Only
/// one decision depends on it: a full disk holds back the replacement of dead members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberCondition {
    /// Whether it refuses writes for lack of disk space.
    pub is_disk_full: bool,
    /// Whether a shard is starting or has failed, or the data directory is stale.
    pub is_not_serving: bool,
    /// The number of partitions that it is rebuilding.
    pub rebuilding: u32,
    /// The first [`LISTED_PARTITIONS_MAX`] of them, in ascending order.
    pub rebuilding_partitions: Vec<PartitionId>,
    /// The number of partitions in which it has lost a keyspace's only replica.
    pub lost: u32,
}

/// A range of one keyspace's keys in a partition, by key position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The first [position](anser_model::ring::KeyPosition), inclusive.
    pub from: u32,
    /// The last position, inclusive.
    pub to: u32,
    /// If set, the range starts after this key.
    pub after: Option<Key>,
    /// If set, the range ends at this key.
    pub until: Option<Key>,
}

impl KeyRange {
    /// The approximate payload size.
    pub fn bytes(&self) -> usize {
        let key = |key: &Option<Key>| key.as_ref().map_or(0, |key| key.as_bytes().len());
        size_of::<KeyRange>() + key(&self.after) + key(&self.until)
    }
}

impl SyncRequest {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match self {
            SyncRequest::CompareRoots { roots: trees } | SyncRequest::DropHints { trees } => {
                size_of_val(trees.as_slice())
            }
            SyncRequest::RepairTree { .. }
            | SyncRequest::Fence { .. }
            | SyncRequest::InitFence { .. }
            | SyncRequest::ReplicateTombstones { .. }
            | SyncRequest::PurgeTombstones { .. } => 0,
        }
    }
}

impl SyncReply {
    /// Whether this is a notice, which completes no request.
    pub(crate) fn is_notice(&self) -> bool {
        match self {
            SyncReply::PageInTransit
            | SyncReply::PageCancelled
            | SyncReply::GroupsListed { .. }
            | SyncReply::FetchingTree { .. }
            | SyncReply::TreeFetched { .. }
            | SyncReply::BacklogArriving
            | SyncReply::CatchUpWanted(_)
            | SyncReply::CaughtUp { .. }
            | SyncReply::Risks(_)
            | SyncReply::ExpiringClients(_)
            | SyncReply::Cut(_)
            | SyncReply::Damage(_)
            | SyncReply::UsageReport(_)
            | SyncReply::UsageSummary(_)
            | SyncReply::FullKeyspaces(_)
            | SyncReply::Condition(_) => true,
            SyncReply::DifferingTrees { .. }
            | SyncReply::TreeRepaired { .. }
            | SyncReply::Fenced { .. }
            | SyncReply::TombstonesReplicated { .. }
            | SyncReply::TombstonesPurged { .. }
            | SyncReply::Dropped => false,
        }
    }
}
