//! Replication lag behind one peer: the age of the oldest unfinished anti-entropy work.
//!
//! A difference counts from when its repair is scheduled, not from when roots first differ: under load they
//! differ all the time. Deliberately absent: write timestamps, since the syncer sees only hashes.

use alloc::collections::BTreeMap;
use anser_model::merkle::TreeId;
use anser_proto::Tick;

/// The start times of unfinished comparisons and repairs.
#[derive(Debug, Default)]
pub(super) struct Lag {
    /// Since when the peer is down or has not answered a comparison. It may have taken writes meanwhile.
    silent_since: Option<Tick>,
    /// Failed attempts do not reset a tree's time.
    unrepaired: BTreeMap<TreeId, Tick>,
}

impl Lag {
    /// A comparison was sent, or the peer is down.
    pub fn comparison_pending(&mut self, now: Tick) {
        self.silent_since.get_or_insert(now);
    }

    /// The peer has answered, or shares no tree with this node.
    pub fn comparison_done(&mut self) {
        self.silent_since = None;
    }

    /// A tree needs repair from the peer.
    pub fn repair_pending(&mut self, now: Tick, tree: TreeId) {
        self.unrepaired.entry(tree).or_insert(now);
    }

    /// A tree was repaired, or equals the peer's.
    pub fn repair_done(&mut self, tree: TreeId) {
        self.unrepaired.remove(&tree);
    }

    /// Drops the trees that the two nodes no longer share.
    pub fn retain(&mut self, is_shared: impl Fn(&TreeId) -> bool) {
        self.unrepaired.retain(|tree, _| is_shared(tree));
    }

    /// The lag in milliseconds; 0 if no work is pending.
    pub fn ms(&self, now: Tick) -> u64 {
        let oldest = self.unrepaired.values().chain(&self.silent_since).min();
        oldest.map_or(0, |since| now.since_us(*since) / 1000)
    }
}
