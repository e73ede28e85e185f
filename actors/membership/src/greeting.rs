//! Greetings: this node says that it is here, and asks what others remember of its folder. Some peers at a time.

use crate::membership::Membership;
use alloc::vec::Vec;
use anser_machine::{Fact, Outbox};
use anser_model::NodeId;
use anser_proto::Tick;

/// How many peers are greeted at a time, at a start or a return.
const GREETING_BURST: usize = 32;
/// Between two such bursts.
const GREETING_GAP_MS: u64 = 50;

impl Membership {
    /// Says to every peer that this node is here, some at a time.
    pub(crate) fn greet_all(&mut self, now: Tick) {
        self.timers.greetings = self.peers.iter().map(|(node, _)| *node).collect();
        self.timers.greet = Some(now);
    }

    /// Greets the next ones.
    pub(crate) fn greet_some(&mut self, now: Tick, out: &mut Outbox) {
        let keep = self.timers.greetings.len().saturating_sub(GREETING_BURST);
        for node in self.timers.greetings.split_off(keep) {
            self.send_rumours(now, node, out);
        }
        self.timers.greet = (keep > 0).then(|| now.plus_ms(GREETING_GAP_MS));
    }

    /// Asks those who did not say yet what they remember of this node's folder.
    pub(crate) fn ask_for_directory(&mut self, now: Tick, out: &mut Outbox) {
        let unheard: Vec<NodeId> =
            self.peers.iter().map(|(node, _)| *node).filter(|node| self.own.is_unheard(node)).collect();
        for node in unheard.into_iter().take(GREETING_BURST) {
            self.send_rumours(now, node, out);
        }
    }

    /// Judges this node's own folder by what is known now.
    pub(crate) fn judge_directory(&mut self, now: Tick, out: &mut Outbox) {
        if self.own.is_undecided() && !self.ring.cell.removed {
            let others = self.others();
            if let Some(trust) = self.own.judge(now, others.as_deref()) {
                out.publish(Fact::DirectoryJudged(trust));
            }
        }
    }
}
