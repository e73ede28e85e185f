//! The long, staggered cut of the unattended profiles: two members of a data centre end up on one side.
//!
//! The first is cut off alone. The second follows at once, or when it may have learnt of the first's
//! replacement, and sometimes returns for a moment. Clients reach both sides throughout, so the two
//! acknowledge writes that no other node has. A run has at most one such cut.

use super::cuts::isolate;
use crate::cluster::Cluster;
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::operator;
use crate::profile::Kind;
use crate::recorder::Injected;
use crate::rng::SimRng;
use std::collections::VecDeque;

/// The longest time until the second member follows.
const STAGGER_US_MAX: u64 = 16 * SECOND;
/// How long both are cut off. That suffices to detect, replace and remove both.
const TOGETHER_US: u64 = 14 * SECOND;
/// The range of the duration of the second member's return.
const RETURN_US: (u64, u64) = (200 * MS, 2 * SECOND);
/// Probabilities, per million, that both are cut off at once, and that the second returns for a moment.
const AT_ONCE: u64 = 300_000;
const RETURNS: u64 = 500_000;

/// The state of the run's long cut.
#[derive(Debug, Default)]
pub(super) struct LongCut {
    has_begun: bool,
    /// The remaining stages: the nodes that are cut off, and for how long.
    stages: VecDeque<(Vec<usize>, u64)>,
}

impl LongCut {
    pub fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Begins the cut with node `n`, or else its next stage. Returns the time that remains of the cut.
    pub fn strike(&mut self, cluster: &mut Cluster, n: usize, rng: &mut SimRng) -> u64 {
        if !self.has_begun
            && let Some(second) = choose_second(cluster, n, rng)
        {
            cluster.recorder.count_fault(Injected::LongCut);
            self.has_begun = true;
            self.stages = draw_stages(n, second, rng);
        }
        let left_us = self.stages.iter().map(|(_, lasts_us)| lasts_us).sum();
        if let Some((nodes, lasts_us)) = self.stages.pop_front() {
            cluster.recorder.log(|| format!("nodes {nodes:?} are cut off for {lasts_us} us"));
            isolate(cluster, &nodes, lasts_us);
            cluster.schedule.after(lasts_us, Job::Strike { kind: Kind::LongCut, node: n, seed: rng.u64() });
        }
        left_us
    }
}

/// Chooses the member that follows `first`. Both may be removed, so both need a machine in reserve.
fn choose_second(cluster: &mut Cluster, first: usize, rng: &mut SimRng) -> Option<usize> {
    let is_neighbour = |other: &usize| {
        *other != first && cluster.oracle.is_member(*other) && cluster.network.in_same_dc(first, *other)
    };
    let neighbours: Vec<usize> = cluster.in_service().filter(is_neighbour).collect();
    if neighbours.is_empty() || !cluster.oracle.is_member(first) {
        return None;
    }
    let second = neighbours[rng.index(neighbours.len())];
    cluster.oracle.attrition.cut_off.insert(first);
    if !operator::can_replace(cluster, second) {
        cluster.oracle.attrition.cut_off.clear();
        return None;
    }
    cluster.oracle.attrition.cut_off.insert(second);
    Some(second)
}

fn draw_stages(first: usize, second: usize, rng: &mut SimRng) -> VecDeque<(Vec<usize>, u64)> {
    let mut stages = VecDeque::new();
    if !rng.chance(AT_ONCE) {
        stages.push_back((vec![first], rng.between(MS, STAGGER_US_MAX)));
    }
    if rng.chance(RETURNS) {
        stages.push_back((vec![first, second], rng.between(SECOND, STAGGER_US_MAX)));
        stages.push_back((vec![first], rng.between(RETURN_US.0, RETURN_US.1)));
    }
    stages.push_back((vec![first, second], TOGETHER_US));
    stages
}
