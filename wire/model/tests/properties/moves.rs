//! Properties of rebalancing under concurrent membership changes: a replica set changes by one replica at a
//! time, and rebalancing terminates.

use anser_model::ring::{
    Change, ChangeId, ClusterSpec, DcName, MemberChange, MemberChanges, MemberState, MoveProgress, NodeName,
    Record, Replicas, RosterEntry, Weight, ZoneName,
};
use anser_model::{ClusterId, DirectoryId, Member, NodeId, PartitionId};
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::{BTreeMap, BTreeSet};

pub const PARTITIONS: u16 = 32;
/// More ring versions than any rebalancing needs.
pub const STEPS_MAX: usize = 2_000;

pub fn cluster(members: &[(u8, u8)]) -> Record {
    let entry = |(id, (dc, zone)): (u8, &(u8, u8))| RosterEntry {
        member: Member { node: NodeId([id; 16]), folder: DirectoryId([1; 16]) },
        name: NodeName::new(format!("n{id}")).unwrap(),
        dc: DcName::new(format!("dc{dc}")).unwrap(),
        zone: ZoneName::new(format!("z{zone}")).unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    Record::genesis(ClusterSpec {
        cluster: ClusterId([9; 16]),
        cluster_name: "test".to_owned(),
        roster: (1..).zip(members).map(entry).collect(),
        partitions: PARTITIONS,
        seed: 7,
        mac_key: [5; 32],
    })
    .unwrap()
}

fn changed(record: &Record, id: u64, at: Index, change: MemberChange) -> Record {
    let name = record.roster[at.index(record.roster.len())].name.clone();
    let changes = MemberChanges { changes: vec![(name, change)], since: None, fewer_replicas: true };
    // A change that would leave no serving member is refused, and the record stays as it is.
    let next = record.next(ChangeId(id), &Change::Members(changes));
    next.ok().flatten().unwrap_or_else(|| record.clone())
}

pub fn replica_set(record: &Record, profile: &Replicas, partition: u16) -> BTreeSet<NodeId> {
    record.placement.replicas(profile, PartitionId(partition)).map(|member| member.node).collect()
}

/// Checks the invariants between a record and its successor.
pub fn check_step(before: &Record, after: &Record, profile: &Replicas) {
    assert!(after.follows(before));
    assert_eq!(Record::decode(&after.encode()).as_ref(), Ok(after));
    assert!(Record::decode(&after.encode_as_genesis()).is_ok());
    for partition in 0..PARTITIONS {
        let was = replica_set(before, profile, partition);
        let is = replica_set(after, profile, partition);
        let moving =
            [before, after].map(|record| record.move_in_flight(profile, PartitionId(partition)).cloned());
        let epochs = [before, after].map(|record| record.placement.epoch(profile, PartitionId(partition)));
        assert!(
            was.difference(&is).count() <= 1 && is.difference(&was).count() <= 1,
            "one replica at a time"
        );
        if was != is {
            let one = moving[0].as_ref().expect("a replica set changes only through a move");
            let next: Vec<BTreeSet<NodeId>> = before
                .replica_sets(profile, PartitionId(partition))
                .map(|replica_set| replica_set.iter().map(|site| site.node).collect())
                .collect();
            assert_eq!(next, [was.clone(), is.clone()]);
            assert!(one.joins.is_none_or(|joins| is.contains(&joins.node)));
        }
        assert_eq!(
            was != is || moving[0] != moving[1],
            epochs[0] != epochs[1],
            "the epoch changes with each step"
        );
    }
}

fn change() -> impl Strategy<Value = MemberChange> {
    let weight = (20..400_u16).prop_map(|weight| MemberChange::Weight(Weight::new(weight).unwrap()));
    prop_oneof![weight, Just(MemberChange::Drain), Just(MemberChange::Keep)]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn rebalancing_terminates(
        members in prop::collection::vec((0..2_u8, 0..3_u8), 1..9),
        changes in prop::collection::vec((any::<Index>(), change(), 0..12_usize), 1..6),
        outcomes in prop::collection::vec(0..8_u8, 64),
    ) {
        let mut record = cluster(&members);
        let profile = record.keyspaces[0].replicas.clone();
        let mut changes = changes.into_iter().enumerate();
        let mut steps = 0;
        let mut next_outcome = 0;
        let mut due = 0;
        loop {
            if due == 0 && let Some((nth, (at, change, pause))) = changes.next() {
                let next = changed(&record, nth as u64 + 1, at, change);
                if next != record {
                    check_step(&record, &next, &profile);
                }
                record = next;
                due = pause;
                continue;
            }
            due = due.saturating_sub(1);
            let lot = std::cell::Cell::new(next_outcome);
            let progress = |_: &_| {
                lot.set(lot.get() + 1);
                match outcomes[lot.get() % outcomes.len()] {
                    // Moves eventually stop failing.
                    0 if steps < 200 => MoveProgress::Failed,
                    1 | 2 => MoveProgress::InFlight,
                    _ => MoveProgress::Complete,
                }
            };
            let next = record.advance_moves(progress, |_| true, |_| true);
            next_outcome = lot.get() + 1;
            steps += 1;
            prop_assert!(steps < STEPS_MAX, "rebalancing does not terminate");
            match next {
                Some(next) => {
                    check_step(&record, &next, &profile);
                    record = next;
                }
                None if record.target.is_some() => {}
                None if changes.len() == 0 => break,
                None => due = 0,
            }
        }
        prop_assert!(record.moves.is_empty() && record.moves_left() == 0);
        let serving = record.roster.iter().filter(|entry| entry.state == MemberState::Serving);
        let serving: BTreeMap<NodeId, &DcName> = serving.map(|entry| (entry.member.node, &entry.dc)).collect();
        for partition in 0..PARTITIONS {
            let replica_set = replica_set(&record, &profile, partition);
            for dc in serving.values() {
                let here = |node: &&NodeId| serving.get(*node) == Some(dc);
                let there = serving.keys().filter(here).count();
                prop_assert_eq!(replica_set.iter().filter(here).count(), there.min(3));
            }
            prop_assert!(replica_set.iter().all(|node| serving.contains_key(node)));
        }
    }
}

#[test]
fn weight_change_moves_no_replica_twice() {
    let mut record = cluster(&[(0, 0); 5]);
    let profile = record.keyspaces[0].replicas.clone();
    let before = record.clone();
    let changes = vec![(NodeName::new("n2").unwrap(), MemberChange::Weight(Weight::new(200).unwrap()))];
    let change = Change::Members(MemberChanges { changes, since: Some(record.since), fewer_replicas: false });
    record = record.next(ChangeId(1), &change).unwrap().unwrap();
    let planned = record.moves_left();
    let mut begun = 0;
    while let Some(next) = record.advance_moves(|_| MoveProgress::Complete, |_| true, |_| true) {
        begun += next.moves.len();
        record = next;
    }
    let gained = |partition| {
        replica_set(&record, &profile, partition)
            .difference(&replica_set(&before, &profile, partition))
            .count()
    };
    assert_eq!((begun, planned), (planned, (0..PARTITIONS).map(gained).sum()));
    assert_eq!(record.target, None);
}
