//! A node's address changes, while it runs or together with its data directory.

use super::harness::{address, member, probe};
use super::single_node::{SingleNode, rumour, sent_gossip};
use anser_machine::{DiskRequest, Effect, Event, Fact, Feedback, SlotName};
use anser_proto::quorum::gossip::{Gossip, PeerState, Rumour};
use std::net::SocketAddr;

/// The address and incarnation that the node gossips about itself.
fn own_rumour(alone: &mut SingleNode) -> (SocketAddr, u64) {
    let effects = alone.receive(1, probe(Vec::new()));
    let answer = sent_gossip(&effects).into_iter().find_map(|(_, _, gossip)| match gossip {
        Gossip::ProbeAck { rumours, .. } => rumours.first().copied(),
        _ => None,
    });
    let rumour = answer.unwrap();
    assert_eq!(rumour.node, member(0).node);
    (rumour.address, rumour.incarnation)
}

#[test]
fn new_address_is_announced_with_a_new_incarnation() {
    let mut alone = SingleNode::active(3);
    assert_eq!(own_rumour(&mut alone), (address(0), 1));
    let moved = || Event::Fact(Fact::PeerSeen { node: member(0).node, address: address(9) });
    let effects = alone.event(moved());
    let saves = |effect: &Effect| {
        matches!(effect, Effect::Disk(DiskRequest::Save { slot: SlotName::Incarnation, .. }))
    };
    assert!(effects.iter().any(saves), "the incarnation is saved before it is announced");
    alone.own(Feedback::Saved { slot: SlotName::Incarnation });
    assert_eq!(own_rumour(&mut alone), (address(9), 2));
    assert!(alone.event(moved()).is_empty(), "the address is unchanged");
}

#[test]
fn rumour_with_the_current_incarnation_and_an_old_address_is_refuted() {
    let mut alone = SingleNode::active(3);
    let former = Rumour { address: address(9), ..rumour(0, 1, PeerState::Alive) };
    alone.receive(1, Gossip::PushPullReply { rumours: vec![former] });
    alone.own(Feedback::Saved { slot: SlotName::Incarnation });
    assert_eq!(own_rumour(&mut alone), (address(0), 2));
    alone.receive(1, Gossip::PushPullReply { rumours: vec![former] });
    alone.own(Feedback::Saved { slot: SlotName::Incarnation });
    assert_eq!(own_rumour(&mut alone), (address(0), 2), "the rumour is outdated now");
}
