//! A hole has only the damaged keys, and its sources count for each of them.
//!
//! I-190: a hole with known hashes refuses and hides only the keys with those hashes.
//!
//! I-192: a key leaves its hole once enough replicas without a hole in that key have been read, and no
//! earlier.

use super::*;
use crate::tests::rebuild::replacement_config;
use anser_model::KeyspaceName;
use anser_model::ring::Keyspace;

#[test]
fn a_bad_block_costs_only_the_keys_with_its_hashes() {
    let mut node = with_lost_overwrites(ring(), 8);
    assert_eq!(node.refused_keys(), Vec::from_iter(0..8));
    let report = node.bench.summary.open_holes[0];
    assert_eq!((report.cause, report.tree.keyspace, report.keys), (HoleCause::Table, KEYSPACE, Some(8)));
    node.restart();
    assert_eq!(node.refused_keys(), Vec::from_iter(0..8));
    node.heal();
    node.assert_healed();
}

#[test]
fn hundreds_of_bad_blocks_make_few_holes_and_hide_no_other_key() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    // The SSTable is sparse, so a block has five of these keys in four chunks.
    (1000..2500).for_each(|number| node.put(&name(number), version(number, 3000)));
    node.flush();
    let sstable = node.sstables()[1];
    (0..290).for_each(|block| assert!(node.store().flip_bit(sstable, 4 * block)));
    let found = node.compact(&CompactionInputs::Single(sstable));
    node.bench.own(found);
    node.bench.run_until_idle();
    assert!(node.refused_keys().is_empty());
    assert!((1..=16).contains(&node.bench.summary.holes));
    assert!(node.bench.disk.status_slot.as_ref().unwrap().len() < 16 * 5 * 290);
    node.heal();
    node.assert_healed();
}

#[test]
fn damage_that_is_reported_before_the_ring_opens_its_holes_before_the_shard_serves() {
    let node = Node::filled(ring(), SMALL_BYTES);
    let mut bench = Bench::cold(config(10), node.bench.disk.clone());
    bench.timeout();
    bench.read_back();
    bench.own(Feedback::GroupCorrupt { group: 0, damage: vec![node.corrupt("k0")] });
    bench.adopt_ring();
    bench.check_directory(DirectoryTrust::Current);
    assert_eq!(bench.facts.last(), Some(&false));
    bench.run_until_idle();
    assert_eq!(bench.facts.last(), Some(&true));
    assert!(!bench.summary.open_holes.is_empty());
}

#[test]
fn only_the_keys_that_a_source_lacks_too_stay_in_the_hole() {
    let mut node = with_lost_overwrites(ring(), 8);
    let second = node.hashes(&["k1", "k20"]);
    let third = node.hashes(&["k2", "k30"]);
    node.fetch_from_damaged(&second, &third);
    assert!(node.bench.summary.stuck_holes.contains(&node.partition("k1")));
    node.restart();
    assert_eq!((node.refused_keys(), node.repair()), (vec![1, 2], false));
    node.heal();
    node.assert_healed();
}

#[test]
fn a_source_names_only_the_wanted_keys_that_it_lacks_even_at_one_hash_position() {
    let mut ring = ring();
    ring.grouped.insert(KEYSPACE);
    let mut node = Node::empty(ring);
    (1..).zip(["{g}a", "{g}b", "{g}c"]).for_each(|(counter, name)| node.put(name, version(counter, 10)));
    node.lose_record(0);
    node.restart();
    let lost = node.hashes(&["{g}a"]);
    for keys in [node.hashes(&["{g}b"]), node.hashes(&["{g}a", "{g}c"]), KeySet::all()] {
        let span = span::of_partition(node.partition("{g}a"));
        let span = KeySpan { from: node.stored_key("{g}a").as_bytes().clone(), ..span };
        let read = ReadHole { gc_generation: GcGeneration(0), span, keys, is_loss_accepted: false };
        let expected = node.hole_page(&read, &lost);
        assert_eq!(node.ask(node.peer_header(), ReplicaRequest::ReadHole(Box::new(read))), expected);
    }
}

#[test]
fn the_other_sources_of_a_register_are_read_again_after_one_has_reported_its_loss() {
    let mut node = Node::empty(ring_with_factor(5, 5));
    node.put_locally("k0", &version(1, 10));
    node.lose_record(0);
    Arc::make_mut(&mut node.bench.ring).linearizable.insert(KEYSPACE);
    node.restart();
    let mut sources = Vec::new();
    while let Some(asked) = node.bench.asked().pop() {
        let Body::Replicate(ReplicaRequest::ReadHole(read)) = &asked.body else { panic!("{asked:?}") };
        sources.push(asked.to.node);
        let lost = if sources.get(3) == sources.last() { KeySet::all() } else { KeySet::none() };
        let page = node.hole_page(read, &lost);
        node.bench.answer(&asked, page);
        node.bench.run_until_idle();
        node.bench.pass_ms(10);
    }
    assert_eq!(sources.len(), 7);
    assert!(node.bench.summary.open_holes.is_empty());
}

#[test]
fn an_empty_keyspace_with_one_replica_gets_no_hole() {
    let mut ring = ring();
    let name = KeyspaceName::new("cache").unwrap();
    let cache = Keyspace { id: KeyspaceId(2), name, replicas: Replicas::PerDc(1), ..Keyspace::first() };
    let profiles = [cache.replicas.clone(), ring.keyspaces[0].replicas.clone()];
    ring.placement = Placement::compute(ring.ring_version, 8, &profiles, &ring.roster, None).unwrap();
    ring.last_keyspace = cache.id;
    ring.keyspaces.push(cache);
    let mut node = with_lost_overwrites(ring, 20);
    assert!(node.bench.summary.damaged_sole_replicas.is_empty());
    node.heal();
    node.assert_healed();
}

#[test]
fn a_read_tells_a_hole_from_a_wiped_replica() {
    let mut damaged = Node::filled(ring(), SMALL_BYTES);
    damaged.open_hole("k0");
    let mut wiped = Node::empty(ring());
    wiped.bench = Node::start(replacement_config(2), FakeDisk::default(), ring());
    for (mut node, refusal) in [(damaged, Refusal::Lost), (wiped, Refusal::NotServing)] {
        assert_refused(node.bench.read("k0", ReadMode::Full), refusal);
    }
}
