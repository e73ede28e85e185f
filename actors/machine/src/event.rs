//! What happens to a machine.

use crate::disk::{Feedback, Lsn};
use crate::table::{Group, TableSummary};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use anser_model::merkle::TreeId;
use anser_model::ring::{Progress, Record, Replicas};
use anser_model::{NodeId, PartitionId, RingVersion};
use anser_proto::gossip::PeerState;
use anser_proto::{Envelope, Version};
use core::net::SocketAddr;

/// What happens to a machine.
#[allow(
    clippy::large_enum_variant,
    reason = "nearly all are envelopes, and boxing each would cost more than it saves"
)]
#[derive(Clone, Debug)]
pub enum Event {
    /// Another actor, of this node or of another, or a client says something.
    Message(Envelope),
    /// One of its own effects was carried out, or failed.
    Own(Feedback),
    /// Something became true at this node.
    Fact(Fact),
}

/// What became true at this node. Each fact (but [`Fact::PeerSeen`]) is a whole: the newest of a kind is all there is to
/// know, so a rebuilt machine is handed the newest of each.
#[derive(Clone, Debug)]
pub enum Fact {
    /// The node adopted a ring record; it is durable.
    RingAdopted(Arc<Record>),
    /// Whom this node knows, and how they seem.
    PeersChanged(Arc<Peers>),
    /// A shard's copies began to answer, or ceased to.
    ShardChanged {
        /// Which shard.
        shard: u32,
        /// Whether it answers.
        serving: bool,
    },
    /// Other copies of a shard are being refilled than before.
    CopiesChanged {
        /// Which shard.
        shard: u32,
        /// How its copies are.
        copies: Arc<CopiesSummary>,
    },
    /// An operator goes on without what was lost.
    LossAccepted(Arc<AcceptedLoss>),
    /// A shard has other tables than before.
    TablesChanged {
        /// Which shard.
        shard: u32,
        /// All of them.
        tables: Arc<[TableSummary]>,
    },
    /// A shard's copies hold other keys than before. Told once a second at most.
    RootsChanged {
        /// Which shard.
        shard: u32,
        /// Of the copies that answer.
        roots: Arc<TreeRoots>,
        /// How many keys are known here of which nothing is left but that they were deleted.
        graves: u64,
    },
    /// A shard holds other things than before for nodes that were away. Not told for each.
    HintsChanged {
        /// Which shard.
        shard: u32,
        /// All of it.
        trees: Arc<HintedTrees>,
        /// By the ring record of this step.
        step: RingVersion,
    },
    /// Deletes are not forgotten before these members have had their say.
    ForgettingWaits(Arc<BTreeSet<NodeId>>),
    /// The node's disk has more or less room than before.
    RoomChanged(Room),
    /// A shard's log has so many records durably, since its folder was made. Not told for each.
    LogGrown {
        /// Which shard.
        shard: u32,
        /// How many; none if it can't be read back.
        records: Option<u64>,
    },
    /// How far the node may trust its data folder, by what other members remember of it.
    DirectoryJudged(DirectoryTrust),
    /// Every member, dead ones included, speaks this version: from now on what only such builds understand may be said and stored.
    /// It is durable, never taken back, and told before the ring record at a start. Until it is told, that is the first version.
    ClusterSpeaks(Version),
    /// How the members' wall clocks stand to each other. From now on this node's machines are told the time that most members' clocks
    /// show: the correction is in force before anybody hears of it.
    ClocksCompared(Arc<Clocks>),
    /// The newest version that both this node and a peer speak, as of the peer's last hello.
    PeerSpeaks {
        /// Who.
        node: NodeId,
        /// What.
        version: Version,
    },
    /// A node said hello on a connection that this one dialled to an address (a seed's, say); or this very node is to be reached
    /// there from now on. An event, not a whole: hosts hand it on once and never replay it.
    PeerSeen {
        /// Who answered.
        node: NodeId,
        /// Where.
        address: SocketAddr,
    },
}

/// What an operator goes on without.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptedLoss {
    /// These partitions are refilled from these nodes alone.
    pub whole: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    /// Of these nobody has a copy any more: they are empty from now on.
    pub gone: BTreeSet<TreeId>,
}

/// How far a node may trust its data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryTrust {
    /// Nobody remembers it to have been further than it is: what was acknowledged is in it.
    Sound,
    /// It is an old copy: others remember more of it than it holds, or another one in its place. Nothing of it may be shown.
    Old {
        /// Whether it may be set aside and refilled: every other member is sound.
        replaceable: bool,
    },
    /// The node was removed from its cluster for good. Nothing of it may be shown.
    Removed,
}

/// How the members' wall clocks stand to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Clocks {
    /// Milliseconds that are added to this node's wall clock, so that it shows what most members' do.
    pub correction_ms: i64,
    /// The members whose clocks are off by more than a second, and how many milliseconds they are ahead: of most members' clocks, or of
    /// this node's if no majority agrees.
    pub ahead_ms: BTreeMap<NodeId, i64>,
    /// Whether a majority of members agrees.
    pub agreed: bool,
}

/// How much room a node's disk has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// What it allows.
    pub level: RoomLevel,
    /// Bytes that merges may use: those beyond the reserve, or where writes are refused all but the last of it.
    pub free_bytes: u64,
}

/// What the room on a disk allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RoomLevel {
    /// Nothing: even deletes would take the last of the reserve, or the disk can't be written.
    Full,
    /// Deletes, so that room can be made.
    Low,
    /// Everything.
    Enough,
}

impl Default for Room {
    /// Until the disk is known: enough.
    fn default() -> Room {
        Room { level: RoomLevel::Enough, free_bytes: u64::MAX }
    }
}

/// How a shard's copies are, by the ring record that the node is at.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopiesSummary {
    /// How many partitions answer.
    pub serving: u32,
    /// The partitions that are being refilled. They take writes and answer nothing; what they held before is void.
    pub joining: BTreeSet<PartitionId>,
    /// How many of those have no other replica to be refilled from.
    pub alone: u32,
    /// What nobody else had a copy of, and is lost: it answers nothing until an operator has accepted that, though its partition may
    /// answer for other keyspaces.
    pub gone: BTreeSet<TreeId>,
    /// How many of them wait for another replica that has not given its copy for long.
    pub waiting: u32,
    /// By node, how many of them wait for its copy: it can't be reached, or it does not answer for that copy either. Two that
    /// lost the same partition wait for each other.
    pub awaited: BTreeMap<NodeId, u32>,
    /// How often each group lost what it held, since the machine was built; a loss that an earlier one had not yet come to
    /// the end of counts too.
    pub losses: BTreeMap<Group, u32>,
    /// Whether no copy takes anything, since another folder took the place of a lost one, and nobody has told yet what that had fenced off.
    pub is_unfenced: bool,
    /// Copies that come here, or must hold what one that goes has.
    pub arrivals: ArrivalsSummary,
}

/// How far copies are that move, by partition and `replicas` setting; and at which epoch.
pub type ArrivalsSummary = BTreeMap<(PartitionId, Replicas), (RingVersion, Progress)>;

/// Hash trees that a shard holds for other nodes, each with the position in its log that last changed it.
pub type HintedTrees = BTreeMap<TreeId, Lsn>;

/// 64 bits of the root of each hash tree, 0 where there are no keys.
pub type TreeRoots = BTreeMap<TreeId, u64>;

/// All peers but oneself.
pub type Peers = BTreeMap<NodeId, PeerView>;

/// How a peer seems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerView {
    /// Where it listens.
    pub address: SocketAddr,
    /// Whether it seems alive.
    pub state: PeerState,
    /// Its incarnation.
    pub incarnation: u64,
}
