//! Single-step tests of taking a cut, and of renewing and releasing its pins.

mod exact;
mod reading;

use crate::rig::*;
use anser_model::ring::{DcName, Move, Record};
use anser_model::{KeyspaceId, PartitionId, RingVersion};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::objection::Objection;
use anser_proto::queries::pin::{PinAction, PinContents, PinObstacle, PinReply, PinToken};
use anser_proto::queries::snapshot::{Cut, NoCut, Pin, SnapshotReply, SnapshotRequest};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope};

const BANK: KeyspaceId = KeyspaceId(2);
const JOBS: KeyspaceId = KeyspaceId(3);
/// The time for which a cut waits for shards that it does not need.
const SURPLUS_WAIT_US: u64 = 25_000;
const INVALID: Outcome = Outcome::Failed(Failure::Declined(Objection::InvalidSnapshot));

/// A coordinator of a ring in which `strict` and `careful` are linearizable.
fn rig_of(mut record: Record) -> Rig {
    record.linearizable.extend([BANK, JOBS]);
    Rig::serving(record, 1 << 20)
}

fn ask(rig: &mut Rig, request: SnapshotRequest) -> Vec<Envelope> {
    rig.ask_within(5_000_000, session(), Body::Client(ClientRequest::Snapshot(Box::new(request))))
}

fn take(rig: &mut Rig) -> Vec<Envelope> {
    ask(rig, SnapshotRequest::Take(vec![(BANK, name_of("strict")), (JOBS, name_of("careful"))]))
}

fn answer(rig: &mut Rig, request: &Envelope, reply: PinReply) -> Vec<Envelope> {
    rig.answer(request, Body::Replicated(ReplicaReply::Pin(reply)))
}

fn action(sent: &Envelope) -> Option<&PinAction> {
    if let Body::Replicate(ReplicaRequest::Pin(request)) = &sent.body { Some(&request.action) } else { None }
}

fn number(sent: &Envelope) -> u8 {
    sent.to.node.0[0]
}

fn token(node: u8) -> PinToken {
    PinToken([node; 16])
}

fn pin(n: u8) -> Pin {
    Pin { node: node(n), partition: PartitionId(0), token: token(n) }
}

/// The nodes that are sent an action with their own tokens.
fn told(sent: &[Envelope], expected: fn(PinToken) -> PinAction) -> Vec<u8> {
    sent.iter().filter(|sent| action(sent) == Some(&expected(token(number(sent))))).map(number).collect()
}

fn reply(sent: &[Envelope]) -> SnapshotReply {
    match outcome(sent) {
        Outcome::Snapshot(reply) => *reply,
        other => panic!("{other:?}"),
    }
}

/// Starts a cut in which every node has one shard. Returns the requests to hold.
fn counted(rig: &mut Rig) -> Vec<Envelope> {
    take(rig).iter().flat_map(|count| answer(rig, count, PinReply::Shards(1))).collect()
}

/// The answer of a shard whose replicas are all intact.
fn held(hold: &Envelope, ring_version: u64) -> PinContents {
    let all: Vec<PartitionId> = (0..16).map(PartitionId).collect();
    PinContents { token: token(number(hold)), ring_version: RingVersion(ring_version), intact: vec![all; 2] }
}

fn hold_with(rig: &mut Rig, holds: &[Envelope], held: impl Fn(&Envelope) -> PinContents) -> Vec<Envelope> {
    holds.iter().flat_map(|hold| answer(rig, hold, PinReply::Held(Box::new(held(hold))))).collect()
}

fn hold(rig: &mut Rig, holds: &[Envelope]) -> Vec<Envelope> {
    hold_with(rig, holds, |hold| held(hold, 1))
}

fn confirm(rig: &mut Rig, resumes: &[Envelope]) -> Cut {
    let sent: Vec<Envelope> = resumes.iter().flat_map(|resume| answer(rig, resume, PinReply::Kept)).collect();
    match reply(&sent) {
        SnapshotReply::Taken(cut) => cut,
        other => panic!("{other:?}"),
    }
}

/// The sorted nodes from which a partition may be read.
fn readers(cut: &Cut, keyspace: KeyspaceId, partition: u16) -> Vec<u8> {
    let pins = cut.quorum(keyspace, PartitionId(partition)).unwrap().pins();
    let mut nodes: Vec<u8> = pins.iter().map(|pin| pin.node.0[0]).collect();
    nodes.sort_unstable();
    nodes
}

#[test]
fn a_cut_resumes_the_shards_once_all_hold() {
    let mut rig = rig_of(record(3));
    let holds = counted(&mut rig);
    assert!(holds.iter().all(|hold| action(hold) == Some(&PinAction::Hold(vec![BANK, JOBS]))));
    assert_eq!(hold(&mut rig, &holds[..2]), []);
    rig.wall_ms += 7;
    let resumes = hold(&mut rig, &holds[2..]);
    assert_eq!(told(&resumes, PinAction::Resume), [1, 2, 3]);
    rig.wall_ms += 7;
    let cut = confirm(&mut rig, &resumes);
    assert_eq!((cut.time_ms, &cut.pins[..]), (WALL_MS + 7, &[1, 2, 3].map(pin)[..]));
    assert_eq!(readers(&cut, JOBS, 15), [1, 2, 3]);
}

#[test]
fn each_partition_is_read_from_the_pin_of_its_own_shard() {
    let mut rig = rig_of(record(3));
    let counts = take(&mut rig);
    let holds: Vec<Envelope> =
        counts.iter().flat_map(|count| answer(&mut rig, count, PinReply::Shards(3))).collect();
    assert_eq!(holds.len(), 9);
    let resumes = hold_with(&mut rig, &holds, |hold| {
        let own: Vec<PartitionId> = (hold.to.slot as u16..16).step_by(3).map(PartitionId).collect();
        PinContents { token: token(hold.to.slot as u8), intact: vec![own; 2], ..held(hold, 1) }
    });
    let pins = confirm(&mut rig, &resumes).quorum(BANK, PartitionId(14)).unwrap().pins();
    assert_eq!(pins.iter().map(|pin| pin.token).collect::<Vec<_>>(), [token(2); 3]);
}

#[test]
fn a_hold_that_is_reported_after_the_cut_is_released_and_never_counts() {
    let mut rig = rig_of(record(3));
    let holds = counted(&mut rig);
    hold(&mut rig, &holds[..2]);
    assert_eq!(rig.pass(SURPLUS_WAIT_US - 1), []);
    let resumes = rig.pass(1);
    assert_eq!(told(&resumes, PinAction::Resume), [1, 2]);
    assert_eq!(told(&hold(&mut rig, &holds[2..]), PinAction::Release), [3]);
    assert_eq!(readers(&confirm(&mut rig, &resumes), BANK, 0), [1, 2]);
    assert_eq!(told(&hold(&mut rig, &holds[2..]), PinAction::Release), [3], "also after the reply");
}

#[test]
fn a_pin_counts_only_if_its_hold_was_unbroken() {
    let mut rig = rig_of(record(3));
    let holds = counted(&mut rig);
    let resumes = hold(&mut rig, &holds);
    answer(&mut rig, &resumes[0], PinReply::Gone);
    assert_eq!(readers(&confirm(&mut rig, &resumes[1..]), BANK, 0), [2, 3]);

    let holds = counted(&mut rig);
    let resumes = hold(&mut rig, &holds);
    answer(&mut rig, &resumes[0], PinReply::Gone);
    answer(&mut rig, &resumes[1], PinReply::Kept);
    let sent = rig.pass(5_000_000);
    assert_eq!(reply(&sent), SnapshotReply::NotTaken(NoCut::NoQuorum));
    assert_eq!(told(&sent, PinAction::Release), [1, 2, 3]);
}

#[test]
fn no_write_waits_for_a_node_that_is_down() {
    let mut rig = rig_of(record(3));
    let counts = take(&mut rig);
    counts[..2].iter().for_each(|count| assert_eq!(answer(&mut rig, count, PinReply::Shards(1)), []));
    let holds = rig.pass(1_000_000);
    let resumes = hold(&mut rig, &holds);
    assert_eq!(readers(&confirm(&mut rig, &resumes), BANK, 0), [1, 2]);

    rig.peers(&[(2, PeerState::Dead), (3, PeerState::Dead)]);
    let sent = counted(&mut rig);
    assert_eq!((sent.len(), reply(&sent)), (1, SnapshotReply::NotTaken(NoCut::NoQuorum)), "nothing is held");
}

#[test]
fn a_cut_waits_one_round_trip_for_another_data_centre() {
    let mut rig = rig_of(record_of(4, |n| if n <= 3 { dc() } else { DcName::new("dc2").unwrap() }));
    let counts = take(&mut rig);
    counts[..3].iter().for_each(|count| drop(answer(&mut rig, count, PinReply::Shards(1))));
    rig.pass(80_000);
    let holds = answer(&mut rig, &counts[3], PinReply::Shards(1));
    hold(&mut rig, &holds[..3]);
    assert_eq!(rig.pass(80_000 + SURPLUS_WAIT_US - 1), []);
    assert_eq!(told(&rig.pass(1), PinAction::Resume), [1, 2, 3]);
}

#[test]
fn a_declined_cut_names_the_obstacle_and_releases_its_pins() {
    let mut rig = rig_of(record(3));
    let holds = counted(&mut rig);
    hold(&mut rig, &holds[..1]);
    answer(&mut rig, &holds[1], PinReply::Declined(PinObstacle::LowDiskSpace));
    let sent = answer(&mut rig, &holds[2], PinReply::Declined(PinObstacle::Busy));
    assert_eq!(reply(&sent), SnapshotReply::NotTaken(NoCut::Declined(node(2), PinObstacle::LowDiskSpace)));
    assert_eq!(told(&sent, PinAction::Release), [1]);
}

#[test]
fn a_replica_with_a_hole_counts_for_its_other_keyspaces_and_partitions() {
    let mut rig = rig_of(record(3));
    let holds = counted(&mut rig);
    let resumes = hold_with(&mut rig, &holds, |hold| {
        let mut held = held(hold, 1);
        held.intact[1].retain(|partition| partition.0 != u16::from(number(hold)));
        held
    });
    let cut = confirm(&mut rig, &resumes);
    assert_eq!(readers(&cut, JOBS, 2), [1, 3]);
    assert_eq!(readers(&cut, JOBS, 4), [1, 2, 3]);
    assert_eq!(readers(&cut, BANK, 2), [1, 2, 3]);
}

#[test]
fn pins_count_only_in_one_epoch() {
    let mut rig = rig_of(record(3));
    let version = |hold: &Envelope| held(hold, if number(hold) == 1 { 1 } else { 2 });
    let holds = counted(&mut rig);
    assert_eq!(hold_with(&mut rig, &holds, version), [], "the coordinator does not know version 2");
    let resumes = rig.change_epoch();
    assert_eq!(readers(&confirm(&mut rig, &resumes), BANK, 0), [2, 3]);

    let holds = counted(&mut rig);
    rig.change_ring(|_| {});
    let resumes = hold_with(&mut rig, &holds, |hold| held(hold, u64::from(number(hold))));
    assert_eq!(readers(&confirm(&mut rig, &resumes), BANK, 0), [2, 3], "version 3 began no epoch");

    let holds = counted(&mut rig);
    rig.change_epoch();
    let resumes = hold_with(&mut rig, &holds, |hold| held(hold, 3));
    assert_eq!(readers(&confirm(&mut rig, &resumes), BANK, 0), [1, 2, 3], "all held before version 4");
}

#[test]
fn a_move_needs_pins_of_both_replica_sets() {
    let mut record = record(4);
    let profile = record.keyspaces[1].replicas.clone();
    let current: Vec<_> = record.placement.replicas(&profile, PartitionId(0)).collect();
    let joins = record.roster.iter().map(|entry| entry.member).find(|member| !current.contains(member));
    record.moves.push(Move { partition: PartitionId(0), profile, leaves: Some(current[0]), joins });
    let mut rig = rig_of(record);
    let without = |lacking: Vec<anser_model::Member>| {
        move |hold: &Envelope| {
            let mut held = held(hold, 1);
            let lacks = lacking.iter().any(|member| member.node == hold.to.node);
            held.intact[0].retain(|partition| partition.0 != 0 || !lacks);
            held
        }
    };
    let holds = counted(&mut rig);
    let sent = hold_with(&mut rig, &holds, without(vec![current[1], joins.unwrap()]));
    assert_eq!(reply(&sent), SnapshotReply::NotTaken(NoCut::NoQuorum));

    let holds = counted(&mut rig);
    let resumes = hold_with(&mut rig, &holds, without(vec![current[1]]));
    let quorum = confirm(&mut rig, &resumes).quorum(BANK, PartitionId(0)).unwrap();
    assert_eq!(quorum.sets.iter().map(|set| (set.replicas, set.pins.len())).collect::<Vec<_>>(), [(3, 2); 2]);
}

#[test]
fn a_cut_needs_distinct_linearizable_keyspaces_under_their_own_names() {
    let mut rig = rig_of(record(3));
    let bank = (BANK, name_of("strict"));
    let cases = [
        (vec![], INVALID),
        (vec![bank.clone(), bank], INVALID),
        (vec![(JOBS, name_of("strict"))], Outcome::Failed(Failure::UnknownKeyspace)),
        (vec![(KeyspaceId(1), name_of("default"))], Outcome::Failed(Failure::NotLinearizable)),
    ];
    for (keyspaces, expected) in cases {
        assert_eq!(outcome(&ask(&mut rig, SnapshotRequest::Take(keyspaces))), expected);
    }
}

#[test]
fn renewals_reach_only_members_and_are_bounded() {
    let mut rig = rig_of(record(3));
    let sent = ask(&mut rig, SnapshotRequest::Renew(vec![pin(3), pin(9), pin(2)]));
    assert_eq!((told(&sent, PinAction::Renew), reply(&sent)), (vec![2, 3], SnapshotReply::Done));
    let sent = ask(&mut rig, SnapshotRequest::Release(vec![pin(2); 65]));
    assert_eq!((sent.len(), outcome(&sent)), (1, INVALID));
}
