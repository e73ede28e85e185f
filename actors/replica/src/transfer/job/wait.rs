//! Tells operators what the job of a hole waits for. No decision depends on it.
//!
//! Deliberately absent: a verdict for each key. Like the list of `accept-loss`, this counts a source as
//! damaged if it lacks any of the keys.

use super::TransferJob;
use crate::shard::assignment::ShardAssignment;
use crate::transfer::session::Failure;
use crate::transfer::sources::Sources;
use anser_model::NodeId;
use anser_proto::damage::{HoleState, HoleWait};
use anser_proto::replicate::KeySpan;
use anser_proto::{Refusal, Tick};

impl TransferJob {
    /// `None` unless a source is stalled, or the loss was accepted.
    pub fn hole_wait(
        &self,
        now: Tick,
        ring: &ShardAssignment,
        me: NodeId,
        keys: &KeySpan,
    ) -> Option<HoleWait> {
        let mut wait = HoleWait::default();
        for source in self.stalled_sources(now) {
            wait.state = HoleState::WaitsForNodes;
            let failure = self.history.get(&source).and_then(|past| past.last_failure);
            let has_lost_keys = matches!(failure, Some(Failure::SourceHole | Failure::Source(Refusal::Lost)));
            if has_lost_keys || !ring.is_member(&source) {
                wait.damaged.insert(source);
            } else {
                wait.down.insert(source);
            }
        }
        if self.accepted.is_some() {
            return Some(wait);
        }
        if wait.state == HoleState::Filling {
            return None;
        }
        // A node that is down may return with the keys.
        let may_supply = |node: &NodeId| *node != me && !wait.damaged.contains(node);
        let sources = Sources::of_rebuild(ring, me, keys, self.intact.as_ref());
        if !sources.are_covered(may_supply, &wait.damaged, true) {
            wait.state = HoleState::WaitsForAcceptLoss;
        }
        Some(wait)
    }
}
