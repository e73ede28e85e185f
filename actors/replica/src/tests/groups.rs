//! Grouped keyspaces: listings with key bounds, and the repair of large groups.

use super::listings::all_of;
use super::repair::{next_range_request, range, request_repair, request_repair_from};
use super::*;
use anser_model::merkle::short;
use anser_proto::queries::range::{Boundary, KeyBounds, ListRange, RangeListing};
use anser_proto::quorum::sync::{MerkleTreeName, SyncReply};

/// A shard of a grouped keyspace, with this many keys in the group `g`.
pub fn with_group(config: ReplicaConfig, keys: usize) -> Bench {
    with_group_in(ring(), config, keys)
}

fn with_group_in(mut ring: Record, config: ReplicaConfig, keys: usize) -> Bench {
    ring.grouped.insert(KEYSPACE);
    let mut bench = Bench::with_ring(config, FakeDisk::default(), ring);
    for number in 0..keys {
        bench.store(&format!("{{g}}{number:04}"), &foreign(1, "v"));
        bench.serve_disk();
        bench.sync();
    }
    bench
}

pub fn whole_group() -> KeyBounds {
    KeyBounds {
        from: "{g}".into(),
        to: Some("{g~".into()),
        is_reverse: false,
        listed_max: u32::MAX,
        is_foreground: true,
    }
}

pub fn ask(bench: &mut Bench, bounds: KeyBounds) -> Vec<Answer> {
    let mut list = all_of(bench, "{g}");
    let (_, position) = bench.ring.position_of(KEYSPACE, &key("{g}"));
    list.keys.first = position.0;
    list.keys.last = position.0;
    bench.ask(Header::default(), ReplicaRequest::ListRange(Box::new(ListRange { list, bounds }))).1
}

/// The listing in the immediate reply.
fn list(bench: &mut Bench, bounds: KeyBounds) -> RangeListing {
    match ask(bench, bounds).as_slice() {
        [(_, Body::Replicated(ReplicaReply::Listed(listing)))] => *listing.clone(),
        other => panic!("{other:?}"),
    }
}

fn tree(bench: &Bench) -> MerkleTreeName {
    MerkleTreeName { partition: bench.place(&key("{g}")).partition, keyspace: KEYSPACE }
}

/// Answers a session's requests for Merkle nodes as a source that differs only in the group's leaf.
fn descend_to_the_group(bench: &mut Bench) {
    while let Some(asked) = bench.sent.last().cloned()
        && let Body::Replicate(ReplicaRequest::ReadNodes { level, nodes, .. }) = &asked.body
    {
        bench.sent.pop();
        let leaves = bench.replica.leaves(tree(bench).partition, KEYSPACE).unwrap();
        let children = nodes.iter().flat_map(|node| leaves.children(*level, *node));
        let children = children.map(|(_, child)| short(child.hash).rotate_left(1)).collect();
        assert_eq!(bench.answer(&asked, Body::Replicated(ReplicaReply::Nodes { children })), []);
    }
}

#[test]
fn listing_has_the_requested_direction_and_size_and_includes_tombstones() {
    let mut bench = with_group(config(1), 10);
    bench.mint("{g}0003", Write { body: VersionBody::Tombstone, ..write(2, "", Supersedes::Present) });
    bench.sync();
    let cases = [
        (false, 2, vec!["{g}0002", "{g}0003"], Some("{g}0003\0")),
        (true, 2, vec!["{g}0004", "{g}0003"], Some("{g}0003")),
        (true, 3, vec!["{g}0004", "{g}0003", "{g}0002"], None),
        (false, 0, vec!["{g}0002"], Some("{g}0002\0")),
    ];
    for (is_reverse, listed_max, keys, next) in cases {
        let bounds = KeyBounds {
            from: "{g}0002".into(),
            to: Some("{g}0005".into()),
            is_reverse,
            listed_max,
            is_foreground: true,
        };
        let listing = list(&mut bench, bounds);
        assert_eq!(listing.entries.iter().map(|entry| entry.key.to_string()).collect::<Vec<_>>(), keys);
        assert_eq!(listing.next.map(|Boundary { key, .. }| key), next.map(Bytes::from));
    }
}

#[test]
fn foreground_listings_are_capped_but_not_throttled() {
    let mut bench = with_group(config(1), 1100);
    for _ in 0..3 {
        bench.read("absent", ReadMode::Full);
        let listing = list(&mut bench, whole_group());
        assert_eq!(listing.entries.len(), 1024);
        assert!(listing.next.is_some());
    }
}

#[test]
fn foreground_listings_that_await_the_disk_are_bounded() {
    let mut config = flushing_config();
    config.limits.engine.cache_bytes = 0;
    let mut bench = with_group(config, 1);
    for _ in 0..2 {
        (0..64).for_each(|_| assert_eq!(ask(&mut bench, whole_group()), []));
        assert_eq!(ask(&mut bench, whole_group())[0].1, refused(Refusal::Busy));
        assert_eq!(bench.serve_disk().len(), 64);
    }
    assert_eq!(ask(&mut bench, whole_group()), []);
    assert_eq!(bench.own(Feedback::DiskFailed)[0].1, refused(Refusal::DiskFailed));
}

#[test]
fn repair_lists_a_large_group_in_pages_beyond_its_deadline_and_reports_the_count() {
    let mut bench = with_group(config(1), 2100);
    assert_eq!(request_repair(&mut bench, "{g}", 1), []);
    assert_eq!(request_repair_from(&mut bench, "{g}", 1, 3), [(99, refused(Refusal::Busy))]);
    descend_to_the_group(&mut bench);
    let mut answers = Vec::new();
    for expected in [1024, 1024, 52] {
        let (asked, listed) = next_range_request(&mut bench);
        assert_eq!(listed, expected);
        bench.now.tick = bench.now.tick.plus_us(FAR_DEADLINE.0);
        answers.extend(bench.answer(&asked, range(Vec::new(), None)));
    }
    let listed = SyncReply::GroupsListed { tree: tree(&bench), source: member(2).node, keys: 2100 };
    let repaired = SyncReply::TreeRepaired { keys: 0, bytes: 0 };
    assert_eq!(answers, [(99, Body::Synced(listed)), (99, Body::Synced(repaired))]);
}

/// A shard with a large group, which has accepted a handoff from node `holder`. Node 4 is no replica.
fn in_handoff_from(holder: u8) -> Bench {
    let ring = Record { roster: ring_of(4).roster, ..ring() };
    let mut bench = with_group_in(ring, config(1), 1100);
    let holder = member(holder).node;
    let mut offer =
        bench.sync_request(Role::Hints, SyncRequest::RepairTree { tree: tree(&bench), with: holder });
    offer.from.node = holder;
    assert_eq!(bench.step(Event::Message(offer)), []);
    descend_to_the_group(&mut bench);
    bench
}

#[test]
fn handoff_does_not_list_a_large_group() {
    let mut bench = in_handoff_from(4);
    let request_for_all_keys = |bench: &mut Bench| {
        bench.run_until_idle();
        let asked = bench.asked().remove(0);
        let Body::Replicate(ReplicaRequest::ReadRange { except, .. }) = &asked.body else {
            panic!("{asked:?}")
        };
        assert!(except.is_empty());
        asked
    };
    let asked = request_for_all_keys(&mut bench);
    let hint = bench.entry("{g}new", &foreign(2, "hinted"));
    bench.answer(&asked, range(vec![hint], Some(key("{g}new"))));
    let asked = request_for_all_keys(&mut bench);
    let answers = bench.answer(&asked, range(Vec::new(), None));
    assert!(
        matches!(answers[..], [(_, Body::Synced(SyncReply::TreeRepaired { keys: 1, .. }))]),
        "{answers:?}"
    );
}

#[test]
fn full_handoff_of_a_replica_does_not_fetch_the_equal_keys_of_a_group() {
    let mut bench = in_handoff_from(2);
    let (_, listed) = next_range_request(&mut bench);
    assert_eq!(listed, 1024);
}
