//! Passes changes of the ring, the peers and the local replicas to the work in flight.

use super::Coordinator;
use crate::quorum::operation::{Cx, Input};
use crate::quorum::route::Ring;
use crate::quorum::timers::numbers_of;
use alloc::sync::Arc;
use anser_machine::{DiskSpace, Now, Outbox, Peers, ReplicaSummary, SpaceLevel};
use anser_model::NodeId;
use anser_model::ring::Record;
use anser_proto::quorum::gossip::PeerState;

impl Coordinator {
    pub(super) fn on_ring(&mut self, now: Now, record: Arc<Record>, out: &mut Outbox) {
        if record.ring_version <= self.view.ring_version() {
            return;
        }
        self.view.latency.retain(|node| record.entry(node).is_some());
        self.view.probes.retain(|node| record.entry(node).is_some());
        self.view.space.retain(|node| record.entry(node).is_some());
        let config = &self.view.config;
        let dc = record.entry(&config.me).map_or(&config.dc, |entry| &entry.dc).clone();
        self.view.ring = Some(Ring::new(record, dc));
        self.broadcast(&Input::Ring, now, out);
        self.on_cluster_change(now, out);
    }

    pub(super) fn on_peers(&mut self, now: Now, peers: Arc<Peers>, out: &mut Outbox) {
        let states = peers.iter().map(|(node, peer)| (*node, peer.state)).collect();
        let before = core::mem::replace(&mut self.view.peers, states);
        let was_dead = |node: &NodeId| before.get(node) == Some(&PeerState::Dead);
        if peers.keys().any(|node| self.view.is_dead(node) && !was_dead(node)) {
            self.broadcast(&Input::Deaths, now, out);
            self.on_cluster_change(now, out);
        } else if before.keys().any(|node| was_dead(node) && !self.view.is_dead(node)) {
            // A read may now ask a replica that the tickets have not armed.
            self.tickets.on_cluster_change(&mut Cx { view: &mut self.view, now, out });
        }
    }

    pub(super) fn on_disk_space(&mut self, space: DiskSpace) {
        self.view.space.is_local_low = space.level != SpaceLevel::Enough;
    }

    fn on_cluster_change(&mut self, now: Now, out: &mut Outbox) {
        let mut cx = Cx { view: &mut self.view, now, out };
        self.registers.on_cluster_change(&mut cx);
        self.tickets.on_cluster_change(&mut cx);
        self.channels.on_cluster_change(&mut cx);
    }

    pub(super) fn on_summary(&mut self, now: Now, shard: u32, summary: &ReplicaSummary, out: &mut Outbox) {
        let before = self.holes_found.insert(shard, summary.holes_found).unwrap_or(0);
        // Unlike the set of partitions, the count also reveals a second hole in the same partition.
        if before != summary.holes_found {
            self.broadcast(&Input::Loss(&summary.hole_partitions), now, out);
        }
    }

    /// Passes `input` to every operation and update. Only rare events need this full scan.
    fn broadcast(&mut self, input: &Input<'_>, now: Now, out: &mut Outbox) {
        for op in numbers_of(&self.operations) {
            let Some(operation) = self.operations.get_mut(&op) else { continue };
            let progress = operation.work.on(input.clone(), &mut Cx { view: &mut self.view, now, out });
            self.apply(op, progress, now, out);
        }
        self.updates.on_change(input, &mut Cx { view: &mut self.view, now, out });
    }
}
