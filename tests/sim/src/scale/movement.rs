//! The replicas that a join moves, according to the real placement code.
//!
//! The minimum is the number of replicas that the new member receives. Every other move is between old
//! members.

use super::layout::{self, PARTITIONS_MAX};
use crate::SimRng;
use anser_model::ring::{Placement, Replicas, RosterEntry};
use anser_model::{PartitionId, RingVersion};

const PROFILE: Replicas = Replicas::PerDc(3);
/// The joins in a row into each cluster.
const JOINS: usize = 3;
/// The numbers of zones: one, as many as replicas, and more.
const ZONE_COUNTS: [usize; 3] = [1, 3, 5];
/// The weights that members draw from: equal machines, three sizes, and many.
const WEIGHT_MIXES: [&[u16]; 3] = [&[100], &[50, 100, 200], &[60, 73, 88, 100, 117, 131, 150, 190]];

/// The moves of several joins, relative to their minimum.
#[derive(Debug, Default)]
pub struct Movement {
    pub joins: usize,
    pub worst_ratio: f64,
}

/// Joins members into clusters of every layout, with the usual partition count, a quarter and four times it.
pub fn measure(seed: u64, members: usize) -> Movement {
    let usual = layout::partitions_for(members);
    let mut partition_counts = vec![usual / 4, usual, usual.saturating_mul(4).min(PARTITIONS_MAX)];
    partition_counts.dedup();
    let mut movement = Movement::default();
    let mut rng = SimRng::new(seed, "weights");
    for partitions in partition_counts {
        for (zones, mix) in ZONE_COUNTS.into_iter().flat_map(|zones| WEIGHT_MIXES.map(|mix| (zones, mix))) {
            let entry = |index| layout::entry(seed, index, zones, mix[rng.index(mix.len())]);
            let roster: Vec<RosterEntry> = (0..members + JOINS).map(entry).collect();
            let place = |size: usize, before: Option<&Placement>| {
                Placement::compute(RingVersion(1), partitions, &[PROFILE], &roster[..size], before).unwrap()
            };
            let mut before = place(members, None);
            for (index, joiner) in roster.iter().enumerate().skip(members) {
                let after = place(index + 1, Some(&before));
                movement.worst_ratio = movement.worst_ratio.max(ratio(&before, &after, partitions, joiner));
                movement.joins += 1;
                before = after;
            }
        }
    }
    movement
}

fn ratio(before: &Placement, after: &Placement, partitions: u16, joiner: &RosterEntry) -> f64 {
    let mut moved = 0;
    let mut received = 0;
    for partition in (0..partitions).map(PartitionId) {
        for member in after.replicas(&PROFILE, partition) {
            moved += u32::from(before.replicas(&PROFILE, partition).all(|old| old != member));
            received += u32::from(member == joiner.member);
        }
    }
    assert!(received > 0, "the new member received no replica");
    f64::from(moved) / f64::from(received)
}
