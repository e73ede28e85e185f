//! Single-step tests of reading keys and pages from the pins of a cut.

use super::{BANK, INVALID, action, answer, ask, number, pin, reply, rig_of, token};
use crate::rig::*;
use anser_model::state::register::{ProposingReplica, Register, Request, Room};
use anser_model::types::operation::{Command, Condition, Expiry, Value};
use anser_model::types::pages::{FlushId, Page};
use anser_model::{Hlc, KeyState, PartitionId, RequestId};
use anser_proto::client::{Failure, Outcome};
use anser_proto::objection::Objection;
use anser_proto::queries::pin::{PinAction, PinReply};
use anser_proto::queries::range::{RangeEntry, RangeListing};
use anser_proto::queries::scan::{KeyFingerprint, KeySelection, WantedStates};
use anser_proto::queries::snapshot::{
    PinQuorum, PinnedSet, ReadKeys, ReadPages, SnapshotReply, SnapshotRequest,
};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Envelope};
use bytes::Bytes;

pub(super) fn quorum(nodes: &[u8]) -> PinQuorum {
    PinQuorum { sets: vec![PinnedSet { replicas: 3, pins: nodes.iter().copied().map(pin).collect() }] }
}

fn keys_request(nodes: &[u8]) -> ReadKeys {
    let keys = KeySelection {
        keyspace: BANK,
        partition: PartitionId(5),
        first: 0,
        last: u32::MAX,
        prefix: Bytes::new(),
        has_values: true,
        defers_large: false,
    };
    ReadKeys { keyspace: name_of("strict"), keys, from: Bytes::new(), quorum: quorum(nodes) }
}

fn read_keys(rig: &mut Rig, nodes: &[u8]) -> Vec<Envelope> {
    ask(rig, SnapshotRequest::ReadKeys(keys_request(nodes)))
}

/// A register after one proposal for each value.
pub(super) fn state_of(values: &[&[u8]]) -> KeyState {
    let clock = Hlc::from_ms(WALL_MS);
    let proposer = ProposingReplica {
        owner: 7,
        clock,
        floor: Hlc(0),
        gc_generation: anser_model::GcGeneration(0),
        issued_max: clock,
        default_ttl_ms: None,
        value_bytes_max: 1 << 20,
        tick_ms: 0,
        confirmed_ms: None,
        reply_silence_ms: 300_000,
        room: Room::Enough,
    };
    let mut register = Register::default();
    register.propose(&proposer, None, &[]);
    for (value, seq) in values.iter().zip(1..) {
        let value = Value::Bytes(Bytes::copy_from_slice(value));
        let commands = vec![Command::Put { value, expiry: Expiry::Never, condition: Condition::None }];
        let request = Request {
            rid: RequestId { writer: 1, seq },
            issued: clock,
            retry: false,
            commands,
            extension: None,
        };
        register.propose(&proposer, Some(register.promised()), &[request]);
    }
    register.into()
}

/// Answers a request for a listing as a pin whose only key has this state.
fn list(rig: &mut Rig, request: &Envelope, state: &KeyState) -> Vec<Envelope> {
    let Some(PinAction::List(asked, range)) = action(request) else { panic!("{request:?}") };
    assert_eq!(*asked, token(number(request)));
    let fingerprint = KeyFingerprint { position: 1, hash: state.digest() };
    let is_wanted =
        matches!(&range.list.states, WantedStates::Except(known) if !known.contains(&fingerprint));
    let entries = vec![RangeEntry { fingerprint, key: key("k"), state: is_wanted.then(|| state.encode()) }];
    let listing = RangeListing { entries, next: None, owner: 0 };
    rig.answer(request, Body::Replicated(ReplicaReply::Listed(Box::new(listing))))
}

fn value_in(sent: &[Envelope]) -> Bytes {
    let SnapshotReply::Keys(page) = reply(sent) else { panic!("{sent:?}") };
    page.entries[0].content.decode().unwrap().entry.unwrap().value.render()
}

pub(super) fn numbers(sent: &[Envelope]) -> Vec<u8> {
    sent.iter().map(number).collect()
}

#[test]
fn a_page_has_the_highest_proposal_of_a_quorum_and_writes_nothing() {
    let mut rig = rig_of(record(3));
    let asked = read_keys(&mut rig, &[1, 2, 3]);
    assert_eq!(numbers(&asked), [1, 2], "both at once");
    let newer = state_of(&[b"old", b"new"]);
    assert_eq!(list(&mut rig, &asked[0], &state_of(&[b"old"])), []);
    let again = list(&mut rig, &asked[1], &newer);
    let sent = list(&mut rig, &again[0], &newer);
    assert_eq!((sent.len(), value_in(&sent)), (1, "new".into()));
}

#[test]
fn a_page_follows_the_ring_at_the_cut() {
    let mut rig = rig_of(record(9));
    let profile = &rig.record.keyspaces[1].replicas;
    let current: Vec<u8> =
        rig.record.placement.replicas(profile, PartitionId(5)).map(|it| it.node.0[0]).collect();
    let former: Vec<u8> = (1..=9).filter(|n| !current.contains(n)).take(2).collect();
    let asked = read_keys(&mut rig, &former);
    assert_eq!(numbers(&asked), former);
    let state = state_of(&[b"pinned"]);
    list(&mut rig, &asked[0], &state);
    assert_eq!(value_in(&list(&mut rig, &asked[1], &state)), "pinned");
}

#[test]
fn a_snapshot_is_lost_only_once_its_pins_cannot_return() {
    let mut rig = rig_of(record(3));
    let asked = read_keys(&mut rig, &[1, 2, 3]);
    let replacement = answer(&mut rig, &asked[0], PinReply::Gone);
    assert_eq!(numbers(&replacement), [3]);
    assert_eq!(reply(&answer(&mut rig, &replacement[0], PinReply::Gone)), SnapshotReply::Lost);

    rig.peers(&[(2, PeerState::Dead)]);
    let sent = read_keys(&mut rig, &[1, 2]);
    assert!(matches!(outcome(&sent), Outcome::Failed(Failure::Unavailable { .. })));
    rig.change_ring(|record| record.removed.push(node(2)));
    assert_eq!(reply(&read_keys(&mut rig, &[1, 2])), SnapshotReply::Lost);
}

#[test]
fn reads_that_no_backup_sends_reach_no_pin() {
    let mut rig = rig_of(record(3));
    let mut with_prefix = keys_request(&[1, 2]);
    with_prefix.keys.prefix = "k".into();
    let valid = pages_request(&rig, &[page(1)]);
    let other_partition = PartitionId((valid.partition.0 + 1) % 16);
    let requests = [
        SnapshotRequest::ReadKeys(keys_request(&[1])),
        SnapshotRequest::ReadKeys(keys_request(&[1, 1])),
        SnapshotRequest::ReadKeys(with_prefix),
        SnapshotRequest::ReadPages(ReadPages { quorum: quorum(&[1]), ..valid.clone() }),
        SnapshotRequest::ReadPages(ReadPages { partition: other_partition, ..valid.clone() }),
        SnapshotRequest::ReadPages(ReadPages { pages: vec![page(1).reference(); 101], ..valid }),
    ];
    for request in requests {
        let sent = ask(&mut rig, request);
        assert_eq!((sent.len(), outcome(&sent)), (1, INVALID));
    }
}

/// A leaf with one tuple.
fn page(tuple: u8) -> Page {
    let encoded = [&b"\x01\0\x01\0\0\0\x02\0\0\0\x01"[..], &[tuple]].concat();
    Page::decode(FlushId([1; 3]), encoded.into()).unwrap()
}

fn pages_request(rig: &Rig, pages: &[Page]) -> ReadPages {
    ReadPages {
        keyspace: name_of("strict"),
        keyspace_id: BANK,
        partition: rig.record.partition_of(BANK, &key("queue")),
        key: key("queue"),
        pages: pages.iter().map(Page::reference).collect(),
        quorum: quorum(&[1, 2, 3]),
    }
}

fn read_pages(rig: &mut Rig, pages: &[Page]) -> Vec<Envelope> {
    let request = pages_request(rig, pages);
    ask(rig, SnapshotRequest::ReadPages(request))
}

/// Answers the only request in `sent` with these pages.
fn send_pages(rig: &mut Rig, sent: &[Envelope], pages: &[Option<Page>]) -> Vec<Envelope> {
    let [request] = sent else { panic!("{sent:?}") };
    let stored = |page: &Option<Page>| page.as_ref().map(|page| state_of(&[page.encoded()]).encode());
    answer(rig, request, PinReply::States(pages.iter().map(stored).collect()))
}

#[test]
fn missing_and_wrong_pages_are_read_from_the_next_pin() {
    let mut rig = rig_of(record(3));
    let pages = [1, 2, 3].map(page);
    let sent = read_pages(&mut rig, &pages);
    let sent = send_pages(&mut rig, &sent, &[None, Some(page(2)), Some(page(9))]);
    let sent = send_pages(&mut rig, &sent, &[Some(page(1)), Some(page(3))]);
    assert_eq!(reply(&sent), SnapshotReply::Pages(pages.map(|page| page.encoded().clone()).into()));
}

#[test]
fn a_late_pin_is_replaced_and_may_still_answer() {
    let mut rig = rig_of(record(3));
    let first = read_pages(&mut rig, &[page(1)]);
    assert_eq!(numbers(&rig.pass(700_000)), [2]);
    let sent = send_pages(&mut rig, &first, &[Some(page(1))]);
    assert_eq!(reply(&sent), SnapshotReply::Pages(vec![page(1).encoded().clone()]));
}

#[test]
fn only_a_quorum_proves_that_a_page_is_lost() {
    let mut rig = rig_of(record(3));
    let mut outcome_after = |replies: [PinReply; 3]| {
        let first = read_pages(&mut rig, &[page(1)]);
        outcome(&replies.into_iter().fold(first, |sent, reply| answer(&mut rig, &sent[0], reply)))
    };
    let lacks = || PinReply::States(vec![None]);
    assert_eq!(
        outcome_after([lacks(), PinReply::Gone, lacks()]),
        Outcome::Failed(Objection::LostPage.into())
    );
    let lost = Outcome::Snapshot(Box::new(SnapshotReply::Lost));
    assert_eq!(outcome_after([lacks(), PinReply::Gone, PinReply::Gone]), lost);
}
