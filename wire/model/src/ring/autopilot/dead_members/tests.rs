//! The guards on the replacement of dead members, through one failure and through many.
//!
//! I-120: a long-dead member is replaced exactly when no guard or maintenance window holds it back. Members
//! that have given up all their replicas count in no guard. A joining node replaces one regardless of the
//! guard `other_replacements`.

use super::*;
use crate::name::ZoneName;
use crate::ring::samples::{changed, entry, genesis, node, settled};
use crate::ring::{Change, ChangeId, MemberChange, MemberChanges, MoveProgress, Placement, Replicas, Weight};

/// A cluster with this many members in each data centre, numbered from 1.
fn cluster(sizes: &[u8]) -> Record {
    let dcs = (1..).zip(sizes).flat_map(|(dc, size)| (0..*size).map(move |_| format!("dc{dc}")));
    genesis((1..).zip(dcs).map(|(id, dc)| entry(id, &dc)).collect(), 64)
}

fn plan_with_disks(record: &Record, dead: &[u8], disks: &BTreeMap<NodeId, DiskUsage>) -> HealingPlan {
    let liveness = |id: &NodeId| if dead.contains(&id.0[0]) { Liveness::LongDead } else { Liveness::Alive };
    record.plan_healing(liveness, |node| disks.get(node).copied(), |_| false)
}

fn plan(record: &Record, dead: &[u8]) -> HealingPlan {
    plan_with_disks(record, dead, &BTreeMap::new())
}

fn guards(plan: &HealingPlan) -> Vec<Guard> {
    plan.held.iter().map(|held| held.guard).collect()
}

/// Replaces member `id`, which must be due.
fn replace(record: &Record, id: u8, dead: &[u8]) -> Record {
    let plan = plan(record, dead);
    assert_eq!(plan.transitions, [(node(id), MemberState::Replaced)], "{:?}", plan.held);
    record.with_transitions(&plan.transitions).unwrap()
}

#[test]
fn guards_hold_back_an_unsafe_replacement() {
    let table = [
        (&[4][..], &[][..], None, &[][..]),
        (&[4], &[4], Some(4), &[]),
        (&[3], &[3], None, &[Guard::TooFewNodes]),
        (&[4], &[3, 4], None, &[Guard::HalfDown]),
        (&[4, 4], &[8], Some(8), &[]),
        (&[4, 4], &[5, 6, 7, 8], None, &[Guard::HalfDown]),
        (&[3, 4], &[1, 7], Some(7), &[Guard::TooFewNodes]),
        (&[12], &[1, 2, 3], Some(1), &[]),
    ];
    for (sizes, dead, replaced, held) in table {
        let plan = plan(&cluster(sizes), dead);
        let expected = replaced.map(|id| (node(id), MemberState::Replaced));
        assert_eq!(plan.transitions, expected.as_slice(), "{sizes:?} without {dead:?}");
        assert_eq!(guards(&plan), held, "{sizes:?} without {dead:?}");
    }
}

#[test]
fn a_tenth_of_the_members_is_replaced_at_a_time() {
    let dead = [1, 2, 3];
    let second = replace(&replace(&cluster(&[12]), 1, &dead), 2, &dead);
    let third = plan(&second, &dead);
    assert_eq!(third.transitions, []);
    assert_eq!(guards(&third), [Guard::OtherReplacements]);
    assert_eq!(plan(&second, &[2, 3]).transitions, [(node(1), MemberState::Serving)], "node 1 has returned");
}

#[test]
fn second_dead_member_is_replaced_once_the_first_is_healed() {
    let replacing = replace(&cluster(&[6]), 1, &[1]);
    assert_eq!(guards(&plan(&replacing, &[1, 2])), [Guard::OtherReplacements]);
    replace(&settled(replacing, &[1]), 2, &[1, 2]);
}

#[test]
fn member_whose_replicas_cannot_move_occupies_no_slot() {
    let dead = [1, 2];
    let stuck = settled(replace(&cluster(&[6]), 1, &dead), &dead);
    assert!(stuck.placement.replica_counts().contains_key(&node(1)));
    replace(&stuck, 2, &dead);
}

#[test]
fn group_of_three_survives_any_number_of_replacements() {
    let mut record = cluster(&[3]);
    let mut dead = Vec::new();
    for old in 1..=12 {
        let RosterEntry { member, dc, zone, weight, .. } = entry(old + 3, "dc1");
        record = settled(changed(&record, old + 3, MemberChange::Join { member, dc, zone, weight }), &dead);
        dead.push(old);
        record = settled(replace(&record, old, &dead), &dead);
        let holders: Vec<NodeId> = record.placement.replica_counts().into_keys().collect();
        assert_eq!(holders, [old + 1, old + 2, old + 3].map(node));
    }
}

/// Reports of the first `survivors` members, whose replicas take 1,000 bytes each.
fn disks(record: &Record, survivors: u8, free_bytes: impl Fn(u8) -> u64) -> BTreeMap<NodeId, DiskUsage> {
    let replicas = record.placement.replica_counts();
    let usage =
        |id| DiskUsage { stored_bytes: 1000 * replicas[&node(id)] as u64, free_bytes: free_bytes(id) };
    (1..=survivors).map(|id| (node(id), usage(id))).collect()
}

#[test]
fn survivors_need_disk_space_for_the_replicas_that_they_gain() {
    let record = cluster(&[4]);
    // Each survivor goes from 48 to 64 replicas.
    let enough = plan_with_disks(&record, &[4], &disks(&record, 3, |_| 16_000));
    assert_eq!(enough.transitions, [(node(4), MemberState::Replaced)]);
    let short =
        plan_with_disks(&record, &[4], &disks(&record, 3, |id| if id == 2 { 15_999 } else { 16_000 }));
    assert_eq!(short.transitions, []);
    assert_eq!(
        short.held[0].to_string(),
        "the replicas of n4 are not re-replicated, because there is too little disk space for them on n2; free \
         some, or add a node to data centre dc1 with `anser join`"
    );
    let full = [(node(1), DiskUsage { stored_bytes: 0, free_bytes: 0 })].into();
    assert_eq!(guards(&plan_with_disks(&record, &[4], &full)), [Guard::DiskSpace], "without known sizes");
}

#[test]
fn full_disk_that_gains_no_replica_holds_nothing_back() {
    let zoned =
        |id: u8| RosterEntry { zone: ZoneName::new(format!("z{}", id % 3)).unwrap(), ..entry(id, "dc1") };
    let record = genesis((1..=6).map(zoned).collect(), 64);
    // Only member 3 shares the zone of member 6.
    let with_full = |full| {
        let disks = disks(&record, 5, |id| if id == full { 0 } else { u64::MAX });
        guards(&plan_with_disks(&record, &[6], &disks))
    };
    assert_eq!(with_full(1), []);
    assert_eq!(with_full(3), [Guard::DiskSpace]);
}

#[test]
fn only_replica_in_a_data_centre_is_restored_from_the_other_data_centres() {
    for (factors, stays) in [(&[1, 1, 1][..], false), (&[1, 1], false), (&[1], true)] {
        let mut record = cluster(&[3, 3, 3]);
        let dc = |number: u8| DcName::new(format!("dc{number}")).unwrap();
        let replicas = Replicas::Table((1..).map(dc).zip(factors.iter().copied()).collect());
        record.keyspaces[0].replicas = replicas.clone();
        record.placement =
            Placement::compute(record.ring_version, record.partitions, &[replicas], &record.roster, None)
                .unwrap();
        let healed = without_blocked_moves(replace(&record, 1, &[1]), 1);
        assert_eq!(healed.placement.replica_counts().contains_key(&node(1)), stays, "{factors:?}");
    }
}

/// Completes every move that can run while member `dead` is down.
fn without_blocked_moves(mut record: Record, dead: u8) -> Record {
    let is_up = |id: &NodeId| *id != node(dead);
    while let Some(next) = record.advance_moves(|_| MoveProgress::Complete, |to| is_up(&to.node), is_up) {
        record = next;
    }
    record
}

fn join(id: u8, dc: &str) -> (NodeName, MemberChange) {
    let RosterEntry { member, name, dc, zone, weight, .. } = entry(id, dc);
    (name, MemberChange::Join { member, dc, zone, weight })
}

/// The members that are replaced in the record that makes these changes.
fn succeeded(
    record: &Record,
    changes: Vec<(NodeName, MemberChange)>,
    dead: &[u8],
    disk: Option<DiskUsage>,
) -> Vec<u8> {
    let change = Change::Members(MemberChanges { changes, since: None, fewer_replicas: false });
    let next = record.next(ChangeId(1), &change).unwrap().unwrap();
    let liveness = |id: &NodeId| if dead.contains(&id.0[0]) { Liveness::LongDead } else { Liveness::Alive };
    let disk = |node: &NodeId| if record.entry(node).is_some() { disk } else { None };
    let Some(next) = next.with_successors(record, liveness, disk) else { return Vec::new() };
    assert!(next.follows(record) && next.check().is_ok());
    let target = next.target.as_ref().unwrap().replica_counts();
    assert!(next.replaced_members().all(|node| !target.contains_key(&node)));
    next.replaced_members().map(|node| node.0[0]).collect()
}

#[test]
fn each_joining_node_succeeds_one_dead_member_of_its_data_centre() {
    let record = cluster(&[5, 3]);
    assert_eq!(succeeded(&record, vec![join(20, "dc1")], &[1, 2, 6], None), [1]);
    assert_eq!(succeeded(&record, vec![join(20, "dc1"), join(21, "dc1")], &[1, 2, 6], None), [1, 2]);
    assert_eq!(succeeded(&record, vec![join(20, "dc2")], &[1, 2, 6], None), [6]);
    assert_eq!(succeeded(&record, vec![join(20, "dc2")], &[1, 2], None), [0; 0]);
}

#[test]
fn node_that_replaces_a_named_member_succeeds_no_other() {
    let changes = vec![join(20, "dc1"), (entry(3, "dc1").name, MemberChange::Remove)];
    assert_eq!(succeeded(&cluster(&[5]), changes, &[1], None), [0; 0]);
}

#[test]
fn joining_node_succeeds_nobody_while_half_of_the_data_centre_is_down() {
    assert_eq!(succeeded(&cluster(&[4, 3]), vec![join(20, "dc1")], &[1, 2], None), [0; 0]);
}

#[test]
fn small_successor_needs_disk_space_on_the_survivors() {
    let small = || {
        let RosterEntry { member, name, dc, zone, .. } = entry(20, "dc1");
        vec![(name, MemberChange::Join { member, dc, zone, weight: Weight::new(1).unwrap() })]
    };
    let full = Some(DiskUsage { stored_bytes: 1000, free_bytes: 0 });
    assert_eq!(succeeded(&cluster(&[5]), small(), &[1], full), [0; 0]);
    assert_eq!(succeeded(&cluster(&[5]), small(), &[1], None), [1]);
}
