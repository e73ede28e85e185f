//! The quorum read that an executor begins when a coordinator in its data centre probes it.
//!
//! I-253: a prefetched read serves only the update whose probe began it. Its result outlasts neither a ring
//! change nor a loss of local data. Also checked by the simulator's `replies_match_plain_values`.
//!
//! I-254: a prefetch replaces the read of a batch. A busy key gets none, and an unused one bars the next for
//! its key until its deadline.

use super::*;
use anser_machine::{Event, Fact, ReplicaSummary};
use anser_model::Level;
use anser_proto::OpId;

fn probe_of(store: &Store) -> ExecuteRequest {
    let probe = ExecuteRequest::probe(name_of(store.keyspace), store.key.clone());
    ExecuteRequest { read_level: Some(Level::Quorum), ..probe }
}

/// Delivers a probe from node 3. Returns the messages that follow its answer.
fn probe(store: &mut Store) -> Vec<Envelope> {
    let request = probe_of(store);
    let mut sent = store.send_from(coordinator_of(3), request);
    assert_eq!(executed(&sent[..1]).replies, []);
    sent.split_off(1)
}

/// Delivers a probe, and lets its read finish.
fn prefetch(store: &mut Store) {
    let reads = probe(store);
    assert_eq!(label(&reads[0]), (1, "digest"));
    assert_eq!(store.finish(reads), []);
}

/// Delivers the update that belongs to the probe.
fn forward(store: &mut Store, command: Command) -> Vec<Envelope> {
    let request = store.request(vec![command]);
    store.send_from(coordinator_of(3), request)
}

#[test]
fn probe_has_the_read_level_deadline_and_number_of_its_update() {
    let mut store = Store::with_executors("default", 3, [2, 1, 3]);
    let request = ExecuteRequest { read_level: Some(Level::All), ..store.request(vec![INCREMENT]) };
    let probe = store.send(request).remove(0);
    assert!(matches!(&probe.body, Body::ForwardExecute(it) if it.read_level == Some(Level::All)));
    let reply =
        ExecuteReply { replies: vec![], replicas: 0, durable: 0, fallbacks: 0, ring_version: RingVersion(1) };
    let sent = store.rig.answer_forward(&probe, Hlc::default(), Outcome::Executed(reply));
    assert_eq!(labels(&sent), [(2, "forward_execute")]);
    assert_eq!(sent[0].deadline, probe.deadline);
    assert_eq!(sent[0].op.seq >> 8, probe.op.seq >> 8, "only the attempts differ");
    assert_eq!(store.rig.refuse(&probe, Refusal::NotSent), [], "this does not refuse the update");
}

#[test]
fn prefetch_adds_no_message_whether_it_ends_before_or_after_the_update_arrives() {
    let cases: [(&str, &[u8]); 3] = [("default", &[1, 2, 3]), ("strict", &[1, 2, 3]), ("default", &[2, 3])];
    for (keyspace, holders) in cases {
        let [mut plain, mut early, mut late] = [(); 3].map(|()| {
            let mut store = Store::with_executors(keyspace, 3, [1, 2, 3]);
            store.write_to(holders, INCREMENT, 0);
            store
        });
        plain.execute(INCREMENT);

        prefetch(&mut early);
        let apply = forward(&mut early, INCREMENT);
        assert_eq!(labels(&apply), [(1, "apply")]);
        assert_eq!(reply(&early.finish(apply)), Reply::Integer(2));
        assert_eq!(early.log, plain.log);

        let reads = probe(&mut late);
        assert_eq!(forward(&mut late, INCREMENT), []);
        assert_eq!(reply(&late.finish(reads)), Reply::Integer(2));
        assert_eq!(late.log, plain.log);
    }
}

#[test]
fn prefetch_serves_no_other_update() {
    for (sender, generation, seq) in [(2, 0, 77), (3, 1, 77), (3, 0, 77 + 256)] {
        let mut store = Store::new();
        prefetch(&mut store);
        let update = Envelope {
            from: coordinator_of(sender),
            to: coordinator_of(1),
            op: OpId { generation, seq },
            ring_version: RingVersion(1),
            deadline: store.rig.tick.plus_us(TIMEOUT_US),
            body: Body::ForwardExecute(Box::new(store.request(vec![INCREMENT]))),
        };
        assert_eq!(label(&store.rig.handle(Event::Message(update))[0]), (1, "digest"));
    }
}

#[test]
fn prefetched_result_is_discarded_after_a_ring_change_or_a_loss() {
    let mut store = Store::new();
    prefetch(&mut store);
    store.rig.change_epoch();
    assert_eq!(label(&forward(&mut store, INCREMENT)[0]), (1, "digest"));

    let mut store = Store::new();
    prefetch(&mut store);
    let summary = ReplicaSummary { holes_found: 1, ..ReplicaSummary::default() };
    store.rig.handle(Event::Fact(Fact::ReplicasChanged { shard: 0, copies: summary.into() }));
    assert_eq!(label(&forward(&mut store, INCREMENT)[0]), (1, "digest"));
}

#[test]
fn prefetched_result_is_not_reused_after_tombstone_gc() {
    let mut store = Store::new();
    prefetch(&mut store);
    let apply = forward(&mut store, INCREMENT);
    store.rig.refuse(&apply[0], Refusal::StaleGcGeneration(GcGeneration(1)));
    assert_eq!(label(&store.rig.pass(5_000)[0]), (1, "digest"));
}

#[test]
fn busy_key_is_not_prefetched() {
    let mut store = Store::new();
    store.start_until(INCREMENT, "apply");
    assert_eq!(probe(&mut store), []);
}

#[test]
fn unused_prefetch_bars_the_next_until_its_deadline() {
    let mut store = Store::new();
    prefetch(&mut store);
    let rival = store.start(INCREMENT);
    assert_eq!(forward(&mut store, INCREMENT), []);
    assert_eq!(reply(&store.finish(rival)), Reply::Integer(2));
    assert_eq!(probe(&mut store), []);
    store.rig.pass(TIMEOUT_US);
    prefetch(&mut store);
}

#[test]
fn prefetches_are_bounded_and_closed_to_clients() {
    let mut store = Store::new();
    let request = probe_of(&store);
    assert_eq!(store.send(request).len(), 1);
    let mut prefetches = 0;
    for n in 0..100 {
        store.key = Key::new(format!("k{n}")).unwrap();
        prefetches += usize::from(!probe(&mut store).is_empty());
    }
    assert_eq!(prefetches, 64);
}

#[test]
fn prefetch_asks_fallback_nodes_only_for_an_unconditional_update() {
    for (command, asks_fallback) in [(INCREMENT, true), (POP, false)] {
        let mut store = Store::with_executors("default", 4, [1, 2, 3]);
        let reads = probe(&mut store);
        store.run(reads, |(n, _)| n != 1);
        assert_eq!(forward(&mut store, command), []);
        let sent = store.rig.pass(ANSWER_US - 1);
        assert_eq!(labels(&sent).contains(&(4, "full")), asks_fallback);
    }
}
