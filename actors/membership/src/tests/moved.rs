//! A node whose address changes while it runs, or with its data folder.

use super::alone::{Alone, rumour, said};
use super::harness::{address, member, probe};
use anser_machine::{DiskRequest, Effect, Event, Fact, Feedback, SlotName};
use anser_proto::gossip::{Gossip, PeerState, Rumour};
use std::net::SocketAddr;

/// What the node says of itself when it is asked: its address and incarnation.
fn own_word(alone: &mut Alone) -> (SocketAddr, u64) {
    let effects = alone.hear(1, probe(Vec::new()));
    let answer = said(&effects).into_iter().find_map(|(_, _, gossip)| match gossip {
        Gossip::ProbeAck { rumours, .. } => rumours.first().copied(),
        _ => None,
    });
    let rumour = answer.unwrap();
    assert_eq!(rumour.node, member(0).node);
    (rumour.address, rumour.incarnation)
}

#[test]
fn others_are_told_the_new_address_with_a_new_incarnation() {
    let mut alone = Alone::speaking(3);
    assert_eq!(own_word(&mut alone), (address(0), 1));
    let moved = || Event::Fact(Fact::PeerSeen { node: member(0).node, address: address(9) });
    let effects = alone.event(moved());
    let saves = |effect: &Effect| {
        matches!(effect, Effect::Disk(DiskRequest::Save { slot: SlotName::Incarnation, .. }))
    };
    assert!(effects.iter().any(saves), "it is durable before it is said");
    alone.own(Feedback::Saved { slot: SlotName::Incarnation });
    assert_eq!(own_word(&mut alone), (address(9), 2));
    assert!(alone.event(moved()).is_empty(), "no news");
}

#[test]
fn with_an_empty_directory_the_incarnation_of_the_former_address_is_refuted() {
    let mut alone = Alone::speaking(3);
    let former = Rumour { address: address(9), ..rumour(0, 1, PeerState::Alive) };
    alone.hear(1, Gossip::PushPullReply { rumours: vec![former] });
    alone.own(Feedback::Saved { slot: SlotName::Incarnation });
    assert_eq!(own_word(&mut alone), (address(0), 2));
    alone.hear(1, Gossip::PushPullReply { rumours: vec![former] });
    alone.own(Feedback::Saved { slot: SlotName::Incarnation });
    assert_eq!(own_word(&mut alone), (address(0), 2), "nobody believes that one any more");
}
