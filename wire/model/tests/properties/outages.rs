//! Topology changes while members are down or permanently lost: each finishes or names its blocker, and no
//! data is lost without a warning.

use crate::moves::{PARTITIONS, STEPS_MAX, check_step, cluster, replica_set};
use anser_model::ring::{
    Blocker, Change, ChangeError, ChangeId, DcName, MemberChange, MemberChanges, Move, MoveProgress,
    NodeName, Properties, Record, Replicas, Warning, Weight, ZoneName,
};
use anser_model::{DirectoryId, KeyspaceName, Member, NodeId};
use proptest::prelude::*;
use std::collections::BTreeSet;

fn node(id: u8) -> NodeId {
    NodeId([id; 16])
}

fn name(id: u8) -> NodeName {
    NodeName::new(format!("n{id}")).unwrap()
}

fn dc(id: u8) -> DcName {
    DcName::new(format!("dc{id}")).unwrap()
}

fn keyspace(name: &str) -> KeyspaceName {
    KeyspaceName::new(name).unwrap()
}

fn apply(record: &Record, change: &Change) -> Result<Record, ChangeError> {
    Ok(record.next(ChangeId(record.ring_version.0), change)?.unwrap_or_else(|| record.clone()))
}

fn create(name: &str, replicas: Replicas) -> Change {
    let properties = Properties { replicas: Some(replicas), ..Properties::default() };
    Change::CreateKeyspace { name: keyspace(name), properties }
}

fn change_all(ids: &[u8], change: &MemberChange) -> Change {
    let changes = ids.iter().map(|id| (name(*id), change.clone())).collect();
    Change::Members(MemberChanges { changes, since: None, fewer_replicas: true })
}

/// Whether a move can finish, stated independently of the production rule: no majority of the replicas that
/// matter may be entirely out of reach.
fn can_finish(record: &Record, one: &Move, down: &BTreeSet<NodeId>) -> bool {
    let all = record.placement.sites(&one.profile, one.partition);
    let dc = record.placement.dc_of(&one.joins.or(one.leaves).unwrap()).unwrap();
    let leaves = one.leaves.map(|member| member.node);
    let is_up = |node: &NodeId| record.entry(node).is_some() && !down.contains(node);
    [false, true].into_iter().all(|is_local| {
        let scope: Vec<NodeId> =
            all.iter().filter(|site| !is_local || site.dc == *dc).map(|site| site.node).collect();
        let staying: Vec<NodeId> = scope.iter().copied().filter(|node| Some(*node) != leaves).collect();
        let missing = |nodes: &[NodeId]| nodes.iter().filter(|node| !is_up(node)).count();
        let none_down = |nodes: &[NodeId]| nodes.iter().all(|node| !down.contains(node));
        let can_read =
            leaves.as_ref().is_some_and(is_up) || 2 * missing(&scope) <= scope.len() || none_down(&scope);
        let can_store = match one.joins {
            Some(joins) => is_up(&joins.node),
            None => 2 * missing(&staying) < staying.len() || none_down(&staying),
        };
        can_read && can_store
    })
}

/// Advances the ring until nothing changes.
fn run(mut record: Record, down: &BTreeSet<NodeId>, finishes: impl Fn(&Move) -> bool) -> Record {
    for _ in 0..STEPS_MAX {
        let progress = |one: &Move| match one.joins {
            Some(joins) if down.contains(&joins.node) => MoveProgress::Failed,
            _ if can_finish(&record, one, down) && finishes(one) => MoveProgress::Complete,
            _ => MoveProgress::InFlight,
        };
        let is_up = |node: &NodeId| !down.contains(node);
        let Some(next) = record.advance_moves(progress, |member| is_up(&member.node), is_up) else {
            return record;
        };
        record.placement.profiles().for_each(|profile| check_step(&record, &next, profile));
        record = next;
    }
    panic!("the ring does not converge");
}

fn converged(record: Record) -> Record {
    let record = run(record, &BTreeSet::new(), |_| true);
    assert_eq!(record.target, None);
    record
}

fn held_by(record: &Record, profile: &Replicas, id: u8) -> usize {
    (0..PARTITIONS).filter(|partition| replica_set(record, profile, *partition).contains(&node(id))).count()
}

/// A cluster with several replication settings and drained nodes, with moves in flight; and some of its
/// members, never all.
fn outage() -> impl Strategy<Value = (Record, BTreeSet<NodeId>)> {
    let members = prop::collection::vec(
        ((0..2_u8, 0..3_u8), prop::bool::weighted(0.3), prop::bool::weighted(0.4)),
        2..9,
    );
    let replicas = prop_oneof![
        (1..3_u8).prop_map(Replicas::PerDc),
        (0..2_u8, 1..3_u8).prop_map(|(id, count)| Replicas::Table(vec![(dc(id), count)])),
    ];
    (members, prop::collection::vec(replicas, 1..4), 0..4_usize).prop_map(|(members, settings, steps)| {
        let mut record = cluster(&members.iter().map(|(place, ..)| *place).collect::<Vec<_>>());
        let creations =
            settings.into_iter().enumerate().map(|(nth, replicas)| create(&format!("k{nth}"), replicas));
        let drained = (1..).zip(&members).filter(|(_, (_, is_drained, _))| *is_drained);
        for change in creations.chain(drained.map(|(id, _)| change_all(&[id], &MemberChange::Drain))) {
            record = apply(&record, &change).unwrap_or(record);
        }
        for _ in 0..steps {
            record = record.advance_moves(|_| MoveProgress::Complete, |_| true, |_| true).unwrap_or(record);
        }
        let down = (1..).zip(&members).skip(1).filter(|(_, (.., is_down))| *is_down);
        (record, down.map(|(id, _)| node(id)).collect())
    })
}

/// The warnings for a change, without that about recent writes.
fn replica_warnings(record: &Record, next: &Record) -> Vec<Warning> {
    let mut warnings = record.warnings(next);
    warnings.retain(|warning| !matches!(warning, Warning::RecentWritesAtRisk { .. }));
    warnings
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_partition_moves_or_is_reported_with_the_nodes_it_waits_for((record, down) in outage()) {
        let record = run(record, &down, |_| true);
        prop_assert_eq!(&record.moves, &[], "a move that cannot finish keeps its slot");
        let mut still_down = down.clone();
        for blocker in record.blockers(|node| !down.contains(node)) {
            let (Blocker::NoVotingMajority { down } | Blocker::ReplicasDown { down, .. }) = blocker else {
                panic!("{blocker:?}");
            };
            prop_assert!(!down.is_empty());
            still_down.retain(|node| !down.contains(&record.entry(node).unwrap().name));
        }
        prop_assert_eq!(run(record, &still_down, |_| true).moves_left(), 0, "starting the named nodes is enough");
    }

    #[test]
    fn any_nodes_can_be_force_removed_and_every_loss_is_announced((record, lost) in outage()) {
        let members = record.roster.iter().map(|entry| entry.member).filter(|one| !lost.contains(&one.node));
        let change = Change::ForceRemove { nodes: lost.iter().copied().collect(), members: members.collect() };
        let next = apply(&record, &change).unwrap();
        let mut expected = Vec::new();
        for one in &record.keyspaces {
            let partitions = (0..PARTITIONS).filter(|at| replica_set(&record, &one.replicas, *at).is_subset(&lost)).count();
            let keyspace = one.name.clone();
            if next.keyspace(&keyspace).is_none() {
                prop_assert_eq!(partitions, usize::from(PARTITIONS), "a keyspace with surviving data was dropped");
                expected.push(Warning::KeyspaceDropped { keyspace });
            } else if partitions > 0 {
                expected.push(Warning::PartitionsLost { keyspace, partitions, total: PARTITIONS });
            }
        }
        prop_assert_eq!(replica_warnings(&record, &next), expected);
        prop_assert!(converged(next).placement.members().iter().all(|member| !lost.contains(&member.node)));
    }
}

#[test]
fn keyspace_with_unreadable_replicas_does_not_block_other_keyspaces() {
    let cache = Replicas::PerDc(1);
    let default = Replicas::PerDc(3);
    let record = apply(&cluster(&[(0, 0); 2]), &create("cache", cache.clone())).unwrap();
    let record = apply(&record, &change_all(&[3], &join(3, 0))).unwrap();
    let record = run(record, &BTreeSet::new(), |one| one.profile != cache);
    assert_eq!((held_by(&record, &default, 3), held_by(&record, &cache, 3)), (usize::from(PARTITIONS), 0));
}

#[test]
fn only_data_centre_of_a_keyspace_can_be_removed_only_when_dead() {
    let record = cluster(&[(0, 0), (0, 1), (1, 0)]);
    let record = apply(&record, &create("local", Replicas::Table(vec![(dc(0), 2)]))).unwrap();
    let draining = apply(&record, &change_all(&[1], &MemberChange::Drain)).unwrap();
    for (record, change) in [
        (&record, change_all(&[1, 2], &MemberChange::Remove)),
        (&record, change_all(&[1, 2], &MemberChange::Drain)),
        (&draining, change_all(&[2], &MemberChange::RemoveDead)),
    ] {
        let refusal = apply(record, &change).unwrap_err().to_string();
        assert!(refusal.contains("`anser keyspace drop local`"), "{refusal}");
    }
    let next = apply(&record, &change_all(&[1, 2], &MemberChange::RemoveDead)).unwrap();
    assert_eq!(replica_warnings(&record, &next), [Warning::KeyspaceDropped { keyspace: keyspace("local") }]);
    assert_eq!(converged(next).keyspaces.len(), 1);
}

#[test]
fn second_of_two_removals_warns_if_rebalancing_has_not_finished() {
    let record = apply(&cluster(&[(0, 0); 3]), &create("pair", Replicas::PerDc(2))).unwrap();
    let remove = |record: &Record, id| apply(record, &change_all(&[id], &MemberChange::RemoveDead)).unwrap();
    let first = remove(&record, 3);
    assert_eq!(record.warnings(&first), []);
    let partitions = usize::from(PARTITIONS) - held_by(&record, &Replicas::PerDc(2), 1);
    let lost = Warning::PartitionsLost { keyspace: keyspace("pair"), partitions, total: PARTITIONS };
    assert_eq!(replica_warnings(&first, &remove(&first, 2)), [lost]);
    let rebalanced = converged(first);
    assert_eq!(replica_warnings(&rebalanced, &remove(&rebalanced, 2)), []);
}

fn join(id: u8, dc_id: u8) -> MemberChange {
    let member = Member { node: node(id), folder: DirectoryId([1; 16]) };
    MemberChange::Join {
        member,
        dc: dc(dc_id),
        zone: ZoneName::new("z0").unwrap(),
        weight: Weight::default(),
    }
}

#[test]
fn join_warns_only_if_it_creates_a_data_centre() {
    let record = cluster(&[(0, 0); 3]);
    let warnings = |dc_id| record.warnings(&apply(&record, &change_all(&[4], &join(4, dc_id))).unwrap());
    assert_eq!(warnings(0), []);
    assert_eq!(
        warnings(1),
        [Warning::NewDataCentre { dc: dc(1), nodes: vec![name(4)], existing: vec![dc(0)] }]
    );
}

#[test]
fn decommission_reports_the_down_node_that_it_waits_for() {
    let record = converged(apply(&cluster(&[(0, 0); 4]), &change_all(&[4], &MemberChange::Remove)).unwrap());
    assert_eq!(record.blockers(|_| true), []);
    for id in [1, 4] {
        let expected = Blocker::HandoffPending { leaving: vec![name(4)], down: vec![name(id)] };
        assert!(expected.to_string().ends_with(&format!("`anser cluster remove n{id} --dead`")));
        assert_eq!(record.blockers(|other| *other != node(id)), [expected]);
    }
}
