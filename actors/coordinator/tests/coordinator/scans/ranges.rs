//! The pages of range queries, against replicas that differ.

use super::*;
use anser_model::Key;
use anser_model::group::{GroupRange, KeyGroup};
use anser_proto::drivers::range::RangeQuery;
use anser_proto::queries::range::{
    KeyBounds, ListRange, ListingWithResume, RangeEntry, RangeListing, RangeOptions, RangeReply, RangeRequest,
};
use std::collections::{BTreeMap, VecDeque};

struct Replica {
    /// By the numbers of their keys.
    states: BTreeMap<u64, KeyState>,
    /// Whether it knows all its dead spans. Otherwise it reports no resume points, like an older release.
    skips: bool,
}

impl Replica {
    fn of(states: impl IntoIterator<Item = (u64, KeyState)>) -> Replica {
        Replica { states: states.into_iter().collect(), skips: false }
    }

    fn skipping(states: impl IntoIterator<Item = (u64, KeyState)>) -> Replica {
        Replica { skips: true, ..Replica::of(states) }
    }
}

fn grouped() -> Rig {
    let mut record = record(3);
    record.grouped.insert(KeyspaceId(1));
    Rig::serving(record, 100)
}

fn numbered(number: u64) -> Key {
    Key::new(format!("{{g}}{number:04}").into_bytes()).unwrap()
}

fn deleted() -> KeyState {
    superseded(VersionBody::Tombstone, None)
}

fn query(is_reverse: bool, limit: u64) -> RangeQuery {
    let keys = GroupRange::whole(KeyGroup::named(b"g").unwrap());
    RangeQuery::new(name_of("default"), keys, RangeOptions { is_reverse, ..RangeOptions::default() }, limit)
}

fn ask(rig: &mut Rig, request: RangeRequest) -> Vec<Envelope> {
    rig.client(ClientRequest::ScanRange(Box::new(request)))
}

fn range_request(sent: &Envelope) -> Option<&ListRange> {
    if let Body::Replicate(ReplicaRequest::ListRange(request)) = &sent.body { Some(request) } else { None }
}

fn listing(ListRange { list, bounds }: &ListRange, replica: &Replica) -> Body {
    let position = list.keys.first;
    let order = KeyBounds::order(Some(bounds));
    let range = bounds.from.clone()..bounds.to.clone().unwrap();
    let mut numbers: Vec<u64> = replica
        .states
        .keys()
        .copied()
        .filter(|number| range.contains(numbered(*number).as_bytes()))
        .collect();
    numbers.sort_by(|a, b| order.compare(a, b));
    let entry = |number: &u64| {
        let state = &replica.states[number];
        let fingerprint = KeyFingerprint { position, hash: state.digest() ^ number };
        let is_wanted = matches!(&list.states, WantedStates::Except(known) if !known.contains(&fingerprint));
        RangeEntry { fingerprint, key: numbered(*number), state: is_wanted.then(|| state.encode()) }
    };
    let entries: Vec<RangeEntry> = numbers.iter().take(bounds.listed_max as usize).map(entry).collect();
    let last = if entries.len() < numbers.len() { entries.last() } else { None };
    let next = last.and_then(|last| order.end_after(position, &last.key));
    let listing = RangeListing { entries, next, owner: 1 };
    if !replica.skips || numbers.first().is_none_or(|first| replica.states[first].has_value()) {
        return Body::Replicated(ReplicaReply::Listed(Box::new(listing)));
    }
    let live = numbers.iter().find(|number| replica.states[number].has_value());
    let resume = live.map(|live| order.end_before(position, &numbered(*live)));
    Body::Replicated(ReplicaReply::ListedWithResume(Box::new(ListingWithResume { listing, resume })))
}

/// Answers requests for listings until the page is complete.
fn serve(rig: &mut Rig, sent: Vec<Envelope>, [local, remote]: [&Replica; 2]) -> RangeReply {
    let mut sent = VecDeque::from(sent);
    loop {
        let next = sent.pop_front().expect("the page is stuck");
        let Some(request) = range_request(&next) else { return outcome(&[next]).into_page().unwrap() };
        let replica = if next.to.node == node(1) { local } else { remote };
        sent.extend(rig.answer(&next, listing(request, replica)));
    }
}

/// The keys of each page of a query.
fn pages(rig: &mut Rig, mut query: RangeQuery, replicas: [&Replica; 2]) -> Vec<Vec<Key>> {
    let mut pages = Vec::new();
    while let Some(request) = query.request() {
        let sent = ask(rig, request);
        let page = serve(rig, sent, replicas);
        query.advance(&page).unwrap();
        pages.push(page.entries.into_iter().map(|entry| entry.key).collect());
    }
    pages
}

#[test]
fn page_ends_before_a_key_whose_tombstone_may_be_unlisted() {
    let current = Replica::of([(1, old()), (2, deleted()), (3, deleted()), (4, old())]);
    let stale = Replica::of([(1, old()), (3, old()), (4, old())]);
    assert_eq!(pages(&mut grouped(), query(false, 2), [&current, &stale]), [[numbered(1)], [numbered(4)]]);
}

#[test]
fn every_pair_of_replicas_of_three_keys_yields_their_merge() {
    let states = [None, Some(old()), Some(deleted())];
    let replica = |digits: usize| -> Replica {
        let state_of = |number: u32| states[digits / 3_usize.pow(number) % 3].clone();
        let states = (0..3).filter_map(|number| Some((u64::from(number), state_of(number)?)));
        Replica { skips: digits >= 27, ..Replica::of(states) }
    };
    let mut rig = grouped();
    for pair in 0..54 * 54 {
        let replicas = [&replica(pair / 54), &replica(pair % 54)];
        let holds =
            |number, state| replicas.iter().any(|replica| replica.states.get(&number) == Some(&state));
        let live = (0..3).filter(|number| holds(*number, old()) && !holds(*number, deleted()));
        let mut expected: Vec<Key> = live.map(numbered).collect();
        for is_reverse in [false, true] {
            for limit in 1..=3 {
                let keys = pages(&mut rig, query(is_reverse, limit as u64), replicas).concat();
                assert_eq!(keys, expected[..limit.min(expected.len())], "pair {pair}, reverse: {is_reverse}");
            }
            expected.reverse();
        }
    }
}

#[test]
fn reverse_query_passes_thousands_of_deleted_keys_in_few_pages() {
    let replica = Replica::of((0..5100).map(|number| (number, if number < 100 { old() } else { deleted() })));
    let mut pages = pages(&mut grouped(), query(true, 10), [&replica; 2]);
    assert_eq!(pages.pop().unwrap(), (90..100).rev().map(numbered).collect::<Vec<_>>());
    assert_eq!(pages, vec![Vec::<Key>::new(); 10]);
}

#[test]
fn query_skips_dead_keys_also_if_one_replica_no_longer_has_them() {
    let queue =
        Replica::skipping((0..5001).map(|number| (number, if number < 5000 { deleted() } else { old() })));
    let compacted = Replica::of([(5000, old())]);
    for other in [&queue, &compacted] {
        assert_eq!(pages(&mut grouped(), query(false, 1), [&queue, other]), [vec![], vec![numbered(5000)]]);
    }
}

#[test]
fn move_or_tombstone_gc_between_two_listings_restarts_the_page_at_its_cursor() {
    for is_move in [true, false] {
        let mut rig = grouped();
        let mut request = query(false, 5).request().unwrap();
        request.keys.skip_through(b"0001", false);
        let sent = ask(&mut rig, request);
        let stale = Replica::of([(1, old()), (2, old()), (3, old())]);
        assert_eq!(rig.answer(&sent[0], listing(range_request(&sent[0]).unwrap(), &stale)), []);
        let again = match is_move {
            true => rig.change_epoch(),
            false => rig.refuse(&sent[1], Refusal::StaleGcGeneration(GcGeneration(1))),
        };
        let collected = Replica::of([(1, old()), (3, old())]);
        let page = serve(&mut rig, again, [&collected; 2]);
        assert_eq!(page.entries.into_iter().map(|entry| entry.key).collect::<Vec<_>>(), [numbered(3)]);
    }
}

#[test]
fn each_kind_of_page_is_refused_in_the_other_kind_of_keyspace() {
    let refusal = outcome(&scan(&mut grouped(), request()));
    assert!(matches!(refusal, Outcome::Failed(Failure::Declined(Objection::Grouped(_)))));
    let range = ClientRequest::ScanRange(Box::new(query(false, 1).request().unwrap()));
    for request in [range, ClientRequest::scan_page(request(), true, Bytes::new())] {
        assert_eq!(outcome(&Rig::new().client(request)), Outcome::Failed(Failure::NotGrouped));
    }
}

#[test]
fn foreground_page_is_admitted_beyond_the_limit_of_scans() {
    let mut rig = grouped();
    let foreground = query(false, 1).request().unwrap();
    let background = RangeRequest { is_foreground: false, ..foreground.clone() };
    for _ in 0..64 {
        assert_eq!(ask(&mut rig, background.clone()).len(), 2);
    }
    assert_eq!(outcome(&ask(&mut rig, background)), Outcome::Failed(Failure::Overloaded));
    assert_eq!(ask(&mut rig, foreground).len(), 2);
}
