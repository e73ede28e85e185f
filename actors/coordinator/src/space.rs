//! The nodes whose disk space is low, as their votes report it, and those on which a keyspace is full.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::keyspace_limit::FullKeyspaces;

/// A node without room leaves its keys to another for this long after that has voted with room. It then
/// proposes again, since it would otherwise never learn that the other has become unable to.
const SUCCESSOR_MS: u64 = 5_000;
/// Once a round has waited in vain for a node's vote, no round waits for it for this long. The wait delays
/// the removals of its batch too.
const AWAITING_PAUSE_MS: u64 = 5_000;

/// A node's report of low space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LowSpace {
    pub reported_at: Tick,
    /// The size of the largest move that the node would store.
    pub movable_bytes: u64,
    /// The time from which a round may wait for the node's next vote.
    awaited_from: Tick,
}

/// Each map has at most one entry per ring member.
#[derive(Debug, Default)]
pub(crate) struct SpaceReports {
    /// Whether this node's own space is low.
    pub is_local_low: bool,
    /// Each other node's last report of low space, unless it has voted with room since.
    pub low: BTreeMap<NodeId, LowSpace>,
    /// When each other node last voted with room, while this node had none.
    with_room: BTreeMap<NodeId, Tick>,
    /// The members on which keyspaces have reached their quota or margin.
    pub full_keyspaces: Arc<BTreeMap<NodeId, Arc<FullKeyspaces>>>,
}

impl SpaceReports {
    pub fn note_low(&mut self, node: NodeId, movable_bytes: u64, now: Tick) {
        self.low.insert(node, LowSpace { reported_at: now, movable_bytes, awaited_from: now });
        self.with_room.remove(&node);
    }

    pub fn note_room(&mut self, node: NodeId, now: Tick) {
        self.low.remove(&node);
        if self.is_local_low {
            self.with_room.insert(node, now);
        }
    }

    /// Whether a round should wait for the vote that may end the report of `node`.
    pub fn is_worth_awaiting(&self, node: &NodeId, now: Tick) -> bool {
        self.low.get(node).is_some_and(|low| low.awaited_from <= now)
    }

    /// Records that a round has waited for that vote in vain.
    pub fn note_silence(&mut self, node: &NodeId, now: Tick) {
        if let Some(low) = self.low.get_mut(node) {
            low.awaited_from = now.plus_ms(AWAITING_PAUSE_MS);
        }
    }

    /// Whether this node lacks room, and `node` has just shown that it can propose instead.
    pub fn prefers(&self, node: &NodeId, now: Tick) -> bool {
        self.is_local_low && self.with_room.get(node).is_some_and(|at| now < at.plus_ms(SUCCESSOR_MS))
    }

    pub fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.low.retain(|node, _| is_member(node));
        self.with_room.retain(|node, _| is_member(node));
    }
}
