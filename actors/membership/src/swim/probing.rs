//! Direct and indirect probes, and the suspicion that follows when both fail.
//!
//! 1. This node sends the target a `Probe`, and awaits its `ProbeAck`.
//! 2. After a timeout, it asks some live peers to probe the target as *relays* (`IndirectProbe`), so that one
//!    bad link is not taken for a failure. It also repeats its own probe.
//! 3. An acknowledgement on any path ends the probe. After the last round without one, the target is suspect.
//!
//! Every message also carries rumours. A *ping* is a probe that is sent only for them. The `mark` in a
//! message serves the detection of stale data directories, and not that of failures.
//!
//! Invariant: every peer is probed indefinitely. Dead peers are probed at a lower rate.

use super::detector::{Probe, ProbeStage};
use super::{Swim, is_dead};
use crate::context::{Context, ReplyTo};
use anser_model::NodeId;
use anser_proto::OpId;
use anser_proto::quorum::gossip::{Gossip, PeerState, RememberedMark, Rumour};

/// The number of peers that are asked to probe a silent target.
const INDIRECT_PROBES: usize = 3;
/// The rounds of indirect probes, which share their timeout. Every member gossips about every suspicion, so
/// false ones must be rare: at 10 % packet loss, one probe in 700 fails with one round, and one in ten
/// million with three. More relays in one round would cost traffic even when the first one succeeds.
const INDIRECT_ROUNDS: u64 = 3;
/// Each round probes one in this many dead peers.
const DEAD_PEERS_PER_PROBE: usize = 16;

impl Swim {
    /// Notes that a message from some peer has arrived, so this node is not isolated.
    pub fn on_contact(&mut self, cx: &Context) {
        self.detector.on_contact(cx.now);
    }

    /// Acknowledges a probe. `heard` is this node's record of the sender's data directory.
    pub fn on_probe(
        &mut self,
        cx: &mut Context,
        from: ReplyTo,
        rumours: &[Rumour],
        remembered: RememberedMark,
    ) {
        self.merge_rumours(cx, from.node(), rumours);
        let rumours = self.piggyback(cx, &from.node());
        cx.reply(from, Gossip::ProbeAck { rumours, mark: cx.mark, remembered });
    }

    /// Probes `target` on behalf of the sender.
    pub fn on_probe_request(&mut self, cx: &mut Context, from: ReplyTo, target: NodeId, rumours: &[Rumour]) {
        self.merge_rumours(cx, from.node(), rumours);
        self.start_probe(cx, target, ProbeStage::Relayed(from), cx.local.config.probing.direct_timeout_ms);
    }

    /// Completes a probe of `target`, whose acknowledgement has arrived directly or through a relay.
    pub fn on_ack(&mut self, cx: &mut Context, from: ReplyTo, target: NodeId, rumours: &[Rumour]) {
        self.merge_rumours(cx, from.node(), rumours);
        // The reply to a probe from before a restart of this actor must not complete a new one.
        if !cx.is_current(from.op) {
            return;
        }
        match self.detector.complete(from.op, &target) {
            Some(ProbeStage::Direct | ProbeStage::Indirect(_)) => self.detector.improve_health(),
            Some(ProbeStage::Relayed(origin)) => {
                let rumours = self.piggyback(cx, &origin.node());
                cx.reply(origin, Gossip::IndirectProbeAck { target, rumours });
            }
            None => {}
        }
    }

    /// Sends rumours to a peer, in a probe that has no timeout.
    pub fn ping(&mut self, cx: &mut Context, node: NodeId) {
        let op = cx.next_op();
        self.send_probe(cx, node, op);
    }

    pub(super) fn probe_next(&mut self, cx: &mut Context) {
        let is_up = |node: &NodeId| self.peers.is_up(node);
        if let Some(target) = self.round.next(&mut cx.local.random, self.peers.nodes(), is_up) {
            let timeout_ms = self.detector.scaled_ms(cx.local.config.probing.direct_timeout_ms);
            self.start_probe(cx, target, ProbeStage::Direct, timeout_ms);
        }
    }

    pub(super) fn probe_dead(&mut self, cx: &mut Context) {
        let probes = self.peers.dead().len().div_ceil(DEAD_PEERS_PER_PROBE);
        for _ in 0..probes {
            let is_dead = |node: &NodeId| self.peers.get(node).is_some_and(|peer| is_dead(peer.state));
            if let Some(node) = self.dead_round.next(&mut cx.local.random, self.peers.dead(), is_dead) {
                self.ping(cx, node);
            }
        }
    }

    pub(super) fn expire_probes(&mut self, cx: &mut Context) {
        for (op, probe) in self.detector.take_expired(cx.now) {
            match probe.stage {
                ProbeStage::Direct => self.probe_indirectly(cx, op, probe, 1),
                ProbeStage::Indirect(INDIRECT_ROUNDS..) => self.suspect(cx, &probe),
                ProbeStage::Indirect(round) => self.probe_indirectly(cx, op, probe, round + 1),
                // The node that asked for this probe has its own timeout.
                ProbeStage::Relayed(_) => {}
            }
        }
    }

    fn start_probe(&mut self, cx: &mut Context, target: NodeId, stage: ProbeStage, timeout_ms: u64) {
        let Some(incarnation) = self.peers.get(&target).map(|peer| peer.incarnation) else { return };
        let op = cx.next_op();
        let deadline = cx.now.plus_ms(timeout_ms);
        if self.detector.track(op, Probe { target, incarnation, sent: cx.now, stage, deadline }) {
            self.send_probe(cx, target, op);
        }
    }

    /// Asks other peers to probe a silent target, and repeats the direct probe.
    fn probe_indirectly(&mut self, cx: &mut Context, op: OpId, probe: Probe, round: u64) {
        let target = probe.target;
        let timeout_ms = self.detector.scaled_ms(cx.local.config.probing.indirect_timeout_ms);
        let deadline = cx.now.plus_ms(timeout_ms.div_ceil(INDIRECT_ROUNDS));
        if !self.detector.track(op, Probe { stage: ProbeStage::Indirect(round), deadline, ..probe }) {
            return;
        }
        let can_relay = |node: &NodeId| *node != target && self.peers.is_alive(node);
        for relay in self.peers.sample(&mut cx.local.random, INDIRECT_PROBES, can_relay) {
            let rumours = self.piggyback(cx, &relay);
            cx.send_op(relay, op, Gossip::IndirectProbe { target, rumours });
        }
        self.send_probe(cx, target, op);
    }

    /// Suspects the target of a failed probe, unless its state or incarnation has changed meanwhile.
    fn suspect(&mut self, cx: &mut Context, probe: &Probe) {
        // No peer at all was heard during the probe, so the fault may be this node's.
        if self.peers.count_alive() > 1 && !self.detector.had_contact_since(probe.sent) {
            self.detector.worsen_health();
        }
        let probed = (probe.incarnation, PeerState::Alive);
        if self.peers.get(&probe.target).is_some_and(|peer| peer.status() == probed) {
            let deadline = self.suspicion_deadline(cx, probe.incarnation);
            self.peers.set_state(probe.target, PeerState::Suspect, deadline);
            self.rumours.add(probe.target);
            // The suspect must learn of the suspicion. Push-pull uses a stream, which retransmits.
            self.push_pull(cx, probe.target);
        }
    }

    fn send_probe(&mut self, cx: &mut Context, node: NodeId, op: OpId) {
        let rumours = self.piggyback(cx, &node);
        cx.send_op(node, op, Gossip::Probe { rumours, mark: cx.mark });
    }
}
