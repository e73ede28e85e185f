//! Every kind of membership message, from a member, a removed node and a node that never joined.

use super::harness::{ack, address, genesis, member, probe};
use super::single_node::{SingleNode, rumour, sent_gossip};
use anser_machine::{Effect, Event, Fact, Feedback, SlotName};
use anser_model::RingVersion;
use anser_model::ring::{Change, ChangeId, ClusterSpec, Record, RecordDelta};
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::client::{ClientReply, ClientRequest, Failure, Outcome};
use anser_proto::quorum::gossip::{Gossip, PeerState, RingBallot};
use anser_proto::quorum::join::JoinReply;
use anser_proto::{Body, Refusal, Version};

const MEMBER: usize = 1;
const REMOVED: usize = 3;
const UNKNOWN: usize = 4;
const RING_SAVED: Feedback = Feedback::Saved { slot: SlotName::Ring };

fn record(ring_version: u64, members: &[usize], removed: &[usize]) -> Record {
    let Record { cluster, cluster_name, mut roster, partitions, seed, mac_keys, .. } = genesis(8);
    roster.retain(|entry| members.iter().any(|n| member(*n) == entry.member));
    let founding = ClusterSpec { cluster, cluster_name, roster, partitions, seed, mac_key: mac_keys[0] };
    let mut forgotten: Vec<_> = removed.iter().map(|n| member(*n).node).collect();
    forgotten.sort_unstable();
    Record {
        ring_version: RingVersion(ring_version),
        prev: [7; 32],
        removed: forgotten,
        ..Record::genesis(founding).unwrap()
    }
}

/// Node 0 of three members at ring version 5, of which `alive` are alive.
fn node(alive: usize) -> SingleNode {
    SingleNode::fresh().join(alive, Some(&own_record()))
}

fn own_record() -> Record {
    record(5, &[0, 1, 2], &[REMOVED])
}

/// The record after both other members were replaced.
fn all_replaced() -> Record {
    record(9, &[0, UNKNOWN, 5], &[1, 2, REMOVED])
}

/// A record as clients receive it.
fn without_secret(record: Record) -> Record {
    Record { mac_keys: vec![[0; 32]], ..record }
}

fn push(record: &Record) -> Gossip {
    Gossip::PushRing { records: vec![record.encode()] }
}

/// One message of each kind. Each arm names the next kind, so a new kind does not compile without a place in
/// the chain.
fn every_kind(record: &Record) -> Vec<Gossip> {
    let rumours = || vec![rumour(1, 50, PeerState::Dead), rumour(0, 50, PeerState::Dead)];
    let target = member(1).node;
    let ring_version = RingVersion(6);
    let ballot = RingBallot { number: 99, proposer: target, draw: 0 };
    let next = |previous: &Gossip| {
        Some(match previous {
            Gossip::Probe { .. } => ack(rumours()),
            Gossip::ProbeAck { .. } => Gossip::IndirectProbe { target, rumours: rumours() },
            Gossip::IndirectProbe { .. } => Gossip::IndirectProbeAck { target, rumours: rumours() },
            Gossip::IndirectProbeAck { .. } => Gossip::PushPull { rumours: rumours() },
            Gossip::PushPull { .. } => Gossip::PushPullReply { rumours: rumours() },
            Gossip::PushPullReply { .. } => Gossip::PullRing { have: RingVersion(0) },
            Gossip::PullRing { .. } => push(record),
            Gossip::PushRing { .. } => Gossip::QueryClock,
            Gossip::QueryClock => Gossip::QueryClockReply { wall_ms: 1, cluster: Version::NEWEST },
            Gossip::QueryClockReply { .. } => Gossip::Prepare { ring_version, ballot },
            Gossip::Prepare { .. } => {
                Gossip::Promised { ballot, accepted: Some(Box::new((ballot, record.encode()))) }
            }
            Gossip::Promised { .. } => Gossip::Accept { ballot, record: record.encode() },
            Gossip::Accept { .. } => Gossip::Accepted { ballot },
            Gossip::Accepted { .. } => Gossip::BallotRejected { by: ballot },
            Gossip::BallotRejected { .. } => {
                Gossip::MoveReport { ring_version, complete_moves: vec![0], failed_moves: vec![1] }
            }
            Gossip::MoveReport { .. } => Gossip::ReadyToLeave { ring_version },
            Gossip::ReadyToLeave { .. } => Gossip::Removed,
            Gossip::Removed => {
                let removal = Record { removed: vec![member(0).node], ..record.clone() };
                Gossip::RemovedWithProof { proof: removal.removal_proof(&member(0).node).unwrap() }
            }
            Gossip::RemovedWithProof { .. } => {
                let delta = RecordDelta::between(&own_record().encode(), &record.encode());
                Gossip::PushRingDelta { base: own_record().ring_version, delta }
            }
            Gossip::PushRingDelta { .. } => Gossip::Stuttering { ttl_ms: 6000 },
            Gossip::Stuttering { .. } => {
                Gossip::HandedOff { directory: member(1).folder, asked_at: ring_version }
            }
            Gossip::HandedOff { .. } => super::auto_join::request(9),
            Gossip::Join(_) => Gossip::JoinReply(JoinReply::Redirect { node: target, address: address(9) }),
            // Every withdrawal gets an answer, so `auto_join.rs` tests that message.
            Gossip::JoinReply(_) | Gossip::Withdraw(_) => return None,
        })
    };
    std::iter::successors(Some(probe(rumours())), next).collect()
}

/// Delivers a message at ring version 9. Returns whether any state of the machine changed, and the effects.
fn deliver(mut node: SingleNode, sender: usize, gossip: Gossip) -> (bool, Vec<Effect>) {
    let before = format!("{:?}", node.machine);
    let effects = node.receive_at(sender, RingVersion(9), gossip);
    (before != format!("{:?}", node.machine), effects)
}

fn assert_no_effect(alive: usize, sender: usize, record: &Record, allowed_reply: Option<&Gossip>) {
    for gossip in every_kind(record) {
        let (changed, effects) = deliver(node(alive), sender, gossip.clone());
        let allowed = sent_gossip(&effects).iter().filter(|(.., reply)| Some(reply) == allowed_reply).count();
        assert!(!changed && allowed == effects.len(), "{gossip:?}: {effects:?}");
    }
}

fn adopts(mut node: SingleNode, sender: usize, record: &Record) -> bool {
    node.receive_at(sender, record.ring_version, push(record));
    node.own(RING_SAVED);
    node.machine.ring_version() == record.ring_version
}

#[test]
fn every_message_of_a_member_is_processed() {
    for gossip in every_kind(&all_replaced()) {
        assert!(deliver(node(3), MEMBER, gossip.clone()).0, "{gossip:?}");
    }
    assert!(adopts(node(3), MEMBER, &all_replaced()));
    assert!(!adopts(node(3), MEMBER, &without_secret(all_replaced())), "not even passed on by a member");
}

#[test]
fn no_message_of_a_removed_node_changes_anything_although_it_knows_the_secret() {
    for alive in 1..=3 {
        assert_no_effect(alive, REMOVED, &record(9, &[0, REMOVED], &[1, 2]), Some(&Gossip::Removed));
    }
    let (_, effects) = deliver(node(3), REMOVED, probe(Vec::new()));
    assert!(matches!(sent_gossip(&effects)[..], [(_, _, Gossip::Removed)]));
}

#[test]
fn no_message_of_a_node_that_never_joined_changes_anything() {
    let pull = Gossip::PullRing { have: RingVersion(5) };
    for alive in 1..=3 {
        assert_no_effect(alive, UNKNOWN, &without_secret(all_replaced()), Some(&pull));
    }
}

#[test]
fn an_unknown_node_is_ignored_while_all_members_are_alive() {
    assert_no_effect(3, UNKNOWN, &all_replaced(), None);
}

#[test]
fn node_that_missed_the_replacement_of_all_peers_gets_the_record_from_a_new_member() {
    // Alone, or together with another outdated node.
    for alive in [1, 2] {
        let mut node = node(alive);
        assert!(node.receive_at(UNKNOWN, RingVersion(5), probe(Vec::new())).is_empty());
        let effects = node.receive_at(UNKNOWN, RingVersion(9), probe(Vec::new()));
        assert!(matches!(sent_gossip(&effects)[..], [(_, _, Gossip::PullRing { have: RingVersion(5) })]));
        assert!(adopts(node, UNKNOWN, &all_replaced()));
    }
}

#[test]
fn a_record_from_an_unknown_node_must_continue_the_known_one() {
    for (flaw, record) in [
        ("the sender is not a member", record(9, &[0, 5], &[1, 2, REMOVED])),
        ("a removed node is back", record(9, &[0, REMOVED, UNKNOWN], &[1, 2])),
        ("a member vanished", record(9, &[0, UNKNOWN], &[1, REMOVED])),
        ("keys hash differently", Record { seed: 6, ..all_replaced() }),
    ] {
        assert!(!adopts(node(1), UNKNOWN, &record), "{flaw}");
    }
}

#[test]
fn a_removed_node_answers_only_with_its_identity() {
    let mut node = node(3);
    node.receive(MEMBER, Gossip::Removed);
    node.own(RING_SAVED);
    let mut ask = |body| match &node.ask(body)[..] {
        [Effect::Send(reply)] => reply.body.clone(),
        other => panic!("{other:?}"),
    };
    for request in [
        ClientRequest::DescribeRing,
        ClientRequest::DescribeRecord,
        ClientRequest::DescribeCluster,
        ClientRequest::DescribeKeyspaces,
        ClientRequest::DescribeDifferences,
    ] {
        let Body::ClientReply(ClientReply { outcome, .. }) = ask(Body::Client(request)) else { panic!() };
        assert_eq!(outcome, Outcome::Failed(Failure::NotReady));
    }
    let change = Change::RestoreVotes { members: vec![member(0)] };
    for request in [AdminRequest::ChangeRing { id: ChangeId(1), change }, AdminRequest::DescribeReplicas] {
        assert_eq!(ask(Body::Admin(request)), Body::Refused(Refusal::NotServing));
    }
    assert!(matches!(ask(Body::Admin(AdminRequest::DescribeNode)), Body::AdminReply(AdminReply::Node(_))));
}

#[test]
fn node_removed_with_all_its_peers_learns_of_it_from_a_new_member() {
    let greet = |n: usize, version| {
        sent_gossip(&node(3).event(Event::Fact(Fact::PeerProtocol { node: member(n).node, version })))
    };
    assert!(greet(UNKNOWN, Version::NEWEST).is_empty());
    let [(_, _, Gossip::RemovedWithProof { proof })] = greet(REMOVED, Version::NEWEST)[..] else { panic!() };
    assert!(genesis(4).verifies_removal(&member(REMOVED).node, &proof));

    let mut sleeper = node(1);
    sleeper.receive(UNKNOWN, Gossip::RemovedWithProof { proof });
    assert!(sleeper.machine.is_active(), "that proof is for another node");
    let proof = record(9, &[UNKNOWN], &[0, 1, 2, REMOVED]).removal_proof(&member(0).node).unwrap();
    sleeper.receive(UNKNOWN, Gossip::RemovedWithProof { proof });
    assert!(!sleeper.machine.is_active());
}
