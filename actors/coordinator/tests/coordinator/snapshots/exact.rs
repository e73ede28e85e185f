//! Single-step tests of reading an exact point from the pins of a cut.
//!
//! I-310: an exact point omits a key only if it is unchanged on a majority of continuous pins.

use super::reading::{numbers, quorum, state_of};
use super::{BANK, INVALID, answer, ask, reply, rig_of};
use crate::rig::*;
use anser_model::{KeyState, PartitionId};
use anser_proto::feed::changes::{ChangeEntry, ChangeListing};
use anser_proto::queries::pin::PinReply;
use anser_proto::queries::range::Boundary;
use anser_proto::queries::scan::KeyFingerprint;
use anser_proto::queries::snapshot::{ExactSelection, ReadChanges, SnapshotReply, SnapshotRequest};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope};

fn changes() -> ReadChanges {
    ReadChanges {
        keyspace: name_of("strict"),
        keyspace_id: BANK,
        partition: PartitionId(5),
        keys: ExactSelection::Changed { checkpoints: Vec::new(), from: Boundary::default(), last: u32::MAX },
        quorum: quorum(&[1, 2, 3]),
    }
}

fn listing(keys: &[(&'static str, &KeyState)]) -> ChangeListing {
    let mut entries = Vec::new();
    for &(name, state) in keys {
        entries.push(ChangeEntry {
            fingerprint: KeyFingerprint { position: 1, hash: state.digest() },
            key: key(name),
            state: Some(state.encode()),
            is_changed: true,
        });
    }
    ChangeListing { entries, next: None, owner: 0, is_continuous: true }
}

fn respond(rig: &mut Rig, request: &Envelope, listing: ChangeListing) -> Vec<Envelope> {
    rig.answer(request, Body::Replicated(ReplicaReply::Changes(Box::new(listing))))
}

#[test]
fn an_exact_page_has_the_highest_proposals_as_far_as_all_answers_reach() {
    let mut rig = rig_of(record(4));
    let old = state_of(&[b"old"]);
    let new = state_of(&[b"old", b"new"]);
    let erased = KeyState::default();
    let lists = ask(&mut rig, SnapshotRequest::ReadChanges(changes()));
    assert_eq!(respond(&mut rig, &lists[0], listing(&[("a", &old), ("d", &old)])), []);
    let next = Some(Boundary::above(1, &key("c")));
    let lookups =
        respond(&mut rig, &lists[1], ChangeListing { next, ..listing(&[("b", &erased), ("c", &old)]) });
    let Body::Replicate(ReplicaRequest::LookUpChanges(lookup)) = &lookups[0].body else { panic!() };
    assert_eq!(lookup.keys, [key("a"), key("b"), key("c")]);

    assert_eq!(respond(&mut rig, &lists[2], listing(&[("a", &old)])), []);
    let sent = respond(&mut rig, &lookups[0], listing(&[("a", &old), ("b", &erased), ("c", &old)]));
    assert_eq!(sent, [], "a late listing is no lookup");
    let sent = respond(&mut rig, &lookups[1], listing(&[("a", &new), ("b", &erased)]));
    let SnapshotReply::Changes(page) = reply(&sent) else { panic!("{sent:?}") };
    let entries: Vec<_> = page.entries.iter().map(|it| it.pinned.content.decode().unwrap().entry).collect();
    assert_eq!(entries, [new.register().unwrap().entry().cloned(), None]);
    assert_eq!(page.next, Some(Boundary::above(1, &key("b"))));
}

#[test]
fn an_exact_page_needs_a_majority_of_continuous_pins() {
    let mut rig = rig_of(record(4));
    let lists = ask(&mut rig, SnapshotRequest::ReadChanges(changes()));
    assert_eq!(respond(&mut rig, &lists[0], listing(&[])), []);
    assert_eq!(respond(&mut rig, &lists[1], ChangeListing { is_continuous: false, ..listing(&[]) }), []);
    assert_eq!(reply(&answer(&mut rig, &lists[2], PinReply::Gone)), SnapshotReply::NotContinuous);

    let lists = ask(&mut rig, SnapshotRequest::ReadChanges(changes()));
    assert_eq!(answer(&mut rig, &lists[0], PinReply::Gone), []);
    assert_eq!(reply(&answer(&mut rig, &lists[1], PinReply::Gone)), SnapshotReply::Lost);
}

#[test]
fn an_exact_page_lists_the_old_replica_set_and_looks_up_in_both() {
    let mut rig = rig_of(record(4));
    let mut moving = changes();
    moving.quorum.sets.extend(quorum(&[1, 2, 4]).sets);
    let lists = ask(&mut rig, SnapshotRequest::ReadChanges(moving));
    assert_eq!(numbers(&lists), [1, 2, 3]);
    respond(&mut rig, &lists[0], listing(&[("a", &state_of(&[b"old"]))]));
    assert_eq!(numbers(&respond(&mut rig, &lists[2], listing(&[]))), [1, 2, 3, 4]);
}

#[test]
fn an_exact_page_is_refused_if_it_is_invalid() {
    let outside = ReadChanges { partition: PartitionId(16), ..changes() };
    let minority = ReadChanges { quorum: quorum(&[1]), ..changes() };
    for invalid in [outside, minority] {
        assert_eq!(outcome(&ask(&mut rig_of(record(4)), SnapshotRequest::ReadChanges(invalid))), INVALID);
    }
}
