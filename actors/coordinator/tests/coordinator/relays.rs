//! Single-step tests of the relay between data centres. Nodes 1 to 3 are in one, and nodes 4 to 6 in another.

use crate::rig::*;
use anser_machine::{Count, Event};
use anser_model::{GcGeneration, Level, RingVersion};
use anser_proto::client::{Outcome, PutRequest};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::relay::{BACKLOG_MS_MAX, Relay, RelayOrigin};
use anser_proto::replicate::{KeyLocation, ReplicaRequest};
use anser_proto::{Body, Envelope, OpId, Refusal, TrafficClass};

/// A put that node 1 has minted.
struct Minted {
    mint: Envelope,
    local: Vec<Envelope>,
    remote: Vec<Envelope>,
}

fn mint(rig: &mut Rig, level: Level) -> Minted {
    let request = PutRequest { level: Some(level), ..put(1, "v") };
    let mint = rig.forwarded(request.clone()).remove(0);
    let sent = rig.minted(&mint, &minted(&request));
    let (local, remote) = sent.into_iter().partition(|envelope| envelope.to.node <= node(3));
    Minted { mint, local, remote }
}

impl Minted {
    /// The only message that crosses to the other data centre.
    fn relay(&self) -> (&Envelope, &Relay) {
        let [envelope @ Envelope { body: Body::Relay(relay), .. }] = &self.remote[..] else {
            panic!("expected one relay: {:?}", brief(&self.remote))
        };
        (envelope, relay)
    }

    fn ack_locally(&self, rig: &mut Rig) -> Vec<Envelope> {
        [&self.mint].into_iter().chain(&self.local).flat_map(|request| rig.durable(request)).collect()
    }

    /// The acknowledgement of a remote replica.
    fn ack_of(&self, n: u8, rig: &mut Rig) -> Vec<Envelope> {
        let replica = anser_proto::Address { node: node(n), ..self.mint.to };
        rig.durable(&Envelope { to: replica, op: self.relay().1.origin.unwrap().op, ..self.mint.clone() })
    }
}

const DIRECT: [(u8, &str); 3] = [(4, "store"), (5, "store"), (6, "store")];

#[test]
fn levels_that_local_replicas_meet_are_relayed_asynchronously() {
    for level in [Level::LocalOne, Level::LocalQuorum, Level::Count(1), Level::Count(2)] {
        let mut rig = Rig::two_data_centres();
        let put = mint(&mut rig, level);
        let (envelope, relay) = put.relay();
        assert_eq!((envelope.body.class(), relay.origin), (TrafficClass::Backlog, None), "{level}");
        assert_eq!((relay.peers.len(), envelope.deadline), (2, rig.tick.plus_ms(BACKLOG_MS_MAX)));
        assert!(matches!(outcome(&put.ack_locally(&mut rig)), Outcome::Put(_)));
    }
}

#[test]
fn local_level_never_bypasses_a_silent_relay() {
    let mut rig = Rig::two_data_centres();
    let put = mint(&mut rig, Level::LocalQuorum);
    assert_eq!(brief(&rig.refuse(put.relay().0, Refusal::Busy)), []);
    assert_eq!(brief(&rig.pass(TIMEOUT_US)), [(2, "forward_put_reply")]);
}

#[test]
fn each_remote_replica_counts_only_by_its_own_acknowledgement() {
    let mut rig = Rig::two_data_centres();
    let put = mint(&mut rig, Level::All);
    let (envelope, relay) = put.relay();
    assert_eq!(envelope.body.class(), TrafficClass::Data);
    assert_eq!(relay.origin, Some(RelayOrigin { node: node(1), op: envelope.op }));
    assert_eq!(brief(&put.ack_locally(&mut rig)), []);
    assert_eq!(brief(&put.ack_of(envelope.to.node.0[0], &mut rig)), []);
    assert_eq!(brief(&put.ack_of(relay.peers[0].0[0], &mut rig)), []);
    let Outcome::Put(reply) = outcome(&put.ack_of(relay.peers[1].0[0], &mut rig)) else { panic!() };
    assert_eq!(reply.receipt.durable, 6);
    assert!(!rig.counts.contains(&Count::RelayBypassed));
}

#[test]
fn silent_relay_is_bypassed_once_for_the_missing_replicas() {
    let mut rig = Rig::two_data_centres();
    let put = mint(&mut rig, Level::EachQuorum);
    put.ack_locally(&mut rig);
    put.ack_of(5, &mut rig);
    assert_eq!(brief(&rig.pass(ANSWER_US / 4 - 1)), []);
    let direct = rig.pass(1);
    assert_eq!(sorted(&direct), [(4, "store"), (6, "store")]);
    assert_eq!((brief(&rig.pass(ANSWER_US / 2)), &rig.counts[..]), (vec![], &[Count::RelayBypassed][..]));
    assert!(matches!(outcome(&rig.durable(&direct[0])), Outcome::Put(_)));
}

#[test]
fn refusing_or_dead_relay_is_bypassed_immediately() {
    let mut rig = Rig::two_data_centres();
    let put = mint(&mut rig, Level::Quorum);
    assert_eq!(sorted(&rig.refuse(put.relay().0, Refusal::NotSent)), DIRECT);

    let mut rig = Rig::two_data_centres();
    let dead = mint(&mut rig, Level::Quorum).relay().0.to.node.0[0];
    let survivors: Vec<_> = DIRECT.into_iter().filter(|(n, _)| *n != dead).collect();
    assert_eq!(sorted(&rig.peers(&[(dead, PeerState::Dead)])), survivors);
}

#[test]
fn asynchronous_relay_is_bypassed_when_local_replicas_fail() {
    let mut rig = Rig::two_data_centres();
    let put = mint(&mut rig, Level::Count(2));
    assert_eq!(brief(&rig.refuse(&put.local[0], Refusal::DiskFailed)), []);
    assert_eq!(sorted(&rig.refuse(&put.local[1], Refusal::DiskFailed)), DIRECT);
}

#[test]
fn level_without_a_spare_local_replica_awaits_the_relay() {
    let mut rig = Rig::two_data_centres();
    assert!(mint(&mut rig, Level::Count(3)).relay().1.origin.is_some());
    rig.peers(&[(3, PeerState::Suspect)]);
    assert!(mint(&mut rig, Level::Count(2)).relay().1.origin.is_some());
}

#[test]
fn retry_relays_a_large_state_again_only_if_it_is_awaited() {
    let large = String::leak("v".repeat(300_000));
    let cases = [
        (Level::LocalQuorum, false, &*large, true),
        (Level::LocalQuorum, true, large, false),
        (Level::LocalQuorum, true, "small", true),
        (Level::Quorum, true, large, true),
    ];
    for (level, retry, sibling, is_relayed) in cases {
        let mut rig = Rig::two_data_centres();
        let mint = rig.forwarded(PutRequest { level: Some(level), retry, ..put(1, "v") }).remove(0);
        let sent = rig.minted(&mint, &state(&[(1, "v"), (2, sibling)]));
        assert_eq!(brief(&sent).iter().any(|(_, kind)| *kind == "relay"), is_relayed, "{level} {retry}");
    }
}

/// A write that node 4 asks node 1 to relay, in an epoch and GC generation that node 1 does not know.
fn relayed(rig: &mut Rig, origin: Option<RelayOrigin>) -> (Envelope, Vec<Envelope>) {
    let put = mint(&mut Rig::two_data_centres(), Level::Quorum);
    let (envelope, relay) = put.relay();
    let place = KeyLocation { gc_generation: GcGeneration(8), ..relay.place };
    let body = Body::Relay(Box::new(Relay { place, peers: vec![node(2), node(3)], origin, ..relay.clone() }));
    let request = Envelope {
        from: coordinator_of(4),
        to: coordinator_of(1),
        ring_version: RingVersion(9),
        body,
        ..*envelope
    };
    let sent = rig.handle(Event::Message(request.clone()));
    for envelope in &sent {
        let forwarded = match &envelope.body {
            Body::Replicate(ReplicaRequest::StoreState { place, .. }) => *place,
            Body::Relay(relay) if relay.peers.is_empty() && relay.origin == origin => relay.place,
            other => panic!("{other:?}"),
        };
        assert_eq!((forwarded, envelope.ring_version), (place, RingVersion(9)));
    }
    assert_eq!(rig.machine.inflight(), 0);
    (request, sent)
}

#[test]
fn relay_directs_acknowledgements_to_the_origin() {
    let mut rig = Rig::two_data_centres();
    let op = OpId { generation: 4, seq: 0x700 };
    let (request, sent) = relayed(&mut rig, Some(RelayOrigin { node: node(4), op }));
    assert_eq!(brief(&sent), [(2, "relay"), (3, "relay"), (1, "store")]);
    assert_eq!((sent[2].from, sent[2].op), (request.from, op));
    assert_ne!(sent[0].op, op, "a peer's refusal must not reach an operation of the relay");
}

#[test]
fn asynchronous_relay_keeps_acknowledgements_in_its_data_centre() {
    let mut rig = Rig::two_data_centres();
    let (_, sent) = relayed(&mut rig, None);
    assert_eq!(sorted(&sent), [(1, "store"), (2, "store"), (3, "store")]);
    for store in &sent {
        assert_eq!((store.from, brief(&rig.durable(store))), (coordinator_of(1), vec![]));
    }
    assert_eq!(brief(&rig.refuse(&sent[0], Refusal::Busy)), []);
    assert_eq!(rig.counts, [Count::RelayRefused]);
}
