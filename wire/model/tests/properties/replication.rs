//! Changes of the replication factor, interleaved with moves and other changes: a keyspace's replica sets
//! change only through moves, every change raises their epochs, and each keyspace reaches its setting.

use crate::moves::{PARTITIONS, STEPS_MAX, cluster};
use anser_model::ring::{
    Change, ChangeError, ChangeId, DcName, Keyspace, MemberChange, MemberChanges, MemberState, MoveProgress,
    NodeName, Properties, Record, Replicas, ReplicationChange, Warning, Weight,
};
use anser_model::{KeyspaceName, Level, NodeId, PartitionId};
use proptest::prelude::*;
use std::collections::BTreeSet;

/// Three nodes in `dc1`, then three in `dc2`.
const TWO_DCS: [(u8, u8); 6] = [(1, 0), (1, 1), (1, 2), (2, 0), (2, 1), (2, 2)];

fn dc(id: u8) -> DcName {
    DcName::new(format!("dc{id}")).unwrap()
}

fn table(counts: &[(u8, u8)]) -> Replicas {
    Replicas::Table(counts.iter().map(|(id, count)| (dc(*id), *count)).collect())
}

fn name(text: &str) -> KeyspaceName {
    KeyspaceName::new(text).unwrap()
}

fn with(replicas: Replicas) -> Properties {
    Properties { replicas: Some(replicas), ..Properties::default() }
}

fn create(keyspace: &str, properties: Properties) -> Change {
    Change::CreateKeyspace { name: name(keyspace), properties }
}

fn alter(keyspace: &str, properties: Properties, fewer_replicas: bool) -> Change {
    let name = name(keyspace);
    Change::Replication(Box::new(ReplicationChange { name, properties, since: None, fewer_replicas }))
}

fn members(ids: &[u8], change: &MemberChange) -> Change {
    let changes = ids.iter().map(|id| (NodeName::new(format!("n{id}")).unwrap(), change.clone())).collect();
    Change::Members(MemberChanges { changes, since: None, fewer_replicas: true })
}

fn apply(record: &Record, change: &Change) -> Result<Record, ChangeError> {
    let Some(next) = record.next(ChangeId(record.ring_version.0), change)? else { return Ok(record.clone()) };
    check_step(record, &next);
    Ok(next)
}

/// A keyspace's current replica set, followed by the next one during a move.
fn sets(record: &Record, keyspace: &Keyspace, partition: PartitionId) -> Vec<BTreeSet<NodeId>> {
    let sets = record.replica_sets(&keyspace.replicas, partition);
    sets.map(|set| set.iter().map(|site| site.node).collect()).collect()
}

/// Checks the invariants between a record and its successor, for each keyspace whatever its table.
fn check_step(before: &Record, after: &Record) {
    assert!(after.follows(before));
    assert_eq!(Record::decode(&after.encode()).as_ref(), Ok(after));
    assert_eq!(after.encode()[0], 2, "released clients decode the record");
    assert!(Record::decode(&after.encode_as_genesis()).is_ok());
    let used: BTreeSet<&Replicas> = after.keyspaces.iter().map(|keyspace| &keyspace.replicas).collect();
    assert!(after.placement.profiles().eq(used), "no table is missing or unused");
    for old in &before.keyspaces {
        let Some(new) = after.keyspace_by_id(old.id) else { continue };
        for partition in (0..PARTITIONS).map(PartitionId) {
            let was = sets(before, old, partition);
            let is = sets(after, new, partition);
            assert!(was.contains(&is[0]), "a replica set changes only through a move");
            assert!(is[0] == was[0] || is.len() == 1, "no move starts as another ends");
            if let [current, next] = is.as_slice() {
                assert!(current.difference(next).count() <= 1 && next.difference(current).count() <= 1);
            }
            let epoch = after.epoch(old.id, partition);
            assert!(epoch >= before.epoch(old.id, partition));
            if was != is || old.replicas != new.replicas {
                assert_eq!(
                    (epoch, after.partition_epoch(partition)),
                    (Some(after.ring_version), after.ring_version)
                );
            }
        }
    }
}

fn advance(record: &Record, progress: MoveProgress) -> Option<Record> {
    let next = record.advance_moves(|_| progress, |_| true, |_| true)?;
    check_step(record, &next);
    Some(next)
}

/// Completes all moves, and checks that they were counted correctly and that every keyspace has arrived.
fn settled(mut record: Record) -> Record {
    let announced = record.moves_left();
    let mut completed = 0;
    for _ in 0..STEPS_MAX {
        let Some(next) = advance(&record, MoveProgress::Complete) else { break };
        completed += record.moves_left() - next.moves_left();
        assert!(record.moves_left() - next.moves_left() <= record.moves.len());
        record = next;
    }
    assert_eq!((completed, &record.target), (announced, &None));
    assert_eq!(record.keyspaces, record.keyspace_definitions(), "no transitional table is left");
    for keyspace in &record.keyspaces {
        for id in 1..=2 {
            let serving = record.roster.iter().filter(|entry| entry.state == MemberState::Serving);
            let nodes = serving.filter(|entry| entry.dc == dc(id)).count();
            for partition in (0..PARTITIONS).map(PartitionId) {
                let sites = record.placement.sites(&keyspace.replicas, partition);
                let held = sites.iter().filter(|site| site.dc == dc(id)).count();
                assert_eq!(held, nodes.min(keyspace.replicas.in_dc(&dc(id)).into()));
            }
        }
    }
    record
}

fn setting() -> impl Strategy<Value = Replicas> {
    let counts = |(first, second): (u8, u8)| [(1, first), (2, second)].into_iter().filter(|one| one.1 > 0);
    let tables = (0..4_u8, 0..3_u8).prop_map(move |pair| table(&counts(pair).collect::<Vec<_>>()));
    prop_oneof![(1..4_u8).prop_map(Replicas::PerDc), tables]
}

fn change() -> impl Strategy<Value = Change> {
    let keyspace = || prop::sample::select(vec!["default", "a", "b", "c"]);
    let member = prop_oneof![
        Just(MemberChange::Drain),
        Just(MemberChange::Keep),
        Just(MemberChange::RemoveDead),
        Just(MemberChange::Weight(Weight::new(300).unwrap())),
    ];
    prop_oneof![
        6 => (keyspace(), setting()).prop_map(|(keyspace, setting)| alter(keyspace, with(setting), true)),
        2 => (keyspace(), setting()).prop_map(|(keyspace, setting)| create(keyspace, with(setting))),
        1 => keyspace().prop_map(|keyspace| Change::DropKeyspace { name: name(keyspace) }),
        2 => (1..9_u8, member).prop_map(|(id, change)| members(&[id], &change)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_keyspace_reaches_its_last_setting_through_single_moves(
        more in prop::collection::vec((1..3_u8, 0..3_u8), 0..4),
        changes in prop::collection::vec((change(), prop::collection::vec(0..5_u8, 0..5)), 1..12),
    ) {
        let mut record = cluster(&[&TWO_DCS[..], &more].concat());
        for keyspace in ["a", "b"] {
            record = apply(&record, &create(keyspace, Properties::default())).unwrap();
        }
        for (change, steps) in changes {
            match apply(&record, &change) {
                Ok(next) => record = next,
                Err(error) => {
                    prop_assert!(!error.to_string().contains("invalid ring record"), "{error}");
                    continue;
                }
            }
            if let Change::Replication(asked) = change {
                let defined = record.keyspace_definitions().into_iter().find(|one| one.name == asked.name);
                prop_assert_eq!(defined.map(|one| one.replicas), asked.properties.replicas);
            }
            for lot in steps {
                let progress = if lot == 0 { MoveProgress::Failed } else { MoveProgress::Complete };
                record = advance(&record, progress).unwrap_or(record);
            }
        }
        settled(record);
    }
}

/// The two data centres, with a keyspace `a` that has these properties.
fn with_keyspace(properties: Properties) -> Record {
    apply(&cluster(&TWO_DCS), &create("a", properties)).unwrap()
}

#[test]
fn a_new_data_centre_gets_replicas_while_no_other_replica_moves() {
    let record = apply(&cluster(&[TWO_DCS, TWO_DCS].concat()), &create("a", with(table(&[(1, 3)])))).unwrap();
    let mut record = apply(&record, &create("b", with(table(&[(1, 3)])))).unwrap();
    for keyspace in ["a", "b"] {
        let altered = apply(&record, &alter(keyspace, with(table(&[(1, 3), (2, 2)])), false)).unwrap();
        assert_eq!(altered.moves_left(), 2 * usize::from(PARTITIONS), "{keyspace}");
        record = settled(altered);
    }
    assert_eq!(record.placement.profiles().count(), 2, "the keyspaces share a table again");
}

#[test]
fn a_keyspace_created_during_a_change_does_not_alter_its_target() {
    let record = apply(&with_keyspace(with(table(&[(1, 1)]))), &alter("a", with(table(&[(1, 2)])), false));
    let record = record.unwrap();
    let created = apply(&record, &create("b", with(table(&[(1, 2)])))).unwrap();
    assert_eq!((record.moves_left(), created.moves_left()), (PARTITIONS.into(), PARTITIONS.into()));
    settled(created);
}

#[test]
fn an_equivalent_setting_takes_effect_without_moves() {
    let both = table(&[(1, 3), (2, 3)]);
    let record = apply(&cluster(&TWO_DCS), &alter("default", with(both.clone()), false)).unwrap();
    assert_eq!((&record.keyspaces[0].replicas, &record.target), (&both, &None));
    assert_eq!(record.next(ChangeId(9), &alter("default", with(both), false)), Ok(None));
}

#[test]
fn unsafe_or_impossible_changes_are_refused() {
    let record = with_keyspace(Properties { write: Some(Level::Count(2)), ..with(table(&[(1, 2)])) });
    let refusal = |change: Change| apply(&record, &change).unwrap_err();
    let fewer = refusal(alter("a", with(table(&[(2, 3)])), false)).to_string();
    assert!(fewer.contains("dc1 would have 0 replicas") && fewer.contains("--fewer-replicas"), "{fewer}");
    let asked = Level::Count(2);
    let there = 1;
    assert_eq!(
        refusal(alter("a", with(table(&[(1, 1)])), true)),
        ChangeError::UnmeetableLevel { asked, there }
    );
    // The third replica does not exist yet.
    let three = Properties { read: Some(Level::Count(3)), ..with(table(&[(1, 3)])) };
    let unmeetable = ChangeError::UnmeetableLevel { asked: Level::Count(3), there: 2 };
    assert_eq!(refusal(alter("a", three, false)), unmeetable);
    assert_eq!(refusal(alter("a", with(table(&[(3, 1)])), true)), ChangeError::UnknownDc(dc(3)));
    assert!(matches!(refusal(alter("a", with(Replicas::PerDc(4)), true)), ChangeError::TooFewNodes { .. }));
    assert_eq!(refusal(alter("a", with(table(&[])), true)), ChangeError::NoReplicas);
    assert!(matches!(refusal(alter("a", with(table(&[(1, 2), (1, 3)])), true)), ChangeError::Other(_)));
    let outdated = ReplicationChange {
        name: name("a"),
        properties: with(Replicas::PerDc(3)),
        since: Some(cluster(&TWO_DCS).since),
        fewer_replicas: false,
    };
    assert_eq!(refusal(Change::Replication(Box::new(outdated))), ChangeError::Outdated);
}

#[test]
fn other_properties_can_change_while_the_replicas_move() {
    let record = apply(&with_keyspace(with(table(&[(1, 1)]))), &alter("a", with(Replicas::PerDc(3)), false));
    let record = record.unwrap();
    let plain = |properties| apply(&record, &Change::AlterKeyspace { name: name("a"), properties });
    let altered = plain(Properties { ttl_ms: Some(5), ..with(Replicas::PerDc(3)) }).unwrap();
    assert_eq!((altered.keyspaces[1].ttl_ms, &altered.target), (Some(5), &record.target));
    assert_eq!(plain(with(Replicas::PerDc(2))), Err(ChangeError::ReplicasStay));
    let early = plain(Properties { read: Some(Level::Count(2)), ..Properties::default() });
    assert!(matches!(early, Err(ChangeError::UnmeetableLevel { there: 1, .. })));
}

#[test]
fn leaving_a_data_centre_and_disjoint_quorums_are_warned_of() {
    let warnings = |read, write, before, after| {
        let record =
            with_keyspace(Properties { read: Some(read), write: Some(write), ..with(table(before)) });
        record.warnings(&apply(&record, &alter("a", with(table(after)), true)).unwrap())
    };
    let two = Level::Count(2);
    let local = Level::LocalQuorum;
    let left = Warning::DataCentreLeft { keyspace: name("a"), dc: dc(1) };
    assert_eq!(warnings(local, local, &[(1, 3), (2, 2)], &[(2, 3)]), [left]);
    let disjoint = [Warning::QuorumsDisjoint { keyspace: name("a"), replicas: 5 }];
    assert_eq!(warnings(two, two, &[(1, 3)], &[(1, 3), (2, 2)]), disjoint);
    assert_eq!(warnings(local, Level::Quorum, &[(1, 3)], &[(1, 3), (2, 2)]), disjoint);
    assert_eq!(warnings(local, local, &[(1, 3)], &[(1, 3), (2, 2)]), []);
    assert_eq!(warnings(Level::Count(1), two, &[(1, 3)], &[(1, 3), (2, 2)]), [], "they never intersected");
}

#[test]
fn losing_the_destination_data_centre_does_not_drop_the_keyspace() {
    let record = apply(&with_keyspace(with(table(&[(1, 3)]))), &alter("a", with(table(&[(2, 3)])), true));
    let record = record.unwrap();
    assert_eq!(record.moves_left(), 6 * usize::from(PARTITIONS), "three replicas join, and three leave");
    let record = advance(&record, MoveProgress::Complete).unwrap();
    let refused = apply(&record, &members(&[4, 5, 6], &MemberChange::RemoveDead)).unwrap_err();
    assert!(refused.to_string().contains("anser keyspace alter"), "{refused}");

    let (kept, lost) = record.roster.split_at(3);
    let nodes = lost.iter().map(|entry| entry.member.node).collect();
    let forced = Change::ForceRemove { nodes, members: kept.iter().map(|entry| entry.member).collect() };
    let rescued = apply(&record, &forced).unwrap();
    let warnings = record.warnings(&rescued);
    assert!(
        matches!(warnings[..], [Warning::RecentWritesAtRisk { .. }, Warning::DataCentreLeft { .. }]),
        "no partition is lost: {warnings:?}"
    );
    assert_eq!(settled(rescued).keyspaces[1].replicas, table(&[(1, 3)]));
}
