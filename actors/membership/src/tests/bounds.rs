//! No input from peers makes state or messages grow without bound.

use super::harness::{Cluster, address, gossip_event, member, probe};
use super::single_node::{SingleNode, rumour, sent_gossip};
use crate::slots::RingSlot;
use crate::swim::inspect::{PROBES_MAX, RUMOURS_PER_PUSH_PULL_MAX, UNLISTED_PEERS_MAX};
use anser_machine::Effect;
use anser_model::{NodeId, RingVersion};
use anser_proto::frame::{self, DATAGRAM_BYTES_MAX, LANE_FRAME_BYTES_MAX};
use anser_proto::quorum::gossip::{Gossip, PeerState, RUMOURS_PER_DATAGRAM_MAX, Rumour};
use anser_proto::{OpId, Tick, TrafficClass};
use bytes::BytesMut;
use std::net::SocketAddr;

/// A rumour with the largest possible encoding.
fn large(n: u32) -> Rumour {
    let mut node = [0xff; 16];
    node[..4].copy_from_slice(&n.to_be_bytes());
    let address = SocketAddr::from(([0xffff; 8], 0xffff));
    Rumour { node: NodeId(node), address, incarnation: u64::MAX / 2, state: PeerState::Suspect }
}

fn assert_fits(effects: &[Effect]) {
    for effect in effects {
        let Effect::Send(envelope) = effect else { continue };
        let mut frame = BytesMut::new();
        frame::encode(envelope, Tick(0), &mut frame).unwrap();
        let limit = match envelope.body.class() {
            TrafficClass::Datagram => DATAGRAM_BYTES_MAX,
            TrafficClass::Control | TrafficClass::Data | TrafficClass::Backlog => LANE_FRAME_BYTES_MAX,
        };
        assert!(frame.len() <= limit, "{} bytes of {}", frame.len(), envelope.body.name());
    }
}

#[test]
fn rumour_flood_does_not_overflow_the_peer_table() {
    let mut alone = SingleNode::active(0);
    for i in 0..200 {
        let rumours: Vec<_> = (i * 100..i * 100 + 800).map(large).collect();
        let effects = alone.receive(1, Gossip::PushPull { rumours });
        assert!(effects.len() <= 10, "{} effects of one message", effects.len());
        assert_fits(&effects);
        assert_fits(&alone.run_ms(20));
    }
    assert_eq!(alone.machine.swim().peers().len(), UNLISTED_PEERS_MAX);
    assert!(alone.receive(2, probe(vec![])).is_empty(), "the peer table is full");
    let effects = alone.run_ms(5000);
    assert_fits(&effects);
    let fullest = sent_gossip(&effects).into_iter().filter_map(|(_, _, gossip)| match gossip {
        Gossip::Probe { rumours, .. } => Some(rumours.len()),
        _ => None,
    });
    assert_eq!(fullest.max(), Some(RUMOURS_PER_DATAGRAM_MAX));
}

#[test]
fn rumours_about_non_members_or_with_invalid_fields_are_ignored() {
    let mut alone = SingleNode::active(3);
    let nowhere = Rumour { address: SocketAddr::from(([0; 4], 80)), ..rumour(2, 9, PeerState::Alive) };
    let no_port = Rumour { address: SocketAddr::from(([127, 0, 0, 1], 0)), ..nowhere };
    let beyond = Rumour { incarnation: u64::MAX, ..rumour(2, 1, PeerState::Dead) };
    let of_me = Rumour { incarnation: u64::MAX, ..rumour(0, 1, PeerState::Dead) };
    let rumours = vec![large(1), nowhere, no_port, beyond, of_me, rumour(7, 3, PeerState::Alive)];
    let effects = alone.receive(1, probe(rumours));
    assert_eq!(effects.len(), 1, "only the acknowledgement");
    assert!(alone.receive(7, probe(vec![])).is_empty());
}

#[test]
fn relayed_probes_are_limited() {
    let mut alone = SingleNode::active(3);
    let target = member(2).node;
    let passed_on = |alone: &mut SingleNode| {
        let relays =
            (0..10 * PROBES_MAX).map(|_| alone.receive(1, Gossip::IndirectProbe { target, rumours: vec![] }));
        relays.map(|effects| sent_gossip(&effects).len()).sum::<usize>()
    };
    assert!(passed_on(&mut alone) <= PROBES_MAX);
    alone.run_ms(1000);
    assert!(passed_on(&mut alone) > 0, "expired probes free their slots");
}

#[test]
fn push_pull_in_a_large_cluster_fits_a_lane_frame() {
    let mut alone = SingleNode::fresh();
    let ring = RingSlot::with_genesis(super::harness::genesis(700).encode()).encode();
    let peers: Vec<_> = (1..700).map(|n| (member(n).node, large(0).address)).collect();
    alone.load(Some(ring), &peers);
    let effects = alone.receive_at(1, RingVersion(1), Gossip::PushPull { rumours: vec![] });
    assert_fits(&effects);
    let Gossip::PushPullReply { rumours } = &sent_gossip(&effects)[0].2 else { panic!("no reply") };
    assert_eq!(rumours.len(), RUMOURS_PER_PUSH_PULL_MAX);
}

#[test]
fn false_death_rumours_kill_no_responsive_node() {
    let mut cluster = Cluster::initialized(5, 11);
    let liar = cluster.ids[4];
    for round in 0..200 {
        let to = cluster.ids[round % 4];
        let victims = cluster.ids[..4].iter().enumerate().filter(|(_, id)| **id != to);
        let lie = |(n, id): (usize, &NodeId)| Rumour {
            node: *id,
            address: address(n),
            incarnation: cluster.hosts[&to].peers[id].incarnation,
            state: PeerState::Dead,
        };
        let rumours = victims.map(lie).collect();
        cluster.step(to, Some(gossip_event(liar, to, OpId::default(), probe(rumours))));
        cluster.run_ms(100);
    }
    assert_eq!(cluster.transitions_to(PeerState::Dead, 0), 0);
}
