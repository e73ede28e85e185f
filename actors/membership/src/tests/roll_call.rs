//! The roll call before the conversion of a data directory.

use super::harness::{genesis, member};
use crate::RollCall;
use crate::slots::RingSlot;
use anser_proto::Version;

fn roll_call(members: usize, removed: bool) -> RollCall {
    let ring = RingSlot { removed, ..RingSlot::with_genesis(genesis(members).encode()) };
    RollCall::new(member(0).node, Some(&ring.encode()), None).unwrap()
}

#[test]
fn member_counts_only_while_it_is_connected() {
    let mut call = roll_call(3, false);
    call.on_connected(member(1).node);
    call.on_disconnected(member(1).node);
    call.on_connected(member(2).node);
    call.on_connected(member(7).node);
    assert_eq!(call.missing().len(), 1);
    call.on_connected(member(1).node);
    assert!(call.missing().is_empty());
}

#[test]
fn only_a_member_at_cluster_protocol_5_vouches_for_those_that_are_down() {
    let mut call = roll_call(3, false);
    call.on_report(member(1).node, Version::THREE);
    call.on_report(member(1).node, Version::FOUR);
    call.on_report(member(7).node, Version::SIX);
    assert_eq!(call.missing().len(), 2);
    call.on_report(member(1).node, Version::FIVE);
    assert!(call.missing().is_empty());
}

#[test]
fn node_without_other_members_waits_for_none_unless_its_slot_is_corrupt() {
    assert!(roll_call(1, false).missing().is_empty());
    assert!(roll_call(3, true).missing().is_empty());
    assert!(RollCall::new(member(0).node, None, None).unwrap().missing().is_empty());
    assert!(RollCall::new(member(0).node, Some(b"corrupt"), None).is_none());
}
