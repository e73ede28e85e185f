//! The messages with which a node asks to join a cluster, under the cluster's join policy.
//!
//! They travel as [`Gossip`](crate::quorum::gossip::Gossip), which is all that a non-member may send.
//! Invariant: the name in a request is the one in the sender's certificate; [`access`](crate::access) denies
//! any other.

use anser_model::ring::{DcName, JoinRefusal, NodeName, Weight, ZoneName};
use anser_model::{DirectoryId, NodeId};
use core::net::SocketAddr;
use serde::{Deserialize, Serialize};

/// The request of a node without a ring record, the *applicant*. It is repeated until the node has one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The applicant's name.
    pub name: NodeName,
    /// Its data directory.
    pub directory: DirectoryId,
    /// Its data centre.
    pub dc: DcName,
    /// Its zone.
    pub zone: ZoneName,
    /// Its weight.
    pub weight: Weight,
}

/// A member's reply to a [`JoinRequest`]. A cluster without any policy replies only to its members, and to
/// applicants that withdraw.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinReply {
    /// The applicant is a member, and can pull the ring record.
    Member,
    /// The policy allows the applicant, which must ask the member that admits nodes.
    Redirect {
        /// That member.
        node: NodeId,
        /// Its address.
        address: SocketAddr,
    },
    /// The applicant is not a member yet.
    Status(JoinStatus),
}

/// Why an applicant is not a member yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinStatus {
    /// The policy allows it. It joins once it has been reachable for long enough.
    Pending,
    /// A member of its data centre has just died. It waits until it can replace that member.
    AwaitingReplacement,
    /// The policy does not allow it at present.
    Refused(JoinRefusal),
}
