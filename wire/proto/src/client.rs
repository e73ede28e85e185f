//! The client protocol: reads and writes to coordinators, topology queries to membership, and repair requests
//! to the syncer.

mod failure;
mod reports;

pub use failure::{Failure, HIDDEN_REASON};
pub use reports::{DifferencesReply, RepairReply, WanLinkReport};

use crate::Version;
use crate::consensus::register::{ExecuteReply, ExecuteRequest};
use crate::damage::DamageReport;
use crate::feed::read::{FeedReply, FeedRequest};
use crate::keyspace_limit::KeyspaceSize;
use crate::queries::range::{GroupScanRequest, RangeReply, RangeRequest};
use crate::queries::scan::{ScanReply, ScanRequest};
use crate::queries::snapshot::{SnapshotReply, SnapshotRequest};
use crate::queries::watch::{ChangesReply, FollowRequest, Following, Ticket, WaitReply, WaitRequest};
use crate::quorum::catch_up::{CatchUpRequest, CopyRequest};
use crate::quorum::cut::CutReport;
use crate::quorum::gossip::PeerState;
pub use crate::quorum::shown_version::ShownVersion;
use crate::risk::{ComingRemoval, DeadMember, ExpiringClient, RisksReply};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use anser_model::ring::{
    DcName, JoinPolicy, Keyspace, KeyspaceOptions, MaintenanceWindow, NodeName, ZoneName,
};
pub use anser_model::state::body_bytes;
use anser_model::{Hlc, Key, KeyspaceId, KeyspaceName, Level, NodeId, RequestId, RingVersion, VersionBody};
use bytes::Bytes;
use core::net::SocketAddr;
use serde::{Deserialize, Serialize};

/// A request from a client to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientRequest {
    /// Writes or deletes a key. Sent to a coordinator.
    Put(Box<PutRequest>),
    /// Reads a key. Sent to a coordinator.
    Get(GetRequest),
    /// Asks for the ring record and the members' addresses, for routing. Sent to membership.
    DescribeRing,
    /// Asks for this node's view of the cluster. Sent to membership.
    DescribeCluster,
    /// Asks for protocol version differences and clock skew among the members. Sent to membership. Only
    /// members before protocol 3 count as old, since 0.3.0 clients refuse to scan while any member does.
    DescribeDifferences,
    /// Starts an anti-entropy repair of the node's replicas, or polls its progress. Sent to the syncer.
    Repair {
        /// Whether to start comparing all replicas again. If `false`, the node only reports its progress.
        begin: bool,
        /// The keyspace to repair; `None` for all.
        keyspace: Option<KeyspaceName>,
    },
    /// Asks for the keyspaces and their properties. Sent to membership.
    DescribeKeyspaces,
    /// Asks for the ring record, including the moves in flight. Sent to membership.
    DescribeRecord,
    /// Asks for the node's replication lag and traffic towards each other data centre. Addressed to
    /// membership, and answered by the node's monitoring.
    DescribeWanLinks,
    /// Reads a page of keys. Sent to a coordinator.
    Scan(Box<ScanRequest>),
    /// Asks for the node's hints that no live replica has fetched. Sent to the hint store.
    DescribeHints,
    /// Executes commands on a key. Sent to a coordinator.
    Execute(Box<ExecuteRequest>),
    /// Asks for the linearizable keyspaces. Sent to membership.
    DescribeModes,
    /// Like [`ClientRequest::DescribeDifferences`], but members before this version count as old.
    DescribeDifferencesFrom(Version),
    /// Asks for the grouped keyspaces. Sent to membership.
    DescribeGroups,
    /// Reads a page of a range within one group. Sent to a coordinator.
    ScanRange(Box<RangeRequest>),
    /// Reads a page of the keys of a grouped keyspace. Sent to a coordinator.
    ScanGroups(Box<GroupScanRequest>),
    /// Waits for a change. Sent to a coordinator.
    Wait(Box<WaitRequest>),
    /// Asks for the risks to the cluster's data. Sent to the syncer.
    DescribeRisks,
    /// Asks for the partial cuts between members. Sent to the syncer.
    DescribeCuts,
    /// Takes, reads or ends a snapshot. Sent to a coordinator.
    Snapshot(Box<SnapshotRequest>),
    /// Asks for the join policies. Sent to membership.
    DescribeJoinPolicies,
    /// Waits for a change in a range, and names the changed keys. Sent to a coordinator.
    Follow(Box<FollowRequest>),
    /// Asks for the coming automatic removals. Sent to membership.
    DescribeRemovals,
    /// Asks for the members' open holes and quarantined directories. Sent to the syncer.
    DescribeDamage,
    /// Asks for the clients whose certificates expire soon. Sent to the syncer.
    DescribeExpiringClients,
    /// Asks for the maintenance window. Sent to membership.
    DescribeMaintenance,
    /// Asks whether the node has the earlier writes of another data centre. Sent to the syncer.
    CatchUp(Box<CatchUpRequest>),
    /// Copies a key from another data centre. Sent to a coordinator.
    CopyKey(Box<CopyRequest>),
    /// Polls a change feed, or reads a page of it. Sent to a coordinator.
    Feed(Box<FeedRequest>),
    /// Asks which keyspaces have a change feed. Sent to membership.
    DescribeFeeds,
    /// Asks for the options of all keyspaces. Sent to membership. Needs
    /// [`crate::Capability::KeyspaceOptions`].
    DescribeOptions,
    /// Asks for the dead members. Addressed to membership, and answered by the node's monitoring. Needs
    /// [`crate::Capability::DeadMemberReports`].
    DescribeDeadMembers,
    /// Asks for the size of each keyspace on the node. Addressed to membership, and answered by the node's
    /// monitoring. Needs [`crate::Capability::UsageReports`].
    DescribeKeyspaceSizes,
}

/// A request to write or delete a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutRequest {
    /// The keyspace of the key.
    pub keyspace: KeyspaceName,
    /// The key to write.
    pub key: Key,
    /// The request ID, which is the same in all retries.
    pub rid: RequestId,
    /// The client's timestamp at the first attempt.
    pub issued: Hlc,
    /// The expiry time, as Unix time in milliseconds. It is the same in all retries.
    pub expires: Option<u64>,
    /// The value, or a tombstone for a delete.
    pub body: VersionBody,
    /// The versions that the write supersedes.
    pub context: ContextArg,
    /// The consistency level; `None` for the keyspace's default.
    pub level: Option<Level>,
    /// Whether an earlier attempt may have been applied.
    pub retry: bool,
}

/// The causal context of a write, which determines the versions that it supersedes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContextArg {
    /// No context. The keyspace's `blind` property decides how the write is handled.
    Blind,
    /// The write supersedes nothing and becomes a sibling (`none` on the command line).
    Sibling,
    /// A context token from an earlier reply. The write supersedes the versions that it covers.
    Token(String),
}

/// A request to read a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetRequest {
    /// The keyspace of the key.
    pub keyspace: KeyspaceName,
    /// The key to read.
    pub key: Key,
    /// The consistency level; `None` for the keyspace's default.
    pub level: Option<Level>,
}

/// A node's reply to a [`ClientRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientReply {
    /// The replying node's clock. The client advances its own clock to it.
    pub clock: Hlc,
    /// The result of the request.
    pub outcome: Outcome,
}

/// The result of a client request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The write met its consistency level.
    Put(PutReply),
    /// The read met its consistency level.
    Get(GetReply),
    /// The reply to [`ClientRequest::DescribeRing`].
    Ring(RingReply),
    /// The reply to [`ClientRequest::DescribeCluster`].
    Cluster(Box<ClusterReply>),
    /// The request did not succeed. The [`Failure`] states whether it may have had an effect.
    Failed(Failure),
    /// The reply to [`ClientRequest::DescribeDifferences`].
    Differences(DifferencesReply),
    /// The reply to [`ClientRequest::Repair`].
    Repair(Box<RepairReply>),
    /// The reply to [`ClientRequest::DescribeKeyspaces`].
    Keyspaces(Vec<Keyspace>),
    /// The reply to [`ClientRequest::DescribeRecord`]: the newest ring record, encoded, without its access
    /// list and with its MAC keys zeroed.
    Record(Bytes),
    /// The reply to [`ClientRequest::DescribeWanLinks`], sorted by data centre.
    WanLinks(Vec<WanLinkReport>),
    /// The page met its consistency level.
    Scan(ScanReply),
    /// The reply to [`ClientRequest::DescribeHints`]: the number of hinted partitions of each keyspace that
    /// has any.
    Hints(Vec<(KeyspaceName, u32)>),
    /// The commands were executed, and their results are decided.
    Executed(ExecuteReply),
    /// The reply to [`ClientRequest::DescribeModes`]: the linearizable keyspaces.
    Modes(Vec<(KeyspaceId, KeyspaceName)>),
    /// The reply to [`ClientRequest::DescribeGroups`]: the grouped keyspaces.
    Groups(Vec<KeyspaceId>),
    /// The page of a range, or of a grouped keyspace, met its consistency level.
    Range(Box<RangeReply>),
    /// The reply to [`ClientRequest::Wait`]. `None` if the node cannot arm a ticket, so the client must poll.
    Ticket(Option<Ticket>),
    /// The reply to [`ClientRequest::DescribeRisks`].
    Risks(Box<RisksReply>),
    /// The reply to [`ClientRequest::DescribeCuts`]: the members that report a cut, sorted by node.
    Cuts(Vec<(NodeId, CutReport)>),
    /// The reply to [`ClientRequest::Snapshot`].
    Snapshot(Box<SnapshotReply>),
    /// The reply to [`ClientRequest::DescribeJoinPolicies`], sorted by data centre.
    JoinPolicies(Vec<(DcName, JoinPolicy)>),
    /// The reply to [`ClientRequest::Follow`]. A node that cannot name the changes sends `Ticket` instead.
    Changes(Box<ChangesReply>),
    /// The reply to [`ClientRequest::DescribeRemovals`], sorted by name.
    Removals(Vec<ComingRemoval>),
    /// The reply to [`ClientRequest::DescribeDamage`]: the members that report damage, the most urgent first.
    Damage(Vec<(NodeId, DamageReport)>),
    /// The reply to [`ClientRequest::DescribeExpiringClients`], the earliest first.
    ExpiringClients(Vec<ExpiringClient>),
    /// The reply to [`ClientRequest::DescribeMaintenance`], counted down to the time of the reply.
    Maintenance(Option<MaintenanceWindow>),
    /// The reply to [`ClientRequest::CatchUp`].
    CaughtUp(bool),
    /// The reply to [`ClientRequest::CopyKey`].
    Copied,
    /// The reply to [`ClientRequest::Feed`].
    Feed(Box<FeedReply>),
    /// The reply to [`ClientRequest::DescribeFeeds`], with each retention in milliseconds.
    FeedRetentions(Vec<(KeyspaceId, u64)>),
    /// The reply to [`ClientRequest::DescribeOptions`]: the keyspaces that have any besides the defaults.
    Options(Vec<(KeyspaceId, KeyspaceOptions)>),
    /// The reply to [`ClientRequest::DescribeDeadMembers`], sorted by name.
    DeadMembers(Vec<DeadMember>),
    /// The reply to [`ClientRequest::DescribeKeyspaceSizes`]: each keyspace on this node.
    KeyspaceSizes(Vec<KeyspaceSize>),
}

/// The reply to a write that met its consistency level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutReply {
    /// A context token for this write. A later write with it supersedes this write and the versions that this
    /// write superseded, but no sibling that the writer has not seen.
    pub context: String,
    /// The replicas that acknowledged the write.
    pub receipt: PutReceipt,
}

/// The replicas that acknowledged a write. It never counts a replica that has not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutReceipt {
    /// The number of replicas of the key.
    pub replicas: u8,
    /// The number of replicas that stored the write durably. With durability `interval`, more replicas may
    /// have counted towards the level from memory.
    pub durable: u8,
    /// The number of fallback nodes that stored the write as a hint. Not included in `durable`.
    pub fallbacks: u8,
    /// The ring version at which the write was executed.
    pub step: RingVersion,
    /// The consistency level that was met.
    pub level: Level,
}

/// The reply to a read that met its consistency level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReply {
    /// The key's values: none (not found), one, or several siblings.
    pub versions: Vec<ShownVersion>,
    /// A context token that covers these versions.
    pub context: String,
    /// The replicas that responded.
    pub receipt: GetReceipt,
}

/// The replicas that responded to a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReceipt {
    /// The number of replicas of the key.
    pub replicas: u8,
    /// The number of replicas that responded before the reply was sent.
    pub answered: u8,
    /// The number of fallback nodes that responded. Not included in `answered`.
    pub fallbacks: u8,
    /// The ring version at which the read was executed.
    pub step: RingVersion,
    /// The consistency level that was met.
    pub level: Level,
}

/// The topology that a client needs to send requests directly to a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingReply {
    /// The newest ring record, encoded in format 1, with its MAC keys zeroed so that clients cannot forge
    /// tokens.
    pub record: Bytes,
    /// The addresses of the members.
    pub addresses: Vec<(NodeId, SocketAddr)>,
}

/// One node's view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterReply {
    /// The cluster's name.
    pub name: String,
    /// The cluster's ID, in hexadecimal.
    pub id: String,
    /// The node that replied.
    pub seen_by: NodeId,
    /// The newest ring version that the node knows.
    pub step: RingVersion,
    /// The number of partitions.
    pub partitions: u16,
    /// The members, sorted by name.
    pub members: Vec<MemberView>,
}

/// One member, as the replying node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    /// The member's ID.
    pub node: NodeId,
    /// The member's name.
    pub name: NodeName,
    /// The member's data centre.
    pub dc: DcName,
    /// The member's zone.
    pub zone: ZoneName,
    /// The member's relative capacity.
    pub weight: u16,
    /// The member's address, if known.
    pub address: Option<SocketAddr>,
    /// The member's liveness, according to gossip.
    pub state: PeerState,
    /// A counter that the member raises to refute gossip that it is down.
    pub incarnation: u64,
    /// The number of partition replicas that the ring assigns to the member.
    pub replicas: u32,
}

impl PutRequest {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.key.as_bytes().len() + body_bytes(&self.body)
    }
}

impl ClientRequest {
    /// The request for a page of a scan. In a grouped keyspace, it starts at the key `from` of its first
    /// position.
    pub fn scan_page(scan: ScanRequest, is_grouped: bool, from: Bytes) -> ClientRequest {
        match is_grouped {
            true => ClientRequest::ScanGroups(Box::new(GroupScanRequest { scan, from })),
            false => ClientRequest::Scan(Box::new(scan)),
        }
    }

    /// The wait of a watch, which follows the journals of its range if it has `following`.
    pub fn wait(wait: WaitRequest, following: Option<Following>) -> ClientRequest {
        match following {
            Some(following) => ClientRequest::Follow(Box::new(FollowRequest { wait, following })),
            None => ClientRequest::Wait(Box::new(wait)),
        }
    }

    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match self {
            ClientRequest::Put(put) => put.payload_bytes(),
            ClientRequest::Get(get) => get.key.as_bytes().len(),
            ClientRequest::Scan(scan) => scan.keys.prefix.len(),
            ClientRequest::Execute(execute) => execute.payload_bytes(),
            ClientRequest::ScanRange(range) => range.keys.payload_bytes(),
            ClientRequest::ScanGroups(request) => request.scan.keys.prefix.len() + request.from.len(),
            ClientRequest::Wait(wait) => wait.selection.payload_bytes(),
            ClientRequest::Snapshot(request) => request.payload_bytes(),
            ClientRequest::Follow(follow) => follow.payload_bytes(),
            ClientRequest::Feed(request) => request.payload_bytes(),
            ClientRequest::CopyKey(copy) => copy.key.as_bytes().len(),
            ClientRequest::DescribeRing
            | ClientRequest::DescribeCluster
            | ClientRequest::DescribeDifferences
            | ClientRequest::DescribeDifferencesFrom(_)
            | ClientRequest::DescribeHints
            | ClientRequest::DescribeRisks
            | ClientRequest::DescribeCuts
            | ClientRequest::DescribeExpiringClients
            | ClientRequest::DescribeDamage
            | ClientRequest::DescribeModes
            | ClientRequest::DescribeGroups
            | ClientRequest::DescribeJoinPolicies
            | ClientRequest::DescribeRemovals
            | ClientRequest::DescribeMaintenance
            | ClientRequest::DescribeFeeds
            | ClientRequest::DescribeOptions
            | ClientRequest::DescribeKeyspaceSizes
            | ClientRequest::DescribeDeadMembers
            | ClientRequest::CatchUp(_)
            | ClientRequest::DescribeWanLinks
            | ClientRequest::DescribeKeyspaces
            | ClientRequest::DescribeRecord
            | ClientRequest::Repair { .. } => 0,
        }
    }
}

impl ClientReply {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.outcome.payload_bytes()
    }
}

impl Outcome {
    /// The reply to the wait of a watch, if this is one.
    pub fn into_wait_reply(self) -> Option<WaitReply> {
        match self {
            Outcome::Ticket(ticket) => Some(WaitReply::Ticket(ticket)),
            Outcome::Changes(changes) => Some(WaitReply::Changes(changes)),
            _ => None,
        }
    }

    /// The page of a scan or a range, if this is one.
    pub fn into_page(self) -> Option<RangeReply> {
        match self {
            Outcome::Scan(page) => Some(page.into()),
            Outcome::Range(page) => Some(*page),
            _ => None,
        }
    }

    /// The approximate payload size.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Outcome::Put(put) => put.context.len(),
            Outcome::Scan(page) => page.payload_bytes(),
            Outcome::Range(page) => page.payload_bytes(),
            Outcome::Feed(reply) => reply.payload_bytes(),
            Outcome::Snapshot(reply) => reply.payload_bytes(),
            Outcome::Changes(changes) => changes.payload_bytes(),
            Outcome::Groups(keyspaces) => size_of_val(keyspaces.as_slice()),
            Outcome::FeedRetentions(feeds) => size_of_val(feeds.as_slice()),
            Outcome::Options(options) => size_of_val(options.as_slice()),
            Outcome::KeyspaceSizes(sizes) => size_of_val(sizes.as_slice()),
            Outcome::Executed(executed) => executed.payload_bytes(),
            Outcome::Modes(keyspaces) => size_of_val(keyspaces.as_slice()),
            Outcome::Get(get) => {
                get.context.len() + get.versions.iter().map(|version| version.value.len()).sum::<usize>()
            }
            Outcome::Ring(RingReply { record, .. }) | Outcome::Record(record) => record.len(),
            Outcome::Keyspaces(keyspaces) => size_of_val(keyspaces.as_slice()),
            Outcome::Risks(risks) => risks.payload_bytes(),
            Outcome::ExpiringClients(clients) => size_of_val(clients.as_slice()),
            Outcome::Cuts(cuts) => cuts.iter().map(|(_, cut)| size_of_val(cut.unreachable.as_slice())).sum(),
            Outcome::Damage(reports) => reports.iter().map(|(_, report)| report.payload_bytes()).sum(),
            Outcome::JoinPolicies(policies) => size_of_val(policies.as_slice()),
            Outcome::DeadMembers(members) => size_of_val(members.as_slice()),
            Outcome::Removals(removals) => size_of_val(removals.as_slice()),
            Outcome::Hints(hints) => size_of_val(hints.as_slice()),
            Outcome::WanLinks(links) => size_of_val(links.as_slice()),
            Outcome::Cluster(_)
            | Outcome::Maintenance(_)
            | Outcome::CaughtUp(_)
            | Outcome::Copied
            | Outcome::Differences(_)
            | Outcome::Repair(_)
            | Outcome::Ticket(_)
            | Outcome::Failed(_) => 0,
        }
    }
}
