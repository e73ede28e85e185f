//! The administration protocol between an operator and a node: cluster initialization, ring changes and
//! recovery.

use crate::certificate::CertificateReport;
use crate::quorum::sync::MerkleTreeName;
use crate::sample::RequestSample;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use anser_model::ring::{
    AccessList, Change, ChangeError, ChangeId, ClusterEvent, DcName, NodeName, Requester, Weight, ZoneName,
};
use anser_model::{Member, NodeId, PartitionId, RingVersion};
use bytes::Bytes;
use core::net::SocketAddr;
use serde::{Deserialize, Serialize};

/// A request from an operator to a node's membership actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminRequest {
    /// Asks for the node's identity, and whether it is in a cluster. Reply: [`AdminReply::Node`].
    DescribeNode,
    /// Initializes the node with a genesis record that lists it. The record is durable before the reply.
    InitCluster {
        /// The encoded genesis record.
        record: Bytes,
        /// The addresses of the members.
        addresses: Vec<(NodeId, SocketAddr)>,
    },
    /// Proposes a ring change to the voters. Reply: `Changed` or `NotChanged`.
    ChangeRing {
        /// The change's ID, which is the same in all retries.
        id: ChangeId,
        /// The requested change.
        change: Change,
    },
    /// Asks which of the node's replicas are lost. Reply: [`AdminReply::Replicas`].
    DescribeReplicas,
    /// Accepts data loss where too many replicas of a partition were lost together, so that their rebuilds
    /// wait for each other. The node rebuilds from the listed sources alone.
    AcceptLoss {
        /// For each partition, the nodes with a complete replica. If there are none, the receiver's own
        /// replica counts as complete.
        whole: Vec<(PartitionId, Vec<NodeId>)>,
        /// The trees that have no replica left. They continue empty.
        gone: Vec<MerkleTreeName>,
    },
    /// Asks for the size of the keys and values in the node's SSTables.
    DescribeStored,
    /// Gives a node that was added to a cluster the addresses of the other members.
    Introduce {
        /// The addresses of the members.
        addresses: Vec<(NodeId, SocketAddr)>,
    },
    /// Asks for the access list that the node enforces.
    DescribeAccess,
    /// Asks how far the node is from having left its cluster. Reply: [`AdminReply::Departure`].
    DescribeDeparture,
    /// Asks for the node's quarantined directories. From protocol 6. Reply: [`AdminReply::Quarantined`].
    DescribeQuarantine,
    /// Like `InitCluster`, which a node refuses beside a quarantined directory. From protocol 6.
    InitBesideQuarantine {
        /// The encoded genesis record.
        record: Bytes,
        /// The addresses of the members.
        addresses: Vec<(NodeId, SocketAddr)>,
    },
    /// Asks for the node's certificate and CAs. From protocol 6. Reply: [`AdminReply::Certificate`].
    DescribeCertificate,
    /// Makes the node ask its issuer for a certificate now. From protocol 6. The reply,
    /// [`AdminReply::Certificate`], does not wait for the issuer.
    RenewCertificate,
    /// Has a node without a ring record give up joining for good. From protocol 6. Reply:
    /// [`AdminReply::Departure`], which is `NoCluster` until the node has either withdrawn (`Removed`) or
    /// turned out to be a member. It has no effect on a member.
    Withdraw,
    /// Asks for the latest changes of the cluster. From protocol 6. Reply: [`AdminReply::Events`].
    DescribeEvents,
    /// A `ChangeRing` to which the receiving node has added its sender. No connection may carry it.
    AttributedChange(Box<AttributedChange>),
    /// The same for `InitCluster` and `InitBesideQuarantine`.
    AttributedInit(Box<AttributedInit>),
    /// Has the node count its clients' requests. Answered by the operator's session, at the end of the
    /// sample. Needs [`crate::Capability::RequestSamples`]. Reply: [`AdminReply::RequestSample`].
    SampleRequests {
        /// How long to count. The node limits it to [`crate::sample::DURATION_MS_MAX`].
        duration_ms: u64,
    },
}

/// A node's reply to an [`AdminRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminReply {
    /// The reply to [`AdminRequest::DescribeNode`].
    Node(Box<NodeDescription>),
    /// The genesis record is durable on this node.
    Initialized,
    /// The node is already in another cluster. Nothing changed.
    AlreadyInitialized,
    /// The genesis record is invalid, does not list this node with its data directory, or is refused beside
    /// a quarantined directory. Nothing changed.
    BadGenesis,
    /// The change is decided. Every live member has learned of it, or has had 250 ms to do so.
    Changed {
        /// The node's ring version.
        ring_version: RingVersion,
    },
    /// The change was not decided, or its outcome is unknown.
    NotChanged(NotChanged),
    /// The reply to [`AdminRequest::DescribeReplicas`].
    Replicas(ReplicasDescription),
    /// The reply to [`AdminRequest::AcceptLoss`]: the rebuilds continue as requested.
    LossAccepted,
    /// The reply to [`AdminRequest::Introduce`]: the node contacts the members.
    Introduced,
    /// The reply to [`AdminRequest::DescribeStored`].
    Stored {
        /// The size of the keys and values in the node's SSTables.
        bytes: u64,
    },
    /// The reply to [`AdminRequest::DescribeAccess`].
    Access(AccessDescription),
    /// The reply to [`AdminRequest::DescribeDeparture`].
    Departure(Departure),
    /// The reply to [`AdminRequest::DescribeQuarantine`]: the paths of the directories.
    Quarantined(Vec<String>),
    /// The reply to [`AdminRequest::DescribeCertificate`] and [`AdminRequest::RenewCertificate`].
    Certificate(Box<CertificateReport>),
    /// The reply to [`AdminRequest::DescribeEvents`], oldest first.
    Events(Vec<ClusterEvent>),
    /// The reply to [`AdminRequest::SampleRequests`].
    RequestSample(Box<RequestSample>),
}

/// How far a node is from having left its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Departure {
    /// The node has no ring record, and so no data.
    NoCluster,
    /// The node is a member, and is not being decommissioned.
    Staying {
        /// Its ring version.
        ring_version: RingVersion,
    },
    /// The node is being decommissioned.
    Leaving {
        /// The partition replicas that it still holds.
        replicas: u64,
        /// The reasons why it may be unable to finish, each as one line for display.
        blockers: Vec<String>,
    },
    /// The node was permanently removed.
    Removed,
}

/// A requested ring change, with its authenticated sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributedChange {
    /// The change's ID, which is the same in all retries.
    pub id: ChangeId,
    /// The requested change.
    pub change: Change,
    /// The sender. `None` if it has no valid name.
    pub requester: Option<Requester>,
}

/// A request to initialize the cluster, with its authenticated sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributedInit {
    /// The encoded genesis record.
    pub record: Bytes,
    /// The addresses of the initial members.
    pub addresses: Vec<(NodeId, SocketAddr)>,
    /// Whether the request was an `InitBesideQuarantine`.
    pub ignores_quarantine: bool,
    /// The sender. `None` if it has no valid name.
    pub requester: Option<Requester>,
}

/// The access list that one node enforces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessDescription {
    /// The node's ring version.
    pub ring_version: RingVersion,
    /// The list at that version.
    pub list: AccessList,
    /// The members at that version.
    pub members: Vec<(NodeId, NodeName)>,
}

/// The state of a node's replicas after data loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicasDescription {
    /// The node, with its current data directory.
    pub member: Member,
    /// The partitions whose replicas on this node are incomplete: lost, or with a hole that lacks sources.
    pub lost: Vec<PartitionId>,
    /// The trees whose only replica was on this node, and was lost.
    pub gone: Vec<MerkleTreeName>,
}

/// Why a ring change was not decided. Except for `Unknown`, nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotChanged {
    /// The change is invalid.
    Refused(ChangeError),
    /// These members are not known to run the protocol version that the change requires.
    OldMembers(Vec<NodeId>),
    /// Fewer than a majority of the voters responded. No voter was asked to accept the change.
    NoMajority {
        /// The number of voters that appear to be alive.
        alive: usize,
        /// The total number of voters.
        voters: usize,
    },
    /// Some voters were asked to accept the change, but too few responded. It may still be decided.
    Unknown,
}

/// A node's description of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// The node and its data directory.
    pub member: Member,
    /// The node's name.
    pub name: NodeName,
    /// The node's data centre.
    pub dc: DcName,
    /// The node's zone.
    pub zone: ZoneName,
    /// The node's configured weight.
    pub weight: Weight,
    /// The address that the node advertises to its peers.
    pub address: SocketAddr,
    /// The node's ring record, encoded as a genesis; `None` if it is not in a cluster.
    pub genesis: Option<Bytes>,
}
