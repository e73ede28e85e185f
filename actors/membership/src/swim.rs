//! SWIM failure detection and gossip, with the Lifeguard extensions.
//!
//! A *rumour* says that a node is alive, suspect or dead in one *incarnation*. The incarnation is a counter
//! that only the node itself raises, so a higher one overrides all earlier rumours about it.
//!
//! 1. At each interval, this node probes one peer: directly, and then through other peers.
//! 2. A peer that stays silent becomes *suspect*, and that rumour spreads.
//! 3. A live suspect hears the rumour, and *refutes* it with a higher incarnation.
//! 4. Otherwise its suspicion times out, and this node marks it *dead*. That alone moves no data.
//!
//! This file holds the component's state, life cycle and timers. `probing` detects failures, and
//! `dissemination` spreads the results as rumours. Each timer is checked on its own, so an early or repeated
//! timeout does nothing.
//!
//! Invariant: a node that was itself paused does not blame its peers for that time.
//!
//! Sources: Das et al., "SWIM" (2002); Dadgar et al., "Lifeguard" (2017).

mod detector;
mod dissemination;
mod incarnation;
mod peers;
mod probing;
mod rumours;

pub(crate) use peers::PeerTable;

use crate::context::{Context, Timer, earliest};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::Peers;
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::quorum::gossip::PeerState;
use core::net::SocketAddr;
use detector::{Detector, ProbeRound};
use incarnation::Incarnation;
use rumours::RumourQueue;

/// The suspicion timeout for a peer of which only the address is known.
const FIRST_CONTACT_MS: u64 = 3000;
/// A timer that fires this late shows that this node was paused.
const PAUSE_MS: u64 = 250;
/// After a pause this long, the node announces itself to all peers.
const LONG_PAUSE_MS: u64 = 1500;
/// The number of peers that receive each round of gossip.
const GOSSIP_FANOUT: usize = 3;
/// The number of peers that are contacted together, after a start or a long pause.
const BURST_PEERS: usize = 32;
const BURST_GAP_MS: u64 = 50;

/// The liveness of all peers, and the protocol state that maintains it.
#[derive(Debug, Default)]
pub(crate) struct Swim {
    incarnation: Incarnation,
    peers: PeerTable,
    rumours: RumourQueue,
    detector: Detector,
    round: ProbeRound,
    dead_round: ProbeRound,
    /// Senders of rumours that this node is refuting. They are the first to receive the refutation.
    accusers: BTreeSet<NodeId>,
    /// Peers that the current announcement has not reached yet.
    unannounced: Vec<NodeId>,
    announce_at: Option<Tick>,
    probe_at: Tick,
    dead_probe_at: Tick,
    push_pull_at: Tick,
    gossip_at: Option<Tick>,
    gossip_not_before: Tick,
    /// Limits the rate of push-pull exchanges with new peers.
    sync_not_before: Tick,
}

impl Swim {
    pub fn new(me: NodeId) -> Swim {
        Swim { peers: PeerTable::new(me), ..Swim::default() }
    }

    /// Restores the saved incarnation and addresses.
    pub fn restore(&mut self, cx: &Context, incarnation: Option<u64>, addresses: &[(NodeId, SocketAddr)]) {
        self.incarnation = Incarnation::restored(incarnation);
        self.learn_addresses(cx, addresses);
        // These addresses need not be saved again.
        self.peers.take_addresses();
    }

    /// Starts the timers, at random offsets so that nodes that start together do not probe in lockstep.
    pub fn start(&mut self, cx: &mut Context) {
        let probing = cx.local.config.probing;
        self.probe_at = cx.now.plus_ms(cx.local.random.below(probing.probe_interval_ms));
        self.dead_probe_at = cx.now.plus_ms(cx.local.random.below(probing.dead_probe_interval_ms));
        let push_pull_interval_ms = self.push_pull_interval_ms(cx);
        self.push_pull_at = cx.now.plus_ms(cx.local.random.below(push_pull_interval_ms));
        self.peers.extend_suspicions(self.suspicion_deadline(cx, 0));
        self.announce(cx.now);
    }

    pub fn peers(&self) -> &PeerTable {
        &self.peers
    }

    /// This node's durable incarnation; 0 until the first one of this run is saved.
    pub fn incarnation(&self) -> u64 {
        self.incarnation.current()
    }

    /// The incarnation that the caller must now save, if any.
    pub fn incarnation_to_save(&mut self) -> Option<u64> {
        self.incarnation.begin_save()
    }

    /// Starts using the saved incarnation. Returns false if no save was in flight.
    pub fn on_incarnation_saved(&mut self, me: NodeId) -> bool {
        let is_new = self.incarnation.on_saved();
        if is_new {
            self.rumours.add(me);
        }
        is_new
    }

    /// Changes this node's advertised address. Peers accept a new address only with a new incarnation.
    pub fn set_address(&mut self, cx: &mut Context, address: SocketAddr) {
        if cx.local.config.address != address {
            cx.local.config.address = address;
            self.incarnation.increment();
        }
    }

    /// Records an address that did not come from a rumour. Returns true if it is new.
    pub fn learn_address(&mut self, cx: &Context, node: NodeId, address: SocketAddr) -> bool {
        self.peers.admits(cx, &node) && self.peers.set_address(node, address, self.suspicion_deadline(cx, 0))
    }

    pub fn learn_addresses(&mut self, cx: &Context, addresses: &[(NodeId, SocketAddr)]) {
        for (node, address) in addresses {
            self.learn_address(cx, *node, *address);
        }
    }

    /// Returns all addresses, and marks them as saved.
    pub fn take_addresses(&mut self) -> Vec<(NodeId, SocketAddr)> {
        self.peers.take_addresses()
    }

    /// Returns a snapshot of the peers, if they have changed since the last one.
    pub fn take_snapshot(&mut self) -> Option<Peers> {
        self.peers.take_snapshot()
    }

    /// Drops the peers that the adopted record does not list.
    pub fn retain_members(&mut self, cx: &Context) {
        self.peers.retain(|node| cx.is_member(node));
        self.rumours.retain(|node| *node == cx.me() || cx.is_member(node));
    }

    /// Schedules a ping to every peer, in bursts.
    pub fn announce(&mut self, now: Tick) {
        self.unannounced = self.peers.nodes().collect();
        self.announce_at = Some(now);
    }

    /// Pings one burst of the peers that `select` accepts.
    pub fn ping_burst(&mut self, cx: &mut Context, select: impl Fn(&NodeId) -> bool) {
        for node in self.peers.nodes().filter(select).take(BURST_PEERS).collect::<Vec<_>>() {
            self.ping(cx, node);
        }
    }

    /// Extends the pending timeouts if the actor has overslept its timer, which was due at `due`.
    pub fn detect_pause(&mut self, cx: &Context, due: Tick) {
        let late_ms = cx.now.since_us(due) / 1000;
        if late_ms >= PAUSE_MS
            && let Some(deadline) = self.detector.grant_grace(cx.now, &cx.local.config.probing)
        {
            self.detector.worsen_health();
            self.peers.extend_suspicions(deadline);
            if late_ms >= LONG_PAUSE_MS {
                self.announce(cx.now);
            }
        }
    }

    /// Keeps the gossip timer set for as long as there are rumours and a peer to send them to.
    pub fn schedule_gossip(&mut self, now: Tick) {
        let is_needed = !self.rumours.is_empty() && self.peers.dead().len() < self.peers.len();
        self.gossip_at = is_needed.then(|| self.gossip_at.unwrap_or(now.max(self.gossip_not_before)));
    }

    pub fn next_timer(&self) -> Option<Timer> {
        earliest([
            (Some(self.probe_at), "probe"),
            (Some(self.dead_probe_at), "probe dead peers"),
            (Some(self.push_pull_at), "push-pull"),
            (self.gossip_at, "gossip"),
            (self.announce_at, "announce"),
            (self.detector.next_deadline(), "probe timeout"),
            (self.peers.next_suspicion_deadline(), "suspicion timeout"),
        ])
    }

    pub fn on_timeout(&mut self, cx: &mut Context) {
        let now = cx.now;
        let probing = cx.local.config.probing;
        self.expire_probes(cx);
        for node in self.peers.expired_suspects(now) {
            self.peers.set_state(node, PeerState::Dead, now);
            self.rumours.add(node);
        }
        if now >= self.probe_at {
            self.probe_at = now.plus_ms(self.detector.scaled_ms(probing.probe_interval_ms));
            self.probe_next(cx);
        }
        if now >= self.dead_probe_at {
            self.dead_probe_at = now.plus_ms(probing.dead_probe_interval_ms);
            self.probe_dead(cx);
        }
        // A rumour is sent a limited number of times. The exchange of all states repairs any that were lost.
        if now >= self.push_pull_at {
            self.push_pull_at = now.plus_ms(self.push_pull_interval_ms(cx));
            for node in self.peers.sample(&mut cx.local.random, 1, |node| self.peers.is_alive(node)) {
                self.push_pull(cx, node);
            }
        }
        self.schedule_gossip(now);
        // New rumours do not wait for the next probe.
        if self.gossip_at.take_if(|at| now >= *at).is_some() {
            self.gossip_not_before = now.plus_ms(probing.gossip_interval_ms);
            for node in self.peers.sample(&mut cx.local.random, GOSSIP_FANOUT, |node| self.peers.is_up(node))
            {
                self.ping(cx, node);
            }
        }
        if self.announce_at.is_some_and(|at| now >= at) {
            let remaining = self.unannounced.len().saturating_sub(BURST_PEERS);
            for node in self.unannounced.split_off(remaining) {
                self.ping(cx, node);
            }
            self.announce_at = (remaining > 0).then(|| now.plus_ms(BURST_GAP_MS));
        }
    }

    /// The time by which a peer that becomes suspect now must refute the suspicion.
    fn suspicion_deadline(&self, cx: &Context, incarnation: u64) -> Tick {
        let ms = if incarnation == 0 { FIRST_CONTACT_MS } else { cx.local.config.probing.suspicion_ms };
        cx.now.plus_ms(self.detector.scaled_ms(ms))
    }
}

pub(crate) fn is_alive(state: PeerState) -> bool {
    state == PeerState::Alive
}

/// Alive or suspect.
pub(crate) fn is_up(state: PeerState) -> bool {
    state != PeerState::Dead
}

pub(crate) fn is_dead(state: PeerState) -> bool {
    state == PeerState::Dead
}

/// Access to internals for the crate's tests.
#[cfg(test)]
pub(crate) mod inspect {
    pub const PROBES_MAX: usize = super::detector::PROBES_MAX;
    pub const RUMOURS_PER_PUSH_PULL_MAX: usize = super::dissemination::RUMOURS_PER_PUSH_PULL_MAX;
    pub const UNLISTED_PEERS_MAX: usize = super::peers::UNLISTED_PEERS_MAX;

    impl super::Swim {
        pub fn scaled_ms(&self, ms: u64) -> u64 {
            self.detector.scaled_ms(ms)
        }
    }
}
