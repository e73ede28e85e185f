//! The stop of node 0, in clusters of several shapes and with several members down.

use super::*;
use crate::ring::samples::{changed, entry, genesis, node, settled};
use crate::ring::{Change, ChangeId, MemberChange, Properties, QuorumKind, Replicas};
use Level::{All, EachQuorum, LocalQuorum, Quorum};
use QuorumKind::{Sloppy, Strict};

/// Node N is in the data centre whose name is letter N of `dcs`. Node 0 does not vote.
fn cluster(dcs: &str, level: Level, quorum: QuorumKind) -> Record {
    let roster = (0..).zip(dcs.chars()).map(|(id, dc)| entry(id, &String::from(dc)));
    let mut record = genesis(roster.collect(), 64);
    record.voters = vec![record.roster[1].member];
    record.keyspaces[0].read = Level::LocalOne;
    record.keyspaces[0].write = level;
    record.keyspaces[0].quorum = quorum;
    record
}

fn check(record: &Record, unhealthy: &[u8], health: MemberHealth) -> Result<(), StopObstacle> {
    record.check_stop(node(0), |id| if unhealthy.contains(&id.0[0]) { health } else { MemberHealth::Healthy })
}

#[test]
fn stop_keeps_each_default_level_that_is_met_now() {
    let table = [
        ("aa", Quorum, Sloppy, vec![], false),
        ("aaa", Quorum, Strict, vec![], true),
        ("aaa", Quorum, Sloppy, vec![1], false),
        ("aaa", All, Sloppy, vec![], false),
        ("aaaa", All, Sloppy, vec![], true),
        ("aaaa", Quorum, Sloppy, vec![1], true),
        ("aaaa", Quorum, Strict, vec![1], false),
        ("aaabbb", LocalQuorum, Strict, vec![3, 4, 5], true),
        ("aaabbb", LocalQuorum, Strict, vec![1], false),
        ("aaabbb", Quorum, Strict, vec![3, 4, 5], true),
        ("aaabbc", Quorum, Strict, vec![3, 4], false),
        ("aaabbbb", EachQuorum, Sloppy, vec![1], false),
    ];
    for (dcs, level, quorum, down, is_safe) in table {
        let result = check(&cluster(dcs, level, quorum), &down, MemberHealth::Down);
        assert_eq!(result.is_ok(), is_safe, "{dcs} {level} {quorum:?} {down:?}: {result:?}");
    }
}

#[test]
fn linearizable_keyspace_with_two_replicas_needs_both() {
    let name = KeyspaceName::new("locks").unwrap();
    let properties = Properties { replicas: Some(Replicas::PerDc(2)), ..Properties::default() };
    let change = Change::CreateLinearizable { name: name.clone(), properties };
    let record = cluster("aaa", Quorum, Sloppy).next(ChangeId(1), &change).unwrap().unwrap();
    let obstacle = StopObstacle::DefaultLevel { keyspace: name, level: Quorum, partner: None };
    assert_eq!(check(&record, &[], MemberHealth::Down), Err(obstacle));
}

#[test]
fn impaired_member_may_be_part_of_a_quorum_now() {
    let record = cluster("aaa", All, Strict);
    assert_eq!(check(&record, &[1], MemberHealth::Down), Ok(()));
    assert!(check(&record, &[1], MemberHealth::Impaired).is_err());
}

#[test]
fn fallback_nodes_replace_neither_the_last_replica_nor_a_source() {
    let record = cluster("aaaa", Level::Count(1), Sloppy);
    assert!(matches!(check(&record, &[1, 2], MemberHealth::Down), Err(StopObstacle::LastReplica { .. })));
    assert_eq!(check(&record, &[1], MemberHealth::Restoring), Err(StopObstacle::RepairSource(node(1))));
}

#[test]
fn stop_keeps_a_voting_majority_that_exists_now() {
    let mut record = cluster("aaabb", LocalQuorum, Strict);
    record.voters = [0, 3, 4].map(|id| record.roster[id].member).to_vec();
    assert_eq!(
        check(&record, &[3], MemberHealth::Down),
        Err(StopObstacle::Votes { remaining: 1, voters: 3 })
    );
    assert_eq!(check(&record, &[3, 4], MemberHealth::Down), Ok(()));
}

#[test]
fn only_moves_in_the_own_data_centre_prevent_a_stop() {
    let record = cluster("aaaabbbb", LocalQuorum, Strict);
    let after_drain = |id| check(&changed(&record, id, MemberChange::Drain), &[], MemberHealth::Down);
    assert!(matches!(after_drain(3), Err(StopObstacle::Moving(_))));
    assert_eq!(after_drain(7), Ok(()));
}

#[test]
fn member_leaves_while_the_moves_of_another_data_centre_are_blocked() {
    let record = changed(&cluster("aaaabbbb", LocalQuorum, Strict), 7, MemberChange::Remove);
    let record = changed(&record, 0, MemberChange::Remove);
    assert!(record.without_decommissioned(|_| true).is_none());
    let left = settled(record, &[4, 5, 6, 7]).without_decommissioned(|_| true).unwrap();
    assert_eq!(left.removed, [node(0)]);
    left.check().unwrap();
    let recovered = settled(left, &[]);
    recovered.check().unwrap();
    assert!(recovered.target.is_none());
}
