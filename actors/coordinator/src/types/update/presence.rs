//! Chooses the node that executes an update, and decides when to probe it.
//!
//! An update cannot be sent twice, so a crashed executor must be noticed before it is sent, and long before
//! gossip suspects the node. [`needs_probe`] has the rule. Safety never depends on the choice.

use super::request::RoutedUpdate;
use super::slow_notice;
use crate::quorum::operation::Cx;
use crate::quorum::route::FallbackNode;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader, View};
use crate::types::tracker::{PeerTracker, ROUND_TRIP_US_MAX};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use anser_machine::{Count, UpdateCount};
use anser_model::NodeId;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::types::update::{PROBE_PATIENCE, executor_rank, needs_probe, stays_local};
use anser_proto::{Body, Tick};
use core::time::Duration;

/// Shortest interval between the probes of an avoided node.
const REPROBE_MS: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct Presence {
    pub tracker: PeerTracker,
    /// The number of unanswered updates, by ring member.
    forwards: BTreeMap<NodeId, usize>,
}

impl Presence {
    /// The best eligible node: a live replica, or else a fallback node. Slow replicas follow the other
    /// replicas, and avoided nodes come last.
    pub fn choose(
        &self,
        update: &RoutedUpdate,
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
                    self.tracker.is_avoided(node, now),
                    *is_fallback,
                    view.peer_state(node),
                    self.tracker.slow.contains(node, now),
                    rank,
                )
            })
            .map(|(_, node)| *node)
    }

    /// Whether the node must answer a probe before it gets an update.
    pub fn needs_probe(&self, node: &NodeId, now: Tick) -> bool {
        let silence = Duration::from_micros(now.since_us(self.tracker.peer(node).answered_at));
        needs_probe(self.forwards.get(node).copied().unwrap_or(0), silence)
    }

    /// Sends a probe as operation `op`. Returns the time at which the node counts as silent.
    ///
    /// With `read_by`, the probe asks for a [prefetch](super::prefetch) that has this deadline.
    pub fn probe(
        &mut self,
        node: NodeId,
        op: OpNumber,
        update: &RoutedUpdate,
        read_by: Option<Tick>,
        cx: &mut Cx<'_>,
    ) -> Tick {
        let now = cx.now.tick;
        let peer = self.tracker.peer_mut(node);
        peer.forget_expired_probe(now);
        peer.probed(op, now);
        let epoch = cx.view.ring_version();
        let deadline = read_by.unwrap_or(now.plus_us(ROUND_TRIP_US_MAX));
        let header = RequestHeader { op, attempt: Attempt::PRESENCE, epoch, deadline };
        let mut probe = ExecuteRequest::probe(update.keyspace.clone(), update.key.clone());
        if read_by.is_some() {
            probe.read_level = Some(update.class.read);
        }
        cx.view.forward(node, header, Body::ForwardExecute(Box::new(probe)), cx.out);
        cx.out.count(Count::Update(UpdateCount::Probe));
        now.plus_us(self.patience_us(&node))
    }

    /// The time within which a running node answers a request that needs no sync.
    pub fn patience_us(&self, node: &NodeId) -> u64 {
        let round_trip_us = self.tracker.peer(node).round_trip_us;
        u64::try_from(PROBE_PATIENCE.as_micros()).unwrap_or(u64::MAX).saturating_add(round_trip_us)
    }

    /// The time at which a node that was asked at `asked_at` counts as silent, unless it answers any request.
    pub fn silent_at(&self, node: &NodeId, asked_at: Tick) -> Tick {
        let since = self.tracker.peer(node).answered_at.max(asked_at);
        since.plus_us(self.patience_us(node))
    }

    /// Probes the key's avoided replicas, so that no update has to wait to find out when they are back.
    pub fn reprobe(&mut self, update: &RoutedUpdate, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        for node in update.write.current_replicas() {
            let is_due = || self.tracker.peer(node).probed_at.plus_ms(REPROBE_MS) <= now;
            if self.tracker.is_avoided(node, now) && is_due() && !cx.view.is_dead(node) {
                self.tracker.avoid(*node, now);
                self.probe(*node, cx.view.next_number(), update, None, cx);
            }
        }
    }

    /// Records a node's answer to operation `op`, which may have ended.
    pub fn answered(&mut self, node: NodeId, op: OpNumber, now: Tick) {
        self.tracker.answered(node, op, 0, now);
    }

    /// Records that a node's executor has timed out or lagged.
    pub fn note_slow(&mut self, node: NodeId, cx: &mut Cx<'_>) {
        if node == cx.view.config.me && !self.tracker.slow.is_recent(&node, cx.now.tick) {
            slow_notice::send(cx);
        }
        self.tracker.slow.insert(node, cx.now.tick);
    }

    pub fn begin_forward(&mut self, node: NodeId) {
        *self.forwards.entry(node).or_default() += 1;
    }

    pub fn end_forward(&mut self, node: &NodeId) {
        if let Some(forwards) = self.forwards.get_mut(node) {
            *forwards = forwards.saturating_sub(1);
        }
    }

    pub fn retain_members(&mut self, view: &View) {
        self.tracker.retain(|node| view.is_member(node));
        self.forwards.retain(|node, _| view.is_member(node));
    }
}
