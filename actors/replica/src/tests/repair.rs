//! Anti-entropy repair against a scripted peer.

use super::*;
use anser_proto::quorum::sync::{MerkleTreeName, SyncReply, SyncRequest};

/// As the syncer of node `from`, requests a repair of a key's tree from node 2.
pub fn request_repair(bench: &mut Bench, name: &str, from: u8) -> Vec<Answer> {
    request_repair_from(bench, name, from, 2)
}

pub fn request_repair_from(bench: &mut Bench, name: &str, from: u8, source: u8) -> Vec<Answer> {
    let partition = bench.place(&key(name)).partition;
    let tree = MerkleTreeName { partition, keyspace: KEYSPACE };
    bench.step(Event::Message(Envelope {
        from: Address { node: member(from).node, role: Role::Syncer, slot: 0 },
        to: Address { node: member(1).node, role: Role::Replica, slot: u32::from(partition.0) },
        op: OpId { generation: 4, seq: 99 },
        ring_version: RingVersion(1),
        deadline: FAR_DEADLINE,
        body: Body::Sync(SyncRequest::RepairTree { tree, with: member(source).node }),
    }))
}

pub fn range(entries: Vec<PageEntry>, more: Option<Key>) -> Body {
    Body::Replicated(ReplicaReply::Range { entries, more })
}

/// Returns the shard's next range request to node 2, and the number of fingerprints that it excludes.
pub fn next_range_request(bench: &mut Bench) -> (Envelope, usize) {
    bench.run_until_idle();
    let asked = bench.asked().remove(0);
    assert_eq!(asked.to.node, member(2).node);
    match &asked.body {
        Body::Replicate(ReplicaRequest::ReadRange { except, .. }) => (asked.clone(), except.len()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn repair_merges_missing_keys_page_by_page_and_counts_them() {
    let mut bench = Bench::new();
    bench.store("k", &foreign(1, "old"));
    bench.sync();
    assert_eq!(request_repair(&mut bench, "k", 1), []);
    let (asked, excluded) = next_range_request(&mut bench);
    assert_eq!(excluded, 1);
    let newer = foreign(2, "new");
    let page = range(vec![bench.entry("k", &newer)], Some(key("k")));
    assert_eq!(bench.answer(&asked, page), [], "the page is not durable yet");
    let (asked, _) = next_range_request(&mut bench);
    let op = OpId { generation: asked.op.generation + 1, ..asked.op };
    assert_eq!(
        bench.answer(&Envelope { op, ..asked.clone() }, range(Vec::new(), None)),
        [],
        "a reply to another actor generation"
    );
    let bytes = u64::try_from(1 + newer.encode().len()).unwrap();
    let done = Body::Synced(SyncReply::TreeRepaired { keys: 1, bytes });
    assert_eq!(bench.answer(&asked, range(Vec::new(), None)), [(99, done)]);
    assert_eq!(bench.answer(&asked, range(Vec::new(), None)), [], "a late reply");
}

#[test]
fn page_with_more_keys_than_may_be_pending_is_merged_completely() {
    let mut config = config(1);
    config.limits.pending_max = 2;
    let mut bench = Bench::warm(config, FakeDisk::default());
    let partition = bench.place(&key("k")).partition;
    let names = (0..1000).map(|number| format!("k{number}"));
    let names = names.filter(|name| bench.place(&key(name)).partition == partition);
    let entries = names.take(5).map(|name| bench.entry(&name, &foreign(1, "v"))).collect();
    assert_eq!(request_repair(&mut bench, "k", 1), []);
    let (asked, _) = next_range_request(&mut bench);
    bench.answer(&asked, range(entries, Some(key("k"))));
    let (asked, _) = next_range_request(&mut bench);
    let answers = bench.answer(&asked, range(Vec::new(), None));
    assert!(
        matches!(answers[..], [(_, Body::Synced(SyncReply::TreeRepaired { keys: 5, .. }))]),
        "{answers:?}"
    );
}

#[test]
fn repair_waits_for_the_sync_of_keys_that_it_skipped_as_equal() {
    let mut bench = Bench::new();
    let partition = bench.place(&key("k")).partition;
    // Enough keys that the tree has more than one leaf.
    for number in 0..1_000 {
        bench.store(&format!("k{number}"), &foreign(1, "v"));
    }
    assert_eq!(request_repair(&mut bench, "k", 1), []);
    let asked = bench.asked().remove(0);
    let tree = bench.replica.leaves(partition, KEYSPACE).unwrap();
    let children = tree.children(0, 0);
    let children = children.iter().map(|(_, child)| anser_model::merkle::short(child.hash)).collect();
    assert_eq!(bench.answer(&asked, Body::Replicated(ReplicaReply::Nodes { children })), []);
    assert_eq!((bench.asked(), bench.sent.len()), (vec![], 0), "the trees are equal");
    bench.sync();
    let synced = bench.sent.remove(0);
    let done = Body::Synced(SyncReply::TreeRepaired { keys: 0, bytes: 0 });
    assert_eq!(bench.step(Event::Message(synced)), [(99, done)]);
}

#[test]
fn repair_fails_if_the_source_refuses_or_times_out() {
    let mut bench = Bench::new();
    assert_eq!(request_repair(&mut bench, "k", 1), []);
    let (asked, _) = next_range_request(&mut bench);
    assert_eq!(bench.answer(&asked, refused(Refusal::NotServing)), [(99, refused(Refusal::NotServing))]);
    assert_eq!(request_repair(&mut bench, "k", 1), []);
    next_range_request(&mut bench);
    bench.now.tick = bench.now.tick.plus_ms(10_000);
    assert_eq!(bench.timeout(), [(99, refused(Refusal::NotServing))]);
    assert_eq!(
        request_repair(&mut bench, "k", 2),
        [(99, refused(Refusal::NotAllowed))],
        "only the local syncer may request a repair"
    );
}

#[test]
fn repair_repeats_a_request_that_tombstone_gc_has_overtaken() {
    let mut bench = Bench::new();
    let stale = |generation| refused(Refusal::StaleGcGeneration(GcGeneration(generation)));
    let asked_after = |asked: &Envelope| match &asked.body {
        Body::Replicate(ReplicaRequest::ReadRange { gc_generation, range, .. }) => {
            (gc_generation.0, range.after.clone())
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(request_repair(&mut bench, "k", 1), []);
    let (first, _) = next_range_request(&mut bench);
    assert_eq!(bench.answer(&first, range(Vec::new(), Some(key("j")))), []);
    let (refused_by_source, _) = next_range_request(&mut bench);
    assert_eq!(bench.answer(&refused_by_source, stale(1)), []);
    let (in_transit, _) = next_range_request(&mut bench);
    assert_eq!(asked_after(&in_transit), (1, Some(key("j"))));

    // A late refusal advances the shard's generation, so that it cannot merge the page.
    assert_eq!(bench.answer(&first, stale(2)), []);
    assert_eq!(bench.answer(&in_transit, range(vec![bench.entry("k", &foreign(1, "v"))], None)), []);
    let (mut asked, _) = next_range_request(&mut bench);
    assert_eq!(asked_after(&asked), (2, Some(key("j"))));

    for generation in 3..9 {
        assert_eq!(bench.answer(&asked, stale(generation)), []);
        (asked, _) = next_range_request(&mut bench);
    }
    assert_eq!(bench.answer(&asked, stale(9)), [(99, stale(9))], "the repetitions are bounded");
}

#[test]
fn repair_ends_at_the_syncers_deadline() {
    let mut bench = Bench::new();
    assert_eq!(request_repair(&mut bench, "k", 1), []);
    // The source returns an endless series of pages.
    for _ in 0..5 {
        let (asked, _) = next_range_request(&mut bench);
        assert_eq!(bench.answer(&asked, range(Vec::new(), Some(key("k")))), []);
    }
    let (asked, _) = next_range_request(&mut bench);
    bench.now.tick = FAR_DEADLINE.plus_ms(1);
    let answers = bench.answer(&asked, range(Vec::new(), Some(key("k"))));
    assert_eq!((answers, bench.asked()), (vec![(99, refused(Refusal::NotServing))], vec![]));
}

#[test]
fn roots_are_not_reported_without_a_ring() {
    let mut bench = Bench::cold(config(1), FakeDisk::default());
    bench.timeout();
    bench.recover();
    assert_eq!(bench.timer("roots"), None);
}

#[test]
fn invalid_merkle_node_queries_are_refused() {
    let mut bench = Bench::new();
    let partition = bench.place(&key("k")).partition;
    let mut ask = |level, nodes: Vec<u32>| {
        let request = ReplicaRequest::ReadNodes {
            partition,
            gc_generation: GcGeneration(0),
            keyspace: KEYSPACE,
            level,
            nodes,
        };
        bench.ask(Header { from: 2, role: Role::Replica, ..Header::default() }, request).1.remove(0).1
    };
    let nothing = |nodes: usize| Body::Replicated(ReplicaReply::Nodes { children: vec![0; 16 * nodes] });
    assert_eq!(ask(1, vec![0, 15]), nothing(2));
    assert_eq!(ask(u8::MAX, vec![u32::MAX]), nothing(1));
    for (level, nodes) in [(0, vec![1]), (1, vec![16]), (5, vec![u32::MAX >> 4]), (0, vec![0; 257])] {
        assert_eq!(ask(level, nodes), refused(Refusal::NotAllowed));
    }
}

#[test]
fn a_range_read_omits_keys_with_excluded_fingerprints() {
    let mut bench = Bench::new();
    for name in ["a", "k"] {
        bench.store(name, &foreign(1, name));
    }
    bench.sync();
    let partition = bench.place(&key("k")).partition;
    let mut show = |except: Vec<u64>| {
        let range = anser_proto::quorum::sync::KeyRange {
            keyspace: KEYSPACE,
            from: 0,
            to: u32::MAX,
            after: None,
            until: None,
        };
        let request = ReplicaRequest::ReadRange {
            partition,
            gc_generation: GcGeneration(0),
            range: Box::new(range),
            except,
        };
        let (_, answers) = bench.ask(Header { from: 2, role: Role::Replica, ..Header::default() }, request);
        match answers.into_iter().next() {
            Some((_, Body::Replicated(ReplicaReply::Range { entries, more: None }))) => entries,
            other => panic!("{other:?}"),
        }
    };
    let [shown] = <[PageEntry; 1]>::try_from(show(Vec::new())).unwrap();
    let stored = anser_storage::StoreKey::of(&ring(), KEYSPACE, &shown.place.key);
    let print = anser_storage::fingerprint_of(stored.as_bytes(), &shown.state).unwrap();
    assert_eq!(show(vec![anser_model::merkle::short(print.0)]), []);
}
