//! Tracks the nodes whose proposers or executors are silent or [`slow`], long before gossip suspects them.
//!
//! Each mode has its own tracker, since they need different evidence: a linearizable request may be sent
//! again after a silence, and an update may not. Safety never depends on a tracker.

pub(crate) mod slow;

use crate::quorum::node_map::NodeMap;
use crate::quorum::timers::OpNumber;
use anser_model::NodeId;
use anser_proto::Tick;
use slow::SlowNodes;

/// The deadline of a probe, and the longest round trip that is measured.
pub(crate) const ROUND_TRIP_US_MAX: u64 = 1_000_000;
/// How long a silent node is avoided, unless it answers.
const AVOID_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct PeerTracker {
    /// At most one entry per ring member.
    peers: NodeMap<TrackedPeer>,
    /// No node is avoided from this time on.
    avoids_until: Tick,
    pub slow: SlowNodes,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TrackedPeer {
    /// When the node last answered any request.
    pub answered_at: Tick,
    /// When the last probe was sent.
    pub probed_at: Tick,
    /// Whether the node has answered nothing since that probe.
    pub is_probe_pending: bool,
    /// The estimated round trip, and the time of its last sample.
    pub round_trip_us: u64,
    pub measured_at: Tick,
    /// The oldest unanswered probe, and when it was sent.
    timed_probe: Option<(OpNumber, Tick)>,
    avoided_until: Tick,
}

impl PeerTracker {
    pub fn peer(&self, node: &NodeId) -> TrackedPeer {
        self.peers.get(node).copied().unwrap_or_default()
    }

    pub fn peer_mut(&mut self, node: NodeId) -> &mut TrackedPeer {
        self.peers.entry(node).or_default()
    }

    /// Records a node's answer to operation `op`, which may have ended. If it answers the timed probe, the
    /// round trip becomes that sample, but at least `floor_us`.
    pub fn answered(&mut self, node: NodeId, op: OpNumber, floor_us: u64, now: Tick) {
        let peer = self.peer_mut(node);
        peer.answered_at = now;
        peer.avoided_until = Tick::default();
        peer.is_probe_pending = false;
        // The answer to a later request shows that the timed probe was lost.
        if let Some((timed, sent)) = peer.timed_probe.take_if(|(timed, _)| *timed <= op)
            && timed == op
        {
            peer.round_trip_us = now.since_us(sent).min(ROUND_TRIP_US_MAX).max(floor_us);
            peer.measured_at = now;
        }
    }

    /// Avoids a node that seems to be down.
    pub fn avoid(&mut self, node: NodeId, now: Tick) {
        let until = now.plus_ms(AVOID_MS);
        self.peer_mut(node).avoided_until = until;
        self.avoids_until = self.avoids_until.max(until);
    }

    pub fn is_avoided(&self, node: &NodeId, now: Tick) -> bool {
        now < self.avoids_until && now < self.peer(node).avoided_until
    }

    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.peers.retain(|node, _| keep(node));
        self.slow.retain(keep);
    }
}

impl TrackedPeer {
    /// Records a probe, which is timed unless an earlier one is.
    pub fn probed(&mut self, op: OpNumber, now: Tick) {
        self.probed_at = now;
        self.is_probe_pending = true;
        self.timed_probe.get_or_insert((op, now));
    }

    /// Stops timing a probe whose deadline has passed.
    pub fn forget_expired_probe(&mut self, now: Tick) {
        self.timed_probe.take_if(|(_, sent)| sent.plus_us(ROUND_TRIP_US_MAX) <= now);
    }
}
