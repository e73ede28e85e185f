//! Tests of the validation of ring changes, and of the records that they produce.

use super::*;
use crate::id::{DirectoryId, KeyspaceId, NodeId, PartitionId};
use crate::ring::Compression;
use crate::ring::samples::{entry, genesis, some};

/// Nodes 1, 2, …, with one letter per node naming its data centre.
fn cluster(dcs: &str) -> Record {
    let roster = (1..).zip(dcs.chars()).map(|(node, dc)| entry(node, &dc.to_string())).collect();
    genesis(roster, 8)
}

fn named(name: &str) -> KeyspaceName {
    KeyspaceName::new(name).unwrap()
}

fn create(name: &str, properties: Properties) -> Change {
    Change::CreateKeyspace { name: named(name), properties }
}

fn alter(name: &str, properties: Properties) -> Change {
    Change::AlterKeyspace { name: named(name), properties }
}

fn made(record: &Record, change: &Change) -> Record {
    let next = record.next(ChangeId(record.ring_version.0), change).unwrap().unwrap();
    assert!(next.follows(record) && !record.follows(&next));
    assert_eq!(Record::decode(&next.encode()), Ok(next.clone()));
    next
}

#[test]
fn keyspace_ids_are_not_reused() {
    let properties = some(|p| (p.ttl_ms, p.compression) = (Some(5), Some(Compression::Off)));
    let first = made(&cluster("aaa"), &create("logs", properties));
    let logs = first.keyspace(&named("logs")).unwrap();
    assert_eq!(first.uncompressed_keyspaces(), [logs.id].into());
    assert_eq!((logs.id, logs.since, logs.ttl_ms), (KeyspaceId(2), RingVersion(2), Some(5)));
    let without = made(&first, &Change::DropKeyspace { name: named("logs") });
    assert_eq!((without.keyspaces.len(), without.last_keyspace), (1, KeyspaceId(2)));
    let again = made(&without, &create("logs", Properties::default()));
    assert_eq!(again.keyspace(&named("logs")).unwrap().id, KeyspaceId(3));
}

#[test]
fn retried_change_is_applied_once() {
    let change = create("logs", Properties::default());
    let first = cluster("aaa").next(ChangeId(7), &change).unwrap().unwrap();
    assert_eq!(first.next(ChangeId(7), &change), Ok(None));
    let exists = ChangeError::KeyspaceExists(named("logs"));
    assert_eq!(first.next(ChangeId(8), &change), Err(exists));
    assert_eq!(
        first.next(ChangeId(8), &alter("logs", Properties::default())),
        Ok(None),
        "the change has no effect"
    );
    let mut many = first;
    for id in 100..100 + CHANGES_MAX {
        let properties = some(|p| p.ttl_ms = Some(id as u64));
        many = many.next(ChangeId(id as u64), &alter("logs", properties)).unwrap().unwrap();
    }
    assert_eq!(many.changes.len(), CHANGES_MAX);
}

#[test]
fn creating_and_dropping_a_keyspace_keeps_other_placements() {
    let before = cluster("aaaabbb");
    let replicas = Replicas::Table(vec![(DcName::new("a").unwrap(), 2), (DcName::new("b").unwrap(), 1)]);
    let after = made(&before, &create("two", some(|p| p.replicas = Some(replicas.clone()))));
    let first = Keyspace::first().replicas;
    for partition in (0..8).map(PartitionId) {
        assert!(before.replica_sets(&first, partition).eq(after.replica_sets(&first, partition)));
        let set = after.replica_sets(&replicas, partition).next().unwrap();
        assert_eq!(set.iter().filter(|site| site.dc.as_str() == "b").count(), 1);
        assert_eq!((set.len(), after.epoch(KeyspaceId(1), partition)), (3, Some(RingVersion(1))));
        assert_eq!(after.epoch(KeyspaceId(2), partition), Some(RingVersion(2)));
        assert_eq!(
            (before.partition_epoch(partition), after.partition_epoch(partition)),
            (RingVersion(1), RingVersion(2))
        );
    }
    let gone = made(&after, &Change::DropKeyspace { name: named("two") });
    assert_eq!(gone.placement, before.placement);
}

#[test]
fn quorum_mode_and_durability_changes_raise_the_epoch() {
    let record = made(&cluster("aaa"), &create("logs", Properties::default()));
    let since = |properties| {
        let next = made(&record, &alter("logs", properties));
        (next.since, next.keyspace(&named("logs")).unwrap().since)
    };
    assert_eq!(since(some(|p| p.quorum = Some(QuorumKind::Strict))), (RingVersion(3), RingVersion(3)));
    assert_eq!(since(some(|p| p.durability = Some(Durability::Interval))), (RingVersion(3), RingVersion(3)));
    assert_eq!(since(some(|p| p.write = Some(Level::All))), (RingVersion(3), RingVersion(2)));
}

#[test]
fn invalid_changes_are_refused() {
    let record = cluster("aaab");
    let dc = |name| DcName::new(name).unwrap();
    let table = |name, count| Some(Replicas::Table(vec![(dc(name), count)]));
    let refusals = [
        (create("x", some(|p| p.replicas = table("c", 1))), ChangeError::UnknownDc(dc("c"))),
        (create("x", some(|p| p.replicas = table("a", 0))), ChangeError::NoReplicas),
        (
            create("x", some(|p| p.replicas = Some(Replicas::PerDc(2)))),
            ChangeError::TooFewNodes { dc: dc("b"), there: 1, asked: 2 },
        ),
        (
            create("x", some(|p| p.read = Some(Level::Count(5)))),
            ChangeError::UnmeetableLevel { asked: Level::Count(5), there: 4 },
        ),
        (
            create(
                "x",
                some(|p| (p.conflicts, p.blind) = (Some(Conflicts::LastWriteWins), Some(Blind::Sibling))),
            ),
            ChangeError::BlindByAge,
        ),
        (
            create(
                "x",
                some(|p| (p.quorum, p.durability) = (Some(QuorumKind::Strict), Some(Durability::Interval))),
            ),
            ChangeError::StrictFromMemory,
        ),
        (alter("x", Properties::default()), ChangeError::UnknownKeyspace(named("x"))),
        (Change::DropKeyspace { name: named("x") }, ChangeError::UnknownKeyspace(named("x"))),
        (Change::DropKeyspace { name: KeyspaceName::default() }, ChangeError::DefaultStays),
        (alter("default", some(|p| p.replicas = table("a", 1))), ChangeError::ReplicasStay),
        (
            alter("default", some(|p| p.conflicts = Some(Conflicts::LastWriteWins))),
            ChangeError::ConflictsStay,
        ),
        (Change::Rejoin { member: entry(9, "a").member }, ChangeError::NoMember),
    ];
    for (change, refusal) in refusals {
        assert_eq!(record.next(ChangeId(1), &change), Err(refusal), "{change:?}");
    }
}

#[test]
fn rejoin_with_a_new_directory_keeps_replicas_and_vote() {
    let record = cluster("aaa");
    let member = Member { node: NodeId([2; 16]), folder: DirectoryId([77; 16]) };
    let next = made(&record, &Change::Rejoin { member });
    assert_eq!(next.entry(&member.node).unwrap().member, member);
    assert!(next.voters.contains(&member) && next.placement.members().contains(&member));
    assert_eq!(next.partition_epoch(PartitionId(0)), RingVersion(1));
}

#[test]
fn restoring_lost_votes_starts_a_new_reign() {
    let record = cluster("aaa");
    let directory = DirectoryId([77; 16]);
    let mut members: Vec<Member> = record.roster.iter().map(|entry| entry.member).collect();
    members[1].folder = directory;
    members[2].folder = directory;
    let restore = |members: &[Member], without: &[NodeId]| {
        let members = members.to_vec();
        let change = match without {
            [] => Change::RestoreVotes { members },
            without => Change::ForceRemove { nodes: without.to_vec(), members },
        };
        record.next(ChangeId(1), &change)
    };
    let next = restore(&members, &[]).unwrap().unwrap();
    assert_eq!((next.ring_version, &next.voters), (RingVersion(1_000_000_000), &members));
    let further = made(&record, &create("x", Properties::default()));
    assert!(
        next.follows(&further) && !further.follows(&next),
        "the new reign outranks later records of the old one"
    );
    assert_eq!(made(&next, &create("x", Properties::default())).ring_version, RingVersion(1_000_000_001));
    let gone = members.pop().unwrap().node;
    assert_eq!(restore(&members, &[]), Err(ChangeError::SomeAway));
    assert_eq!(
        restore(&[], &members.iter().map(|one| one.node).chain([gone]).collect::<Vec<_>>()),
        Err(ChangeError::NobodyLeft)
    );
    let next = restore(&members, &[gone]).unwrap().unwrap();
    assert_eq!((next.roster.len(), &next.removed, next.voters.len()), (2, &vec![gone], 1));
    assert!(next.follows(&further) && next.target.is_some(), "its replicas are rebalanced");
}

#[test]
fn voters_are_odd_in_number_and_spread_over_data_centres() {
    for (dcs, elected) in [
        ("a", vec![1]),
        ("aa", vec![1]),
        ("aaa", vec![1, 2, 3]),
        ("aaab", vec![1, 2, 4]),
        ("aaabbb", vec![1, 2, 3, 4, 5]),
        ("aaaaaaabc", vec![1, 2, 3, 8, 9]),
    ] {
        let record = made(&cluster(dcs), &create("x", Properties::default()));
        let nodes: Vec<u8> = record.voters.iter().map(|voter| voter.node.0[0]).collect();
        assert_eq!(nodes, elected, "{dcs}");
    }
}
