//! Probes and their verdicts.
//!
//! Keeps: every peer is probed for ever, the dead ones slowly, whatever is believed of it.

use crate::detector::{Probe, Stage};
use crate::membership::Membership;
use alloc::vec::Vec;
use anser_machine::Outbox;
use anser_model::NodeId;
use anser_proto::gossip::{Gossip, PeerState};
use anser_proto::{Address, OpId, Role, Tick};

/// How many others are asked to probe a peer that did not answer.
const INDIRECT_PROBES: usize = 3;
/// One more dead peer is probed at a time for each so many.
const DEAD_PER_PROBE: usize = 16;

impl Membership {
    /// Probes the next of those that seem up.
    pub(crate) fn probe_next(&mut self, now: Tick, out: &mut Outbox) {
        let up = self.nodes(|state| state != PeerState::Dead);
        let Some(target) = self.detector.next_target(&mut self.random, up) else { return };
        let Some(incarnation) = self.peers.get(&target).map(|peer| peer.incarnation) else { return };
        let op = self.next_op();
        let until = now.plus_ms(self.detector.stretched_ms(self.config.probing.direct_timeout_ms));
        let probe = Probe { target, incarnation, sent: now, stage: Stage::Direct, until };
        if self.detector.begin(op.seq, probe) {
            self.probe(now, target, op, out);
        }
    }

    /// The peer did not answer in time: others are asked to try, and it gets a second chance itself.
    pub(crate) fn ask_others(&mut self, now: Tick, seq: u64, probe: Probe, out: &mut Outbox) {
        let target = probe.target;
        let until = now.plus_ms(self.detector.stretched_ms(self.config.probing.indirect_timeout_ms));
        let probe = Probe { stage: Stage::Indirect, until, ..probe };
        if !self.detector.begin(seq, probe) {
            return;
        }
        let op = OpId { generation: self.config.generation, seq };
        for node in self.draw(INDIRECT_PROBES, |state| state == PeerState::Alive, Some(target)) {
            let rumours = self.rumours_for(&node);
            let to = Address { node, role: Role::Membership, slot: 0 };
            self.reply(now, to, op, Gossip::ProbeFor { target, rumours }, out);
        }
        self.probe(now, target, op, out);
    }

    /// Nobody reached the peer: it is suspected, unless it was already, or spoke up meanwhile.
    pub(crate) fn judge_probe(&mut self, now: Tick, probe: &Probe, out: &mut Outbox) {
        let others = self.nodes(|state| state == PeerState::Alive).len();
        if others > 1 && !self.detector.heard_since(probe.sent) {
            self.detector.worsen();
        }
        let asked_about = (probe.incarnation, PeerState::Alive);
        if self.peers.get(&probe.target).is_some_and(|peer| peer.belief() == asked_about) {
            let until = self.suspect_until(now, probe.incarnation);
            self.peers.condemn(probe.target, PeerState::Suspect, until);
            self.spread.add(probe.target);
            // By the lane, which repeats what is lost: a suspect must hear of it.
            self.exchange(now, probe.target, out);
        }
    }

    /// Probes some of those that seem dead.
    pub(crate) fn probe_dead(&mut self, now: Tick, out: &mut Outbox) {
        let dead = self.nodes(|state| state == PeerState::Dead);
        for _ in 0..dead.len().div_ceil(DEAD_PER_PROBE) {
            if let Some(node) = self.detector.next_dead(&mut self.random, dead.clone()) {
                self.send_rumours(now, node, out);
            }
        }
    }

    /// The peers that seem so, sorted.
    fn nodes(&self, seems: impl Fn(PeerState) -> bool) -> Vec<NodeId> {
        self.peers.iter().filter(|(_, peer)| seems(peer.state)).map(|(node, _)| *node).collect()
    }

    /// Draws some of the peers that seem so.
    pub(crate) fn draw(
        &mut self,
        count: usize,
        seems: impl Fn(PeerState) -> bool,
        but: Option<NodeId>,
    ) -> Vec<NodeId> {
        let mut nodes = self.nodes(seems);
        nodes.retain(|node| Some(*node) != but);
        self.random.shuffle(&mut nodes);
        nodes.truncate(count);
        nodes
    }
}
