//! The exact effects of single events.

use super::harness::{
    WALL_MS, ack, address, addresses_slot, config, genesis, genesis_of, gossip_event, member, membership,
    probe, session,
};
use super::single_node::{SingleNode, rumour, sent_gossip};
use crate::Membership;
use crate::consensus::inspect::{RecordVerdict, check_record};
use anser_machine::{DiskRequest, Effect, Event, Fact, Feedback, Machine, SlotName};
use anser_model::ring::{NodeName, Record};
use anser_model::{ClusterId, DirectoryId, Hlc, Member, NodeId, RingVersion};
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::client::{ClientReply, ClientRequest, Failure, Outcome};
use anser_proto::quorum::gossip::{DirectoryCheck, DirectoryMark, Gossip, PeerState, RememberedMark};
use anser_proto::{Body, Envelope, OpId, Refusal, Tick};
use bytes::Bytes;

pub(super) fn replies(effects: &[Effect]) -> Vec<Body> {
    let reply = |effect: &Effect| match effect {
        Effect::Send(envelope) if envelope.to == session(member(0).node) => {
            assert_eq!((envelope.op, envelope.deadline), (OpId { generation: 5, seq: 78 }, Tick(9)));
            Some(envelope.body.clone())
        }
        _ => None,
    };
    effects.iter().filter_map(reply).collect()
}

fn saves(effects: &[Effect]) -> Vec<(SlotName, Bytes)> {
    let save = |effect: &Effect| match effect {
        Effect::Disk(DiskRequest::Save { slot, bytes }) => Some((*slot, bytes.clone())),
        _ => None,
    };
    effects.iter().filter_map(save).collect()
}

fn states(effects: &[Effect]) -> Option<Vec<PeerState>> {
    let peers = |effect: &Effect| match effect {
        Effect::Publish(Fact::PeersChanged(peers)) => Some(peers.clone()),
        _ => None,
    };
    effects.iter().filter_map(peers).next_back().map(|peers| peers.values().map(|peer| peer.state).collect())
}

fn adopted(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Publish(Fact::RingAdopted(_))))
}

const INCARNATION: Feedback = Feedback::Saved { slot: SlotName::Incarnation };
pub(super) const RING: Feedback = Feedback::Saved { slot: SlotName::Ring };
pub(super) const PEERS: Feedback = Feedback::Saved { slot: SlotName::Peers };

#[test]
fn startup_loads_the_slots_and_is_silent_until_the_incarnation_is_durable() {
    let mut alone = SingleNode { machine: Membership::new(config(0, 1)), now_ms: 1000 };
    assert_eq!(alone.timeout().len(), 3);
    assert!(alone.timeout().is_empty(), "once");
    assert_eq!(alone.machine.next_timeout(), None);
    assert!(alone.own(Feedback::Loaded { slot: SlotName::Ring, bytes: None }).is_empty());
    let bytes = Some(crate::slots::encode(&41u64));
    assert!(alone.own(Feedback::Loaded { slot: SlotName::Incarnation, bytes }).is_empty());
    let effects = alone.own(Feedback::Loaded { slot: SlotName::Peers, bytes: None });
    assert_eq!(saves(&effects), [(SlotName::Incarnation, crate::slots::encode(&42u64))]);
    assert!(alone.receive(1, probe(vec![])).is_empty());
    alone.own(INCARNATION);
    let effects = alone.receive(1, probe(vec![]));
    let mark = DirectoryMark { directory: member(0).folder, records: 0, trust: DirectoryCheck::Unconfirmed };
    let rumours = vec![rumour(0, 42, PeerState::Alive)];
    let ack = Gossip::ProbeAck { rumours, mark, remembered: RememberedMark::Nothing };
    assert_eq!(sent_gossip(&effects), [(member(1).node, OpId { generation: 5, seq: 77 }, ack)]);
}

#[test]
fn refutation_is_saved_first_and_then_sent_to_the_accuser() {
    let mut alone = SingleNode::active(3);
    let suspicion = rumour(0, 1, PeerState::Suspect);
    let effects = alone.receive(2, probe(vec![suspicion]));
    assert_eq!(saves(&effects), [(SlotName::Incarnation, crate::slots::encode(&2u64))]);
    let own = |gossip: &Gossip| match gossip {
        Gossip::Probe { rumours, .. } | Gossip::ProbeAck { rumours, .. } | Gossip::PushPull { rumours } => {
            rumours[0]
        }
        other => panic!("{other:?}"),
    };
    assert!(sent_gossip(&effects).iter().all(|(_, _, gossip)| own(gossip) == rumour(0, 1, PeerState::Alive)));
    let effects = alone.own(INCARNATION);
    let (to, _, gossip) = &sent_gossip(&effects)[0];
    assert_eq!((*to, own(gossip)), (member(2).node, rumour(0, 2, PeerState::Alive)));
}

#[test]
fn suspect_is_notified_by_a_node_that_receives_the_rumour() {
    let mut alone = SingleNode::active(3);
    let suspicion = rumour(2, 1, PeerState::Suspect);
    let effects = alone.receive(1, probe(vec![suspicion]));
    let notified = |(to, _, gossip): &(NodeId, OpId, Gossip)| match gossip {
        Gossip::Probe { rumours, .. } => *to == suspicion.node && rumours.contains(&suspicion),
        _ => false,
    };
    assert_eq!(sent_gossip(&effects).iter().filter(|sent| notified(sent)).count(), 1, "{effects:?}");
}

#[test]
fn new_addresses_are_saved_in_one_delayed_write() {
    let mut alone = SingleNode::active(0);
    let hello = |n| probe(vec![rumour(n, 1, PeerState::Alive)]);
    let mut effects = alone.receive(1, hello(1));
    effects.extend(alone.receive(2, hello(2)));
    effects.extend(alone.run_ms(999));
    assert_eq!(saves(&effects), []);
    let both = [1, 2].map(|n| (member(n).node, address(n)));
    assert_eq!(saves(&alone.run_ms(1)), [(SlotName::Peers, addresses_slot(&both))]);
    assert_eq!(saves(&alone.run_ms(10_000)), [], "nothing new");
    alone.own(Feedback::DiskFailed);
    alone.receive(3, hello(3));
    assert_eq!(saves(&alone.run_ms(10_000)), [], "no writes after a disk failure");
}

#[test]
fn silent_peer_is_probed_indirectly_then_suspected_then_declared_dead() {
    let mut alone = SingleNode::active(3);
    alone.run_ms(1);
    // Node 2 answers every probe. Node 1 answers none.
    let mut asked_for = Vec::new();
    let mut notified = 0;
    let mut history = Vec::new();
    let mut probed = Vec::new();
    for _ in 0..4000 {
        for effect in alone.run_ms(1) {
            history.extend(states(std::slice::from_ref(&effect)));
            for (to, op, gossip) in sent_gossip(std::slice::from_ref(&effect)) {
                let silent = to == member(1).node;
                match gossip {
                    Gossip::Probe { .. } if !silent => {
                        alone.event(gossip_event(to, member(0).node, op, ack(vec![])));
                    }
                    Gossip::IndirectProbe { target, .. } => {
                        assert_eq!((to, target), (member(2).node, member(1).node));
                        asked_for.push(op);
                    }
                    Gossip::PushPull { rumours } if silent => {
                        assert!(rumours.contains(&rumour(1, 1, PeerState::Suspect)));
                        notified += 1;
                    }
                    Gossip::Probe { .. } => probed.push(op),
                    Gossip::PushPull { .. } => {}
                    other => panic!("{other:?}"),
                }
            }
        }
    }
    assert!(!asked_for.is_empty() && notified == 1);
    for op in asked_for {
        assert_eq!(
            probed.iter().filter(|probe| **probe == op).count(),
            4,
            "the direct probe is repeated in each round"
        );
    }
    history.iter_mut().for_each(|states| states.sort());
    let history: Vec<_> = history.iter().map(|states| states[1]).collect();
    assert_eq!(history, [PeerState::Suspect, PeerState::Dead]);
}

#[test]
fn relay_forwards_a_probe_and_its_acknowledgement() {
    let mut alone = SingleNode::active(3);
    let target = member(2).node;
    let effects = alone.receive(1, Gossip::IndirectProbe { target, rumours: vec![] });
    let (to, op, probe) = sent_gossip(&effects).remove(0);
    assert!(to == target && matches!(probe, Gossip::Probe { .. }));
    let from = membership(target);
    let body = Body::Gossip(ack(vec![]));
    let envelope = Envelope {
        from,
        to: membership(member(0).node),
        op,
        ring_version: RingVersion(1),
        deadline: Tick(0),
        body,
    };
    let effects = alone.event(Event::Message(envelope.clone()));
    let (to, op, ack) = sent_gossip(&effects).remove(0);
    assert_eq!((to, op), (member(1).node, OpId { generation: 5, seq: 77 }));
    assert!(matches!(ack, Gossip::IndirectProbeAck { target: t, .. } if t == target));
    assert!(sent_gossip(&alone.event(Event::Message(envelope))).is_empty(), "once");
}

#[test]
fn early_and_repeated_timeouts_do_nothing() {
    let mut alone = SingleNode::active(5);
    for _ in 0..2000 {
        let (at, _) = alone.machine.next_timeout().unwrap();
        if at.0 > alone.now_ms * 1000 {
            assert!(alone.timeout().is_empty(), "early");
        }
        alone.now_ms = alone.now_ms.max(at.0.div_ceil(1000));
        alone.timeout();
        assert!(alone.timeout().is_empty(), "twice");
    }
}

#[test]
fn paused_node_grants_its_peers_a_grace_period() {
    let mut alone = SingleNode::active(3);
    alone.run_ms(5000);
    alone.receive(1, probe(vec![rumour(1, 9, PeerState::Alive)]));
    let suspicion = rumour(2, 9, PeerState::Suspect);
    alone.receive(1, probe(vec![suspicion]));
    alone.now_ms += 60_000;
    let effects = alone.timeout();
    assert_eq!(states(&effects), None, "no peer changes state");
    let pinged = sent_gossip(&effects);
    for n in 1..3 {
        assert!(
            pinged.iter().any(|(to, ..)| *to == member(n).node),
            "the node announces itself to every peer"
        );
    }
    assert_eq!(states(&alone.run_ms(200)), None, "suspects have time to refute");
    assert!(states(&alone.run_ms(400)).unwrap().contains(&PeerState::Dead), "the grace period ends");
}

#[test]
fn isolated_node_lengthens_its_timeouts() {
    let mut alone = SingleNode::active(30);
    let mut timeouts = Vec::new();
    for _ in 0..60 {
        timeouts.push(alone.machine.swim().scaled_ms(100));
        alone.run_ms(100);
    }
    timeouts.dedup();
    assert_eq!(timeouts, [100, 150, 200, 250, 300], "timeouts grow up to a limit");
}

#[test]
fn push_pull_runs_on_first_contact_and_after_a_peer_was_dead() {
    let mut alone = SingleNode::active(0);
    let exchanges = |effects: &[Effect]| {
        sent_gossip(effects).iter().filter(|(_, _, gossip)| matches!(gossip, Gossip::PushPull { .. })).count()
    };
    let hello = |incarnation| probe(vec![rumour(1, incarnation, PeerState::Alive)]);
    assert_eq!(exchanges(&alone.receive(1, hello(1))), 1);
    alone.now_ms += 200;
    assert_eq!(exchanges(&alone.receive(1, hello(1))), 0);
    alone.run_ms(4000);
    let peer = alone.machine.swim().peers().get(&member(1).node).unwrap();
    assert_eq!(peer.state, PeerState::Dead);
    assert_eq!(exchanges(&alone.receive(1, hello(2))), 1);
    for n in 2..10 {
        let many = exchanges(&alone.receive(n, probe(vec![rumour(n, 1, PeerState::Alive)])));
        assert_eq!(many, 0, "exchanges are rate-limited");
    }
}

#[test]
fn only_newer_records_of_the_own_cluster_are_adopted() {
    let me = member(0);
    let own = genesis(3);
    let next = Record { ring_version: RingVersion(2), prev: own.hash(), ..own.clone() };
    let leap = Record { ring_version: RingVersion(3), ..next.clone() };
    let fork = Record { prev: [9; 32], ..next.clone() };
    let other = genesis_of(ClusterId([2; 16]), "tests", 3);
    let named_otherwise = genesis_of(own.cluster, "others", 3);
    let other_directory = Member { folder: DirectoryId([8; 16]), ..me };
    let table = [
        (None, &own, me, RecordVerdict::Adopt),
        (None, &named_otherwise, me, RecordVerdict::Refuse),
        (None, &own, other_directory, RecordVerdict::Adopt),
        (None, &own, member(3), RecordVerdict::Refuse),
        (Some(&own), &own, me, RecordVerdict::Nothing),
        (Some(&own), &other, me, RecordVerdict::Refuse),
        (Some(&own), &named_otherwise, me, RecordVerdict::Refuse),
        (Some(&own), &next, me, RecordVerdict::Adopt),
        (Some(&own), &leap, me, RecordVerdict::Adopt),
        (Some(&own), &fork, me, RecordVerdict::Refuse),
        (Some(&next), &own, me, RecordVerdict::Nothing),
    ];
    for (i, (own, record, me, verdict)) in table.into_iter().enumerate() {
        assert_eq!(check_record(own, record, &me.node, "tests"), verdict, "line {i}");
    }
}

pub(super) fn init_request(record: &Record) -> Body {
    let addresses = (0..3).map(|n| (member(n).node, address(n))).collect();
    Body::Admin(AdminRequest::InitCluster { record: record.encode(), addresses })
}

#[test]
fn initialization_is_confirmed_once_durable_and_is_idempotent() {
    let mut alone = SingleNode::active(0);
    let effects = alone.ask(init_request(&genesis(3)));
    let slots: Vec<_> = saves(&effects).into_iter().map(|(slot, _)| slot).collect();
    assert_eq!(slots, [SlotName::Peers, SlotName::Ring]);
    assert!(replies(&effects).is_empty() && !adopted(&effects));
    let effects = alone.own(RING);
    assert!(adopted(&effects) && replies(&effects).is_empty(), "the addresses are not durable yet");
    assert_eq!(states(&effects), Some(vec![PeerState::Suspect; 2]), "only the addresses are known");
    assert_eq!(replies(&alone.own(PEERS)), [Body::AdminReply(AdminReply::Initialized)]);

    alone.ask(init_request(&genesis(3)));
    assert_eq!(replies(&alone.own(PEERS)), [Body::AdminReply(AdminReply::Initialized)]);
    let other = genesis_of(ClusterId([2; 16]), "tests", 3);
    assert_eq!(replies(&alone.ask(init_request(&other))), [Body::AdminReply(AdminReply::AlreadyInitialized)]);
    let Body::AdminReply(AdminReply::Node(node)) =
        replies(&alone.ask(Body::Admin(AdminRequest::DescribeNode))).remove(0)
    else {
        panic!("no description")
    };
    assert_eq!((node.member, node.genesis), (member(0), Some(genesis(3).encode())));
}

#[test]
fn invalid_genesis_changes_nothing() {
    let mut alone = SingleNode::active(0);
    let mut without_me = genesis(3);
    without_me.roster.retain(|entry| entry.member != member(0));
    let bad = [
        init_request(&genesis_of(ClusterId([1; 16]), "others", 3)),
        init_request(&without_me),
        Body::Admin(AdminRequest::InitCluster { record: Bytes::from_static(b"?"), addresses: vec![] }),
    ];
    for body in bad {
        let effects = alone.ask(body);
        assert_eq!(replies(&effects), [Body::AdminReply(AdminReply::BadGenesis)]);
        assert_eq!(effects.len(), 1);
    }
    alone.ask(init_request(&genesis(3)));
    assert_eq!(replies(&alone.own(Feedback::DiskFailed)), [Body::Refused(Refusal::DiskFailed)]);
    assert_eq!(replies(&alone.ask(init_request(&genesis(3)))), [Body::Refused(Refusal::DiskFailed)]);
    let early = SingleNode::fresh().ask(Body::Admin(AdminRequest::DescribeNode));
    assert_eq!(replies(&early), [Body::Refused(Refusal::NotServing)]);
}

#[test]
fn pulls_are_rate_limited_and_only_valid_records_are_adopted() {
    let mut alone = SingleNode::active(0);
    let pulls = |effects: &[Effect]| {
        sent_gossip(effects)
            .iter()
            .filter(|(_, _, gossip)| *gossip == Gossip::PullRing { have: RingVersion(0) })
            .count()
    };
    assert_eq!(pulls(&alone.receive_at(1, RingVersion(1), probe(vec![]))), 1);
    assert_eq!(pulls(&alone.receive_at(1, RingVersion(1), probe(vec![]))), 0);
    alone.run_ms(600);
    assert_eq!(pulls(&alone.receive_at(1, RingVersion(1), probe(vec![]))), 1);
    let push = |record: &Record| Gossip::PushRing { records: vec![record.encode()] };
    let wrong = genesis_of(ClusterId([1; 16]), "others", 3);
    assert!(saves(&alone.receive(1, push(&wrong))).is_empty());
    let effects = alone.receive(1, push(&genesis(3)));
    assert_eq!((saves(&effects).len(), pulls(&effects)), (0, 1), "another voter may know a newer one");
    let effects = alone.receive(2, push(&genesis(3)));
    assert!(saves(&effects).len() == 1 && !adopted(&effects), "durable before it is used");
    assert!(adopted(&alone.own(RING)));
    let other = genesis_of(ClusterId([2; 16]), "tests", 3);
    assert!(saves(&alone.receive(1, push(&other))).is_empty(), "a record of another cluster");
    assert!(saves(&alone.receive(1, push(&genesis(3)))).is_empty(), "a known record");

    let pushed =
        |effects: &[Effect]| sent_gossip(effects).iter().any(|(_, _, gossip)| *gossip == push(&genesis(3)));
    assert!(pushed(&alone.receive(1, Gossip::PullRing { have: RingVersion(0) })));
    assert!(!pushed(&alone.receive(1, Gossip::PullRing { have: RingVersion(1) })));
    assert!(
        alone.receive(7, Gossip::PullRing { have: RingVersion(0) }).is_empty(),
        "a non-member receives no keys"
    );
}

#[test]
fn connected_seed_is_pinged() {
    let mut alone = SingleNode::active(0);
    let seen = Fact::PeerSeen { node: member(4).node, address: address(4) };
    let effects = alone.event(Event::Fact(seen.clone()));
    assert_eq!(states(&effects), Some(vec![PeerState::Suspect]));
    assert_eq!(sent_gossip(&effects).len(), 1);
    assert!(alone.event(Event::Fact(seen)).is_empty(), "known already");
    let mut member_of_three = SingleNode::active(3);
    let non_member = Fact::PeerSeen { node: member(4).node, address: address(4) };
    assert!(member_of_three.event(Event::Fact(non_member)).is_empty());
}

#[test]
fn clients_receive_the_redacted_ring_and_the_cluster_status() {
    let mut alone = SingleNode::active(3);
    let wall_ms = WALL_MS + alone.now_ms;
    let answer = |effects: Vec<Effect>| match replies(&effects).remove(0) {
        Body::ClientReply(ClientReply { clock, outcome }) => {
            assert_eq!(clock, Hlc::from_ms(wall_ms));
            outcome
        }
        other => panic!("{other:?}"),
    };
    let Outcome::Ring(ring) = answer(alone.ask(Body::Client(ClientRequest::DescribeRing))) else { panic!() };
    let record = Record::decode(&ring.record).unwrap();
    assert_eq!(record, Record { mac_keys: vec![[0; 32]], ..genesis(3) });
    assert_eq!(ring.addresses.len(), 3);

    alone.receive(1, probe(vec![rumour(2, 4, PeerState::Suspect)]));
    let Outcome::Cluster(cluster) = answer(alone.ask(Body::Client(ClientRequest::DescribeCluster))) else {
        panic!()
    };
    let members: Vec<_> = cluster.members.iter().map(|m| (m.name.clone(), m.state, m.incarnation)).collect();
    let name = |n: &str| NodeName::new(n).unwrap();
    assert_eq!(
        members,
        [
            (name("n0"), PeerState::Alive, 1),
            (name("n1"), PeerState::Alive, 1),
            (name("n2"), PeerState::Suspect, 4)
        ]
    );
    assert_eq!(cluster.members.iter().map(|member| member.replicas).sum::<u32>(), 16 * 3);

    let mut uninitialized = SingleNode::active(0);
    let outcome = answer(uninitialized.ask(Body::Client(ClientRequest::DescribeRing)));
    assert_eq!(outcome, Outcome::Failed(Failure::NotReady));
}
