//! Chooses the node that executes an update, and tracks whether the other nodes answer.
//!
//! An update cannot be sent twice, so a crashed executor must be noticed before it is sent, and long before
//! gossip suspects the node. [`needs_probe`] has the rule. Safety never depends on the choice.

use super::request::Update;
use super::slow::SlowNodes;
use crate::operation::Cx;
use crate::route::FallbackNode;
use crate::timers::OpNumber;
use crate::view::{Attempt, RequestHeader, View};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use anser_machine::{Count, UpdateCount};
use anser_model::NodeId;
use anser_proto::register::ExecuteRequest;
use anser_proto::update::{PROBE_PATIENCE, executor_rank, needs_probe, stays_local};
use anser_proto::{Address, Body, Role, Tick};
use core::time::Duration;

/// How long a node is avoided after its last unanswered probe. Also the longest round trip that is measured.
const AVOID_MS: u64 = 1_000;
/// Shortest interval between the probes of an avoided node.
const REPROBE_MS: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct Presence {
    /// At most one entry per ring member.
    peers: BTreeMap<NodeId, Peer>,
    pub slow: SlowNodes,
}

#[derive(Debug, Default)]
struct Peer {
    answered_at: Tick,
    /// The number of unanswered updates.
    forwards: usize,
    probed_at: Tick,
    /// The oldest recent probe that is unanswered, and when it was sent.
    timed_probe: Option<(OpNumber, Tick)>,
    round_trip_us: u64,
    avoided_until: Tick,
}

impl Presence {
    /// The best eligible node: a live replica, or else a fallback node. Slow replicas follow the other
    /// replicas, and avoided nodes come last.
    pub fn choose(
        &self,
        update: &Update,
        view: &View,
        now: Tick,
        is_eligible: impl Fn(&NodeId) -> bool,
    ) -> Option<NodeId> {
        let plan = &update.write;
        let rank = executor_rank(&update.key);
        let is_anywhere = !stays_local(update.class.read, update.class.write);
        let replicas = plan.current_replicas().filter(|node| is_anywhere || plan.is_local(node));
        let is_usable = |fallback: &&FallbackNode| {
            update.allows_fallbacks()
                && (is_anywhere || fallback.replicas.iter().any(|near| plan.is_local(near)))
        };
        let fallbacks = plan.fallbacks.iter().filter(is_usable).map(|fallback| (true, &fallback.node));
        let nodes = replicas.map(|node| (false, node)).chain(fallbacks);
        nodes
            .filter(|(_, node)| is_eligible(node) && !view.is_dead(node))
            .min_by_key(|(is_fallback, node)| {
                // Fallback nodes keep their order, in which reads and writes use them too.
                let rank = (!is_fallback).then(|| rank(node));
                (
                    self.is_avoided(node, now),
                    *is_fallback,
                    view.peer_state(node),
                    self.slow.contains(node, now),
                    rank,
                )
            })
            .map(|(_, node)| *node)
    }

    /// Whether the node must answer a probe before it gets an update.
    pub fn needs_probe(&self, node: &NodeId, now: Tick) -> bool {
        let silence = |peer: &Peer| Duration::from_micros(now.since_us(peer.answered_at));
        self.peers.get(node).is_none_or(|peer| needs_probe(peer.forwards, silence(peer)))
    }

    /// Sends a probe as operation `op`. Returns the time at which the node counts as silent.
    pub fn probe(&mut self, node: NodeId, op: OpNumber, update: &Update, cx: &mut Cx<'_>) -> Tick {
        let now = cx.now.tick;
        let peer = self.peers.entry(node).or_default();
        peer.probed_at = now;
        peer.timed_probe =
            peer.timed_probe.filter(|(_, sent)| now < sent.plus_ms(AVOID_MS)).or(Some((op, now)));
        let epoch = cx.view.ring_version();
        let deadline = now.plus_ms(AVOID_MS);
        let header = RequestHeader { op, attempt: Attempt::PRESENCE, epoch, deadline };
        let probe = ExecuteRequest::probe(update.keyspace.clone(), update.key.clone());
        let to = Address { node, role: Role::Coordinator, slot: 0 };
        cx.out.send(cx.view.envelope(to, header, Body::ForwardExecute(Box::new(probe))));
        cx.out.count(Count::Update(UpdateCount::Probe));
        now.plus_us(self.patience_us(&node))
    }

    /// The time within which a running node answers a request that needs no sync.
    pub fn patience_us(&self, node: &NodeId) -> u64 {
        let round_trip_us = self.peers.get(node).map_or(0, |peer| peer.round_trip_us);
        u64::try_from(PROBE_PATIENCE.as_micros()).unwrap_or(u64::MAX).saturating_add(round_trip_us)
    }

    /// The time at which a node that was asked at `asked_at` counts as silent, unless it answers any request.
    pub fn silent_at(&self, node: &NodeId, asked_at: Tick) -> Tick {
        let since = self.peers.get(node).map_or(asked_at, |peer| peer.answered_at.max(asked_at));
        since.plus_us(self.patience_us(node))
    }

    /// Probes the key's avoided replicas, so that no update has to wait to find out when they are back.
    pub fn reprobe(&mut self, update: &Update, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        for node in update.write.current_replicas() {
            let is_due = |peer: &Peer| now < peer.avoided_until && peer.probed_at.plus_ms(REPROBE_MS) <= now;
            if self.peers.get(node).is_some_and(is_due) && !cx.view.is_dead(node) {
                self.avoid(*node, now);
                self.probe(*node, cx.view.next_number(), update, cx);
            }
        }
    }

    /// Records a node's answer to operation `op`, which may have ended.
    pub fn answered(&mut self, node: NodeId, op: OpNumber, now: Tick) {
        let peer = self.peers.entry(node).or_default();
        peer.answered_at = now;
        peer.avoided_until = Tick::default();
        // The answer to a later request shows that the timed probe was lost.
        if let Some((timed, sent)) = peer.timed_probe.take_if(|(timed, _)| *timed <= op)
            && timed == op
        {
            peer.round_trip_us = now.since_us(sent).min(AVOID_MS * 1000);
        }
    }

    pub fn avoid(&mut self, node: NodeId, now: Tick) {
        self.peers.entry(node).or_default().avoided_until = now.plus_ms(AVOID_MS);
    }

    pub fn begin_forward(&mut self, node: NodeId) {
        self.peers.entry(node).or_default().forwards += 1;
    }

    pub fn end_forward(&mut self, node: &NodeId) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.forwards = peer.forwards.saturating_sub(1);
        }
    }

    pub fn retain_members(&mut self, view: &View) {
        let is_member =
            |node: &NodeId| view.ring.as_ref().is_some_and(|ring| ring.record().entry(node).is_some());
        self.peers.retain(|node, _| is_member(node));
        self.slow.retain(is_member);
    }

    fn is_avoided(&self, node: &NodeId, now: Tick) -> bool {
        self.peers.get(node).is_some_and(|peer| now < peer.avoided_until)
    }
}
