//! The compactions that free the obsolete data of full keyspaces.

use super::*;
use anser_machine::ValueReference;
use anser_proto::keyspace_limit::KeyspaceLimit;

const MIB: u64 = 1 << 20;
const FULL: KeyspaceId = KeyspaceId(2);
const NEIGHBOUR: KeyspaceId = KeyspaceId(1);

/// A group of 64 MiB, and a small run of `writer` that makes `obsoletes` of its bytes obsolete.
fn group(group: PartitionGroup, writer: KeyspaceId, obsoletes: u64) -> Vec<TableSummary> {
    let first = u64::from(group) * 2;
    let [old, new] = [0, 1].map(|nth| TableSummary { group, ..tables(first..first + 2, 0)[nth].clone() });
    vec![
        TableSummary { bytes: 64 * MIB, data_bytes: 64 * MIB, keyspaces: [NEIGHBOUR, FULL].into(), ..old },
        TableSummary { obsoletes, keyspaces: [writer].into(), ..new },
    ]
}

fn compactor_at(limit: Option<KeyspaceLimit>, tables: Vec<TableSummary>) -> Compactor {
    let mut compactor = Compactor::new(None);
    let full = Arc::new(limit.map(|limit| (FULL, limit)).into_iter().collect());
    compactor.handle(at(0), Event::Fact(Fact::KeyspaceLimitsReached(full)), &mut Outbox::new());
    learn(&mut compactor, 1, 0, tables.into());
    compactor
}

#[test]
fn only_the_deletes_of_a_full_keyspace_are_compacted_below_the_threshold() {
    let quota = Some(KeyspaceLimit::Quota);
    for (limit, writer, obsoletes, expected) in
        [(quota, FULL, 1, 1), (None, FULL, 1, 0), (quota, NEIGHBOUR, MIB, 0), (quota, FULL, 0, 0)]
    {
        let (_, requested) = wait(&mut compactor_at(limit, group(0, writer, obsoletes)));
        assert_eq!(requested, vec![(0, 2, DUTY); expected], "{limit:?} {writer:?} {obsoletes}");
    }
}

#[test]
fn group_that_is_too_large_to_merge_is_pruned() {
    // At the margin, the SSTable may even need a part of the reserve.
    for (limit, free_mib) in [(KeyspaceLimit::Quota, 100), (KeyspaceLimit::Margin, 10)] {
        let mut compactor = compactor_at(Some(limit), group(0, FULL, 1));
        let writable_bytes = (free_mib + 135) * MIB;
        let space = DiskSpace { free_bytes: free_mib * MIB, writable_bytes, ..DiskSpace::default() };
        compactor.handle(at(1), Event::Fact(Fact::DiskSpaceChanged(space)), &mut Outbox::new());
        assert_eq!(wait(&mut compactor), (1, vec![(0, 1, DUTY)]), "{limit:?}");
    }
}

#[test]
fn few_deletes_of_a_neighbour_and_a_small_drop_are_freed_only_at_the_margin() {
    let mut dropped = group(0, NEIGHBOUR, 0);
    dropped[0].dropped = 3 * MIB;
    for tables in [group(0, NEIGHBOUR, 3 * MIB), dropped] {
        for (limit, expected) in [(KeyspaceLimit::Quota, 0), (KeyspaceLimit::Margin, 1)] {
            let (_, requested) = wait(&mut compactor_at(Some(limit), tables.clone()));
            assert_eq!(requested.len(), expected, "{limit:?}");
        }
    }
}

/// I-633: the rewrites for a full keyspace have a bounded rate.
#[test]
fn next_group_waits_in_proportion_to_the_size_of_the_last() {
    let both = [group(0, FULL, 2), group(1, FULL, 1)].concat();
    let mut compactor = compactor_at(Some(KeyspaceLimit::Quota), both);
    assert_eq!(wait(&mut compactor), (1, vec![(0, 2, DUTY)]));
    compactor.handle(at(2), Event::Own(Feedback::Compacted { shard: 0, bytes: Some(5) }), &mut Outbox::new());
    learn(&mut compactor, 2, 0, group(1, FULL, 1).into());
    assert_eq!(wait(&mut compactor), (2 + PAUSE_MS, vec![]));
    assert_eq!(wait(&mut compactor), (2_001, vec![(0, 2, DUTY)]));
}

#[test]
fn little_garbage_in_value_tables_is_freed_only_at_the_margin() {
    let reference = ValueReference { table: TableId(9), table_bytes: 100 * MIB, bytes: 90 * MIB };
    let heads = TableSummary { values: [reference].into(), ..tables(0..1, 0)[0].clone() };
    for (limit, expected) in [(KeyspaceLimit::Quota, 0), (KeyspaceLimit::Margin, 1)] {
        let (_, requested) = wait(&mut compactor_at(Some(limit), vec![heads.clone()]));
        assert_eq!(requested, vec![(0, 1, DUTY); expected], "{limit:?}");
    }
}
