//! Latency probes of replicas that reads currently avoid.
//!
//! A get occasionally asks one replica beyond its quorum, and does not wait for it. A slow replica that has
//! recovered is thus found again without delaying any request.

use crate::quorum::timers::OpNumber;
use alloc::collections::BTreeMap;
use anser_model::NodeId;
use anser_proto::Tick;

/// Shortest interval between probes. A probe needs its own packet and wakes a node, which under load costs as
/// much as several gets.
const INTERVAL_MS: u64 = 50;

/// The probes in flight.
#[derive(Debug, Default)]
pub(crate) struct PeerProbes {
    /// The operation and send time of each replica's probe.
    out: BTreeMap<NodeId, (OpNumber, Tick)>,
    pauses_until: Tick,
}

impl PeerProbes {
    pub fn may_ask(&self, now: Tick) -> bool {
        self.pauses_until <= now
    }

    /// Records a probe. If the previous one is unanswered, returns its age as a lower bound of the latency.
    pub fn ask(&mut self, node: NodeId, op: OpNumber, now: Tick) -> Option<u64> {
        self.pauses_until = now.plus_ms(INTERVAL_MS);
        self.out.insert(node, (op, now)).map(|(_, since)| now.since_us(since))
    }

    /// Returns the latency, if this answers the replica's latest probe.
    pub fn answered(&mut self, node: NodeId, op: OpNumber, now: Tick) -> Option<u64> {
        let (_, since) = self.out.get(&node).copied().filter(|(asked, _)| *asked == op)?;
        self.out.remove(&node);
        Some(now.since_us(since))
    }

    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.out.retain(|node, _| keep(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_answer_does_not_complete_the_newer_probe() {
        let mut probes = PeerProbes::default();
        let node = NodeId([1; 16]);
        assert_eq!(probes.ask(node, 1, Tick(10)), None);
        assert_eq!(probes.ask(node, 2, Tick(50)), Some(40), "the age of the unanswered probe");
        assert_eq!(probes.answered(node, 1, Tick(60)), None);
        assert_eq!(probes.answered(node, 2, Tick(80)), Some(30));
        assert_eq!(probes.answered(node, 2, Tick(90)), None, "a duplicate");
    }
}
