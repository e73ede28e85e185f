//! Decides from the voters' reports whether a key's replicas have room for more data.
//!
//! Invariant (I-321): a proposer applies a request that adds data only while it knows of no shortage that
//! would keep a quorum from accepting it. A refused proposal delays the key's reads and removals too,
//! until it is superseded.

use super::answer::Answer;
use super::target::Target;
use crate::quorum::view::View;
use crate::space::{LowSpace, SpaceReports};
use anser_model::NodeId;
use anser_model::state::register::Request;
use anser_proto::client::Failure;
use anser_proto::consensus::register::RegisterReply;
use anser_proto::{Refusal, Tick};

/// A report refuses requests without a round for this long. The next round then renews or ends it.
const FRESH_MS: u64 = 1_000;

/// Records the report in another node's answer, and returns the answer without it.
pub(super) fn take_report(space: &mut SpaceReports, node: NodeId, answer: Answer, now: Tick) -> Answer {
    match answer {
        Answer::Register(RegisterReply::VotedWithoutRoom { promised, newer, movable_bytes }) => {
            space.note_low(node, movable_bytes, now);
            return Answer::Register(RegisterReply::Voted { promised, newer });
        }
        Answer::Refused(Refusal::DiskFull) => space.note_low(node, 0, now),
        Answer::Register(RegisterReply::Voted { .. }) => space.note_room(node, now),
        _ => {}
    }
    answer
}

impl Target {
    /// Whether the live replicas with room are no majority.
    pub fn lacks_room(&self, view: &View) -> bool {
        self.lacks_room_by(view, view.space.is_local_low, |_| true)
    }

    /// Like [`Target::lacks_room`], going only by reports that need no round to confirm them.
    pub fn surely_lacks_room(&self, view: &View, now: Tick) -> bool {
        self.lacks_room_by(view, view.space.is_local_low, |low| now < low.reported_at.plus_ms(FRESH_MS))
    }

    /// Whether the live replicas that would store a move are no majority. The local replica counts as one of
    /// them, since it checks its own space.
    pub fn lacks_room_to_move(&self, view: &View, request: &Request) -> bool {
        self.lacks_room_by(view, false, |low| low.movable_bytes < request.payload_bytes() as u64)
    }

    /// The refusal of additions, if the keyspace is full on its replicas.
    pub fn full_keyspace(&self, view: &View) -> Option<Failure> {
        view.full_keyspace(self.keyspace, &self.plan)
    }

    fn lacks_room_by(&self, view: &View, is_local_low: bool, counts: impl Fn(LowSpace) -> bool) -> bool {
        let low = &view.space.low;
        if !is_local_low && low.is_empty() {
            return false;
        }
        let is_low = |node: &NodeId| match *node == view.config.me {
            true => is_local_low,
            false => low.get(node).copied().is_some_and(&counts),
        };
        let is_low_and_live = |node: &NodeId| is_low(node) && !view.is_dead(node);
        // If deaths alone are the cause, the key is unavailable instead.
        self.plan.replicas.iter().any(|replica| is_low_and_live(&replica.node))
            && !self.is_majority(|node| !is_low(node) && !view.is_dead(node))
    }
}
