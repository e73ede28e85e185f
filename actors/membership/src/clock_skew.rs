//! Detects clock skew between members, and corrects this node's wall clock towards the majority.
//!
//! Members compare their uncorrected system clocks. A sample is stored as the peer's clock minus this node's
//! monotonic clock, so it stays valid if the peer dies.
//!
//! Invariants: the node follows a jump of its system clock only if a majority of all members agrees with the
//! result, or if no peer has confirmed the previous time after [`JUMP_WAIT_MS`]. A clock that agrees with
//! a majority is not corrected, so small differences cause no drift. No safety property depends on the
//! correction.
//!
//! The same samples give the *confirmed time*, by which replicas free expired values (I-112). The corrected
//! clock would not do, since it is the local one whenever no majority agrees.

use crate::context::{Context, ReplyTo};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{CLOCK_JUMP_MS, ClockCorrection, ClockOffsets, Fact, Now};
use anser_model::NodeId;
use anser_proto::quorum::gossip::Gossip;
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
/// The base of the correction is renewed after this drift, so that drift never adds up to a jump.
const DRIFT_MS_MAX: u64 = 100;
/// How long a jump is ignored while no peer can judge it. It outlasts a glitch, and is short because most
/// lasting jumps are corrections by NTP.
const JUMP_WAIT_MS: u64 = 10_000;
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
    /// The assessment whose correction is in effect.
    current: Arc<ClockOffsets>,
    /// Since when the clocks have differed without a majority.
    no_majority_since: Option<Tick>,
    assess_not_before: Tick,
    /// Since when there have been samples of some peers, but not of a majority.
    in_minority_since: Option<Tick>,
}

impl ClockSkew {
    pub fn current(&self) -> &ClockOffsets {
        &self.current
    }

    /// Restores the assessment that an earlier generation of this actor has published.
    pub fn restore(&mut self, clocks: Arc<ClockOffsets>) {
        if self.current.correction.base_ms.is_none() {
            self.current = clocks;
        }
    }

    /// Starts to ignore jumps, once the node has a ring record. Until then it has no time worth keeping.
    pub fn start(&mut self, cx: &mut Context) {
        if self.current.correction.base_ms.is_none() && cx.record().is_some() {
            self.correct(cx, 0, None);
        }
    }

    /// Compares the system clock with the monotonic clock. Returns true if it has jumped, and the peers must
    /// be polled again.
    pub fn check_system_clock(&mut self, cx: &mut Context) -> bool {
        let ClockOffsets { correction, jumped_at, .. } = *self.current;
        let shift_ms = correction.shift_ms(cx.system_now());
        let has_jumped = shift_ms.unsigned_abs() > CLOCK_JUMP_MS;
        if has_jumped {
            // The peers' clocks may have been set too.
            self.samples.clear();
            self.no_majority_since = None;
            self.in_minority_since = None;
            match correction.offset_ms.saturating_sub(shift_ms) {
                offset_ms if offset_ms.unsigned_abs() <= CLOCK_JUMP_MS => self.correct(cx, 0, None),
                offset_ms => self.correct(cx, offset_ms, Some(cx.now)),
            }
        } else if jumped_at.is_some_and(|at| cx.now >= at.plus_ms(JUMP_WAIT_MS)) && !self.is_jump_disputed(cx)
        {
            self.correct(cx, 0, None);
        } else if shift_ms.unsigned_abs() > DRIFT_MS_MAX {
            self.correct(cx, correction.offset_ms, jumped_at);
        }
        if cx.record().is_some_and(|record| record.roster.len() == 1) {
            self.confirm_time(cx, &[], 1);
        }
        has_jumped
    }

    /// Asks peers for their wall clock. Their replies also carry the cluster protocol version.
    pub fn poll(&mut self, cx: &mut Context, nodes: impl IntoIterator<Item = NodeId>) {
        for node in nodes {
            let op = cx.next_op();
            self.requests.insert(node, (op, cx.now));
            cx.send_op(node, op, Gossip::QueryClock);
        }
    }

    /// Answers a poll.
    pub fn on_poll(&self, cx: &mut Context, from: ReplyTo, cluster: Version) {
        cx.reply(from, Gossip::QueryClockReply { wall_ms: cx.wall_ms, cluster });
    }

    /// Records a peer's clock, and publishes a new assessment if the result has changed.
    pub fn on_reply(&mut self, cx: &mut Context, from: ReplyTo, wall_ms: u64) {
        if !cx.is_current(from.op) {
            return;
        }
        self.add_sample(cx.now, from, wall_ms);
        let base_ms = cx.system_now().base_ms();
        let Some(record) = cx.record() else { return };
        let is_skewed = |sample: &Sample| sample.base_ms.abs_diff(base_ms) > SKEW_MS.unsigned_abs();
        let is_calm = self.current.ahead_ms.is_empty()
            && self.current.jumped_at.is_none()
            && self.no_majority_since.is_none()
            && !self.samples.get(&from.node()).is_some_and(is_skewed);
        if is_calm && cx.now < self.assess_not_before {
            return;
        }
        let steps = record.roster.len() / MEMBERS_PER_ASSESS_STEP;
        self.assess_not_before = cx.now.plus_ms(steps as u64 * ASSESS_STEP_MS);
        let members = record.roster.len();
        let offsets = self.offsets(cx);
        let clocks = assess(cx.me(), cx.system_now(), &offsets, members, &self.current);
        let lacks_majority = !clocks.agreed && !clocks.ahead_ms.is_empty();
        self.no_majority_since = lacks_majority.then(|| self.no_majority_since.unwrap_or(cx.now));
        if self.no_majority_since.is_none_or(|since| cx.now >= since.plus_ms(NO_MAJORITY_DELAY_MS)) {
            self.publish(cx, clocks);
        }
        self.confirm_time(cx, &offsets, members);
    }

    /// Publishes the confirmed time if it has changed. Between confirmations it follows the monotonic clock.
    fn confirm_time(&mut self, cx: &mut Context, offsets: &[Offset], members: usize) {
        let is_in_minority = !offsets.is_empty() && offsets.len() < members / 2;
        self.in_minority_since = is_in_minority.then(|| self.in_minority_since.unwrap_or(cx.now));
        // The first replies may all come from fast clocks.
        if self.in_minority_since.is_some_and(|since| cx.now < since.plus_ms(NO_MAJORITY_DELAY_MS)) {
            return;
        }
        let own_ms = self.current.correction.offset_ms.min(0);
        let Some(ahead_ms) = confirmed(own_ms, offsets, members) else { return };
        let base_ms = cx.system_now().base_ms().saturating_add(ahead_ms);
        let is_known = |known_ms: i64| known_ms.abs_diff(base_ms) <= HYSTERESIS_MS.unsigned_abs();
        if !self.current.confirmed_base_ms.is_some_and(is_known) {
            self.publish(cx, ClockOffsets { confirmed_base_ms: Some(base_ms), ..self.current().clone() });
        }
    }

    /// Whether a peer agrees with the time before the jump, and less with the system clock.
    fn is_jump_disputed(&self, cx: &Context) -> bool {
        self.offsets(cx).iter().any(|clock| {
            let distance_ms =
                clock.ahead_ms.saturating_sub(self.current.correction.offset_ms).saturating_abs();
            distance_ms - clock.error_ms <= SKEW_MS && distance_ms < clock.ahead_ms.saturating_abs()
        })
    }

    fn add_sample(&mut self, now: Tick, from: ReplyTo, wall_ms: u64) {
        let Some(&(_, sent)) = self.requests.get(&from.node()).filter(|(op, _)| *op == from.op) else {
            return;
        };
        self.requests.remove(&from.node());
        let round_trip_ms = ms_of(now) - ms_of(sent);
        if round_trip_ms <= ROUND_TRIP_MS_MAX {
            let base_ms = Now { tick: now, wall_ms }.base_ms().saturating_add(round_trip_ms / 2);
            let error_ms = round_trip_ms / 2 + 1;
            self.samples.insert(from.node(), Sample { base_ms, error_ms, taken_at: now });
        }
    }

    /// The offsets of the members that have an unexpired sample.
    fn offsets(&self, cx: &Context) -> Vec<Offset> {
        let own_base_ms = cx.system_now().base_ms();
        let offset = |(&node, &Sample { base_ms, error_ms, taken_at })| {
            let is_valid = cx.is_member(&node) && cx.now.since_us(taken_at) <= SAMPLE_TTL_MS * 1000;
            is_valid.then_some(Offset { node, ahead_ms: base_ms.saturating_sub(own_base_ms), error_ms })
        };
        self.samples.iter().filter_map(offset).collect()
    }

    fn correct(&mut self, cx: &mut Context, offset_ms: i64, jumped_at: Option<Tick>) {
        let correction = ClockCorrection::new(cx.system_now(), offset_ms);
        self.publish(cx, ClockOffsets { correction, jumped_at, ..self.current().clone() });
    }

    fn publish(&mut self, cx: &mut Context, clocks: ClockOffsets) {
        if clocks != *self.current {
            self.current = Arc::new(clocks);
            cx.out.publish(Fact::ClocksCompared(Arc::clone(&self.current)));
        }
    }
}

fn ms_of(tick: Tick) -> i64 {
    i64::try_from(tick.0 / 1000).unwrap_or(i64::MAX)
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

/// The time that a majority of `members` has reached or, with too few samples, that all sampled clocks have.
/// It is in milliseconds ahead of the system clock, like `own_ms`. `None` if no peer confirms anything.
fn confirmed(own_ms: i64, offsets: &[Offset], members: usize) -> Option<i64> {
    if offsets.is_empty() && members > 1 {
        return None;
    }
    let peers = offsets.iter().map(|clock| clock.ahead_ms.saturating_sub(clock.error_ms));
    let mut fastest_first: Vec<i64> = peers.chain([own_ms]).collect();
    fastest_first.sort_unstable_by(|a, b| b.cmp(a));
    fastest_first.get(members / 2).or(fastest_first.last()).copied()
}

/// Computes the local correction and the skewed members, with hysteresis against the `previous` result.
fn assess(
    me: NodeId,
    system: Now,
    offsets: &[Offset],
    members: usize,
    previous: &ClockOffsets,
) -> ClockOffsets {
    let previous_ms = previous.correction.offset_ms;
    let tolerance_ms = if previous_ms == 0 { SKEW_MS } else { RECOVERED_MS };
    let agreed = majority(offsets, members, tolerance_ms);
    if agreed.is_none() && previous_ms != 0 && previous.jumped_at.is_none() {
        // Missing samples do not make the local clock any less wrong.
        return previous.clone();
    }
    let agreed_ms = agreed.unwrap_or(0);
    let skewed = offsets.iter().filter(|clock| (clock.ahead_ms - agreed_ms).abs() - clock.error_ms > SKEW_MS);
    let own = (agreed_ms != 0).then_some((me, 0));
    let ahead = skewed.map(|clock| (clock.node, clock.ahead_ms)).chain(own).map(|(node, ahead_ms)| {
        let old_ms = previous.ahead_ms.get(&node).copied();
        let new_ms = ahead_ms - agreed_ms;
        (node, old_ms.filter(|old_ms| (old_ms - new_ms).abs() <= HYSTERESIS_MS).unwrap_or(new_ms))
    });
    let is_change = |ms: i64| ms != previous_ms && (ms == 0 || (ms - previous_ms).abs() > HYSTERESIS_MS);
    let correction = match agreed {
        Some(ms) if is_change(ms) => ClockCorrection::new(system, ms),
        Some(_) | None => previous.correction,
    };
    let jumped_at = if agreed.is_none() { previous.jumped_at } else { None };
    ClockOffsets {
        correction,
        jumped_at,
        ahead_ms: ahead.collect(),
        agreed: agreed.is_some(),
        confirmed_base_ms: previous.confirmed_base_ms,
    }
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
    fn confirmed_time_is_that_of_a_majority_or_of_the_slowest_clock() {
        let table: [(&[i64], usize, Option<i64>); 9] = [
            (&[], 1, Some(0)),
            (&[], 3, None),
            (&[HOUR_MS], 2, Some(0)),
            (&[HOUR_MS, 30], 3, Some(20)),
            (&[-HOUR_MS, -HOUR_MS], 3, Some(-HOUR_MS - 10)),
            (&[-HOUR_MS, 30], 3, Some(0)),
            (&[HOUR_MS, HOUR_MS, 30], 4, Some(20)),
            (&[-HOUR_MS], 5, Some(-HOUR_MS - 10)),
            (&[HOUR_MS, HOUR_MS], 7, Some(0)),
        ];
        for (ahead_ms, members, time) in table {
            assert_eq!(confirmed(0, &offsets(ahead_ms), members), time, "{ahead_ms:?} of {members}");
        }
    }

    #[test]
    fn assessment_has_hysteresis() {
        let me = NodeId([0; 16]);
        let skewed =
            assess(me, Now::default(), &offsets(&[-HOUR_MS, -HOUR_MS + 40]), 3, &ClockOffsets::default());
        assert_eq!(
            (skewed.correction.offset_ms, skewed.ahead_ms.get(&me)),
            (-HOUR_MS + 20, Some(&(HOUR_MS - 20)))
        );
        assert_eq!(skewed.ahead_ms.len(), 1, "only the local clock is skewed");
        assert_eq!(assess(me, Now::default(), &offsets(&[-HOUR_MS + 90, -HOUR_MS + 70]), 3, &skewed), skewed);
        assert_eq!(
            assess(me, Now::default(), &offsets(&[]), 3, &skewed),
            skewed,
            "unchanged without samples"
        );
        let nearly = assess(me, Now::default(), &offsets(&[-800, -800]), 3, &skewed);
        assert_eq!(nearly.correction.offset_ms, -800, "still beyond the recovery threshold");
        assert_eq!(
            assess(me, Now::default(), &offsets(&[-400, -410]), 3, &nearly),
            ClockOffsets {
                correction: ClockCorrection::new(Now::default(), 0),
                agreed: true,
                ..ClockOffsets::default()
            }
        );
    }

    #[test]
    fn two_disagreeing_members_keep_their_clocks_and_report_the_skew() {
        let clocks =
            assess(NodeId([0; 16]), Now::default(), &offsets(&[HOUR_MS]), 2, &ClockOffsets::default());
        assert_eq!((clocks.correction.offset_ms, clocks.agreed), (0, false));
        assert_eq!(clocks.ahead_ms, BTreeMap::from([(NodeId([1; 16]), HOUR_MS)]));
    }
}
