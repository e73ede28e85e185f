//! How it stands with one other member: when its copies are compared with this node's, and which of them differ.

use crate::EVERY_MS;
use crate::lag::Lag;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::KeyspaceId;
use anser_model::merkle::TreeId;
use anser_proto::Tick;
use anser_proto::sync::{ROOTS_MAX, TreeName};
use core::ops::Bound::{Excluded, Unbounded};

/// What differed is compared again after so long. Roots are told once a second: by then there are newer ones on both sides.
const AGAIN_MS: u64 = 1_500;
/// Who has come back lacks things, and reads them: for so long this node looks there for something of its own only now and then, until it
/// finds some. Each look in vain costs the hashes of all keys that a tree has.
const BACK_MS: u64 = 30_000;
const BACK_PAUSE_MS: u64 = 1_000;
/// A tree that lacked nothing is let be for a comparison, twice as many each time, and at most for two to this power.
const VAIN_DOUBLINGS_MAX: u32 = 5;
/// Timeout of a comparison. It doubles after each miss: the roots of many trees take seconds on a slow link.
const ANSWER_MS: u64 = 2_000;
const ANSWER_MS_MAX: u64 = 32_000;

/// See the module.
#[derive(Debug)]
pub(crate) struct Peer {
    is_alive: bool,
    /// Whether it was alive before, and until when it counts as just back.
    is_known: bool,
    back_until: Tick,
    /// No tree begins to catch up with it before.
    rests_until: Tick,
    /// When it is compared next.
    next: Tick,
    /// The question that is out, and how long its answer is waited for.
    asked: Option<(u64, Tick)>,
    /// The trees that it was asked about, and whether there are more behind them.
    part: Vec<TreeId>,
    more: bool,
    /// Behind which tree the next question begins; none if with the first.
    after: Option<TreeId>,
    /// Trees that differed once.
    doubted: BTreeSet<TreeId>,
    /// Trees that differed again, and are to catch up.
    behind: BTreeSet<TreeId>,
    /// Trees that could not catch up, and have not begun to again.
    failed: BTreeSet<TreeId>,
    /// How often all were compared since somebody asked for that: only what was begun from then on counts.
    looks: u32,
    looks_from: Tick,
    counts: bool,
    /// Trees that lacked nothing though they differed.
    vain: BTreeMap<TreeId, Vain>,
    /// The tree whose repair began last. Trees take turns, or on a saturated link the first few would starve the rest.
    last_begun: Option<TreeId>,
    /// Timeout of the next comparison.
    answer_ms: u64,
    lag: Lag,
}

/// A tree is let be for a while: it may be the other that lacks something, and will catch up itself.
#[derive(Clone, Copy, Debug, Default)]
struct Vain {
    /// How often in a row.
    times: u32,
    /// For so many more comparisons.
    rounds: u32,
}

impl Peer {
    /// One that is met just now.
    pub fn new(now: Tick) -> Peer {
        Peer {
            is_alive: false,
            is_known: false,
            back_until: now,
            rests_until: now,
            next: now,
            asked: None,
            part: Vec::new(),
            more: false,
            after: None,
            doubted: BTreeSet::new(),
            behind: BTreeSet::new(),
            failed: BTreeSet::new(),
            looks: 0,
            looks_from: now,
            counts: false,
            vain: BTreeMap::new(),
            last_begun: None,
            answer_ms: ANSWER_MS,
            lag: Lag::default(),
        }
    }

    /// Who comes back is compared at once.
    pub fn seems(&mut self, now: Tick, is_alive: bool) {
        if is_alive && !self.is_alive {
            self.hurry(now);
            if self.is_known {
                self.back_until = now.plus_ms(BACK_MS);
            }
        }
        if !is_alive {
            self.lag.comparison_pending(now);
            self.answer_ms = ANSWER_MS;
        }
        self.is_alive = is_alive;
        self.is_known |= is_alive;
    }

    /// It is compared now.
    pub fn hurry(&mut self, now: Tick) {
        self.next = now;
        self.vain.clear();
    }

    /// Somebody wants to know whether all is equal: it is compared once both sides know their roots as of now. What is due before goes
    /// on, however often that is wanted.
    pub fn look_anew(&mut self, now: Tick) {
        self.vain.clear();
        (self.back_until, self.rests_until) = (now, now);
        self.looks_from = now.plus_ms(AGAIN_MS);
        self.next = self.next.min(self.looks_from);
        (self.looks, self.counts) = (0, false);
    }

    /// Whether what differed in these keyspaces when somebody asked has caught up, but for trees that do just now. What differs since
    /// is of writes that are under way.
    pub fn is_settled(&self, asked: impl Fn(KeyspaceId) -> bool) -> bool {
        let has_none = |trees: &BTreeSet<TreeId>| !trees.iter().any(|tree| asked(tree.keyspace));
        let is_done = has_none(&self.behind) && has_none(&self.failed);
        is_done && (self.looks > 1 || (self.looks == 1 && has_none(&self.doubted)))
    }

    pub fn is_alive(&self) -> bool {
        self.is_alive
    }

    /// The replication lag behind this peer, in milliseconds.
    pub fn lag_ms(&self, now: Tick) -> u64 {
        self.lag.ms(now)
    }

    /// When a comparison sent now times out.
    pub fn answer_deadline(&self, now: Tick) -> Tick {
        now.plus_ms(self.answer_ms)
    }

    /// The trees that the last question was about.
    pub fn part(&self) -> &[TreeId] {
        &self.part
    }

    pub fn is_due(&self, now: Tick) -> bool {
        self.is_alive && self.asked.is_none() && self.next <= now
    }

    pub fn wakes_at(&self) -> Option<Tick> {
        self.asked.map(|(_, until)| until).or_else(|| self.is_alive.then_some(self.next))
    }

    /// Of the trees that both hold, those that are compared by the next question. If there are none, all were compared.
    pub fn next_part(&mut self, now: Tick, shared: Vec<(TreeName, u64)>) -> Vec<(TreeName, u64)> {
        let id = |tree: &TreeName| TreeId { partition: tree.partition, keyspace: tree.keyspace };
        if self.after.is_none() {
            self.counts = self.looks_from <= now;
            // Nobody waits for what is not compared any more.
            let all: BTreeSet<TreeId> = shared.iter().map(|(tree, _)| id(tree)).collect();
            self.doubted.retain(|tree| all.contains(tree));
            self.failed.retain(|tree| all.contains(tree));
            self.lag.retain(|tree| all.contains(tree));
        }
        let is_next = |tree: &TreeName| self.after.is_none_or(|after| id(tree) > after);
        let mut rest: Vec<_> = shared.into_iter().filter(|(tree, _)| is_next(tree)).collect();
        rest.sort_unstable();
        self.more = rest.len() > ROOTS_MAX;
        rest.truncate(ROOTS_MAX);
        self.part = rest.iter().map(|(tree, _)| id(tree)).collect();
        self.lag.comparison_pending(now);
        if rest.is_empty() {
            self.compared_all(now);
        }
        rest
    }

    pub fn asked(&mut self, seq: u64, until: Tick) {
        self.asked = Some((seq, until));
    }

    /// Whether it is the question that is out.
    pub fn is_asked(&self, seq: u64) -> bool {
        self.asked.is_some_and(|(asked, _)| asked == seq)
    }

    /// These of the trees that it was asked about differ. Whether all were compared.
    pub fn compared(&mut self, now: Tick, differ: impl Iterator<Item = TreeId>) -> bool {
        if let Some((_, until)) = self.asked.take() {
            let took_ms = self.answer_ms.saturating_sub(until.since_us(now) / 1000);
            self.answer_ms = (2 * took_ms).clamp(ANSWER_MS, ANSWER_MS_MAX);
        }
        let differ: BTreeSet<TreeId> = differ.collect();
        for tree in &self.part {
            if !differ.contains(tree) {
                self.doubted.remove(tree);
                self.behind.remove(tree);
                self.failed.remove(tree);
                self.vain.remove(tree);
                self.lag.repair_done(*tree);
            } else if !self.doubted.insert(*tree) {
                match self.vain.get_mut(tree) {
                    Some(vain) if vain.rounds > 0 => vain.rounds -= 1,
                    Some(_) | None => {
                        self.behind.insert(*tree);
                        self.lag.repair_pending(now, *tree);
                    }
                }
            }
        }
        if self.more {
            (self.after, self.next) = (self.part.last().copied(), now);
        } else {
            self.compared_all(now);
        }
        !self.more
    }

    fn compared_all(&mut self, now: Tick) {
        self.after = None;
        self.lag.comparison_done();
        self.looks = self.looks.saturating_add(u32::from(self.counts));
        let is_equal = self.doubted.is_empty() && self.looks > 0;
        self.next = now.plus_ms(if is_equal { EVERY_MS } else { AGAIN_MS });
    }

    /// It does not answer that now: it is asked the same again.
    pub fn refused(&mut self, now: Tick, seq: u64) {
        if self.is_asked(seq) {
            self.asked = None;
            self.next = now.plus_ms(AGAIN_MS);
        }
    }

    pub fn give_up_if_late(&mut self, now: Tick) {
        if let Some((seq, until)) = self.asked
            && until <= now
        {
            self.answer_ms = (2 * self.answer_ms).min(ANSWER_MS_MAX);
            self.refused(now, seq);
        }
    }

    /// The next tree that is to catch up, and when; none that does with another member just now.
    pub fn next(&self, busy: &[TreeId]) -> Option<(Tick, TreeId)> {
        let later = self.behind.range((self.last_begun.map_or(Unbounded, Excluded), Unbounded));
        let next = later.chain(&self.behind).find(|tree| self.is_alive && !busy.contains(tree));
        next.map(|tree| (self.rests_until, *tree))
    }

    /// A tree begins to catch up.
    pub fn begins(&mut self, now: Tick, tree: TreeId) {
        self.rests_until = if now < self.back_until { now.plus_ms(BACK_PAUSE_MS) } else { now };
        self.last_begun = Some(tree);
        self.behind.remove(&tree);
        self.failed.remove(&tree);
    }

    /// A tree could not catch up, or not with all in time. It does so again once it is seen to differ still.
    pub fn failed(&mut self, now: Tick, tree: TreeId) {
        self.failed.insert(tree);
        self.next = self.next.min(now.plus_ms(AGAIN_MS));
    }

    /// A tree has caught up, and had lacked something or not.
    pub fn caught_up(&mut self, now: Tick, tree: TreeId, lacked: bool) {
        self.lag.repair_done(tree);
        if lacked {
            (self.back_until, self.rests_until) = (now, now);
            self.vain.remove(&tree);
            self.next = self.next.min(now.plus_ms(AGAIN_MS));
        } else {
            self.back_off(tree);
        }
    }

    /// Skips a tree for some comparisons, twice as many each time.
    pub fn back_off(&mut self, tree: TreeId) {
        let vain = self.vain.entry(tree).or_default();
        vain.rounds = 1 << vain.times;
        vain.times = (vain.times + 1).min(VAIN_DOUBLINGS_MAX);
    }
}
