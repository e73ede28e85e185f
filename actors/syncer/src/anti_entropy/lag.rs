//! Replication lag behind one peer: for how long this node has probably lacked some of the peer's writes.
//!
//! It is the age of the oldest unfinished anti-entropy work, with two corrections. Under load, roots differ
//! all the time, so scheduled repairs stop counting when a sample of them finds nothing missing. And a
//! difference found after an outage counts from the start of that outage.
//!
//! Deliberately absent: write timestamps, since the syncer sees only hashes.

use alloc::collections::BTreeMap;
use anser_model::merkle::TreeId;
use anser_proto::Tick;

/// After a repair that fetched keys, this many fruitless ones in a row show that the node has caught up.
/// Fewer occur during a catch-up too, when another source was faster.
const FRUITLESS_REPAIRS_NEEDED: u8 = 4;

/// The start times of unfinished comparisons and repairs.
#[derive(Debug, Default)]
pub(super) struct Lag {
    /// Since when the peer is down or has not answered a comparison. It may have taken writes meanwhile.
    silent_since: Option<Tick>,
    /// Whether the peer has been down since the last complete round.
    was_down: bool,
    /// The trees that differed in the first round after an outage, with the start of that outage.
    missed: BTreeMap<TreeId, Tick>,
    /// Failed attempts do not reset a tree's time.
    unrepaired: BTreeMap<TreeId, Tick>,
    /// The fruitless repairs that remain until the node counts as caught up.
    fruitless_left: u8,
}

impl Lag {
    pub fn peer_down(&mut self, now: Tick) {
        self.comparison_pending(now);
        self.was_down = true;
    }

    /// A comparison was sent.
    pub fn comparison_pending(&mut self, now: Tick) {
        self.silent_since.get_or_insert(now);
    }

    /// A comparison has found that a tree differs.
    pub fn tree_differs(&mut self, tree: TreeId) {
        if self.was_down
            && let Some(since) = self.silent_since
        {
            self.missed.entry(tree).or_insert(since);
        }
    }

    /// The peer has answered, or shares no tree with this node.
    pub fn comparison_done(&mut self) {
        self.silent_since = None;
        self.was_down = false;
    }

    /// A tree needs repair from the peer.
    pub fn repair_pending(&mut self, now: Tick, tree: TreeId) {
        self.unrepaired.entry(tree).or_insert(now);
    }

    /// A tree was repaired, or equals the peer's.
    pub fn repair_done(&mut self, tree: TreeId) {
        self.missed.remove(&tree);
        self.unrepaired.remove(&tree);
    }

    /// Takes a finished repair as a sample of the trees that wait for their turn. Repairs that have started
    /// or failed keep counting.
    pub fn sample(&mut self, fetched_keys: bool, is_waiting: impl Fn(&TreeId) -> bool) {
        self.fruitless_left =
            if fetched_keys { FRUITLESS_REPAIRS_NEEDED } else { self.fruitless_left.saturating_sub(1) };
        if self.fruitless_left == 0 {
            self.unrepaired.retain(|tree, _| !is_waiting(tree));
            self.missed.retain(|tree, _| self.unrepaired.contains_key(tree));
        }
    }

    /// Drops the trees that the two nodes no longer share.
    pub fn retain(&mut self, is_shared: impl Fn(&TreeId) -> bool) {
        self.missed.retain(|tree, _| is_shared(tree));
        self.unrepaired.retain(|tree, _| is_shared(tree));
    }

    /// The lag in milliseconds; 0 if no work is pending.
    pub fn ms(&self, now: Tick) -> u64 {
        let oldest = self.missed.values().chain(self.unrepaired.values()).chain(&self.silent_since).min();
        oldest.map_or(0, |since| now.since_us(*since) / 1000)
    }
}
