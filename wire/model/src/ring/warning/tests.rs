//! Tests of the warnings about quorums that are disjoint only while replicas move, and about recent writes.

use super::*;
use crate::level::Level;
use crate::ring::samples::{entry, genesis};
use crate::ring::{Change, ChangeId, MemberChange, MemberChanges, Properties, Replicas, ReplicationChange};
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

fn remove_dead(record: &Record, nodes: &[u8]) -> Record {
    let changes = nodes.iter().map(|node| (entry(*node, "dc1").name, MemberChange::RemoveDead)).collect();
    let change = Change::Members(MemberChanges { changes, since: None, fewer_replicas: true });
    record.next(ChangeId((100 + nodes[0]).into()), &change).unwrap().unwrap()
}

/// The members whose recent writes are at risk if `nodes` are removed as dead.
fn at_risk(record: &Record, nodes: &[u8]) -> Vec<NodeName> {
    let warned = record.warnings(&remove_dead(record, nodes)).into_iter().find_map(|warning| {
        let Warning::RecentWritesAtRisk { nodes } = warning else { return None };
        Some(nodes)
    });
    warned.unwrap_or_default()
}

fn names(nodes: &[u8]) -> Vec<NodeName> {
    nodes.iter().map(|node| entry(*node, "dc1").name).collect()
}

#[test]
fn removal_warns_if_the_dead_members_could_have_acknowledged_a_write_alone() {
    // The odd members are in one data centre, and the even ones in the other.
    assert_eq!(at_risk(&cluster(), &[2]), []);
    assert_eq!(at_risk(&cluster(), &[2, 3]), []);
    assert_eq!(at_risk(&cluster(), &[2, 3, 4]), names(&[2, 4]));

    let name = KeyspaceName::new("a").unwrap();
    let create = Change::CreateKeyspace { name, properties: setting(1, 3, Level::LocalOne) };
    let with_low_level = cluster().next(ChangeId(1), &create).unwrap().unwrap();
    assert_eq!(at_risk(&with_low_level, &[2]), names(&[2]));
    assert_eq!(at_risk(&with_low_level, &[3]), []);
}

#[test]
fn second_removal_warns_until_the_members_have_confirmed_the_first() {
    let before = cluster();
    let mut first = remove_dead(&before, &[2]);
    first.track_confirmations(&before, |_| false, |_| false);
    assert_eq!(at_risk(&first, &[4]), names(&[4]));

    let fourth = entry(4, "dc1").member;
    let confirmed = first.with_confirmations(|_| false, |member| *member == fourth).unwrap();
    assert_eq!(at_risk(&confirmed, &[4]), []);
    assert_eq!(at_risk(&confirmed, &[6]), names(&[6]));
}
