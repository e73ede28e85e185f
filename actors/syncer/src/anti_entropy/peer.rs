//! The anti-entropy state for one peer: the schedule of comparisons, and the trees that differ.
//!
//! A *round* compares all trees that both nodes hold, in batches of at most [`ROOTS_MAX`] roots. While trees
//! differ, rounds with a local peer follow each other closely. A remote peer gets only one extra round per
//! interval, which confirms new differences: under writes, the roots alone would load the WAN.
//!
//! A tree is `differing` after one unequal comparison, and `queued` for repair after the second. An equal
//! comparison clears both. Two delays keep a differing tree out of the queue: a *backoff* after a fruitless
//! or refused repair, and a *rest* after the listing of a large group.
//!
//! A *manual* repair is an operator's `anser repair`. It ignores rests, and is complete once the trees that
//! it found different, the `owed` ones, are repaired or equal.

use super::lag::Lag;
use super::name_of;
use super::window::SyncWindow;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::merkle::TreeId;
use anser_model::{KeyspaceId, backoff};
use anser_proto::Tick;
use anser_proto::quorum::sync::{MerkleTreeName, ROOTS_MAX};
use core::ops::Bound::{Excluded, Unbounded};

/// The interval between rounds while all trees are equal.
pub(super) const COMPARE_INTERVAL_MS: u64 = 10_000;
/// The interval while trees differ. Shards publish their roots once a second, so both sides have newer ones.
const RECHECK_MS: u64 = 1_500;
/// A peer that has just returned probably differs because it is behind itself. For this long, or until a
/// repair fetches a key, repairs from it are throttled: a fruitless one still costs the hashes of a tree's
/// keys.
const RETURN_THROTTLE_MS: u64 = 30_000;
/// The interval between throttled repairs.
const THROTTLED_GAP_MS: u64 = 1_000;
/// The most rounds that a tree skips after fruitless repairs.
const SKIPPED_ROUNDS_MAX: u64 = 32;
/// The same for a remote peer, whose rounds are further apart.
const REMOTE_SKIPPED_ROUNDS_MAX: u64 = 3;
/// How long repairs over the WAN wait for the queue of a local peer whose repairs fetch nothing.
const LOCAL_PATIENCE_MS: u64 = 10_000;
/// Timeout of a comparison. It doubles after each miss: the roots of many trees take seconds on a slow link.
const REPLY_TIMEOUT_MS: u64 = 2_000;
const REPLY_TIMEOUT_MS_MAX: u64 = 32_000;

#[derive(Debug, Default)]
pub(super) struct Peer {
    /// `None` for a peer in this data centre.
    window: Option<SyncWindow>,
    is_alive: bool,
    was_ever_alive: bool,
    throttled_until: Tick,
    repair_not_before: Tick,
    compare_at: Tick,
    /// The sequence number and deadline of the comparison in flight.
    in_flight: Option<(u64, Tick)>,
    /// The timeout of the next comparison.
    timeout_ms: u64,
    /// The trees of the last comparison.
    batch: Vec<TreeId>,
    has_more_batches: bool,
    /// The last tree that this round has compared; `None` at the start of a round.
    cursor: Option<TreeId>,
    /// Trees that differed in their last comparison.
    differing: BTreeSet<TreeId>,
    /// Trees that differed twice, and await repair.
    queued: BTreeSet<TreeId>,
    /// When the queue was last empty, or a repair last fetched keys.
    progress_at: Tick,
    /// Trees whose repair has failed, and has not started again.
    failed: BTreeSet<TreeId>,
    /// Trees that must be repaired or equal before a manual repair is complete.
    owed: BTreeSet<TreeId>,
    /// When the last manual repair started.
    manual_at: Option<Tick>,
    /// Whether this round has found a new difference, and whether it is the extra round of a remote peer.
    has_new_differences: bool,
    is_confirming: bool,
    backoffs: BTreeMap<TreeId, Backoff>,
    /// The trees that are not queued before a time, except for a manual repair.
    resting: BTreeMap<TreeId, Tick>,
    /// The tree whose repair began last. Trees take turns, or on a saturated link the first few would starve
    /// the rest.
    last_started: Option<TreeId>,
    /// The number of complete rounds that started at or after `rounds_from`. A manual repair resets it.
    rounds: u32,
    rounds_from: Tick,
    is_round_counted: bool,
    lag: Lag,
}

/// Delays the next repair of a tree after a fruitless one. The peer may be the side that lacks keys, and will
/// fetch them itself.
#[derive(Clone, Copy, Debug, Default)]
struct Backoff {
    retries: u32,
    rounds_to_skip: u64,
}

/// The result of one comparison.
#[derive(Debug)]
pub(super) struct Compared {
    pub is_round_complete: bool,
    /// The trees that have joined the queue.
    pub queued: Vec<TreeId>,
}

impl Peer {
    pub fn new(now: Tick) -> Peer {
        Peer { compare_at: now, repair_not_before: now, timeout_ms: REPLY_TIMEOUT_MS, ..Peer::default() }
    }

    /// Marks the peer as being in another data centre. Its repairs begin after the tree `start`.
    pub fn set_remote(&mut self, start: TreeId) {
        self.window.get_or_insert_default();
        self.last_started.get_or_insert(start);
    }

    pub fn is_remote(&self) -> bool {
        self.window.is_some()
    }

    /// Updates the peer's liveness. A peer that returns is compared immediately.
    pub fn set_alive(&mut self, now: Tick, is_alive: bool) {
        if !is_alive {
            self.lag.peer_down(now);
            self.timeout_ms = REPLY_TIMEOUT_MS;
        } else if !self.is_alive {
            self.compare_now(now);
            if self.was_ever_alive && !self.is_remote() {
                self.throttled_until = now.plus_ms(RETURN_THROTTLE_MS);
            }
        }
        self.is_alive = is_alive;
        self.was_ever_alive |= is_alive;
    }

    pub fn compare_now(&mut self, now: Tick) {
        self.compare_at = now;
        self.is_confirming = false;
        self.backoffs.clear();
    }

    /// Starts a round now, unless rounds already follow each other closely.
    pub fn compare_if_idle(&mut self, now: Tick) {
        if self.differing.is_empty() {
            self.compare_at = self.compare_at.min(now);
        }
    }

    /// Schedules a round for when both sides have published their current roots. Never postpones a round that
    /// is due earlier, so repeated requests cannot starve the comparisons.
    pub fn start_manual_repair(&mut self, now: Tick) {
        self.backoffs.clear();
        self.throttled_until = now;
        self.repair_not_before = now;
        self.rounds_from = now.plus_ms(RECHECK_MS);
        self.compare_at = self.compare_at.min(self.rounds_from);
        self.rounds = 0;
        self.is_round_counted = false;
        self.manual_at = Some(now);
    }

    /// Whether all differences that the selected keyspaces had at the start of a manual repair are repaired.
    /// Later differences come from writes in flight.
    pub fn is_repaired(&self, is_selected: impl Fn(KeyspaceId) -> bool) -> bool {
        let has_none = |trees: &BTreeSet<TreeId>| !trees.iter().any(|tree| is_selected(tree.keyspace));
        let is_compared = self.rounds > 1 || self.rounds == 1 && has_none(&self.differing);
        is_compared && has_none(&self.owed)
    }

    /// Whether an operator waits for repairs from this peer.
    pub fn is_urgent(&self) -> bool {
        self.manual_at.is_some() && !self.owed.is_empty()
    }

    pub fn is_alive(&self) -> bool {
        self.is_alive
    }

    /// The replication lag behind this peer, in milliseconds.
    pub fn lag_ms(&self, now: Tick) -> u64 {
        self.lag.ms(now)
    }

    /// The deadline of a comparison that is sent now.
    pub fn reply_deadline(&self, now: Tick) -> Tick {
        now.plus_ms(self.timeout_ms)
    }

    pub fn batch(&self) -> &[TreeId] {
        &self.batch
    }

    pub fn is_due(&self, now: Tick) -> bool {
        self.is_alive && self.in_flight.is_none() && self.compare_at <= now
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.in_flight.map(|(_, deadline)| deadline).or(self.is_alive.then_some(self.compare_at))
    }

    /// Selects the next batch from the sorted `shared` trees that have a `root`. An empty one ends the round.
    pub fn next_batch(
        &mut self,
        now: Tick,
        shared: &[TreeId],
        root: impl Fn(&TreeId) -> Option<u64>,
    ) -> Vec<(MerkleTreeName, u64)> {
        if self.cursor.is_none() {
            self.is_round_counted = self.rounds_from <= now;
            // Trees that are no longer shared must not hold up a manual repair.
            let is_shared = |tree: &TreeId| shared.binary_search(tree).is_ok() && root(tree).is_some();
            self.differing.retain(is_shared);
            self.failed.retain(is_shared);
            self.owed.retain(is_shared);
            self.lag.retain(is_shared);
        }
        let compared = shared.partition_point(|tree| Some(*tree) <= self.cursor);
        let mut rest = shared.iter().skip(compared).filter_map(|tree| Some((*tree, root(tree)?)));
        let roots: Vec<(TreeId, u64)> = rest.by_ref().take(ROOTS_MAX).collect();
        self.has_more_batches = rest.next().is_some();
        self.batch = roots.iter().map(|(tree, _)| *tree).collect();
        self.lag.comparison_pending(now);
        if roots.is_empty() {
            self.finish_round(now);
        }
        roots.into_iter().map(|(tree, root)| (name_of(tree), root)).collect()
    }

    pub fn on_sent(&mut self, seq: u64, deadline: Tick) {
        self.in_flight = Some((seq, deadline));
    }

    /// Whether `seq` is the comparison in flight.
    pub fn awaits(&self, seq: u64) -> bool {
        self.in_flight.is_some_and(|(sent, _)| sent == seq)
    }

    /// Records which trees of the batch differ.
    pub fn on_compared(&mut self, now: Tick, differing: BTreeSet<TreeId>) -> Compared {
        if let Some((_, deadline)) = self.in_flight.take() {
            let took_ms = self.timeout_ms.saturating_sub(deadline.since_us(now) / 1000);
            self.timeout_ms = (2 * took_ms).clamp(REPLY_TIMEOUT_MS, REPLY_TIMEOUT_MS_MAX);
        }
        self.batch
            .iter()
            .filter(|tree| differing.contains(tree))
            .for_each(|tree| self.lag.tree_differs(*tree));
        self.note_empty_queue(now);
        self.resting.retain(|_, until| now < *until);
        let mut queued = Vec::new();
        for tree in &self.batch {
            if !differing.contains(tree) {
                self.differing.remove(tree);
                self.queued.remove(tree);
                self.failed.remove(tree);
                self.owed.remove(tree);
                self.backoffs.remove(tree);
                self.lag.repair_done(*tree);
            } else if self.differing.insert(*tree) {
                // A first difference may be a write in flight, so only the next round can queue the tree.
                self.has_new_differences = true;
            } else if !self.resting.contains_key(tree) || self.awaits_manual_repair(tree) {
                match self.backoffs.get_mut(tree) {
                    Some(backoff) if backoff.rounds_to_skip > 0 => backoff.rounds_to_skip -= 1,
                    Some(_) | None => {
                        queued.extend(self.queued.insert(*tree).then_some(*tree));
                        self.lag.repair_pending(now, *tree);
                    }
                }
                let is_unrepaired = self.queued.contains(tree) || self.failed.contains(tree);
                if is_unrepaired && self.is_round_counted && self.rounds < 2 {
                    self.owed.insert(*tree);
                }
            }
        }
        if self.has_more_batches {
            self.cursor = self.batch.last().copied();
            self.compare_at = now;
        } else {
            self.finish_round(now);
        }
        Compared { is_round_complete: !self.has_more_batches, queued }
    }

    /// Schedules the same batch again.
    pub fn on_refused(&mut self, now: Tick, seq: u64) {
        if self.awaits(seq) {
            self.in_flight = None;
            self.compare_at = now.plus_ms(RECHECK_MS);
        }
    }

    pub fn expire_comparison(&mut self, now: Tick) {
        if let Some((seq, _)) = self.in_flight.filter(|(_, deadline)| *deadline <= now) {
            self.timeout_ms = backoff(self.timeout_ms, REPLY_TIMEOUT_MS_MAX, 1);
            self.on_refused(now, seq);
        }
    }

    /// Queues a tree that the peer has just fetched from another data centre.
    pub fn queue_fetched(&mut self, now: Tick, tree: TreeId) {
        self.note_empty_queue(now);
        self.queued.insert(tree);
        self.backoffs.remove(&tree);
        self.lag.repair_pending(now, tree);
        self.compare_at = self.compare_at.min(now.plus_ms(RECHECK_MS));
    }

    /// Queues a tree that has differed only once, because a remote peer has confirmed that it differs.
    pub fn queue_if_differing(&mut self, now: Tick, tree: TreeId) {
        self.note_empty_queue(now);
        if self.differing.contains(&tree)
            && !self.backoffs.contains_key(&tree)
            && !self.resting.contains_key(&tree)
        {
            self.queued.insert(tree);
        }
    }

    /// Forgets that a tree differs, because its missing keys came from elsewhere. The next rounds check that.
    pub fn dismiss(&mut self, tree: TreeId) {
        if !self.awaits_manual_repair(&tree) {
            self.differing.remove(&tree);
            self.queued.remove(&tree);
            self.lag.repair_done(tree);
        }
    }

    /// Whether a manual repair has yet to verify a tree, which it does against every peer.
    fn awaits_manual_repair(&self, tree: &TreeId) -> bool {
        self.manual_at.is_some() && (self.rounds < 2 || self.owed.contains(tree))
    }

    pub fn differs(&self, tree: &TreeId) -> bool {
        self.is_alive && self.differing.contains(tree)
    }

    /// Starts no automatic repair of a tree before `until`.
    pub fn rest(&mut self, tree: TreeId, until: Tick) {
        let rests_until = self.resting.entry(tree).or_default();
        *rests_until = until.max(*rests_until);
        if !self.awaits_manual_repair(&tree) && self.queued.remove(&tree) {
            self.lag.repair_done(tree);
        }
    }

    fn note_empty_queue(&mut self, now: Tick) {
        if self.queued.is_empty() {
            self.progress_at = now;
        }
    }

    /// Whether a repair of the tree is queued, and worth waiting for. A failing peer's queue never empties.
    pub fn may_supply(&self, now: Tick, tree: &TreeId) -> bool {
        self.is_alive && now < self.progress_at.plus_ms(LOCAL_PATIENCE_MS) && self.queued.contains(tree)
    }

    pub fn has_any_queued(&self) -> bool {
        self.is_alive && !self.queued.is_empty()
    }

    /// Whether the peer is remote, and may be the source of another repair while `running` are in flight.
    pub fn has_open_window(&self, now: Tick, running: usize) -> bool {
        self.window.as_ref().is_some_and(|window| window.is_open(now, running, self.is_urgent()))
    }

    /// The next tree to repair among those that are free, and its earliest start.
    pub fn next_repair(&self, is_free: impl Fn(&TreeId) -> bool) -> Option<(Tick, TreeId)> {
        let later = self.queued.range((self.last_started.map_or(Unbounded, Excluded), Unbounded));
        let next = later.chain(&self.queued).find(|tree| self.is_alive && is_free(tree));
        next.map(|tree| (self.repair_not_before, *tree))
    }

    pub fn on_repair_started(&mut self, now: Tick, tree: TreeId) {
        self.repair_not_before = if now < self.throttled_until { now.plus_ms(THROTTLED_GAP_MS) } else { now };
        self.last_started = Some(tree);
        self.queued.remove(&tree);
        self.failed.remove(&tree);
    }

    /// Handles a repair that was refused or timed out. It is repeated if the tree still differs.
    pub fn on_repair_failed(&mut self, now: Tick, tree: TreeId) {
        self.failed.insert(tree);
        self.compare_at = self.compare_at.min(now.plus_ms(RECHECK_MS));
    }

    /// Handles a failure that is likely to recur.
    pub fn on_repair_refused(&mut self, now: Tick, tree: TreeId) {
        self.queued.remove(&tree);
        self.back_off(tree, SKIPPED_ROUNDS_MAX);
        if let Some(window) = &mut self.window {
            window.narrow(now, 0, self.queued.len());
        }
    }

    /// Handles a repair that has read `bytes`, and found `keys` missing.
    pub fn on_repaired(&mut self, now: Tick, tree: TreeId, keys: u64, bytes: u64) {
        self.lag.repair_done(tree);
        self.lag.sample(keys > 0, |tree| self.queued.contains(tree) && !self.failed.contains(tree));
        if keys > 0 {
            self.throttled_until = now;
            self.repair_not_before = now;
            self.progress_at = now;
            self.backoffs.remove(&tree);
        }
        match &mut self.window {
            None if keys > 0 => self.compare_at = self.compare_at.min(now.plus_ms(RECHECK_MS)),
            None => self.back_off(tree, SKIPPED_ROUNDS_MAX),
            Some(window) if keys > 0 => window.widen(),
            Some(window) => {
                window.narrow(now, bytes, self.queued.len());
                self.back_off(tree, REMOTE_SKIPPED_ROUNDS_MAX);
            }
        }
    }

    /// Counts a finished repair towards a manual one, unless it started earlier: it may then have passed a
    /// key before that was written, and must be repeated.
    pub fn count_towards_manual_repair(&mut self, tree: TreeId, started_at: Tick) {
        if Some(started_at) >= self.manual_at {
            self.owed.remove(&tree);
        } else {
            self.backoffs.remove(&tree);
        }
    }

    /// Skips the tree's repair for a number of rounds that doubles each time.
    fn back_off(&mut self, tree: TreeId, rounds_max: u64) {
        let state = self.backoffs.entry(tree).or_default();
        state.rounds_to_skip = backoff(1, rounds_max, state.retries);
        state.retries = state.retries.saturating_add(1);
    }

    fn finish_round(&mut self, now: Tick) {
        self.cursor = None;
        self.lag.comparison_done();
        self.rounds = self.rounds.saturating_add(u32::from(self.is_round_counted));
        self.is_confirming = core::mem::take(&mut self.has_new_differences) && !self.is_confirming;
        // A remote peer is rechecked early only to confirm a new difference, after a failed repair, in its
        // first two rounds, or for a manual repair.
        let is_pressing = !self.is_remote()
            || self.is_confirming
            || self.rounds < 2
            || self.is_urgent()
            || !self.failed.is_empty();
        let is_recheck = self.rounds == 0 || (is_pressing && !self.differing.is_empty());
        self.compare_at = now.plus_ms(if is_recheck { RECHECK_MS } else { COMPARE_INTERVAL_MS });
    }
}
