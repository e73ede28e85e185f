//! The conversation of an operator with a node: the founding of a cluster, and its changes.

use crate::sync::TreeName;
use crate::{Capability, Version};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::ring::{AccessList, Change, ChangeError, ChangeId, DcName, NodeName, Weight, ZoneName};
use anser_model::{Member, NodeId, PartitionId, RingVersion};
use bytes::Bytes;
use core::net::SocketAddr;
use serde::{Deserialize, Serialize};

/// What an operator asks of a node's membership actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminRequest {
    /// Who are you, and are you in a cluster already?
    DescribeNode,
    /// Here is the genesis record, which names you, and where the members listen. Made durable before the answer.
    FoundCluster {
        /// The encoded genesis record.
        record: Bytes,
        /// Where the members listen.
        addresses: Vec<(NodeId, SocketAddr)>,
    },
    /// Have the voters decide on a change. Since version 2.
    ChangeRing {
        /// The same in all attempts.
        id: ChangeId,
        /// What shall be.
        change: Change,
    },
    /// How far are your copies? Since version 2, as what follows.
    DescribeCopies,
    /// Too many copies of some partitions were lost at once, and wait for each other: refill yours from these alone.
    AcceptLoss {
        /// By partition, who has a whole copy; if nobody does, yours counts as whole.
        whole: Vec<(PartitionId, Vec<NodeId>)>,
        /// What nobody has a copy of any more: it is empty from now on.
        gone: Vec<TreeName>,
    },
    /// How many bytes of keys and values do your tables hold? Since version 2.
    DescribeStored,
    /// You are a member of a cluster: here are the others. Since version 2.
    Meet {
        /// Where they listen.
        addresses: Vec<(NodeId, SocketAddr)>,
    },
    /// Asks for the access list that the node enforces. Needs [`Capability::AccessControl`].
    DescribeAccess,
}

/// The protocol version that every member must run before a change is made.
pub fn required_version(change: &Change) -> Version {
    match change {
        Change::CreateKeyspace { .. }
        | Change::AlterKeyspace { .. }
        | Change::DropKeyspace { .. }
        | Change::RestoreVotes { .. }
        | Change::TakeSeat { .. }
        | Change::Members(_)
        | Change::GiveUp { .. } => Version::TWO,
        Change::Access(_) => Capability::AccessControl.since(),
    }
}

/// What the node answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminReply {
    /// Itself.
    Node(Box<NodeDescription>),
    /// The genesis is durable here.
    Founded,
    /// This node is in another cluster already; its genesis stays. Nothing changed.
    AlreadyFounded,
    /// The record does not name this node with its data folder, or breaks a rule. Nothing changed.
    BadGenesis,
    /// The change is decided. All members that seem alive know of it, or were given a quarter of a second.
    Changed {
        /// The step that this node is at.
        step: RingVersion,
    },
    /// It is not.
    NotChanged(NotChanged),
    /// How far the copies are.
    Copies(CopiesDescription),
    /// They go on as asked.
    LossAccepted,
    /// It greets them.
    Met,
    /// They hold so many.
    Stored {
        /// Bytes.
        bytes: u64,
    },
    /// The reply to [`AdminRequest::DescribeAccess`].
    Access(AccessDescription),
}

/// The access list that one node enforces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessDescription {
    /// The node's ring version.
    pub step: RingVersion,
    /// The list at that version.
    pub list: AccessList,
    /// The members at that version.
    pub members: Vec<(NodeId, NodeName)>,
}

/// The copies of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiesDescription {
    /// The node, with the folder that it runs with.
    pub member: Member,
    /// The partitions of which its copies are not whole.
    pub lost: Vec<PartitionId>,
    /// What it alone had a copy of, and lost.
    pub gone: Vec<TreeName>,
}

/// Why a change of the ring was not decided. Nothing changed, but for `Unknown`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotChanged {
    /// It makes no sense.
    Refused(ChangeError),
    /// Some members speak no newer version than the first: these, as far as is known.
    OldMembers(Vec<NodeId>),
    /// Fewer than a majority of the voters answer; none was asked to vote for it.
    NoMajority {
        /// Voters that seem alive.
        alive: usize,
        /// All of them.
        voters: usize,
    },
    /// Some were, and too few answered: it may yet be decided.
    Unknown,
}

/// A node, in its own words.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// Its identity.
    pub member: Member,
    /// Its name.
    pub name: NodeName,
    /// Its data centre.
    pub dc: DcName,
    /// Its zone.
    pub zone: ZoneName,
    /// Its strength.
    pub weight: Weight,
    /// Where it tells others to reach it.
    pub address: SocketAddr,
    /// Its genesis record, encoded, if it has one.
    pub genesis: Option<Bytes>,
}
