//! A node's reports on version differences, links between data centres and anti-entropy.

use alloc::vec::Vec;
use anser_model::NodeId;
use anser_model::ring::DcName;
use serde::{Deserialize, Serialize};

/// Protocol version differences and clock skew among the members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferencesReply {
    /// The members that are not known to run the requested protocol version, or the replying node's newest
    /// if that is older.
    pub old: Vec<NodeId>,
    /// The members whose clocks are off by more than a second, with the milliseconds by which they are ahead.
    /// The reference is the majority's clock, or the replying node's if no majority agrees.
    pub clocks_ahead_ms: Vec<(NodeId, i64)>,
    /// Whether a majority of the members' clocks agrees.
    pub clocks_agreed: bool,
}

/// One node's replication lag and traffic towards another data centre. Bytes are those of whole IP packets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WanLinkReport {
    /// The other data centre.
    pub dc: DcName,
    /// How far the node is behind that data centre, in milliseconds.
    pub lag_ms: u64,
    /// Bytes sent since the node started.
    pub sent_bytes: u64,
    /// Bytes received since the node started.
    pub received_bytes: u64,
    /// The recent send rate.
    pub sent_bytes_per_second: u64,
    /// The recent receive rate.
    pub received_bytes_per_second: u64,
}

/// The progress of anti-entropy on one node. The counters run from the start of its syncer, so the result of
/// a repair is their increase.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairReply {
    /// The members with which a comparison or repair is still pending.
    pub left: Vec<NodeId>,
    /// The members that appear to be down, and so cannot be compared.
    pub away: Vec<NodeId>,
    /// The number of replica comparisons, summed over all peers.
    pub compared: u64,
    /// The number of keys that were missing or stale on this node.
    pub keys: u64,
    /// The number of bytes read to repair those keys.
    pub bytes: u64,
    /// Whether the node's disk is full. Repair resumes once there is space.
    pub is_full: bool,
}
