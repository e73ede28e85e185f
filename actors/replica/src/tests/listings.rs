//! A replica's side of a quorum scan: the keys that it lists, where its pages end, and when it refuses.

use super::scans::with_pages;
use super::*;
use anser_model::PartitionId;
use anser_proto::queries::scan::{KeyListing, KeySelection, LARGE_STATE_BYTES, ListKeys, WantedStates};

/// Two keys with the same partition and position in [`ring`].
const COLLIDING: [&str; 2] = ["k167014", "k25015"];
/// A time at which the writes that prepared a test no longer throttle its pages.
const IDLE: Tick = Tick(300_000);

/// Asks for all states in the partition of a key.
pub fn all_of(bench: &Bench, name: &str) -> ListKeys {
    let keys = KeySelection {
        keyspace: KEYSPACE,
        partition: bench.place(&key(name)).partition,
        first: 0,
        last: u32::MAX,
        prefix: Bytes::new(),
        has_values: true,
        defers_large: false,
    };
    ListKeys { keys, gc_generation: GcGeneration(0), states: WantedStates::Except(Vec::new()) }
}

fn ask(bench: &mut Bench, request: &ListKeys) -> Vec<Answer> {
    bench.now.tick = bench.now.tick.max(IDLE);
    bench.ask(Header::default(), ReplicaRequest::ListKeys(Box::new(request.clone()))).1
}

pub fn list(bench: &mut Bench, request: &ListKeys) -> KeyListing {
    match [ask(bench, request), bench.serve_disk(), bench.sync()].concat().as_slice() {
        [(_, Body::Replicated(ReplicaReply::Keys(listing)))] => listing.clone(),
        other => panic!("{other:?}"),
    }
}

/// The listings of all pages.
fn pages(bench: &mut Bench, mut request: ListKeys) -> Vec<KeyListing> {
    let mut pages = vec![list(bench, &request)];
    while let Some(next) = pages.last().unwrap().next {
        assert!(next > request.keys.first);
        request.keys.first = next;
        pages.push(list(bench, &request));
    }
    pages
}

fn keys_of(pages: &[KeyListing]) -> Vec<Key> {
    let entries = pages.iter().flat_map(|page| &page.entries);
    let mut keys: Vec<Key> = entries.map(|entry| entry.state.clone().unwrap().0).collect();
    keys.sort();
    keys
}

#[test]
fn pages_list_each_key_with_the_prefix_once_and_stay_bounded_without_matches() {
    let (mut bench, mut names) = with_pages();
    names.sort();
    let mut counts = Vec::new();
    for prefix in ["", "k1", "nothing"] {
        let mut request = all_of(&bench, "k");
        request.keys.prefix = Bytes::from_static(prefix.as_bytes());
        let pages = pages(&mut bench, request);
        let expected = names.iter().filter(|name| name.starts_with(prefix)).map(|name| key(name));
        assert_eq!(keys_of(&pages), expected.collect::<Vec<_>>());
        counts.push(pages.len());
    }
    assert!(counts[0] > 3 && counts == [counts[0]; 3], "every page examines the same keys: {counts:?}");
}

#[test]
fn keys_with_one_position_stay_on_one_page() {
    let [first, second] = COLLIDING.map(|name| ring().position_of(KEYSPACE, &key(name)));
    assert_eq!(first, second);
    let mut config = config(1);
    config.limits.page_bytes = 1;
    let mut bench = Bench::warm(config, FakeDisk::default());
    for name in COLLIDING {
        bench.store(name, &foreign(1, "v"));
    }
    bench.sync();
    let request = all_of(&bench, COLLIDING[0]);
    assert_eq!(keys_of(&pages(&mut bench, request)), COLLIDING.map(key));
}

#[test]
fn tombstones_are_listed_once_durable_and_states_only_if_wanted() {
    let mut bench = Bench::new();
    bench.mint("k", Write { body: VersionBody::Tombstone, ..write(1, "", Supersedes::Present) });
    let mut request = all_of(&bench, "k");
    assert_eq!(ask(&mut bench, &request), [], "the tombstone is not durable yet");
    assert_eq!(bench.sync().len(), 2);
    let listed = list(&mut bench, &request).entries.remove(0);
    assert_eq!(values(&listed.state.unwrap().1), ["tombstone"]);
    for states in [WantedStates::None, WantedStates::Except(vec![listed.fingerprint])] {
        request.states = states;
        let entry = list(&mut bench, &request).entries.remove(0);
        assert_eq!((entry.fingerprint, entry.state), (listed.fingerprint, None));
    }
}

#[test]
fn a_large_value_is_omitted_or_deferred_on_request() {
    let mut bench = Bench::new();
    bench.store("k", &foreign(1, &"v".repeat(LARGE_STATE_BYTES)));
    bench.sync();
    let mut request = all_of(&bench, "k");
    let KeyListing { mut entries, owner, .. } = list(&mut bench, &request);
    let whole = entries.remove(0);
    request.keys.defers_large = true;
    let deferred = KeyListing { entries: Vec::new(), next: Some(whole.fingerprint.position), owner };
    assert_eq!(list(&mut bench, &request), deferred);
    request.keys.has_values = false;
    let stripped = list(&mut bench, &request).entries.remove(0);
    assert_eq!(
        (stripped.fingerprint, values(&stripped.state.unwrap().1)),
        (whole.fingerprint, vec![String::new()])
    );
}

#[test]
fn a_listing_leaves_the_block_cache_alone() {
    let mut config = config(1);
    config.limits.engine =
        anser_storage::EngineLimits { memtable_bytes: 1, frozen_max: 2, cache_bytes: 1 << 20 };
    let mut bench = Bench::warm(config, FakeDisk::default());
    bench.store("k", &foreign(1, "v"));
    bench.sync();
    bench.serve_disk();
    let request = all_of(&bench, "k");
    assert_eq!(list(&mut bench, &request).entries.len(), 1);
    assert_eq!(bench.read("k", ReadMode::Full).1, [], "the block is not cached");
    assert_eq!(bench.serve_disk().len(), 1);
    assert_eq!(bench.read("k", ReadMode::Full).1, [], "the listing did not count as a miss");
    bench.serve_disk();
    assert_eq!(bench.read("k", ReadMode::Full).1.len(), 1, "two gets cache it");
}

#[test]
fn another_epoch_an_old_gc_generation_and_a_fallback_node_are_refused() {
    let mut bench = Bench::new();
    let request = all_of(&bench, "k");
    let future = Header { ring_version: RingVersion(2), ..Header::default() };
    let (_, answers) = bench.ask(future, ReplicaRequest::ListKeys(Box::new(request.clone())));
    assert_eq!(answers[0].1, refused(Refusal::FutureStep(RingVersion(1))));
    list(&mut bench, &ListKeys { gc_generation: GcGeneration(2), ..request.clone() });
    assert_eq!(ask(&mut bench, &request)[0].1, refused(Refusal::StaleGcGeneration(GcGeneration(2))));

    let mut bench = Bench::with_ring(config(1), FakeDisk::default(), ring_of(5));
    let ring = bench.replica.shard.assignment.as_ref().unwrap();
    let partition = (0..8).map(PartitionId).find(|at| ring.accepts_hints(KEYSPACE, *at)).unwrap();
    let request = ListKeys { keys: KeySelection { partition, ..request.keys.clone() }, ..request };
    assert_eq!(ask(&mut bench, &request)[0].1, refused(Refusal::NotServing));
}

#[test]
fn a_replica_that_loses_its_data_during_a_page_refuses_it() {
    let (mut bench, _) = with_pages();
    let request = all_of(&bench, "k");
    assert_eq!(ask(&mut bench, &request), []);
    bench.own(group_corrupt());
    let answers = [bench.serve_disk(), ask(&mut bench, &request), bench.serve_disk()].concat();
    let bodies: Vec<Body> = answers.into_iter().map(|(_, body)| body).collect();
    assert_eq!(bodies, [refused(Refusal::NotServing), refused(Refusal::NotServing)]);
}

/// Lets time pass, with a get in each millisecond if `has_gets`. Returns each page's time and number of keys.
fn pages_within(bench: &mut Bench, ms: u64, has_gets: bool) -> Vec<(u64, usize)> {
    let mut pages = Vec::new();
    for at_ms in 0..ms {
        let mut answers = if has_gets { bench.read("absent", ReadMode::Full).1 } else { Vec::new() };
        if bench.replica.next_timeout().is_some_and(|(at, _)| at <= bench.now.tick) {
            answers.extend(bench.timeout());
        }
        for (_, body) in [answers, bench.serve_disk()].concat() {
            if let Body::Replicated(ReplicaReply::Keys(listing)) = body {
                pages.push((at_ms, listing.entries.len()));
            }
        }
        bench.now.tick = bench.now.tick.plus_ms(1);
    }
    pages
}

#[test]
fn pages_are_short_and_spaced_out_only_beside_gets() {
    let (mut bench, _) = with_pages();
    let request = all_of(&bench, "k");
    bench.now.tick = IDLE;
    let unthrottled = [(0, 10); 3];
    let throttled = [(0, 3), (1, 3), (2, 3)];
    for (gets, idle_ms, expected) in [
        (0, 0, unthrottled),
        (1, 0, throttled),
        (1, 30, unthrottled),
        (20, 200, throttled),
        (20, 250, unthrottled),
    ] {
        pages_within(&mut bench, gets, true);
        pages_within(&mut bench, idle_ms, false);
        (0..3).for_each(|_| assert_eq!(ask(&mut bench, &request), []));
        assert_eq!(pages_within(&mut bench, 10, false), expected, "{gets} gets, {idle_ms} ms ago");
    }
}

#[test]
fn throttled_pages_are_bounded_and_refused_when_the_shard_stops() {
    let (mut bench, _) = with_pages();
    let request = all_of(&bench, "k");
    bench.now.tick = IDLE;
    pages_within(&mut bench, 20, true);
    let bodies = |answers: Vec<Answer>| answers.into_iter().map(|(_, body)| body).collect::<Vec<_>>();
    // One page is being read, and 32 wait.
    (0..33).for_each(|_| assert_eq!(ask(&mut bench, &request), []));
    assert_eq!(bodies(ask(&mut bench, &request)), [refused(Refusal::Busy)]);
    assert_eq!(bodies(bench.own(Feedback::DiskFailed)), vec![refused(Refusal::DiskFailed); 33]);
}
