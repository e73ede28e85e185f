//! Range queries skip the keys that earlier pages have found dead, and no others.

use super::expiry::expired;
use super::groups::{ask, whole_group, with_group};
use super::*;
use anser_model::group::{GroupRange, KeyGroup};
use anser_proto::Version;
use anser_proto::drivers::range::RangeQuery;
use anser_proto::queries::range::{KeyBounds, ListingWithResume, RangeOptions, RangeReply};
use core::ops::Range;

fn name(number: usize) -> String {
    format!("{{g}}{number:04}")
}

pub fn tombstone() -> KeyState {
    let mut state = KeyState::default();
    let delete = Write { body: VersionBody::Tombstone, ..write(1, "", Supersedes::Nothing) };
    state.mint(actor(2, 77), 1, &delete).unwrap();
    state
}

fn store(bench: &mut Bench, numbers: Range<usize>, state: &KeyState) {
    for number in numbers {
        bench.store(&name(number), state);
        bench.serve_disk();
        bench.sync();
    }
}

/// Stores a value that is concurrent with any [`tombstone`].
fn revive(bench: &mut Bench, number: usize) {
    bench.mint(&name(number), write(2, "v", Supersedes::Nothing));
    bench.sync();
}

fn delete(bench: &mut Bench, number: usize) {
    bench.mint(&name(number), Write { body: VersionBody::Tombstone, ..write(3, "", Supersedes::Present) });
}

/// A group whose keys from 1 to `dead` are deleted.
fn with_tombstones(dead: usize) -> Bench {
    let mut bench = with_group(config(1), 0);
    store(&mut bench, 1..dead + 1, &tombstone());
    bench
}

/// The reply to a request for a listing. One without a resume point gets its own end as that.
fn list(bench: &mut Bench, bounds: KeyBounds) -> ListingWithResume {
    match ask(bench, bounds).pop() {
        Some((_, Body::Replicated(ReplicaReply::ListedWithResume(listing)))) => *listing,
        Some((_, Body::Replicated(ReplicaReply::Listed(listing)))) => {
            ListingWithResume { resume: listing.next.clone(), listing: *listing }
        }
        other => panic!("{other:?}"),
    }
}

/// The first live key of the group, and the number of entries that the shard has listed to find it.
fn head(bench: &mut Bench, is_reverse: bool) -> (Option<String>, usize) {
    let keys = GroupRange::whole(KeyGroup::named(b"g").unwrap());
    let mut query =
        RangeQuery::new(Default::default(), keys, RangeOptions { is_reverse, ..Default::default() }, 1);
    let mut listed = 0;
    while let Some(request) = query.request() {
        let bounds = KeyBounds {
            from: request.keys.lower_bound(),
            to: Some(request.keys.upper_bound()),
            is_reverse,
            listed_max: request.listed_max,
            is_foreground: true,
        };
        let ListingWithResume { listing, resume } = list(bench, bounds);
        listed += listing.entries.len();
        for entry in listing.entries {
            if KeyState::decode(&entry.state.unwrap()).unwrap().is_visible(bench.now.wall_ms) {
                return (Some(entry.key.to_string()), listed);
            }
        }
        query.advance(&RangeReply { entries: Vec::new(), next: resume, unread: Vec::new() }).unwrap();
    }
    (None, listed)
}

#[test]
fn head_of_a_queue_lists_each_dead_key_once() {
    for (is_reverse, live) in [(false, 3001), (true, 0)] {
        let mut bench = with_tombstones(3000);
        revive(&mut bench, live);
        assert_eq!(head(&mut bench, is_reverse), (Some(name(live)), 3001));
        assert_eq!(head(&mut bench, is_reverse), (Some(name(live)), 2));
    }
}

#[test]
fn span_grows_while_a_queue_is_consumed() {
    let mut bench = with_tombstones(100);
    assert_eq!(head(&mut bench, false), (None, 100));
    for number in 101..200 {
        revive(&mut bench, number);
        let (found, listed) = head(&mut bench, false);
        assert_eq!(found, Some(name(number)));
        assert!(listed <= 3, "{listed} entries before {number}");
        delete(&mut bench, number);
        bench.sync();
    }
}

#[test]
fn value_within_a_span_is_found_and_both_parts_remain() {
    for is_reverse in [false, true] {
        let mut bench = with_tombstones(200);
        head(&mut bench, is_reverse);
        revive(&mut bench, 100);
        assert_eq!(head(&mut bench, is_reverse), (Some(name(100)), 3));
        delete(&mut bench, 100);
        bench.sync();
        assert_eq!(head(&mut bench, is_reverse), (None, 3));
        assert_eq!(head(&mut bench, is_reverse), (None, 1));
    }
}

#[test]
fn purge_markers_keep_a_span() {
    let mut bench = with_tombstones(200);
    head(&mut bench, false);
    bench.now.wall_ms += 60_000;
    for number in 1..=200 {
        let key = key(&name(number));
        let purge = ReplicaRequest::PurgeState { place: bench.place(&key), key, state: tombstone().encode() };
        bench.ask(Header::default(), purge);
        bench.sync();
    }
    let first = list(&mut bench, KeyBounds { listed_max: 1, ..whole_group() });
    assert_eq!(first.listing.entries, []);
    assert_eq!(first.resume.unwrap().key, format!("{}\0", name(200)));
}

#[test]
fn resume_point_precedes_the_first_live_key_of_the_listing() {
    let mut bench = with_tombstones(5);
    revive(&mut bench, 3);
    for (is_reverse, resume) in [(false, "{g}0003"), (true, "{g}0003\0")] {
        assert_eq!(list(&mut bench, KeyBounds { is_reverse, ..whole_group() }).resume.unwrap().key, resume);
    }
}

#[test]
fn resume_point_stays_within_the_range() {
    let mut bench = with_tombstones(200);
    head(&mut bench, false);
    for is_reverse in [false, true] {
        let from = name(50).into();
        let to = Some(name(60).into());
        let page = list(&mut bench, KeyBounds { from, to, is_reverse, listed_max: 1, is_foreground: true });
        assert!(page.listing.next.is_some());
        assert_eq!(page.resume, None);
    }
}

#[test]
fn listing_waits_until_the_skipped_tombstones_are_durable() {
    let mut bench = with_tombstones(2);
    revive(&mut bench, 3);
    revive(&mut bench, 4);
    delete(&mut bench, 3);
    assert_eq!(ask(&mut bench, KeyBounds { listed_max: 3, ..whole_group() }), []);
    assert_eq!(ask(&mut bench, KeyBounds { listed_max: 1, ..whole_group() }), []);
    let is_listing =
        |(_, body): &&Answer| matches!(body, Body::Replicated(ReplicaReply::ListedWithResume(_)));
    assert_eq!(bench.sync().iter().filter(is_listing).count(), 2);
}

#[test]
fn values_are_skipped_only_while_they_have_expired_by_the_confirmed_time() {
    let mut bench = with_group(config(1), 0);
    store(&mut bench, 0..100, &expired("v"));
    let second_read = |bench: &mut Bench| {
        head(bench, false);
        head(bench, false)
    };
    bench.now.wall_ms = WALL_MS + 60_000;
    assert_eq!(second_read(&mut bench), (None, 100), "the local clock does not suffice");
    bench.confirm_time(WALL_MS + 999);
    assert_eq!(second_read(&mut bench), (None, 100), "a coordinator's clock may be slow");
    bench.confirm_time(WALL_MS + 1_000);
    assert_eq!(second_read(&mut bench), (None, 1));
}

#[test]
fn clock_that_is_set_back_reveals_skipped_values() {
    let mut bench = with_tombstones(10);
    store(&mut bench, 11..20, &expired("v"));
    bench.confirm_time(WALL_MS + 60_000);
    assert_eq!(head(&mut bench, false).0, None);
    bench.confirm_time(WALL_MS - 1);
    assert_eq!(head(&mut bench, false).0, Some(name(11)));
}

#[test]
fn fast_clock_skips_no_values_once_the_confirmed_time_is_corrected() {
    let mut bench = with_tombstones(10);
    store(&mut bench, 11..20, &expired("v"));
    bench.confirm_time(WALL_MS + 60_000);
    head(&mut bench, false);
    bench.confirm_time(WALL_MS - 1);
    bench.now.wall_ms = WALL_MS + 60_000;
    let (_, listed) = head(&mut bench, false);
    assert!(listed >= 9, "{listed}");
}

#[test]
fn scans_and_clusters_with_older_nodes_get_plain_listings() {
    let is_plain =
        |answers: Vec<Answer>| matches!(answers[..], [(_, Body::Replicated(ReplicaReply::Listed(_)))]);
    let mut bench = with_tombstones(10);
    let range = KeyBounds { listed_max: 1, ..whole_group() };
    assert!(is_plain(ask(&mut bench, KeyBounds { to: None, ..range.clone() })));
    bench.step(Event::Fact(Fact::ClusterProtocol(Version::SIX)));
    assert!(is_plain(ask(&mut bench, range)));
    assert!(bench.replica.shard.dead_spans.is_empty());
}
