//! How fast replicas are that gets don't ask just now. One of them is asked beside a quorum now and then, and nobody waits for it: a slow
//! one that has become fast is found again, and costs nobody time until then.

use crate::timers::OpNumber;
use alloc::collections::BTreeMap;
use anser_model::NodeId;
use anser_proto::Tick;

/// Least time between two questions. Each travels alone and wakes a node, which under load costs as much as several gets.
const PAUSE_MS: u64 = 50;

/// The questions that are out.
#[derive(Debug, Default)]
pub(crate) struct Paces {
    /// To each replica: of which operation, and since when.
    out: BTreeMap<NodeId, (OpNumber, Tick)>,
    pauses_until: Tick,
}

impl Paces {
    /// Whether the last question is long enough ago for another.
    pub fn may_ask(&self, now: Tick) -> bool {
        self.pauses_until <= now
    }

    /// One is asked. For how long its last question was out, if that is not answered yet: it takes so long at least.
    pub fn ask(&mut self, node: NodeId, op: OpNumber, now: Tick) -> Option<u64> {
        self.pauses_until = now.plus_ms(PAUSE_MS);
        self.out.insert(node, (op, now)).map(|(_, since)| now.since_us(since))
    }

    /// How long its answer took, if it is the one that is waited for.
    pub fn answered(&mut self, node: NodeId, op: OpNumber, now: Tick) -> Option<u64> {
        let (_, since) = self.out.get(&node).copied().filter(|(asked, _)| *asked == op)?;
        self.out.remove(&node);
        Some(now.since_us(since))
    }

    /// Forgets all nodes but these.
    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.out.retain(|node, _| keep(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_answer_leaves_the_newer_question_out() {
        let (mut paces, node) = (Paces::default(), NodeId([1; 16]));
        assert_eq!(paces.ask(node, 1, Tick(10)), None);
        assert_eq!(paces.ask(node, 2, Tick(50)), Some(40), "it takes so long at least");
        assert_eq!(paces.answered(node, 1, Tick(60)), None);
        assert_eq!(paces.answered(node, 2, Tick(80)), Some(30));
        assert_eq!(paces.answered(node, 2, Tick(90)), None, "a double");
    }
}
