//! Holes in transfers: as a source, in a source, in moves and in hints.
//!
//! I-143: a replica does not count as a source of the keys in its holes, in a full read or in a Merkle diff.

use super::*;
use crate::shard::hashes::UNKNOWN_HASH;
use crate::tests::rebuild::{answer_with_empty_pages, replacement_config};
use crate::tests::repair::request_repair;
use anser_machine::AcceptedLoss;
use anser_model::KeyspaceName;
use anser_model::merkle::TreeId;
use anser_model::ring::{Keyspace, Move, MoveProgress};
use anser_proto::damage::{HoleState, HoleWait};
use std::collections::BTreeSet;

fn partial(entries: Vec<PageEntry>, more: Option<PageKey>) -> Body {
    Body::Replicated(ReplicaReply::PartialPage { entries, more })
}

fn accept_loss(bench: &mut Bench, partitions: impl IntoIterator<Item = PartitionId>, intact: u8) {
    let whole = partitions.into_iter().map(|at| (at, BTreeSet::from([member(intact).node]))).collect();
    bench.step(Event::Fact(Fact::LossAccepted(Arc::new(AcceptedLoss { whole, ..AcceptedLoss::default() }))));
}

#[test]
fn a_source_sends_the_keys_outside_its_hole_and_says_so() {
    let mut node = with_hole();
    let partition = node.partition("k0");
    // A key in the hole is not sent even though it is readable.
    node.put_locally("k0", &version(999, 10));
    let lost: Vec<Key> = node.refused_keys().into_iter().map(|number| key(&name(number))).collect();
    let mut rest = node.peer_entries(&span::of_partition(partition));
    rest.retain(|entry| !lost.contains(&entry.place.key));
    let gc_generation = GcGeneration(0);
    let whole = ReplicaRequest::ReadPage { partition, gc_generation, after: None };
    assert_eq!(node.ask(node.peer_header(), whole), partial(rest.clone(), None));

    let stored = StoreKey::of(&ring(), KEYSPACE, &rest[0].place.key);
    let span = Box::new(span::within(partition, stored.as_bytes(), Some(&stored.behind())));
    let disjoint = ReplicaRequest::ReadSpan { gc_generation, span };
    assert_eq!(node.ask(node.peer_header(), disjoint), page(rest[..1].to_vec(), false));
}

/// A shard with a hole in a Merkle tree that has more than one leaf.
fn with_hole_in_a_deep_tree() -> Node {
    let mut node = Node::empty(ring());
    (0..800).for_each(|number| node.put(&name(number), version(number + 1, 300)));
    node.flush();
    node.open_hole("k0");
    node
}

fn children(node: &mut Node) -> Vec<u64> {
    let partition = node.partition("k0");
    let gc_generation = GcGeneration(0);
    let request =
        ReplicaRequest::ReadNodes { partition, gc_generation, keyspace: KEYSPACE, level: 0, nodes: vec![0] };
    match node.ask(node.peer_header(), request) {
        Body::Replicated(ReplicaReply::Nodes { children }) => children,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_merkle_nodes_of_a_hole_match_no_others_until_it_is_closed() {
    let mut node = with_hole_in_a_deep_tree();
    let leaf = (node.stored_key("k0").position().0 >> 28) as usize;
    let hashes = children(&mut node);
    assert!(
        hashes[leaf] == UNKNOWN_HASH && hashes.iter().filter(|hash| **hash != UNKNOWN_HASH).count() >= 10
    );
    node.fetch();
    assert_eq!(children(&mut node)[leaf], UNKNOWN_HASH);

    // A source with a hole in the same leaves sends the same hashes.
    request_repair(&mut node.bench, "k0", 1);
    let asked = node.bench.asked().remove(0);
    node.bench.answer(&asked, Body::Replicated(ReplicaReply::Nodes { children: hashes }));
    node.bench.run_until_idle();
    let asked = node.bench.asked().remove(0);
    assert!(matches!(asked.body, Body::Replicate(ReplicaRequest::ReadRange { .. })));
    let ended = node.bench.answer(&asked, partial(Vec::new(), None));
    assert_eq!(ended, [(99, refused(Refusal::NotServing))], "the diff has not read everything");
    node.heal();
    assert!(!children(&mut node).contains(&UNKNOWN_HASH));
}

fn cursor(asked: &Envelope) -> Option<PageKey> {
    match &asked.body {
        Body::Replicate(ReplicaRequest::ReadPage { after, .. }) => after.clone(),
        other => panic!("{other:?}"),
    }
}

/// Answers requests with empty pages until the next one for node 2's replica of a partition. Node 3 refuses
/// that partition, so node 2 is read in full.
fn next_for_node_two(bench: &mut Bench, partition: PartitionId) -> Envelope {
    let is_wanted = |asked: &Envelope| asked.to.slot == partition.0.into();
    for _ in 0..ROUNDS_MAX {
        bench.run_until_idle();
        bench.pass_ms(50);
        match answer_with_empty_pages(bench, is_wanted).pop() {
            Some(asked) if asked.to.node == member(2).node => return asked,
            Some(asked) => _ = bench.answer(&asked, refused(Refusal::Busy)),
            None => {}
        }
    }
    panic!("node 2 is not asked");
}

#[test]
fn a_rebuild_merges_what_a_source_has_outside_its_hole_but_waits_for_the_rest() {
    let mut bench = Bench::warm(replacement_config(1), FakeDisk::default());
    let partition = bench.place(&key("k")).partition;
    let entry = bench.entry("k", &foreign(2, "outside"));
    let first = next_for_node_two(&mut bench, partition);
    bench.answer(&first, partial(vec![entry.clone()], Some(entry.place.clone())));
    let second = next_for_node_two(&mut bench, partition);
    assert_eq!(cursor(&second), Some(entry.place.clone()));
    // The source has healed meanwhile, but the first page lacked keys.
    bench.answer(&second, page(Vec::new(), false));
    let retry = next_for_node_two(&mut bench, partition);
    assert_eq!((cursor(&retry), &bench.summary.joining), (None, &BTreeSet::from([partition])));
    assert!(bench.replica.shard.engine.remembered(&StoreKey::of(&ring(), KEYSPACE, &key("k"))).is_some());

    bench.answer(&retry, partial(Vec::new(), Some(entry.place)));
    let retry = next_for_node_two(&mut bench, partition);
    assert_eq!(cursor(&retry), None, "the keys behind the hole are not read again and again");
    bench.answer(&retry, page(Vec::new(), false));
    bench.run_until_idle();
    bench.pass_ms(2_000);
    answer_with_empty_pages(&mut bench, |_| false);
    assert!(bench.summary.joining.is_empty());
}

#[test]
fn a_rebuild_also_waits_for_the_hole_of_a_source_that_it_reads_by_diff() {
    let mut bench = Bench::warm(replacement_config(1), FakeDisk::default());
    let is_diff = |asked: &Envelope| matches!(asked.body, Body::Replicate(ReplicaRequest::ReadRange { .. }));
    let mut diffs = 0;
    for _ in 0..20 {
        bench.pass_ms(500);
        for asked in answer_with_empty_pages(&mut bench, is_diff) {
            bench.answer(&asked, partial(Vec::new(), None));
            diffs += 1;
        }
    }
    assert!(diffs > 8 && bench.summary.joining.len() == 8, "{diffs} diffs, {:?}", bench.summary.joining);
    bench.pass_ms(2_000);
    answer_with_empty_pages(&mut bench, |_| false);
    assert!(bench.summary.joining.is_empty());
}

#[test]
fn an_interrupted_read_is_not_resumed_behind_a_hole() {
    let mut bench = Bench::warm(replacement_config(1), FakeDisk::default());
    let partition = bench.place(&key("k")).partition;
    let entry = bench.entry("k", &foreign(2, "outside"));
    let first = next_for_node_two(&mut bench, partition);
    bench.answer(&first, partial(vec![entry.clone()], Some(entry.place)));
    let second = next_for_node_two(&mut bench, partition);
    bench.answer(&second, refused(Refusal::Busy));
    assert_eq!(cursor(&next_for_node_two(&mut bench, partition)), None);
}

#[test]
fn a_hole_with_a_silent_source_waits_for_that_node_and_not_for_an_operator() {
    let mut node = with_hole();
    assert!(node.bench.summary.hole_waits.is_empty());
    for _ in 0..60 {
        node.fetch_except(|asked: &Envelope| asked.to.node == member(2).node);
        node.bench.run_until_idle();
        node.bench.pass_ms(1000);
    }
    let down = [member(2).node].into();
    let wait = HoleWait { state: HoleState::WaitsForNodes, down, ..HoleWait::default() };
    assert_eq!(node.bench.summary.hole_waits.values().next(), Some(&wait));
}

#[test]
fn overlapping_holes_wait_and_alert_until_the_loss_is_accepted() {
    let mut node = with_hole();
    let partitions = node.bench.summary.hole_partitions.clone();
    let is_for_node_two = |asked: &Envelope| asked.to.node == member(2).node;
    let with_lost_keys = |entries| {
        let page = HolePage { entries, more: None, lacking: KeySet::all() };
        Body::Replicated(ReplicaReply::HolePage(Box::new(page)))
    };
    let answer_with_holes = |node: &mut Node, entries: &[PageEntry]| {
        for asked in node.fetch_except(is_for_node_two) {
            node.bench.answer(&asked, with_lost_keys(entries.to_vec()));
        }
        node.bench.run_until_idle();
        node.bench.pass_ms(1000);
    };
    (0..15).for_each(|_| answer_with_holes(&mut node, &[]));
    assert_eq!((&node.bench.summary.stuck_holes, node.bench.summary.waiting), (&partitions, 0));
    let damaged = [member(2).node].into();
    let wait = HoleWait { state: HoleState::WaitsForAcceptLoss, damaged, ..HoleWait::default() };
    assert_eq!(node.bench.summary.hole_waits.values().next(), Some(&wait));
    assert_eq!(node.get("k0"), Err(Refusal::Lost));

    // Only node 2 has the newest version, outside its own hole.
    let newest = successor(&node.peers["k0"], 500, VersionBody::Value(noise(500, 10)));
    let entries = [node.bench.entry("k0", &newest)];
    // No earlier request may fetch it.
    for asked in node.fetch_except(is_for_node_two) {
        node.bench.answer(&asked, with_lost_keys(Vec::new()));
    }
    accept_loss(&mut node.bench, partitions, 3);
    (0..3).for_each(|_| answer_with_holes(&mut node, &entries));
    node.peers.insert("k0".into(), newest);
    assert!(node.bench.summary.stuck_holes.is_empty());
    node.heal();
    node.assert_healed();
}

/// A shard with a hole in a partition that it does not hold, or that `is_joining`.
fn with_hole_elsewhere(is_joining: bool) -> (Node, String) {
    let mut ring = ring_of(8);
    let profile = ring.keyspaces[0].replicas.clone();
    let replicas = |name: &str| -> Vec<Member> {
        ring.placement.replicas(&profile, ring.partition_of(KEYSPACE, &key(name))).collect()
    };
    let foreign = (0..KEYS).map(name).find(|name| !replicas(name).contains(&member(1))).unwrap();
    let partition = ring.partition_of(KEYSPACE, &key(&foreign));
    let moving = Move { partition, leaves: Some(replicas(&foreign)[0]), profile, joins: Some(member(1)) };
    ring.moves.extend(is_joining.then_some(moving));
    let mut node = Node::empty(ring);
    node.put_locally(&foreign, &version(1, 10));
    node.flush();
    node.bench.asked();
    let damage = node.corrupt(&foreign);
    node.bench.own(Feedback::GroupCorrupt { group: 0, damage: vec![damage] });
    (node, foreign)
}

fn is_for_a_hole(asked: &Envelope) -> bool {
    matches!(asked.body, Body::Replicate(ReplicaRequest::ReadSpan { .. }))
}

fn progress(node: &Node) -> Vec<MoveProgress> {
    node.bench.summary.arrivals.values().map(|(_, progress)| *progress).collect()
}

#[test]
fn a_hole_in_hints_closes_without_a_source() {
    let (mut node, hinted) = with_hole_elsewhere(false);
    assert_eq!(node.fetch_except(|_| true), []);
    assert!(node.repair());
    assert_eq!((node.get(&hinted), node.bench.summary.holes), (Ok(KeyState::default()), 0));
}

#[test]
fn a_hole_in_a_joining_replica_fails_its_move() {
    let (mut node, _) = with_hole_elsewhere(true);
    node.bench.pass_ms(100);
    assert_eq!(
        (progress(&node), node.bench.asked().iter().any(is_for_a_hole)),
        (vec![MoveProgress::Failed], false)
    );
    node.bench.change_ring(Record { ring_version: RingVersion(2), ..ring_of(8) });
    node.heal();
}

#[test]
fn a_replica_that_stays_completes_its_move_only_without_a_hole() {
    let mut node = with_hole();
    let mut ring = Record { ring_version: RingVersion(2), ..ring() };
    let profile = ring.keyspaces[0].replicas.clone();
    ring.moves =
        vec![Move { partition: node.partition("k0"), profile, leaves: Some(member(3)), joins: None }];
    let mut held = node.bench.asked();
    node.bench.change_ring(ring);
    held.extend(node.fetch_except(is_for_a_hole));
    assert_eq!(progress(&node), [MoveProgress::InFlight]);
    held.iter().for_each(|asked| node.answer(asked));
    node.fetch();
    assert_eq!(progress(&node), [MoveProgress::Complete]);
}

/// Five nodes. The first keyspace has five replicas, and the second has three.
fn ring_with_two_factors() -> Record {
    let mut ring = ring_with_factor(5, 5);
    let narrow =
        Keyspace { id: KeyspaceId(2), name: KeyspaceName::new("narrow").unwrap(), ..Keyspace::first() };
    let profiles = [narrow.replicas.clone(), ring.keyspaces[0].replicas.clone()];
    ring.placement = Placement::compute(ring.ring_version, 8, &profiles, &ring.roster, None).unwrap();
    ring.last_keyspace = narrow.id;
    ring.keyspaces.push(narrow);
    ring
}

#[test]
fn a_keyspace_without_sources_does_not_keep_the_hole_of_another_open() {
    let ring = ring_with_two_factors();
    let mut node = Node::filled(ring.clone(), SMALL_BYTES);
    let sstable = node.store().manifest.tables[0].clone();
    node.store().flip_bit(TableId(sstable.id), sstable.meta_at);
    node.crash();
    node.fetch_except(|_| true);

    let is_foreign = |partition: &PartitionId| {
        ring.placement.replicas(&ring.keyspaces[1].replicas, *partition).all(|replica| replica != member(1))
    };
    let partition = (0..8).map(PartitionId).find(is_foreign).unwrap();
    let lacks = |keyspace: &Keyspace| {
        let keys = span::of_tree(TreeId { partition, keyspace: keyspace.id });
        node.bench.replica.shard.status.holes.lacks_part_of(&keys)
    };
    assert_eq!(ring.keyspaces.iter().map(lacks).collect::<Vec<_>>(), [true, false]);
}

#[test]
fn a_rebuild_does_not_wait_for_a_hole_in_a_keyspace_that_it_does_not_hold() {
    let ring = ring_with_two_factors();
    let mut node = Node::empty(ring.clone());
    node.bench = Node::start(replacement_config(2), FakeDisk::default(), ring.clone());
    let is_full_read =
        |asked: &Envelope| matches!(asked.body, Body::Replicate(ReplicaRequest::ReadPage { .. }));
    let is_in_hole = |asked: &Envelope| match &asked.body {
        Body::Replicate(ReplicaRequest::ReadRange { range, .. }) => range.keyspace != KEYSPACE,
        _ => is_full_read(asked),
    };
    // Every source has the hole. After one full read, the others would be compared by tree anyway.
    for _ in 0..ROUNDS_MAX {
        for asked in node.fetch_except(is_in_hole) {
            node.bench.answer(&asked, partial(Vec::new(), None));
        }
    }
    let holds_both = |partition: &PartitionId| {
        ring.placement.replicas(&ring.keyspaces[1].replicas, *partition).any(|replica| replica == member(1))
    };
    let waiting = &node.bench.summary.joining;
    assert!(!waiting.is_empty() && waiting.iter().all(holds_both), "{waiting:?}");
}

#[test]
fn a_replica_that_is_a_fallback_of_another_keyspace_does_not_read_itself() {
    let mut node = Node::filled(ring_with_two_factors(), SMALL_BYTES);
    let assignment = node.bench.replica.shard.assignment.as_ref().unwrap();
    let is_fallback = |name: &String| assignment.fallbacks(node.partition(name)).contains(&member(1).node);
    let damaged = (0..KEYS).map(name).find(is_fallback).unwrap();
    node.open_hole(&damaged);
    let is_own = |asked: &Envelope| is_for_a_hole(asked) && asked.to.node == member(1).node;
    // Step by step, since `run_until_idle` would deliver the shard's requests to itself unseen.
    for _ in 0..ROUNDS_MAX {
        node.bench.serve_disk();
        node.bench.sync();
        assert!(!node.bench.sent.iter().any(is_own));
        node.bench.asked().iter().for_each(|asked| node.answer(asked));
    }
    node.heal();
    node.assert_healed();
}

#[test]
fn a_replica_that_becomes_the_only_one_with_an_open_hole_waits_for_an_operator() {
    let mut node = with_hole();
    node.bench.change_ring(Record { ring_version: RingVersion(2), ..ring_of(1) });
    node.fetch_except(|_| true);
    node.bench.pass_ms(1000);
    assert_eq!(node.get("k0"), Err(Refusal::Lost));
    assert!(
        node.bench.summary.damaged_sole_replicas.iter().any(|tree| tree.partition == node.partition("k0"))
    );
}
