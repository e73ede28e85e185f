//! Chooses the replica that proposes for a key, and decides how long to wait for a remote one.
//!
//! Clients and coordinators rank a key's replicas alike, so that one proposer keeps its ballot and batches
//! all writes. A proposer that falls silent is probed, since its coordinator answers without waiting for a
//! disk. One that answers is only slow, and a rival would delay it further. One that does not is reached by a
//! [detour](super::detours), or else avoided long before gossip suspects it. Safety never depends on this.
//!
//! A proposer with a slow or nearly full disk steps aside itself. Not its requesters, since they would decide
//! at different times, and split the key between two proposers.

use super::detours::Detours;
use super::target::Target;
use crate::quorum::latency::Latency;
use crate::quorum::operation::Cx;
use crate::quorum::probes::PeerProbes;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader, View};
use crate::types::tracker::{PeerTracker, ROUND_TRIP_US_MAX};
use alloc::boxed::Box;
use anser_model::types::pages::is_page_key;
use anser_model::{NodeId, proposer_rank};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::{Body, Capability, Tick};

/// A proposer is probed after it has been silent for this long.
pub(super) const SILENCE_US_MAX: u64 = 10_000;
/// The bounds of the wait for a probe's answer, apart from the round trips. Within them it follows the
/// proposer's latency, since a needless failover costs more when rounds are slow.
const PROBE_PATIENCE_US_MIN: u64 = 50_000;
const PROBE_PATIENCE_US_MAX: u64 = 100_000;
/// A probe gets this many measured round trips in addition.
const PROBE_ROUND_TRIPS: u64 = 3;
/// Inverse of the share by which a quick answer lowers the measured round trip.
const ROUND_TRIP_DECAY_PARTS: u64 = 4;
/// How long a round trip within this data centre counts. Clients forward mostly after a stall, so an old
/// measurement overstates it.
const LOCAL_ROUND_TRIP_TTL_MS: u64 = 10_000;
/// A proposer gets this many times its p95 latency.
const PATIENCE_LATENCIES: u64 = 4;

/// A proposer, and the way to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProposerRoute {
    pub proposer: NodeId,
    /// The node that gets the request instead, and routes it itself.
    pub via: Option<NodeId>,
}

impl ProposerRoute {
    pub fn direct(proposer: NodeId) -> ProposerRoute {
        ProposerRoute { proposer, via: None }
    }

    /// The node that gets the request, and answers it.
    pub fn receiver(self) -> NodeId {
        self.via.unwrap_or(self.proposer)
    }
}

/// Each map has at most one entry per ring member.
#[derive(Debug, Default)]
pub(super) struct Preference {
    /// The latency of forwarded requests.
    latency: Latency,
    /// The last request that each proposer did not answer in time. Without a late sample, the estimate for a
    /// slow proposer would never grow.
    overdue: PeerProbes,
    pub tracker: PeerTracker,
    pub detours: Detours,
}

impl Preference {
    /// The best eligible route to a live replica of the current set.
    pub fn choose(
        &self,
        target: &Target,
        view: &View,
        now: Tick,
        may_detour: bool,
        is_eligible: impl Fn(&ProposerRoute) -> bool,
    ) -> Option<ProposerRoute> {
        let rank = ranking(target);
        let is_avoided = |node: &NodeId| match *node == view.config.me {
            true => self.steps_aside(target, view, now),
            false => self.tracker.is_avoided(node, now) || self.detours.via(node).is_some(),
        };
        let is_usable = |via: &NodeId| may_detour && !is_avoided(via) && !view.is_dead(via);
        let route_to =
            |node: &NodeId| ProposerRoute { proposer: *node, via: self.detours.via(node).filter(is_usable) };
        let routes = target.plan.current_replicas().filter(|node| !view.is_dead(node)).map(route_to);
        // A page has a single writer, so a forward would only add a hop.
        let is_page = is_page_key(target.key.as_bytes());
        routes.filter(is_eligible).min_by_key(|route| {
            let node = &route.proposer;
            let is_needless_hop = is_page && *node != view.config.me;
            (is_avoided(&route.receiver()), view.peer_state(node), is_needless_hop, rank(node))
        })
    }

    /// Whether this node leaves the key to the next proposer. The last one never does, so that a key keeps a
    /// proposer even if all its replicas have found their disks slow.
    pub fn steps_aside(&self, target: &Target, view: &View, now: Tick) -> bool {
        let is_slow = self.tracker.slow.is_recent(&view.config.me, now);
        // Before protocol 7, a vote does not show that its replica has room.
        let lacks_room = view.space.is_local_low && view.protocol.supports(Capability::SpaceReports);
        if !is_slow && !lacks_room {
            return false;
        }
        let rank = ranking(target);
        let own_rank = rank(&view.config.me);
        let mut successors =
            target.plan.current_replicas().filter(|node| rank(node) > own_rank && !view.is_dead(node));
        successors.any(|node| is_slow || view.space.prefers(node, now))
    }

    /// How long a running proposer may need for a request, going by its recent ones.
    pub fn patience_us(&self, node: &NodeId) -> u64 {
        self.latency.p95_us(node) * PATIENCE_LATENCIES
    }

    /// Checks on a proposer that has had a request since `sent`, and probes it if it is silent. Returns when
    /// to check again, or `None` if it has not answered its probe in time.
    pub fn check(&mut self, node: NodeId, sent: Tick, target: &Target, cx: &mut Cx<'_>) -> Option<Tick> {
        let now = cx.now.tick;
        let base_us = self.patience_us(&node).clamp(PROBE_PATIENCE_US_MIN, PROBE_PATIENCE_US_MAX);
        let peer = self.tracker.peer_mut(node);
        let probe_at = peer.answered_at.max(sent).plus_us(SILENCE_US_MAX);
        if now < probe_at {
            return Some(probe_at);
        }
        if target.plan.is_local(&node) && peer.measured_at.plus_ms(LOCAL_ROUND_TRIP_TTL_MS) <= now {
            peer.round_trip_us = 0;
        }
        let patience_us = base_us + peer.round_trip_us * PROBE_ROUND_TRIPS;
        // Two round trips remain for a probe through another replica.
        let late_us = base_us / 2 + peer.round_trip_us;
        let silent_at = peer.probed_at.plus_us(patience_us);
        let late_at = peer.probed_at.plus_us(late_us);
        // Calls share a probe, unless it had run out before the call was sent.
        if peer.is_probe_pending && silent_at > sent {
            if now < late_at {
                return Some(late_at);
            }
            self.detours.search(node, target, cx);
            return (now < silent_at).then_some(silent_at);
        }
        let op = send_probe(node, target, cx)?;
        peer.probed(op, now);
        Some(now.plus_us(late_us))
    }

    /// Probes the key's proposers that have a detour, so that no call has to find out when it ends.
    pub fn review_detours(&mut self, target: &Target, cx: &mut Cx<'_>) {
        for node in target.plan.current_replicas() {
            let has_detour = self.detours.via(node).is_some() && !cx.view.is_dead(node);
            if has_detour && self.detours.search(*node, target, cx) {
                send_probe(*node, target, cx);
            }
        }
    }

    /// Records a node's answer to operation `op`, which may have ended.
    pub fn answered(&mut self, node: NodeId, op: OpNumber, now: Tick) {
        let round_trip_us = self.tracker.peer(&node).round_trip_us;
        self.tracker.answered(node, op, round_trip_us - round_trip_us / ROUND_TRIP_DECAY_PARTS, now);
        self.detours.end(&node);
        if let Some(us) = self.overdue.answered(node, op, now) {
            self.sample(node, us);
        }
    }

    /// Records the latency of a forwarded request, which includes a round trip.
    pub fn sample(&mut self, node: NodeId, us: u64) {
        self.latency.sample(node, us);
        let peer = self.tracker.peer_mut(node);
        peer.round_trip_us = peer.round_trip_us.min(us);
    }

    /// Records that a call no longer waits for its request `op`, which was `sent` to this proposer.
    pub fn note_overdue(&mut self, node: NodeId, op: OpNumber, sent: Tick) {
        self.overdue.ask(node, op, sent);
    }

    pub fn retain_members(&mut self, view: &View) {
        self.latency.retain(|node| view.is_member(node));
        self.overdue.retain(|node| view.is_member(node));
        self.detours.retain(|node| view.is_member(node));
        // A removed node proposes until its replicas have been moved.
        self.tracker.retain(|node| view.is_member(node) || *node == view.config.me);
    }
}

/// The sort key of the key's proposers: the lowest is asked first.
fn ranking(target: &Target) -> impl Fn(&NodeId) -> (bool, (u64, NodeId)) {
    let rank = proposer_rank(&target.key);
    move |node| (target.plan.minority.contains(node), rank(node))
}

/// Probes the node's coordinator for the key. Returns the probe's number, unless the keyspace was dropped.
fn send_probe(node: NodeId, target: &Target, cx: &mut Cx<'_>) -> Option<OpNumber> {
    let probe = ExecuteRequest::probe(target.keyspace_name(cx.view)?, target.key.clone());
    let header = RequestHeader {
        op: cx.view.next_number(),
        attempt: Attempt::default(),
        epoch: target.epoch,
        deadline: cx.now.tick.plus_us(ROUND_TRIP_US_MAX),
    };
    cx.view.forward(node, header, Body::ForwardExecute(Box::new(probe)), cx.out);
    Some(header.op)
}
