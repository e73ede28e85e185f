//! Whose wall clock is off: what the members' clocks show, and what most of them agree on.
//!
//! A reading is kept as the peer's wall clock less this node's monotonic one. So neither a delay on the way nor a jump of the own clock
//! shifts it, and it holds for a peer that died since. Keeps: without a majority of all members that agree within a second, this node
//! goes by its own clock; and a clock that agrees with such a majority is not touched, so that small differences make nobody wander.
//! No safety rests on any of this.

use crate::membership::Membership;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Clocks, Fact, Now, Outbox};
use anser_model::NodeId;
use anser_proto::gossip::Gossip;
use anser_proto::{Address, OpId, Role, Tick, Version};

/// A clock that is further from most others is off.
const OFF_MS: i64 = 1000;
/// One that was off is right again when it is so near to them.
const RIGHT_MS: i64 = 500;
/// A correction, and what is said of another's clock, stays as it is while it is right within this.
const STEADY_MS: i64 = 250;
/// An answer that took longer tells too little.
const ANSWER_MS_MAX: i64 = 500;
/// So long a reading holds: until then two clocks drift apart by a fraction of a second.
const READING_MS: u64 = 30 * 60 * 1000;
/// If the wall clock moves by so much against the monotonic one, it was set, or the machine slept.
const JUMP_MS: i64 = 250;
/// That there is no majority is said after so long: at a start it takes a while to hear of all.
const UNDECIDED_MS: u64 = 5000;

/// What a peer's clock showed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reading {
    /// Less this node's monotonic clock.
    base_ms: i64,
    /// By how much that may be wrong.
    error_ms: i64,
    at: Tick,
}

/// A member's clock, as this node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen {
    node: NodeId,
    /// How far it is ahead of this node's own.
    ahead_ms: i64,
    error_ms: i64,
}

/// The readings, and what was made of them.
#[derive(Debug, Default)]
pub(crate) struct ClockTable {
    readings: BTreeMap<NodeId, Reading>,
    /// When each peer was asked last, and by which operation.
    asked: BTreeMap<NodeId, (u64, Tick)>,
    /// The own wall clock less the monotonic one.
    base_ms: Option<i64>,
    /// What was told last; its correction is in force unless `moving`.
    told: Arc<Clocks>,
    /// A correction was told, and this node has not heard of it itself: it can't tell what its clock shows.
    moving: bool,
    /// Since when there is no majority though clocks differ.
    undecided: Option<Tick>,
}

fn ms_of(tick: Tick) -> i64 {
    i64::try_from(tick.0 / 1000).unwrap_or(i64::MAX)
}

/// What most of `members` clocks agree on, as milliseconds ahead of the own one; none if they don't. `seen` are the others' that are
/// known. The own clock has the benefit of the doubt, as far as `near_ms`.
fn majority(seen: &[Seen], members: usize, near_ms: i64) -> Option<i64> {
    let need = members / 2 + 1;
    let near = seen.iter().filter(|clock| clock.ahead_ms.abs() - clock.error_ms <= near_ms);
    if near.count() + 1 >= need {
        return Some(0);
    }
    let mut sorted = seen.to_vec();
    sorted.sort_by_key(|clock| clock.ahead_ms);
    let spread = |group: &&[Seen]| match (group.first(), group.last()) {
        (Some(first), Some(last)) => last.ahead_ms - first.ahead_ms - first.error_ms - last.error_ms,
        _ => i64::MAX,
    };
    let closest = sorted.windows(need).min_by_key(spread).filter(|group| spread(group) <= OFF_MS)?;
    let (first, last) = (closest.first()?, closest.last()?);
    Some(first.ahead_ms.midpoint(last.ahead_ms))
}

/// What there is to tell of the clocks, where `before` was told last.
fn judge(me: NodeId, seen: &[Seen], members: usize, before: &Clocks) -> Clocks {
    let near_ms = if before.correction_ms == 0 { OFF_MS } else { RIGHT_MS };
    let agreed = majority(seen, members, near_ms);
    if agreed.is_none() && before.correction_ms != 0 {
        // Whatever is unknown now, the own clock is as wrong as it was.
        return before.clone();
    }
    let right_ms = agreed.unwrap_or(0);
    let others = seen.iter().map(|clock| (clock.node, clock.ahead_ms - right_ms, clock.error_ms));
    let is_off = |(_, ahead_ms, error_ms): &(NodeId, i64, i64)| ahead_ms.abs() - error_ms > OFF_MS;
    let own = (right_ms != 0).then_some((me, -right_ms, 0));
    let ahead = others.filter(is_off).chain(own).map(|(node, ahead_ms, _)| {
        let known = before.ahead_ms.get(&node).copied();
        (node, known.filter(|known| (known - ahead_ms).abs() <= STEADY_MS).unwrap_or(ahead_ms))
    });
    let correction_ms = match agreed {
        Some(0) => 0,
        Some(right_ms) if (right_ms - before.correction_ms).abs() > STEADY_MS => right_ms,
        Some(_) | None => before.correction_ms,
    };
    Clocks { correction_ms, ahead_ms: ahead.collect(), agreed: agreed.is_some() }
}

impl ClockTable {
    /// A correction is in force from now on.
    pub fn corrected(&mut self, clocks: Arc<Clocks>) {
        self.told = clocks;
        self.moving = false;
    }

    /// How the clocks stand.
    pub fn told(&self) -> &Clocks {
        &self.told
    }

    /// The own wall clock, uncorrected; none while that can't be told.
    pub fn own_ms(&self, now: Now) -> Option<u64> {
        (!self.moving).then(|| now.wall_ms.saturating_add_signed(self.told.correction_ms.saturating_neg()))
    }

    /// Follows the own clock. True if it jumped: nothing that was known of it holds.
    fn follow(&mut self, now: Now) -> bool {
        let Some(own_ms) = self.own_ms(now) else { return false };
        let base_ms = i64::try_from(own_ms).unwrap_or(i64::MAX) - ms_of(now.tick);
        let before = self.base_ms.replace(base_ms);
        before.is_some_and(|before| (before - base_ms).abs() > JUMP_MS)
    }

    /// What a peer answered.
    fn read(&mut self, now: Tick, node: NodeId, seq: u64, wall_ms: u64) {
        let Some((_, asked)) = self.asked.get(&node).copied().filter(|(of, _)| *of == seq) else { return };
        self.asked.remove(&node);
        let took_ms = ms_of(now) - ms_of(asked);
        if took_ms <= ANSWER_MS_MAX {
            let error_ms = took_ms / 2 + 1;
            let base_ms = i64::try_from(wall_ms).unwrap_or(i64::MAX) - ms_of(now) + took_ms / 2;
            self.readings.insert(node, Reading { base_ms, error_ms, at: now });
        }
    }

    fn seen(&self, now: Tick, counts: impl Fn(&NodeId) -> bool) -> Vec<Seen> {
        let Some(own_ms) = self.base_ms else { return Vec::new() };
        let holds = |(node, reading): &(&NodeId, &Reading)| {
            counts(node) && now.since_us(reading.at) <= READING_MS.saturating_mul(1000)
        };
        let seen = |(node, reading): (&NodeId, &Reading)| Seen {
            node: *node,
            ahead_ms: reading.base_ms.saturating_sub(own_ms),
            error_ms: reading.error_ms,
        };
        self.readings.iter().filter(holds).map(seen).collect()
    }
}

impl Membership {
    /// Asks a peer what its clock shows, and what the cluster speaks.
    pub(crate) fn compare(&mut self, now: Tick, node: NodeId, out: &mut Outbox) {
        let op = self.next_op();
        self.clocks.asked.insert(node, (op.seq, now));
        let to = Address { node, role: Role::Membership, slot: 0 };
        self.reply(now, to, op, Gossip::Compare, out);
    }

    /// A peer asks. While this node can't tell, it asks in vain, and will again.
    pub(crate) fn on_compare(&mut self, now: Now, from: Address, op: OpId, out: &mut Outbox) {
        if let Some(wall_ms) = self.clocks.own_ms(now) {
            let cluster = self.versions.cluster();
            self.reply(now.tick, from, op, Gossip::Compared { wall_ms, cluster }, out);
        }
    }

    /// A peer answered.
    pub(crate) fn on_compared(
        &mut self,
        now: Now,
        node: NodeId,
        op: OpId,
        (wall_ms, cluster): (u64, Version),
        out: &mut Outbox,
    ) {
        self.hear_conclusion(node, cluster);
        if op.generation == self.config.generation {
            self.clocks.read(now.tick, node, op.seq, wall_ms);
            self.judge_clocks(now, out);
        }
    }

    /// Tells of the clocks, if there is news.
    pub(crate) fn judge_clocks(&mut self, now: Now, out: &mut Outbox) {
        if self.clocks.moving {
            return;
        }
        let before = Arc::clone(&self.clocks.told);
        if self.clocks.follow(now) {
            self.clocks.readings.clear();
            self.compare_first(now.tick, out);
            return self.tell_clocks(&before, Clocks { correction_ms: 0, ..(*before).clone() }, out);
        }
        let Some(record) = self.ring.newest() else { return };
        let seen = self.clocks.seen(now.tick, |node| self.ring.counts(node) == Some(true));
        let clocks = judge(self.me(), &seen, record.roster.len(), &before);
        let is_undecided = !clocks.agreed && !clocks.ahead_ms.is_empty();
        let since = self.clocks.undecided.filter(|_| is_undecided).or(is_undecided.then_some(now.tick));
        self.clocks.undecided = since;
        if since.is_none_or(|since| now.tick >= since.plus_ms(UNDECIDED_MS)) {
            self.tell_clocks(&before, clocks, out);
        }
    }

    fn tell_clocks(&mut self, before: &Clocks, clocks: Clocks, out: &mut Outbox) {
        if clocks != *before {
            let clocks = Arc::new(clocks);
            if clocks.correction_ms == before.correction_ms {
                self.clocks.told = Arc::clone(&clocks);
            } else {
                self.clocks.moving = true;
            }
            out.publish(Fact::ClocksCompared(clocks));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn seen(ahead_ms: &[i64]) -> Vec<Seen> {
        let clock =
            |(n, ahead_ms): (u8, &i64)| Seen { node: NodeId([n; 16]), ahead_ms: *ahead_ms, error_ms: 10 };
        (1..).zip(ahead_ms).map(clock).collect()
    }

    #[test]
    fn most_members_decide_and_the_own_clock_has_the_benefit_of_the_doubt() {
        let table: [(&[i64], usize, Option<i64>); 14] = [
            (&[], 1, Some(0)),
            (&[], 3, None),
            (&[5], 3, Some(0)),
            (&[5, HOUR_MS], 3, Some(0)),
            (&[HOUR_MS, HOUR_MS + 40], 3, Some(HOUR_MS + 20)),
            (&[HOUR_MS], 3, None),
            (&[HOUR_MS, -HOUR_MS], 3, None),
            (&[900, 1005], 3, Some(0)),
            (&[2000, 2900], 3, Some(2450)),
            (&[2000, 3900], 3, None),
            (&[HOUR_MS], 2, None),
            (&[5], 2, Some(0)),
            (&[HOUR_MS, HOUR_MS, 0, 0], 5, Some(0)),
            (&[HOUR_MS, HOUR_MS, HOUR_MS, 0], 5, Some(HOUR_MS)),
        ];
        for (ahead_ms, members, agreed) in table {
            assert_eq!(majority(&seen(ahead_ms), members, OFF_MS), agreed, "{ahead_ms:?} of {members}");
        }
    }

    #[test]
    fn what_is_told_stays_while_it_is_about_right() {
        let me = NodeId([0; 16]);
        let off = judge(me, &seen(&[-HOUR_MS, -HOUR_MS + 40]), 3, &Clocks::default());
        assert_eq!((off.correction_ms, off.ahead_ms.get(&me)), (-HOUR_MS + 20, Some(&(HOUR_MS - 20))));
        assert_eq!(off.ahead_ms.len(), 1, "the others are right");
        assert_eq!(judge(me, &seen(&[-HOUR_MS + 90, -HOUR_MS + 70]), 3, &off), off);
        assert_eq!(judge(me, &seen(&[]), 3, &off), off, "while nobody can be compared with");
        let nearly = judge(me, &seen(&[-800, -800]), 3, &off);
        assert_eq!(nearly.correction_ms, -800, "it is right only once it is near");
        assert_eq!(judge(me, &seen(&[-400, -410]), 3, &nearly), Clocks { agreed: true, ..Clocks::default() });
    }

    #[test]
    fn two_members_without_a_majority_go_by_their_own_clocks_and_say_so() {
        let told = judge(NodeId([0; 16]), &seen(&[HOUR_MS]), 2, &Clocks::default());
        assert_eq!((told.correction_ms, told.agreed), (0, false));
        assert_eq!(told.ahead_ms, BTreeMap::from([(NodeId([1; 16]), HOUR_MS)]));
    }
}
