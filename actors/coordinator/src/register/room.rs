//! The nodes whose disk space is low, as their votes report it.
//!
//! Invariant (I-321): a proposer applies a request that adds data only while it knows of no shortage that
//! would keep a quorum from accepting it. Every later proposal includes that data, so its refusal would stop
//! the key's reads and removals too.

use super::answer::Answer;
use super::target::Target;
use crate::view::View;
use alloc::collections::BTreeMap;
use anser_model::NodeId;
use anser_proto::register::RegisterReply;
use anser_proto::{Refusal, Tick};

/// A report refuses requests without a round for this long. The next round then renews or ends it.
const FRESH_MS: u64 = 1_000;
/// A node without room leaves its keys to another for this long after that has voted with room. It then
/// proposes again, since it would otherwise never learn that the other has become unable to.
const SUCCESSOR_MS: u64 = 5_000;

/// Each map has at most one entry per ring member.
#[derive(Debug, Default)]
pub(crate) struct SpaceReports {
    /// Whether this node's own space is low.
    pub is_local_low: bool,
    /// When each other node last reported low space, unless it has voted with room since.
    low: BTreeMap<NodeId, Tick>,
    /// When each other node last voted with room, while this node had none.
    with_room: BTreeMap<NodeId, Tick>,
}

impl SpaceReports {
    /// Records the report in another node's answer, and returns the answer without it.
    pub(super) fn note(&mut self, node: NodeId, answer: Answer, now: Tick) -> Answer {
        match answer {
            Answer::Register(RegisterReply::VotedWithoutRoom { promised, newer }) => {
                self.note_low(node, now);
                return Answer::Register(RegisterReply::Voted { promised, newer });
            }
            Answer::Refused(Refusal::DiskFull) => self.note_low(node, now),
            Answer::Register(RegisterReply::Voted { .. }) => {
                self.low.remove(&node);
                if self.is_local_low {
                    self.with_room.insert(node, now);
                }
            }
            _ => {}
        }
        answer
    }

    fn note_low(&mut self, node: NodeId, now: Tick) {
        self.low.insert(node, now);
        self.with_room.remove(&node);
    }

    /// Whether this node lacks room, and `node` has just shown that it can propose instead.
    pub(super) fn prefers(&self, node: &NodeId, now: Tick) -> bool {
        self.is_local_low && self.with_room.get(node).is_some_and(|at| now < at.plus_ms(SUCCESSOR_MS))
    }

    pub fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.low.retain(|node, _| is_member(node));
        self.with_room.retain(|node, _| is_member(node));
    }
}

impl Target {
    /// Whether the live replicas with room are no majority.
    pub fn lacks_room(&self, view: &View) -> bool {
        self.lacks_room_by(view, |_| true)
    }

    /// Like [`Target::lacks_room`], going only by reports that need no round to confirm them.
    pub fn surely_lacks_room(&self, view: &View, now: Tick) -> bool {
        self.lacks_room_by(view, |reported_at| now < reported_at.plus_ms(FRESH_MS))
    }

    fn lacks_room_by(&self, view: &View, counts: impl Fn(Tick) -> bool) -> bool {
        let SpaceReports { is_local_low, low, .. } = &view.space;
        if !is_local_low && low.is_empty() {
            return false;
        }
        let is_low = |node: &NodeId| match *node == view.config.me {
            true => *is_local_low,
            false => low.get(node).copied().is_some_and(&counts),
        };
        let is_low_and_live = |node: &NodeId| is_low(node) && !view.is_dead(node);
        // If deaths alone are the cause, the key is unavailable instead.
        self.plan.replicas.iter().any(|replica| is_low_and_live(&replica.node))
            && !self.is_majority(|node| !is_low(node) && !view.is_dead(node))
    }
}
