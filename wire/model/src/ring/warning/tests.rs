//! Tests of the warning about quorums that are disjoint only while replicas move.

use super::*;
use crate::level::Level;
use crate::ring::samples::{entry, genesis};
use crate::ring::{Change, ChangeId, Properties, Replicas, ReplicationChange};
use std::format;

fn dc(id: u8) -> DcName {
    DcName::new(format!("dc{id}")).unwrap()
}

/// Five nodes in each of `dc1` and `dc2`.
fn cluster() -> Record {
    let roster = (1..=10).map(|node| entry(node, dc(1 + node % 2).as_str())).collect();
    genesis(roster, 4)
}

/// Replicas in one data centre, with the same level for reads and writes.
fn setting(id: u8, count: u8, level: Level) -> Properties {
    let replicas = Some(Replicas::Table([(dc(id), count)].into()));
    Properties { replicas, read: Some(level), write: Some(level), ..Properties::default() }
}

/// The size of the replica set that the warning names, if the change causes it.
fn warned_size(before: Properties, properties: Properties) -> Option<usize> {
    let name = KeyspaceName::new("a").unwrap();
    let create = Change::CreateKeyspace { name: name.clone(), properties: before };
    let record = cluster().next(ChangeId(1), &create).unwrap().unwrap();
    let change = ReplicationChange { name, properties, since: None, fewer_replicas: true };
    let next = record.next(ChangeId(2), &Change::Replication(change.into())).unwrap().unwrap();
    record.warnings(&next).into_iter().find_map(|warning| {
        let Warning::QuorumsDisjointWhileMoving { replicas, .. } = warning else { return None };
        Some(replicas)
    })
}

#[test]
fn fixed_counts_are_checked_against_the_largest_replica_set() {
    let two = Level::Count(2);
    let three = Level::Count(3);
    let quorum = Level::Quorum;
    for (before, after, size) in [
        (setting(1, 3, two), setting(2, 3, two), Some(6)),
        (setting(1, 5, three), setting(1, 3, two), Some(5)),
        (setting(1, 5, three), setting(1, 3, quorum), None),
        (setting(1, 3, two), setting(2, 3, quorum), None),
        (setting(1, 3, two), setting(1, 2, two), None),
    ] {
        assert_eq!(warned_size(before.clone(), after.clone()), size, "from {before:?} to {after:?}");
    }
    assert_eq!(warned_size(setting(1, 5, two), setting(1, 3, two)), None, "they did not intersect before");
}
