//! Copies that come to this node; and those that stay while another goes, since they must hold what it had. Each reads other copies whole, as far
//! as hash trees differ.
//!
//! Keeps: a copy is filled once it has read the one that goes, or, if that one is dead or silent for long, so many others that it has met every
//! majority of the row. What was read counts within one epoch. One that lost something meanwhile is not filled on: the move is given up, and
//! begins anew. Deliberately absent: reading itself ([`crate::transfer::merkle_diff`]), and when a copy takes its place, which the ring's records say.

use crate::shard::assignment::Arriving;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::level::Site;
use anser_model::merkle::TreeId;
use anser_model::ring::{Replicas, intersects_majorities};
use anser_model::{NodeId, PartitionId, RingVersion};
use anser_proto::Tick;

/// Most trees of a shard that are read for this at once: requests come first. After each page, and each tree, it rests so many times as long
/// as that took.
const ACTIVE_MAX: usize = 2;
const REST_TIMES: u64 = 3;
/// Longest such rest: what took long may only have waited.
const REST_US_MAX: u64 = 5_000_000;
/// How long one may take. What it has merged by then stays.
pub(crate) const READ_MS: u64 = 60_000;
/// After a copy that could not be read, it is let be for so long, doubled each time up to the longest.
const PAUSE_MS: u64 = 50;
const PAUSE_DOUBLINGS_MAX: u32 = 5;
/// A copy that goes and can't be read is left out after so long, if others can be.
const LEAVE_OUT_MS: u64 = 90_000;
/// Marks the numbers of these operations among this copy's own.
const MARK: u64 = 1 << 61;

/// One of them.
#[derive(Debug)]
struct Arrival {
    epoch: RingVersion,
    since: Tick,
    /// What was read whole, and of whom.
    read: BTreeSet<(NodeId, TreeId)>,
    /// What is being read.
    asked: Option<Asked>,
    /// Nothing is read before; and how often in a row something could not be.
    rests_until: Tick,
    failures: u32,
}

/// A read that is under way.
#[derive(Clone, Copy, Debug)]
struct Asked {
    errand: Errand,
    since: Tick,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    under_way: BTreeMap<(PartitionId, Replicas), Arrival>,
    last: u64,
    /// Nothing is begun before.
    rests_until: Option<Tick>,
    dead: BTreeSet<NodeId>,
}

/// What is to be read now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Errand {
    pub seq: u64,
    pub tree: TreeId,
    pub with: NodeId,
}

/// Until when nothing more is read, after something that was begun then.
pub(crate) fn rests_until(now: Tick, since: Tick) -> Tick {
    now.plus_us(now.since_us(since).saturating_mul(REST_TIMES).min(REST_US_MAX))
}

impl Arrivals {
    /// Whether an operation of this copy's own is one of these.
    pub fn is_one(seq: u64) -> bool {
        seq >> 61 == 1
    }

    /// Follows another record: what had begun at another epoch begins anew.
    pub fn follow(&mut self, now: Tick, arriving: &[Arriving]) {
        let mut before = core::mem::take(&mut self.under_way);
        for one in arriving {
            let known = before.remove(&one.name()).filter(|known| known.epoch == one.epoch);
            let new = || Arrival {
                epoch: one.epoch,
                since: now,
                read: BTreeSet::new(),
                asked: None,
                rests_until: now,
                failures: 0,
            };
            self.under_way.insert(one.name(), known.unwrap_or_else(new));
        }
    }

    /// These nodes seem dead.
    pub fn bury(&mut self, dead: BTreeSet<NodeId>) {
        self.dead = dead;
    }

    /// Whether a copy has read all that it needs.
    pub fn is_filled(&self, one: &Arriving, me: &NodeId) -> bool {
        self.under_way.get(&one.name()).is_some_and(|arrival| arrival.is_filled(one, me))
    }

    /// What to read next, if there is a place for it.
    pub fn next(&mut self, now: Tick, arriving: &[Arriving], me: &NodeId) -> Option<Errand> {
        if self.under_way.values().filter(|arrival| arrival.asked.is_some()).count() >= ACTIVE_MAX {
            return None;
        }
        if self.rests_until.is_some_and(|until| until > now) {
            return None;
        }
        self.rests_until = None;
        for one in arriving {
            let Some(arrival) = self.under_way.get_mut(&one.name()) else { continue };
            if arrival.asked.is_none()
                && arrival.rests_until <= now
                && let Some((with, tree)) = arrival.choose(now, one, me, &self.dead)
            {
                self.last += 1;
                let errand = Errand { seq: MARK | self.last, tree, with };
                arrival.asked = Some(Asked { errand, since: now });
                return Some(errand);
            }
        }
        None
    }

    /// Something was read whole, or could not be.
    pub fn hear(&mut self, now: Tick, seq: u64, is_read: bool) {
        let is_asked = |arrival: &&mut Arrival| arrival.asked.is_some_and(|asked| asked.errand.seq == seq);
        let Some(arrival) = self.under_way.values_mut().find(is_asked) else { return };
        let Some(Asked { errand, since }) = arrival.asked.take() else { return };
        if is_read {
            self.rests_until = Some(rests_until(now, since));
            arrival.read.insert((errand.with, errand.tree));
            arrival.failures = 0;
        } else {
            arrival.rests_until = now.plus_ms(PAUSE_MS << arrival.failures.min(PAUSE_DOUBLINGS_MAX));
            arrival.failures = arrival.failures.saturating_add(1);
        }
    }

    /// What could not be begun though it was time is tried again a little later.
    pub fn put_off(&mut self, now: Tick) {
        let later = now.plus_ms(PAUSE_MS);
        self.rests_until = self.rests_until.map(|until| if until <= now { later } else { until });
        for arrival in self.under_way.values_mut().filter(|arrival| arrival.asked.is_none()) {
            if arrival.failures > 0 && arrival.rests_until <= now {
                arrival.rests_until = later;
            }
        }
    }

    /// When something is to be read again that could not be, or the next thing.
    pub fn wakes_at(&self) -> Option<Tick> {
        let rests = |arrival: &&Arrival| arrival.asked.is_none() && arrival.failures > 0;
        let failed = self.under_way.values().filter(rests).map(|arrival| arrival.rests_until);
        failed.chain(self.rests_until).min()
    }
}

impl Arrival {
    /// Whether a node's copy was read whole.
    fn has_read(&self, node: &NodeId, one: &Arriving) -> bool {
        one.trees.iter().all(|tree| self.read.contains(&(*node, *tree)))
    }

    fn is_filled(&self, one: &Arriving, me: &NodeId) -> bool {
        if one.leaves.is_some_and(|leaves| self.has_read(&leaves, one)) {
            return true;
        }
        let is_read = |node: &NodeId| node == me || self.has_read(node, one);
        intersects_majorities(&one.row, &one.dc, |node| one.removed.contains(node), is_read)
    }

    /// Whose copy of what is read next.
    fn choose(
        &self,
        now: Tick,
        one: &Arriving,
        me: &NodeId,
        dead: &BTreeSet<NodeId>,
    ) -> Option<(NodeId, TreeId)> {
        if self.is_filled(one, me) {
            return None;
        }
        let is_patient = now.since_us(self.since) < LEAVE_OUT_MS * 1000;
        let is_dead = |node: &NodeId| dead.contains(node) || one.removed.contains(node);
        let goes = one.leaves.filter(|leaves| is_patient && !is_dead(leaves));
        let mut others: Vec<&Site> = one.row.iter().filter(|site| site.node != *me).collect();
        // Partitions begin with different ones, and each with a near one.
        let turn = usize::from(one.partition.0).checked_rem(others.len()).unwrap_or(0);
        others.rotate_left(turn);
        others.sort_by_key(|site| site.dc != one.dc);
        // After one that could not be read comes the next; the dead only where nobody else is left.
        let unread = others.iter().map(|site| site.node).filter(|node| !self.has_read(node, one));
        let (dead, alive): (Vec<NodeId>, Vec<NodeId>) = unread.partition(is_dead);
        let unread = if alive.is_empty() { dead } else { alive };
        let next = usize::try_from(self.failures).unwrap_or(0).checked_rem(unread.len()).unwrap_or(0);
        let with = goes.or_else(|| unread.get(next).copied())?;
        let tree = one.trees.iter().find(|tree| !self.read.contains(&(with, **tree)))?;
        Some((with, *tree))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::KeyspaceId;
    use anser_model::ring::DcName;

    fn node(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    /// The partition of these replicas, of which node 9 takes a copy, or each keeps its own; one of them may go.
    fn arriving(row: &[(u8, &str)], leaves: Option<u8>, epoch: u64) -> Arriving {
        let partition = PartitionId(0);
        let dc = |name: &str| DcName::new(name).unwrap();
        Arriving {
            partition,
            profile: Replicas::PerDc(3),
            epoch: RingVersion(epoch),
            row: row.iter().map(|(n, name)| Site { node: node(*n), dc: dc(name) }).collect(),
            leaves: leaves.map(node),
            removed: Vec::new(),
            dc: dc("a"),
            trees: [1, 2].map(|id| TreeId { partition, keyspace: KeyspaceId(id) }).to_vec(),
        }
    }

    /// Whom it reads, in order, where these don't answer.
    fn reads(one: &Arriving, me: u8, silent: &[u8], now: Tick) -> (Vec<u8>, bool) {
        let mut arrivals = Arrivals::default();
        arrivals.follow(Tick(0), core::slice::from_ref(one));
        let (mut order, mut now) = (Vec::new(), now);
        for _ in 0..20 {
            let Some(errand) = arrivals.next(now, core::slice::from_ref(one), &node(me)) else { break };
            let is_read = !silent.contains(&errand.with.0[0]);
            arrivals.hear(now, errand.seq, is_read);
            order.push(errand.with.0[0]);
            now = now.max(arrivals.wakes_at().unwrap_or(now));
        }
        order.dedup();
        (order, arrivals.is_filled(one, &node(me)))
    }

    #[test]
    fn the_copy_that_goes_is_read_whole_or_every_majority_is_met() {
        let row = [(1, "a"), (2, "a"), (3, "a")];
        let late = Tick(0).plus_ms(LEAVE_OUT_MS);
        assert_eq!(reads(&arriving(&row, Some(3), 1), 9, &[], Tick(0)), (vec![3], true));
        assert_eq!(
            reads(&arriving(&row, Some(3), 1), 9, &[3], Tick(0)),
            (vec![3], false),
            "it may yet answer"
        );
        assert_eq!(reads(&arriving(&row, Some(3), 1), 9, &[3], late), (vec![1, 2], true));
        assert_eq!(reads(&arriving(&row, None, 1), 9, &[], Tick(0)), (vec![1, 2], true), "one more copy");
        assert_eq!(
            reads(&arriving(&row, Some(3), 1), 1, &[3], late),
            (vec![2], true),
            "one that stays counts"
        );
        let two = [(1, "a"), (2, "b"), (3, "b"), (4, "b")];
        let (order, filled) = reads(&arriving(&two, None, 1), 9, &[], Tick(0));
        assert_eq!((order, filled), (vec![1, 2], true), "the near ones, and half of all");
        assert!(!reads(&arriving(&two, None, 1), 9, &[1], Tick(0)).1, "none that is near");
    }

    #[test]
    fn after_one_that_could_not_be_read_comes_none_that_was_removed() {
        let removed = vec![node(3)];
        let one = Arriving { removed, ..arriving(&[(1, "a"), (2, "a"), (3, "a")], Some(3), 1) };
        assert_eq!(reads(&one, 1, &[2], Tick(0)), (vec![2], false), "it is asked again");
    }

    #[test]
    fn what_was_read_at_another_epoch_does_not_count() {
        let mut arrivals = Arrivals::default();
        let [before, after] = [1, 2].map(|epoch| [arriving(&[(1, "a")], Some(1), epoch)]);
        arrivals.follow(Tick(0), &before);
        while let Some(errand) = arrivals.next(Tick(0), &before, &node(9)) {
            assert!(Arrivals::is_one(errand.seq));
            arrivals.hear(Tick(0), errand.seq, true);
        }
        assert!(arrivals.is_filled(&before[0], &node(9)));
        arrivals.follow(Tick(0), &before);
        assert!(arrivals.is_filled(&before[0], &node(9)), "a record that did not change it");
        arrivals.follow(Tick(0), &after);
        assert!(!arrivals.is_filled(&after[0], &node(9)));
    }
}
