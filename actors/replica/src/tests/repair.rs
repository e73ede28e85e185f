//! Catching up with another copy, whose answers are told here.

use super::*;
use anser_proto::sync::{SyncReply, SyncRequest, TreeName};

/// The node's syncer has a key's partition catch up with node 2's copy.
pub fn catch_up(bench: &mut Bench, name: &str, from: u8) -> Vec<Answer> {
    let partition = bench.place(&key(name)).partition;
    let tree = TreeName { partition, keyspace: KEYSPACE };
    bench.step(Event::Message(Envelope {
        from: Address { node: member(from).node, role: Role::Syncer, slot: 0 },
        to: Address { node: member(1).node, role: Role::Replica, slot: u32::from(partition.0) },
        op: OpId { generation: 4, seq: 99 },
        step: RingVersion(1),
        deadline: PATIENCE,
        body: Body::Sync(SyncRequest::CatchUp { tree, with: member(2).node }),
    }))
}

pub fn range(entries: Vec<PageEntry>, more: Option<Key>) -> Body {
    Body::Replicated(ReplicaReply::Range { entries, more })
}

/// What it asks node 2 beside, once it has read its own keys: for how many of them.
pub fn asked_beside(bench: &mut Bench) -> (Envelope, usize) {
    bench.settle();
    let asked = bench.asked().remove(0);
    assert_eq!(asked.to.node, member(2).node);
    match &asked.body {
        Body::Replicate(ReplicaRequest::ReadRange { except, .. }) => (asked.clone(), except.len()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_copy_merges_what_it_lacks_part_by_part_and_counts_it() {
    let mut bench = Bench::new();
    bench.store("k", &foreign(1, "old"));
    bench.sync();
    assert_eq!(catch_up(&mut bench, "k", 1), []);
    let (asked, beside) = asked_beside(&mut bench);
    assert_eq!(beside, 1);
    let newer = foreign(2, "new");
    let page = range(vec![bench.entry("k", &newer)], Some(key("k")));
    assert_eq!(bench.answer(&asked, page), [], "it is not durable yet");
    let (asked, _) = asked_beside(&mut bench);
    let op = OpId { generation: asked.op.generation + 1, ..asked.op };
    assert_eq!(
        bench.answer(&Envelope { op, ..asked.clone() }, range(Vec::new(), None)),
        [],
        "a predecessor's"
    );
    let bytes = u64::try_from(1 + newer.encode().len()).unwrap();
    let done = Body::Synced(SyncReply::CaughtUp { keys: 1, bytes });
    assert_eq!(bench.answer(&asked, range(Vec::new(), None)), [(99, done)]);
    assert_eq!(bench.answer(&asked, range(Vec::new(), None)), [], "a late answer");
}

#[test]
fn it_ends_early_where_the_other_is_silent_or_refuses() {
    let mut bench = Bench::new();
    assert_eq!(catch_up(&mut bench, "k", 1), []);
    let (asked, _) = asked_beside(&mut bench);
    assert_eq!(bench.answer(&asked, refused(Refusal::NotServing)), [(99, refused(Refusal::NotServing))]);
    assert_eq!(catch_up(&mut bench, "k", 1), []);
    asked_beside(&mut bench);
    bench.now.tick = bench.now.tick.plus_ms(10_000);
    assert_eq!(bench.timeout(), [(99, refused(Refusal::NotServing))]);
    assert_eq!(
        catch_up(&mut bench, "k", 2),
        [(99, refused(Refusal::NotAllowed))],
        "only its own node's syncer"
    );
}

#[test]
fn it_ends_with_the_patience_of_its_syncer() {
    let mut bench = Bench::new();
    assert_eq!(catch_up(&mut bench, "k", 1), []);
    // The other shows parts without end.
    for _ in 0..5 {
        let (asked, _) = asked_beside(&mut bench);
        assert_eq!(bench.answer(&asked, range(Vec::new(), Some(key("k")))), []);
    }
    let (asked, _) = asked_beside(&mut bench);
    bench.now.tick = PATIENCE.plus_ms(1);
    let answers = bench.answer(&asked, range(Vec::new(), Some(key("k"))));
    assert_eq!((answers, bench.asked()), (vec![(99, refused(Refusal::NotServing))], vec![]));
}

#[test]
fn before_there_is_a_ring_no_roots_are_due() {
    let mut bench = Bench::cold(config(1), FakeDisk::default());
    bench.timeout();
    bench.recover();
    bench.step(Event::Fact(Fact::ClusterSpeaks(Version::TWO)));
    assert_eq!(bench.replica.next_timeout(), None);
}

#[test]
fn nodes_that_no_tree_has_are_refused() {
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
        bench.ask(Ask { from: 2, role: Role::Replica, ..Ask::default() }, request).1.remove(0).1
    };
    let nothing = |nodes: usize| Body::Replicated(ReplicaReply::Nodes { children: vec![0; 16 * nodes] });
    assert_eq!(ask(1, vec![0, 15]), nothing(2));
    assert_eq!(ask(u8::MAX, vec![u32::MAX]), nothing(1));
    for (level, nodes) in [(0, vec![1]), (1, vec![16]), (5, vec![u32::MAX >> 4]), (0, vec![0; 257])] {
        assert_eq!(ask(level, nodes), refused(Refusal::NotAllowed));
    }
}

#[test]
fn others_are_shown_what_they_lack_and_nothing_else() {
    let mut bench = Bench::new();
    for name in ["a", "k"] {
        bench.store(name, &foreign(1, name));
    }
    bench.sync();
    let partition = bench.place(&key("k")).partition;
    let mut show = |except: Vec<u64>| {
        let range = anser_proto::sync::KeyRange {
            keyspace: KEYSPACE,
            from: 0,
            to: u32::MAX,
            after: None,
            until: None,
        };
        let request = ReplicaRequest::ReadRange { partition, gc_generation: GcGeneration(0), range, except };
        let (_, answers) = bench.ask(Ask { from: 2, role: Role::Replica, ..Ask::default() }, request);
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
