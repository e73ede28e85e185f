//! Detects clock skew between members, and corrects this node's wall clock towards the majority.
//!
//! A sample is stored as the peer's wall clock minus this node's monotonic clock. It is therefore unaffected
//! by later jumps of the local wall clock, and stays valid if the peer dies.
//!
//! Invariants: unless a majority of all members agrees to within a second, this node uses its own clock. A
//! clock that agrees with such a majority is not corrected, so small differences cause no drift. No safety
//! property depends on this module.

use crate::context::{Context, Sender};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{ClockOffsets, Fact};
use anser_model::NodeId;
use anser_proto::gossip::Gossip;
use anser_proto::{OpId, Tick, Version};

/// A clock is skewed if it differs from the majority by more than this.
const SKEW_MS: i64 = 1000;
/// A skewed clock counts as correct again within this distance of the majority.
const RECOVERED_MS: i64 = 500;
/// A published correction or offset is updated only when it is wrong by more than this.
const HYSTERESIS_MS: i64 = 250;
/// A sample with a longer round trip is too imprecise to use.
const ROUND_TRIP_MS_MAX: i64 = 500;
/// The lifetime of a sample. Two clocks drift apart by a fraction of a second in this time.
const SAMPLE_TTL_MS: u64 = 30 * 60 * 1000;
/// A larger shift of the wall clock against the monotonic clock means that it was set, or the host slept.
const JUMP_MS: i64 = 250;
/// The delay before a missing majority is published: after a start, the samples take time to arrive.
const NO_MAJORITY_DELAY_MS: u64 = 5000;
/// An assessment visits every sample. While no clock is skewed, it is repeated only after [`ASSESS_STEP_MS`]
/// for each full number of these members.
const MEMBERS_PER_ASSESS_STEP: usize = 32;
const ASSESS_STEP_MS: u64 = 500;

#[derive(Clone, Copy, Debug)]
struct Sample {
    /// The peer's wall clock minus this node's monotonic clock.
    base_ms: i64,
    error_ms: i64,
    taken_at: Tick,
}

/// The offset of a member's wall clock from this node's.
#[derive(Clone, Copy, Debug)]
struct Offset {
    node: NodeId,
    ahead_ms: i64,
    error_ms: i64,
}

#[derive(Debug, Default)]
pub(crate) struct ClockSkew {
    samples: BTreeMap<NodeId, Sample>,
    /// The last request to each peer, and the time at which it was sent.
    requests: BTreeMap<NodeId, (OpId, Tick)>,
    /// This node's uncorrected wall clock minus its monotonic clock.
    base_ms: Option<i64>,
    /// The assessment whose correction is in effect.
    current: Arc<ClockOffsets>,
    /// A new correction is published but has not come back as a fact. Until it does, this actor cannot know
    /// which correction the wall clock includes.
    is_correction_pending: bool,
    /// Since when the clocks have differed without a majority.
    no_majority_since: Option<Tick>,
    assess_not_before: Tick,
}

impl ClockSkew {
    pub fn current(&self) -> &ClockOffsets {
        &self.current
    }

    /// Notes that the host now applies the correction in `clocks`.
    pub fn on_corrected(&mut self, clocks: Arc<ClockOffsets>) {
        self.current = clocks;
        self.is_correction_pending = false;
    }

    /// Asks peers for their wall clock. Their replies also carry the cluster protocol version.
    pub fn poll(&mut self, cx: &mut Context, nodes: impl IntoIterator<Item = NodeId>) {
        for node in nodes {
            let op = cx.next_op();
            self.requests.insert(node, (op, cx.now));
            cx.send_op(node, op, Gossip::QueryClock);
        }
    }

    /// Answers a poll, unless a correction is pending. The peer will poll again.
    pub fn on_poll(&self, cx: &mut Context, from: Sender, cluster: Version) {
        if let Some(wall_ms) = self.uncorrected_ms(cx) {
            cx.reply(from, Gossip::QueryClockReply { wall_ms, cluster });
        }
    }

    /// Records a peer's clock, and publishes a new assessment if the result has changed. If the local clock
    /// has jumped, discards all samples and polls `peers` again.
    pub fn on_reply(
        &mut self,
        cx: &mut Context,
        from: Sender,
        wall_ms: u64,
        peers: impl FnOnce(&Context) -> Vec<NodeId>,
    ) {
        if !cx.is_current(from.op) {
            return;
        }
        self.add_sample(cx.now, from, wall_ms);
        let Some(own_ms) = self.uncorrected_ms(cx) else { return };
        let base_ms = offset_ms(own_ms, cx.now);
        if self.base_ms.replace(base_ms).is_some_and(|old| (old - base_ms).abs() > JUMP_MS) {
            self.samples.clear();
            let peers = peers(cx);
            self.poll(cx, peers);
            return self.publish(cx, ClockOffsets { correction_ms: 0, ..self.current().clone() });
        }
        let Some(record) = cx.record() else { return };
        let is_skewed = |sample: &Sample| sample.base_ms.abs_diff(base_ms) > SKEW_MS.unsigned_abs();
        let is_calm = self.current.ahead_ms.is_empty()
            && self.no_majority_since.is_none()
            && !self.samples.get(&from.node()).is_some_and(is_skewed);
        if is_calm && cx.now < self.assess_not_before {
            return;
        }
        let steps = record.roster.len() / MEMBERS_PER_ASSESS_STEP;
        self.assess_not_before = cx.now.plus_ms(steps as u64 * ASSESS_STEP_MS);
        let clocks = assess(cx.me(), &self.offsets(cx, base_ms), record.roster.len(), &self.current);
        let lacks_majority = !clocks.agreed && !clocks.ahead_ms.is_empty();
        self.no_majority_since = lacks_majority.then(|| self.no_majority_since.unwrap_or(cx.now));
        if self.no_majority_since.is_none_or(|since| cx.now >= since.plus_ms(NO_MAJORITY_DELAY_MS)) {
            self.publish(cx, clocks);
        }
    }

    /// The local wall clock without its correction; `None` while a correction is pending.
    fn uncorrected_ms(&self, cx: &Context) -> Option<u64> {
        let undo_ms = self.current.correction_ms.saturating_neg();
        (!self.is_correction_pending).then(|| cx.wall_ms.saturating_add_signed(undo_ms))
    }

    fn add_sample(&mut self, now: Tick, from: Sender, wall_ms: u64) {
        let Some(&(_, sent)) = self.requests.get(&from.node()).filter(|(op, _)| *op == from.op) else {
            return;
        };
        self.requests.remove(&from.node());
        let round_trip_ms = ms_of(now) - ms_of(sent);
        if round_trip_ms <= ROUND_TRIP_MS_MAX {
            let (base_ms, error_ms) = (offset_ms(wall_ms, now) + round_trip_ms / 2, round_trip_ms / 2 + 1);
            self.samples.insert(from.node(), Sample { base_ms, error_ms, taken_at: now });
        }
    }

    /// The offsets of the members that have an unexpired sample.
    fn offsets(&self, cx: &Context, own_base_ms: i64) -> Vec<Offset> {
        let offset = |(&node, &Sample { base_ms, error_ms, taken_at })| {
            let is_valid = cx.is_member(&node) && cx.now.since_us(taken_at) <= SAMPLE_TTL_MS * 1000;
            is_valid.then_some(Offset { node, ahead_ms: base_ms.saturating_sub(own_base_ms), error_ms })
        };
        self.samples.iter().filter_map(offset).collect()
    }

    fn publish(&mut self, cx: &mut Context, clocks: ClockOffsets) {
        if clocks != *self.current {
            let clocks = Arc::new(clocks);
            if clocks.correction_ms == self.current.correction_ms {
                self.current = Arc::clone(&clocks);
            } else {
                self.is_correction_pending = true;
            }
            cx.out.publish(Fact::ClocksCompared(clocks));
        }
    }
}

fn ms_of(tick: Tick) -> i64 {
    i64::try_from(tick.0 / 1000).unwrap_or(i64::MAX)
}

/// A wall clock reading minus the monotonic clock.
fn offset_ms(wall_ms: u64, now: Tick) -> i64 {
    i64::try_from(wall_ms).unwrap_or(i64::MAX) - ms_of(now)
}

/// The time on which a majority of `members` agrees, in milliseconds ahead of the local clock. The local
/// clock is preferred if a majority is within `tolerance_ms` of it.
fn majority(offsets: &[Offset], members: usize, tolerance_ms: i64) -> Option<i64> {
    let needed = members / 2 + 1;
    let near = offsets.iter().filter(|clock| clock.ahead_ms.abs() - clock.error_ms <= tolerance_ms);
    if near.count() + 1 >= needed {
        return Some(0);
    }
    let mut sorted = offsets.to_vec();
    sorted.sort_by_key(|clock| clock.ahead_ms);
    let spread =
        |(low, high): &(&Offset, &Offset)| high.ahead_ms - low.ahead_ms - low.error_ms - high.error_ms;
    let groups = sorted.iter().zip(sorted.iter().skip(needed - 1));
    let (low, high) = groups.min_by_key(spread).filter(|group| spread(group) <= SKEW_MS)?;
    Some(low.ahead_ms.midpoint(high.ahead_ms))
}

/// Computes the local correction and the skewed members, with hysteresis against the `previous` result.
fn assess(me: NodeId, offsets: &[Offset], members: usize, previous: &ClockOffsets) -> ClockOffsets {
    let tolerance_ms = if previous.correction_ms == 0 { SKEW_MS } else { RECOVERED_MS };
    let agreed = majority(offsets, members, tolerance_ms);
    if agreed.is_none() && previous.correction_ms != 0 {
        // Missing samples do not make the local clock any less wrong.
        return previous.clone();
    }
    let agreed_ms = agreed.unwrap_or(0);
    let skewed = offsets.iter().filter(|clock| (clock.ahead_ms - agreed_ms).abs() - clock.error_ms > SKEW_MS);
    let own = (agreed_ms != 0).then_some((me, 0));
    let ahead = skewed.map(|clock| (clock.node, clock.ahead_ms)).chain(own).map(|(node, ahead_ms)| {
        let (old_ms, new_ms) = (previous.ahead_ms.get(&node).copied(), ahead_ms - agreed_ms);
        (node, old_ms.filter(|old_ms| (old_ms - new_ms).abs() <= HYSTERESIS_MS).unwrap_or(new_ms))
    });
    let correction_ms = match agreed {
        Some(ms) if ms == 0 || (ms - previous.correction_ms).abs() > HYSTERESIS_MS => ms,
        Some(_) | None => previous.correction_ms,
    };
    ClockOffsets { correction_ms, ahead_ms: ahead.collect(), agreed: agreed.is_some() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn offsets(ahead_ms: &[i64]) -> Vec<Offset> {
        let clock =
            |(n, ahead_ms): (u8, &i64)| Offset { node: NodeId([n; 16]), ahead_ms: *ahead_ms, error_ms: 10 };
        (1..).zip(ahead_ms).map(clock).collect()
    }

    #[test]
    fn majority_decides_and_prefers_the_local_clock() {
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
            assert_eq!(majority(&offsets(ahead_ms), members, SKEW_MS), agreed, "{ahead_ms:?} of {members}");
        }
    }

    #[test]
    fn assessment_has_hysteresis() {
        let me = NodeId([0; 16]);
        let skewed = assess(me, &offsets(&[-HOUR_MS, -HOUR_MS + 40]), 3, &ClockOffsets::default());
        assert_eq!((skewed.correction_ms, skewed.ahead_ms.get(&me)), (-HOUR_MS + 20, Some(&(HOUR_MS - 20))));
        assert_eq!(skewed.ahead_ms.len(), 1, "only the local clock is skewed");
        assert_eq!(assess(me, &offsets(&[-HOUR_MS + 90, -HOUR_MS + 70]), 3, &skewed), skewed);
        assert_eq!(assess(me, &offsets(&[]), 3, &skewed), skewed, "unchanged without samples");
        let nearly = assess(me, &offsets(&[-800, -800]), 3, &skewed);
        assert_eq!(nearly.correction_ms, -800, "still beyond the recovery threshold");
        assert_eq!(
            assess(me, &offsets(&[-400, -410]), 3, &nearly),
            ClockOffsets { agreed: true, ..ClockOffsets::default() }
        );
    }

    #[test]
    fn two_disagreeing_members_keep_their_clocks_and_report_the_skew() {
        let clocks = assess(NodeId([0; 16]), &offsets(&[HOUR_MS]), 2, &ClockOffsets::default());
        assert_eq!((clocks.correction_ms, clocks.agreed), (0, false));
        assert_eq!(clocks.ahead_ms, BTreeMap::from([(NodeId([1; 16]), HOUR_MS)]));
    }
}
