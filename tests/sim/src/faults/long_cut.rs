//! The long, staggered cut of the unattended profiles: two members of a data centre end up on one side.
//!
//! The first is cut off alone. The second follows at once, or when it may have learnt of the first's
//! replacement, and sometimes returns for a moment. Clients reach both sides throughout, so the two
//! acknowledge writes that no other node has. A run has at most one such cut.

use super::cuts::isolate;
use crate::cluster::Cluster;
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::node::Presence;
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
/// The probability, per million, that the pair may be one without which the cluster cannot heal.
const ANY_PAIR: u64 = 100_000;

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

    /// Begins the cut in the data centre of node `n`, or else its next stage. Returns its remaining time.
    pub fn strike(&mut self, cluster: &mut Cluster, n: usize, rng: &mut SimRng) -> u64 {
        if !self.has_begun
            && let Some((first, second)) = choose_pair(cluster, n, rng)
        {
            cluster.recorder.count_fault(Injected::LongCut);
            self.has_begun = true;
            self.stages = draw_stages(first, second, rng);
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

/// Chooses two members in the data centre of node `n`. Both may be removed, so both need a spare machine.
fn choose_pair(cluster: &mut Cluster, n: usize, rng: &mut SimRng) -> Option<(usize, usize)> {
    let is_neighbour =
        |other: &usize| cluster.oracle.is_member(*other) && cluster.network.in_same_dc(n, *other);
    let neighbours: Vec<usize> = cluster.in_service().filter(is_neighbour).collect();
    let mut pairs = Vec::new();
    for first in &neighbours {
        pairs.extend(neighbours.iter().filter(|second| *second != first).map(|second| (*first, *second)));
    }
    if !rng.chance(ANY_PAIR) {
        pairs.retain(|(first, second)| can_heal_without(cluster, [*first, *second]));
    }
    rng.shuffle(&mut pairs);
    let (first, second) = pairs.pop()?;
    cluster.oracle.attrition.cut_off.insert(first);
    if !operator::can_replace(cluster, second) {
        cluster.oracle.attrition.cut_off.clear();
        return None;
    }
    cluster.oracle.attrition.cut_off.insert(second);
    Some((first, second))
}

/// Whether the other members keep a majority of the votes and of each key's replicas. Otherwise the pair
/// keeps its replicas, and would stay even without the guard on removals.
fn can_heal_without(cluster: &Cluster, pair: [usize; 2]) -> bool {
    let oracle = &cluster.oracle;
    let remains = |n: &usize| !pair.contains(n) && cluster.nodes[*n].presence == Presence::InService;
    let has_majority = |nodes: Vec<usize>| 2 * nodes.iter().copied().filter(remains).count() > nodes.len();
    let is_local = |n: &usize| cluster.network.in_same_dc(*n, pair[0]);
    let voters = oracle.newest.voters.iter().map(|voter| oracle.node(&voter.node)).collect();
    has_majority(voters)
        && oracle.slots.iter().all(|slot| has_majority(slot.nodes.iter().copied().filter(is_local).collect()))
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
