//! Single-step tests of the pages of a quorum scan.

mod ranges;
pub mod registers;

use crate::rig::*;
use anser_machine::{Event, Fact, ReplicaSummary};
use anser_model::state::Write;
use anser_model::{
    DotAuthor, GcGeneration, Hlc, InstanceId, KeyState, KeyspaceId, PartitionId, RequestId, RingVersion,
    Token, VersionBody,
};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::objection::Objection;
use anser_proto::queries::scan::{
    KeyContent, KeyFingerprint, KeyListing, KeySelection, ListKeys, ListedKey, ScanReply, ScanRequest,
    WantedStates,
};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, Refusal};
use bytes::Bytes;
use std::sync::Arc;

/// A stored key: its position, name and state.
type Stored = (u32, &'static str, KeyState);

fn request() -> ScanRequest {
    let keys = KeySelection {
        keyspace: KeyspaceId(1),
        partition: PartitionId(3),
        first: 1,
        last: u32::MAX,
        prefix: Bytes::new(),
        has_values: true,
        defers_large: false,
    };
    ScanRequest { keyspace: name_of("default"), keys, level: None, all_reachable: false, is_typed: false }
}

fn scan(rig: &mut Rig, request: ScanRequest) -> Vec<Envelope> {
    rig.client(ClientRequest::Scan(Box::new(request)))
}

/// Exactly `N` requests, of which those selected by `for_states` ask for states.
fn asked<const N: usize>(sent: Vec<Envelope>, for_states: [bool; N]) -> [Envelope; N] {
    let wanted: Vec<bool> = sent.iter().map(|sent| list_request(sent).states != WantedStates::None).collect();
    assert_eq!(wanted, for_states);
    sent.try_into().unwrap()
}

/// A coordinator that has started a page, and its requests for states and for fingerprints.
fn scanning() -> (Rig, [Envelope; 2]) {
    let mut rig = Rig::new();
    let requests = asked(scan(&mut rig, request()), [true, false]);
    (rig, requests)
}

fn list_request(sent: &Envelope) -> &ListKeys {
    match &sent.body {
        Body::Replicate(ReplicaRequest::ListKeys(request)) => request,
        other => panic!("{other:?}"),
    }
}

/// Answers as a replica that stores `keys`, and has listed them up to `next`.
fn list(rig: &mut Rig, sent: &Envelope, keys: &[Stored], next: Option<u32>) -> Vec<Envelope> {
    let entry = |(position, name, state): &Stored| {
        let hash = state.digest() ^ u64::from(name.as_bytes()[0]);
        let fingerprint = KeyFingerprint { position: *position, hash };
        let is_wanted = matches!(&list_request(sent).states, WantedStates::Except(known) if !known.contains(&fingerprint));
        ListedKey { fingerprint, state: is_wanted.then(|| (key(name), state.encode())) }
    };
    let listing =
        KeyListing { entries: keys.iter().map(entry).collect(), next, owner: u64::from(sent.to.node.0[0]) };
    rig.answer(sent, Body::Replicated(ReplicaReply::Keys(listing)))
}

fn page(sent: &[Envelope]) -> ScanReply {
    match outcome(sent) {
        Outcome::Scan(page) => page,
        other => panic!("{other:?}"),
    }
}

/// Each key as `key=value|value`.
fn shown(page: &ScanReply) -> Vec<String> {
    let values = |content: &KeyContent| match content {
        KeyContent::Omitted
        | KeyContent::Kind(_)
        | KeyContent::Collection(_)
        | KeyContent::Large(_)
        | KeyContent::Clash { .. } => Vec::new(),
        KeyContent::Values(all) => {
            all.iter().map(|one| String::from_utf8(one.value.to_vec()).unwrap()).collect()
        }
    };
    let name = |key: &anser_model::Key| String::from_utf8(key.as_bytes().to_vec()).unwrap();
    page.entries
        .iter()
        .map(|entry| format!("{}={}", name(&entry.key), values(&entry.content).join("|")))
        .collect()
}

fn old() -> KeyState {
    state(&[(1, "old")])
}

/// [`old`], superseded by another write.
fn superseded(body: VersionBody, expires: Option<u64>) -> KeyState {
    let mut state = old();
    let rid = RequestId { writer: 9, seq: 1 };
    let issued = Hlc::from_ms(WALL_MS + 1);
    let write = Write { rid, issued, expires, body, seen: Token::of(&state).into_supersedes(), retry: false };
    state.mint(DotAuthor { node: node(2), life: InstanceId(1) }, 1, &write).unwrap();
    state
}

#[test]
fn equal_replicas_need_one_round_trip() {
    let (mut rig, [states, fingerprints]) = scanning();
    let keys = [(4, "a", old()), (9, "b", old())];
    assert_eq!(list(&mut rig, &fingerprints, &keys, None), []);
    let page = page(&list(&mut rig, &states, &keys, None));
    assert_eq!((shown(&page), page.next, page.unread), (vec!["a=old".into(), "b=old".into()], None, vec![]));
    assert_eq!(rig.machine.inflight(), 0);
}

#[test]
fn differing_keys_are_fetched_and_merged() {
    let (mut rig, [states, fingerprints]) = scanning();
    let new = || VersionBody::Value(Bytes::from_static(b"new"));
    let stale = [(1, "same", old()), (2, "updated", old()), (3, "deleted", old()), (3, "conflict", old())];
    let newer = [
        (1, "same", old()),
        (2, "updated", superseded(new(), None)),
        (3, "conflict", state(&[(2, "sibling")])),
        (3, "deleted", superseded(VersionBody::Tombstone, None)),
        (5, "missed", old()),
        (6, "expired", superseded(new(), Some(WALL_MS))),
    ];
    assert_eq!(list(&mut rig, &states, &stale, None), []);
    let [fetch] = asked(list(&mut rig, &fingerprints, &newer, None), [true]);
    assert!(
        matches!(&list_request(&fetch).states, WantedStates::Except(known) if known.len() == stale.len())
    );
    assert_eq!(list(&mut rig, &fingerprints, &newer, None), [], "a duplicate");
    let page = page(&list(&mut rig, &fetch, &newer, None));
    assert_eq!(shown(&page), ["same=old", "updated=new", "conflict=old|sibling", "missed=old"]);
}

#[test]
fn a_page_ends_where_the_shortest_listing_ends() {
    for ends in [(Some(20), Some(9)), (None, Some(9))] {
        let (mut rig, [states, fingerprints]) = scanning();
        list(&mut rig, &states, &[(8, "a", old()), (9, "maybe deleted", old())], ends.0);
        let page = page(&list(&mut rig, &fingerprints, &[(8, "a", old())], ends.1));
        assert_eq!((shown(&page), page.next), (vec!["a=old".into()], Some(9)));
    }
}

#[test]
fn a_refusing_or_silent_replica_is_replaced() {
    for refusal in [Some(Refusal::NotServing), Some(Refusal::Busy), None] {
        let (mut rig, [first, second]) = scanning();
        let keys = [(4, "a", old())];
        list(&mut rig, &second, &keys, None);
        let sent = match refusal {
            Some(refusal) => rig.refuse(&first, refusal),
            None => rig.pass(ANSWER_US / 8),
        };
        let [fetch, third] = asked(sent, [true, false]);
        assert!(fetch.to == second.to && ![first.to, second.to].contains(&third.to));
        assert_eq!(list(&mut rig, &fetch, &keys, None), []);
        assert_eq!(shown(&page(&list(&mut rig, &third, &keys, None))), ["a=old"]);
    }
}

#[test]
fn a_page_without_its_quorum_fails() {
    let (mut rig, [states, _]) = scanning();
    list(&mut rig, &states, &[(4, "a", old())], None);
    assert_eq!(outcome(&rig.pass(TIMEOUT_US)), Outcome::Failed(Failure::Unknown { acked: 1, needed: 2 }));

    let unavailable = Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 });
    asked(scan(&mut rig, request()), [true, false]);
    assert_eq!(outcome(&rig.peers(&[(2, PeerState::Dead), (3, PeerState::Dead)])), unavailable);
    assert_eq!(outcome(&scan(&mut rig, request())), unavailable);
}

#[test]
fn a_newer_gc_generation_discards_earlier_answers() {
    let (mut rig, [states, fingerprints]) = scanning();
    let stale = [(4, "erased", old())];
    list(&mut rig, &states, &stale, None);
    let again = asked(rig.refuse(&fingerprints, Refusal::StaleGcGeneration(GcGeneration(2))), [true, false]);
    assert!(again.iter().all(|sent| list_request(sent).gc_generation == GcGeneration(2)));
    assert_eq!(list(&mut rig, &states, &stale, None), [], "a late duplicate");
    assert_eq!(list(&mut rig, &again[1], &[], None), []);
    assert_eq!(page(&list(&mut rig, &again[0], &[], None)).entries, []);
}

#[test]
fn a_new_epoch_or_a_local_loss_restarts_the_page() {
    let mut altered = record(3);
    altered.ring_version = RingVersion(2);
    altered.keyspaces[0].since = RingVersion(2);
    let lost = ReplicaSummary {
        hole_partitions: [PartitionId(3)].into(),
        holes_found: 1,
        ..ReplicaSummary::default()
    };
    let facts = [
        (Fact::RingAdopted(Arc::new(altered)), 2),
        (Fact::ReplicasChanged { shard: 0, copies: Arc::new(lost) }, 1),
    ];
    for (fact, epoch) in facts {
        let (mut rig, [states, fingerprints]) = scanning();
        list(&mut rig, &states, &[], None);
        let again = asked(rig.handle(Event::Fact(fact)), [true, false]);
        assert!(again.iter().all(|sent| sent.ring_version == RingVersion(epoch)));
        assert_eq!(list(&mut rig, &fingerprints, &[], None), []);
        assert_eq!(list(&mut rig, &again[1], &[], None), []);
    }
}

#[test]
fn all_reachable_replicas_are_read_and_the_others_reported() {
    let started = || {
        let mut rig = Rig::new();
        let sent = scan(&mut rig, ScanRequest { all_reachable: true, ..request() });
        let [first, second, third] = asked(sent, [true, false, false]);
        list(&mut rig, &first, &[], None);
        assert_eq!(list(&mut rig, &second, &[], None), [], "the level is met, but a replica is unread");
        (rig, third)
    };
    let (mut rig, third) = started();
    let keys = [(4, "rare", old())];
    let [retry] = asked([rig.refuse(&third, Refusal::Busy), rig.pass(10_000)].concat(), [true]);
    let complete = page(&list(&mut rig, &retry, &keys, None));
    assert_eq!((shown(&complete), complete.unread), (vec!["rare=old".into()], vec![]));

    let (mut rig, third) = started();
    assert_eq!(page(&rig.refuse(&third, Refusal::NotServing)).unread, [third.to.node]);
    let (mut rig, third) = started();
    assert_eq!(rig.pass(ANSWER_US / 2), []);
    assert_eq!(page(&rig.pass(ANSWER_US / 3)).unread, [third.to.node]);
}

#[test]
fn invalid_pages_reach_no_replica() {
    let with = |keys| ScanRequest { keys, ..request() };
    let outside = || Failure::Declined(Objection::OutsideRing);
    let cases = [
        // The name, for which the client has a grant, belongs to another keyspace than the ID.
        (with(KeySelection { keyspace: KeyspaceId(2), ..request().keys }), Failure::UnknownKeyspace),
        (with(KeySelection { keyspace: KeyspaceId(5), ..request().keys }), Failure::NotReady),
        (with(KeySelection { partition: PartitionId(16), ..request().keys }), outside()),
        (with(KeySelection { last: 0, ..request().keys }), outside()),
    ];
    for (request, failure) in cases {
        assert_eq!(outcome(&scan(&mut Rig::new(), request)), Outcome::Failed(failure));
    }
}

#[test]
fn pages_in_flight_are_bounded() {
    let mut rig = Rig::with_capacity(100);
    let pages: Vec<_> = (0..64).map(|_| asked(scan(&mut rig, request()), [true, false])).collect();
    assert_eq!(outcome(&scan(&mut rig, request())), Outcome::Failed(Failure::Overloaded));
    for sent in &pages[0] {
        list(&mut rig, sent, &[], None);
    }
    asked(scan(&mut rig, request()), [true, false]);
}
