//! Decides when a data directory of a retired protocol version may be converted. No actor runs until then.
//!
//! Invariant: the roll call ends only once every member has been seen at [`Version::OLDEST`] or later, by
//! this node or by a member that reports such a cluster version. The network refuses older nodes, so a
//! connection is the proof. It counts only while it lasts, since the peer may be rolled back.
//!
//! The saved record lacks the members that joined while this node was down. A peer therefore counts only once
//! it has answered that it has no newer record. The nodes with the newest record decide, and then report.

use crate::slots::{self, PeersSlot, RingSlot};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_model::ring::{Record, RosterEntry};
use anser_model::{ClusterId, NodeId, RingVersion};
use anser_proto::quorum::gossip::Gossip;
use anser_proto::{Body, Version};
use core::net::SocketAddr;

/// The other members in a data directory's ring record, and what is known of their releases.
#[derive(Debug, Default)]
pub struct RollCall {
    /// The cluster's ID; `None` if the node belongs to no cluster.
    pub cluster: Option<ClusterId>,
    /// The saved addresses of the peers.
    pub addresses: Vec<(NodeId, SocketAddr)>,
    /// The version of the saved record; 0 if the node belongs to no cluster.
    pub ring_version: RingVersion,
    members: Vec<RosterEntry>,
    connected: BTreeSet<NodeId>,
    /// The connected members whose last answer gives no reason to wait.
    counted: BTreeSet<NodeId>,
    is_confirmed: bool,
    /// Whether a member has answered that this node was removed.
    is_removed: bool,
}

impl RollCall {
    /// Starts from the saved slots of node `me`. Returns `None` if the ring slot is corrupt.
    pub fn new(me: NodeId, ring: Option<&[u8]>, peers: Option<&[u8]>) -> Option<RollCall> {
        let ring = ring.map(RingSlot::decode).transpose().ok()?.unwrap_or_default();
        if ring.removed {
            return Some(RollCall::default());
        }
        let Some(bytes) = ring.newest else { return Some(RollCall::default()) };
        let record = Record::decode(&bytes).ok()?;
        // Without the saved addresses, the seeds connect the members.
        let peers: PeersSlot = peers.and_then(|bytes| slots::decode(bytes).ok()).unwrap_or_default();
        Some(RollCall {
            cluster: Some(record.cluster),
            addresses: peers.addresses,
            ring_version: record.ring_version,
            members: record.roster.iter().filter(|entry| entry.member.node != me).cloned().collect(),
            ..RollCall::default()
        })
    }

    /// The other members.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().map(|entry| entry.member.node)
    }

    /// Records that a node has connected.
    pub fn on_connected(&mut self, node: NodeId) {
        self.connected.insert(node);
    }

    /// Records that a node's connection has ended.
    pub fn on_disconnected(&mut self, node: NodeId) {
        self.connected.remove(&node);
        self.counted.remove(&node);
    }

    /// Records a node's answer to a poll, which has the node's ring version. Ignores any other message.
    pub fn on_message(&mut self, node: NodeId, ring_version: RingVersion, body: &Body) {
        if !self.members().any(|member| member == node) {
            return;
        }
        let is_ahead = ring_version > self.ring_version;
        // A removal proves that the saved record is outdated, also on the peers that share it.
        let is_current = !is_ahead && !self.is_removed;
        let counts = match body {
            Body::Gossip(Gossip::QueryClockReply { cluster, .. }) => {
                self.is_confirmed |= *cluster >= Version::OLDEST;
                is_current
            }
            // The peer is in a roll call too. Any other refusal repeats the poll's ring version, which is 0.
            Body::Refused(_) if ring_version > RingVersion(0) => is_current,
            // The peer has removed this node, so it neither reports to it nor accepts its reports.
            Body::Gossip(Gossip::Removed) => {
                if !self.is_removed {
                    self.counted.clear();
                }
                self.is_removed = true;
                true
            }
            _ => return,
        };
        if counts && self.connected.contains(&node) {
            self.counted.insert(node);
        } else {
            self.counted.remove(&node);
        }
    }

    /// The names of the members that may run a retired release, or may know a further member that does. Once
    /// there is none, the roll call is over.
    pub fn missing(&self) -> Vec<&str> {
        if self.is_confirmed {
            return Vec::new();
        }
        let missing = self.members.iter().filter(|entry| !self.counted.contains(&entry.member.node));
        missing.map(|entry| entry.name.as_str()).collect()
    }
}
