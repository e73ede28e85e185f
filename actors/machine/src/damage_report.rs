//! Sums up the open holes of a node's shards by keyspace, cause and state, for operators.
//!
//! Deliberately absent: filled holes that await their repair. They refuse no key.

use crate::damage::HoleCause;
use crate::event::ReplicaSummary;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use anser_model::merkle::TreeId;
use anser_proto::damage::{DamageCause, DamageReport, HoleState, HoleWait, KeyspaceDamage};
use core::cmp::Reverse;

/// The report of a node with these shards and quarantined directories.
pub fn damage_report(
    shards: &BTreeMap<u32, Arc<ReplicaSummary>>,
    is_disk_full: bool,
    quarantined: &[String],
) -> DamageReport {
    let mut entries = BTreeMap::new();
    for shard in shards.values() {
        let mut add = |tree: TreeId, cause: DamageCause, keys: Option<usize>| {
            let keyspace = tree.keyspace;
            let wait = wait_of(shard, tree, is_disk_full);
            let empty = KeyspaceDamage { keyspace, cause, keys: 0, ranges: 0, wait: HoleWait::default() };
            let entry = entries.entry((Reverse(wait.state), keyspace, cause)).or_insert(empty);
            entry.wait.merge(&wait);
            match keys {
                Some(keys) => entry.keys += keys as u64,
                None => entry.ranges += 1,
            }
        };
        for hole in &shard.open_holes {
            let cause = match hole.cause {
                HoleCause::Table => DamageCause::Table,
                HoleCause::LogRecord => DamageCause::LogRecord,
                HoleCause::UnknownLogKeys => DamageCause::UnknownLogKeys,
            };
            add(hole.tree, cause, hole.keys);
        }
        // The unreadable block of a sole replica opens no hole until its loss is accepted.
        let with_holes: BTreeSet<TreeId> = shard.open_holes.iter().map(|hole| hole.tree).collect();
        for tree in shard.damaged_sole_replicas.difference(&with_holes) {
            add(*tree, DamageCause::ReadError, None);
        }
    }
    let holes = entries.into_values().collect();
    let mut report = DamageReport { holes, is_truncated: false, quarantined: quarantined.to_vec() };
    report.truncate();
    report
}

fn wait_of(shard: &ReplicaSummary, tree: TreeId, is_disk_full: bool) -> HoleWait {
    let mut wait = HoleWait::default();
    if let Some(known) = shard.hole_waits.get(&tree) {
        wait.merge(known);
    } else if shard.damaged_sole_replicas.contains(&tree) {
        wait.state = HoleState::WaitsForAcceptLoss;
    }
    if is_disk_full {
        wait.state = wait.state.max(HoleState::WaitsForSpace);
    }
    wait
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::damage::HoleReport;
    use alloc::vec::Vec;
    use anser_model::{KeyspaceId, PartitionId};

    #[test]
    fn sole_replica_is_stuck_only_until_its_loss_is_accepted() {
        let tree = TreeId { partition: PartitionId(0), keyspace: KeyspaceId(1) };
        let mut shard = ReplicaSummary { damaged_sole_replicas: [tree].into(), ..ReplicaSummary::default() };
        assert_eq!(shard.corruption().stuck_partitions, 1);
        shard.hole_waits.insert(tree, HoleWait::default());
        assert_eq!(shard.corruption().stuck_partitions, 0);
    }

    #[test]
    fn holes_are_summed_by_keyspace_cause_and_state_with_the_most_urgent_first() {
        let tree = |id| TreeId { partition: PartitionId(0), keyspace: KeyspaceId(id) };
        let hole = |id, keys| HoleReport { tree: tree(id), cause: HoleCause::Table, keys };
        let shard = Arc::new(ReplicaSummary {
            open_holes: [hole(1, Some(3)), hole(1, None), hole(2, Some(1)), hole(3, Some(2))].into(),
            damaged_sole_replicas: [2, 3, 4].map(tree).into(),
            // The loss of this sole replica was accepted.
            hole_waits: [(tree(3), HoleWait::default())].into(),
            ..ReplicaSummary::default()
        });
        let shards = BTreeMap::from([(0, Arc::clone(&shard)), (1, shard)]);
        let row = |one: &KeyspaceDamage| (one.keyspace.0, one.cause, one.keys, one.ranges, one.wait.state);
        for (is_disk_full, state) in [(false, HoleState::Filling), (true, HoleState::WaitsForSpace)] {
            let rows: Vec<_> = damage_report(&shards, is_disk_full, &[]).holes.iter().map(row).collect();
            let expected = [
                (2, DamageCause::Table, 2, 0, HoleState::WaitsForAcceptLoss),
                (4, DamageCause::ReadError, 0, 2, HoleState::WaitsForAcceptLoss),
                (1, DamageCause::Table, 6, 2, state),
                (3, DamageCause::Table, 4, 0, state),
            ];
            assert_eq!(rows, expected);
        }
    }
}
