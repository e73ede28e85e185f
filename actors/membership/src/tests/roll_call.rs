//! The roll call before the conversion of a data directory.

use super::harness::{genesis, member};
use crate::RollCall;
use crate::slots::RingSlot;
use anser_model::RingVersion;
use anser_proto::quorum::gossip::Gossip;
use anser_proto::{Body, Refusal, Version};

const NO_RECORD: RingVersion = RingVersion(0);
const SAVED: RingVersion = RingVersion(1);
const NEWER: RingVersion = RingVersion(2);

fn roll_call(members: usize, removed: bool) -> RollCall {
    let ring = RingSlot { removed, ..RingSlot::with_genesis(genesis(members).encode()) };
    RollCall::new(member(0).node, Some(&ring.encode()), None).unwrap()
}

fn report(cluster: Version) -> Body {
    Body::Gossip(Gossip::QueryClockReply { wall_ms: 5, cluster })
}

fn connect_and_report(call: &mut RollCall, peer: usize) {
    call.on_connected(member(peer).node);
    call.on_message(member(peer).node, SAVED, &report(Version::FIVE));
}

#[test]
fn member_counts_only_while_it_is_connected() {
    let mut call = roll_call(3, false);
    connect_and_report(&mut call, 1);
    call.on_disconnected(member(1).node);
    connect_and_report(&mut call, 2);
    connect_and_report(&mut call, 7);
    assert_eq!(call.missing().len(), 1);
    connect_and_report(&mut call, 1);
    assert!(call.missing().is_empty());
}

#[test]
fn member_counts_only_once_it_has_shown_no_newer_record() {
    let refusal = || Body::Refused(Refusal::NotServing);
    for (peer, ring_version, body, counts) in [
        ("has the same record", SAVED, report(Version::FIVE), true),
        ("may know further members", NEWER, report(Version::FIVE), false),
        ("has seen the further members", NEWER, report(Version::SIX), true),
        ("is empty", NO_RECORD, report(Version::ONE), true),
        ("waits with the same record", SAVED, refusal(), true),
        ("waits with a newer record", NEWER, refusal(), false),
        ("has not received the poll", NO_RECORD, refusal(), false),
        ("only polls", NO_RECORD, Body::Gossip(Gossip::QueryClock), false),
        ("has removed this node", NEWER, Body::Gossip(Gossip::Removed), true),
    ] {
        let mut call = roll_call(2, false);
        call.on_connected(member(1).node);
        call.on_message(member(1).node, ring_version, &body);
        assert_eq!(call.missing().is_empty(), counts, "the peer {peer}");
    }
}

#[test]
fn member_stops_counting_when_it_learns_a_newer_record() {
    let mut call = roll_call(3, false);
    connect_and_report(&mut call, 1);
    call.on_message(member(1).node, NEWER, &report(Version::FIVE));
    connect_and_report(&mut call, 2);
    assert_eq!(call.missing(), ["n1"]);
}

#[test]
fn removed_node_waits_for_the_peers_that_would_still_believe_it() {
    let removed = Body::Gossip(Gossip::Removed);
    let mut call = roll_call(3, false);
    connect_and_report(&mut call, 1);
    call.on_connected(member(2).node);
    call.on_message(member(2).node, NEWER, &removed);
    assert_eq!(call.missing(), ["n1"]);
    connect_and_report(&mut call, 1);
    assert_eq!(call.missing(), ["n1"]);
    call.on_message(member(1).node, NEWER, &removed);
    assert!(call.missing().is_empty());
}

#[test]
fn only_a_member_at_cluster_protocol_6_vouches_for_those_that_are_down() {
    let mut call = roll_call(3, false);
    call.on_message(member(1).node, SAVED, &report(Version::THREE));
    call.on_message(member(1).node, SAVED, &report(Version::FIVE));
    call.on_message(member(7).node, SAVED, &report(Version::SEVEN));
    assert_eq!(call.missing().len(), 2);
    call.on_message(member(1).node, SAVED, &report(Version::SIX));
    assert!(call.missing().is_empty());
}

#[test]
fn node_without_other_members_waits_for_none_unless_its_slot_is_corrupt() {
    assert!(roll_call(1, false).missing().is_empty());
    assert!(roll_call(3, true).missing().is_empty());
    assert!(RollCall::new(member(0).node, None, None).unwrap().missing().is_empty());
    assert!(RollCall::new(member(0).node, Some(b"corrupt"), None).is_none());
}
