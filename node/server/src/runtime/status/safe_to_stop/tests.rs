//! Each reason for which a node must keep running.

use super::*;
use anser_machine::{HoleCause, HoleReport, PeerView, ReplicaSummary, damage_report};
use anser_model::merkle::TreeId;
use anser_model::ring::{
    Change, ChangeId, ClusterSpec, DcName, MoveProgress, NodeName, Properties, Replicas, RosterEntry, Weight,
    ZoneName,
};
use anser_model::{ClusterId, DirectoryId, KeyspaceId, KeyspaceName, Member, PartitionId};
use anser_proto::quorum::sync::MemberCondition;
use anser_proto::risk::{CorruptionReport, RiskReport};
use std::sync::Arc;

fn node(id: u8) -> NodeId {
    NodeId([id; 16])
}

fn cluster(size: u8) -> Record {
    let entry = |id: u8| RosterEntry {
        member: Member { node: node(id), folder: DirectoryId([id; 16]) },
        name: NodeName::new(format!("n{id}")).unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("a").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    let spec = ClusterSpec {
        cluster: ClusterId([7; 16]),
        cluster_name: "test".into(),
        roster: (0..size).map(entry).collect(),
        partitions: 16,
        seed: 1,
        mac_key: [0; 32],
    };
    Record::genesis(spec).unwrap()
}

/// The ring after a member has given up its replicas.
fn emptied(record: &Record, id: u8, state: MemberState) -> Record {
    let mut record = record.with_transitions(&[(node(id), state)]).unwrap();
    while let Some(next) = record.advance_moves(|_| MoveProgress::Complete, |_| true, |_| true) {
        record = next;
    }
    record
}

/// The facts of node 0 while these members are dead.
fn facts(record: &Record, dead: &[u8]) -> Facts {
    let view = |entry: &RosterEntry| {
        let state = if dead.contains(&entry.member.node.0[0]) { PeerState::Dead } else { PeerState::Alive };
        (entry.member.node, PeerView { address: ([127, 0, 0, 1], 1).into(), state, incarnation: 1 })
    };
    let peers = Arc::new(record.roster.iter().skip(1).map(view).collect());
    Facts { record: Some(Arc::new(record.clone())), peers, ..Facts::default() }
}

fn verdict(facts: &Facts) -> String {
    check(node(0), facts.record.as_ref().unwrap(), facts).err().unwrap_or_else(|| "safe".to_owned())
}

#[test]
fn node_may_stop_beside_a_dead_partner_only_with_a_fallback_node() {
    assert_eq!(verdict(&facts(&cluster(3), &[])), "safe");
    assert_eq!(verdict(&facts(&cluster(5), &[2])), "safe");
    assert_eq!(
        verdict(&facts(&cluster(3), &[2])),
        "keyspace default could not meet its default level quorum without this node: n2, which shares \
         partitions with this node, is not responding"
    );
    assert_eq!(verdict(&facts(&emptied(&cluster(4), 3, MemberState::Replaced), &[3])), "safe");
}

#[test]
fn node_may_not_stop_while_a_partner_is_impaired() {
    let healthy = || facts(&cluster(3), &[]);
    let with =
        |condition| Facts { conditions: Arc::new([(node(1), Arc::new(condition))].into()), ..healthy() };
    let holes = RiskReport {
        corruption: CorruptionReport { holes: 1, ..CorruptionReport::default() },
        ..RiskReport::default()
    };
    let table = [
        (with(MemberCondition { is_not_serving: true, ..MemberCondition::default() }), "is not serving"),
        (with(MemberCondition { rebuilding: 1, ..MemberCondition::default() }), "is rebuilding its replicas"),
        (with(MemberCondition { is_disk_full: true, ..MemberCondition::default() }), "its disk is full"),
        (Facts { risks: Arc::new([(node(1), Arc::new(holes))].into()), ..healthy() }, "corrupt keys"),
        (Facts { unreachable: Arc::new([node(1)].into()), ..healthy() }, "is not responding"),
    ];
    for (facts, reason) in table {
        assert!(verdict(&facts).ends_with(reason), "{}", verdict(&facts));
    }
}

#[test]
fn node_may_not_stop_while_replicas_move_or_it_leaves() {
    let moving = cluster(4).with_transitions(&[(node(3), MemberState::Drained)]).unwrap();
    assert!(verdict(&facts(&moving, &[])).starts_with("12 partition replicas have yet to move"));
    let leaving = emptied(&cluster(4), 0, MemberState::Leaving);
    assert!(verdict(&facts(&leaving, &[])).starts_with("this node is leaving"));
}

#[test]
fn node_may_not_stop_if_no_voting_majority_remains() {
    let mut record = emptied(&cluster(4), 3, MemberState::Drained);
    record.voters = [0, 1, 3].map(|id| record.roster[id].member).to_vec();
    assert_eq!(verdict(&facts(&record, &[])), "safe");
    assert!(verdict(&facts(&record, &[3])).starts_with("only 1 of the 3 voters would remain"));
}

#[test]
fn holder_of_an_only_replica_may_not_stop() {
    let name = KeyspaceName::new("cache").unwrap();
    let properties = Properties { replicas: Some(Replicas::PerDc(1)), ..Properties::default() };
    let record = cluster(3).next(ChangeId(1), &Change::CreateKeyspace { name, properties }).unwrap().unwrap();
    assert!(verdict(&facts(&record, &[])).contains("the only replica of some partitions of keyspace cache"));
}

#[test]
fn node_may_not_stop_while_it_or_a_partner_has_an_open_hole() {
    let healthy = || facts(&cluster(3), &[]);
    let tree = TreeId { partition: PartitionId(0), keyspace: KeyspaceId(1) };
    let open_holes = vec![HoleReport { tree, cause: HoleCause::Table, keys: Some(1) }];
    let shard = Arc::new(ReplicaSummary { open_holes, ..ReplicaSummary::default() });
    let damaged = Facts { copies: [(0, shard)].into(), ..healthy() };
    assert!(verdict(&damaged).starts_with("this node is restoring corrupt keys"));

    let beside = |report| Facts { damage: Arc::new([(node(1), Arc::new(report))].into()), ..healthy() };
    assert!(verdict(&beside(damage_report(&damaged.copies, false, &[]))).contains("n1, which shares"));
    assert_eq!(verdict(&beside(damage_report(&healthy().copies, false, &["/d".to_owned()]))), "safe");
}

#[test]
fn node_is_settled_once_its_own_replicas_have_moved() {
    let drained = emptied(&cluster(4), 0, MemberState::Drained);
    let filling = drained.with_transitions(&[(node(0), MemberState::Serving)]).unwrap();
    assert!(check_settled(node(0), &filling).unwrap_err().contains("have yet to move"));
    assert!(check_settled(node(0), &emptied(&cluster(4), 0, MemberState::Leaving)).is_err());
    assert_eq!(check_settled(node(0), &cluster(1)), Ok(()));
}
