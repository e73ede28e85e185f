//! Bookkeeping of the failure detector: probes in flight, the probe order, and Lifeguard's local health.
//!
//! A node that receives nothing from any peer lengthens its timeouts, because the fault may be its own.

use crate::config::Probing;
use crate::context::ReplyTo;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::Random;
use anser_model::NodeId;
use anser_proto::{OpId, Tick};

/// The most probes in flight, including relayed ones.
pub(super) const PROBES_MAX: usize = 128;
/// The worst local health score. Timeouts are multiplied by (2 + score) / 2.
const HEALTH_SCORE_MAX: u64 = 4;
/// After a pause of this node, pending timeouts have at least this long to run.
const GRACE_MS: u64 = 250;
/// The minimum interval between grace periods, so that sustained overload only delays failure detection.
const GRACE_GAP_MS: u64 = 2000;

/// A probe in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub target: NodeId,
    /// The target's incarnation when the probe started.
    pub incarnation: u64,
    pub sent: Tick,
    pub stage: ProbeStage,
    /// The end of the current stage.
    pub deadline: Tick,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ProbeStage {
    Direct,
    /// Other peers have been asked to probe the target, in this number of rounds.
    Indirect(u64),
    /// This node probes on behalf of another.
    Relayed(ReplyTo),
}

#[derive(Debug, Default)]
pub(super) struct Detector {
    probes: BTreeMap<OpId, Probe>,
    /// 0 is healthy.
    health_score: u64,
    last_contact: Tick,
    grace_not_before: Tick,
}

impl Detector {
    /// Scales a timeout by the local health score.
    pub fn scaled_ms(&self, ms: u64) -> u64 {
        ms.saturating_mul(2 + self.health_score) / 2
    }

    pub fn worsen_health(&mut self) {
        self.health_score = (self.health_score + 1).min(HEALTH_SCORE_MAX);
    }

    pub fn improve_health(&mut self) {
        self.health_score = self.health_score.saturating_sub(1);
    }

    pub fn on_contact(&mut self, now: Tick) {
        self.last_contact = now;
    }

    pub fn had_contact_since(&self, since: Tick) -> bool {
        self.last_contact >= since
    }

    /// Registers a probe. Returns false if too many are in flight.
    pub fn track(&mut self, op: OpId, probe: Probe) -> bool {
        let has_capacity = self.probes.len() < PROBES_MAX;
        if has_capacity {
            self.probes.insert(op, probe);
        }
        has_capacity
    }

    /// Removes the probe that an acknowledgement from `target` completes, and returns its stage.
    pub fn complete(&mut self, op: OpId, target: &NodeId) -> Option<ProbeStage> {
        self.probes.get(&op).filter(|probe| probe.target == *target)?;
        self.probes.remove(&op).map(|probe| probe.stage)
    }

    pub fn take_expired(&mut self, now: Tick) -> Vec<(OpId, Probe)> {
        self.probes.extract_if(.., |_, probe| probe.deadline <= now).collect()
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.probes.values().map(|probe| probe.deadline).min()
    }

    /// Extends all probes after a pause, and returns the end of the grace period. Returns `None` if the last
    /// grace period is too recent.
    pub fn grant_grace(&mut self, now: Tick, probing: &Probing) -> Option<Tick> {
        if now < self.grace_not_before {
            return None;
        }
        self.grace_not_before = now.plus_ms(GRACE_GAP_MS);
        let deadline = now.plus_ms(GRACE_MS.max(probing.direct_timeout_ms));
        for probe in self.probes.values_mut() {
            probe.deadline = probe.deadline.max(deadline);
        }
        Some(deadline)
    }
}

/// The peers that remain in a round of probes, which visits each candidate once, in random order.
#[derive(Debug, Default)]
pub(super) struct ProbeRound {
    remaining: Vec<NodeId>,
}

impl ProbeRound {
    /// The next peer that is still a candidate. Starts a new round when none is left.
    pub fn next(
        &mut self,
        random: &mut Random,
        peers: impl Iterator<Item = NodeId>,
        is_candidate: impl Fn(&NodeId) -> bool,
    ) -> Option<NodeId> {
        while let Some(node) = self.remaining.pop() {
            if is_candidate(&node) {
                return Some(node);
            }
        }
        self.remaining = peers.filter(is_candidate).collect();
        random.shuffle(&mut self.remaining);
        self.remaining.pop()
    }

    /// Adds a peer that has joined or returned, at a random position. The next round may be minutes away, on
    /// all members alike if they started together, and until then its failure would go unnoticed.
    pub fn add(&mut self, random: &mut Random, node: NodeId) {
        if !self.remaining.is_empty() && !self.remaining.contains(&node) {
            let at = random.below(self.remaining.len() as u64 + 1);
            self.remaining.insert(at as usize, node);
        }
    }
}
