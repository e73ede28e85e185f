//! The quorum read that overlaps with the probe of an executor in another data centre.

use super::*;
use anser_model::Level;
use anser_model::ring::DcName;
use anser_proto::types::update::{EarlyRead, ForwardUpdate};

/// Each node has its own data centre, and node 2 is the key's executor.
fn three_sites() -> Store {
    let record = record_of(3, |n| DcName::new(format!("dc{n}")).unwrap());
    Store::in_ring("default", record, [2, 1, 3])
}

fn answer_probe(store: &mut Store, probe: &Envelope) -> Vec<Envelope> {
    assert_eq!(label(probe), (2, "probe"));
    let reply =
        ExecuteReply { replies: vec![], replicas: 0, durable: 0, fallbacks: 0, ring_version: RingVersion(1) };
    store.rig.answer_forward(probe, Hlc::default(), Outcome::Executed(reply))
}

/// A read of a counter that only replica 3 has.
fn early_read(store: &mut Store) -> EarlyRead {
    store.write_to(&[3], INCREMENT, 0);
    let state = store.states[&3].encode();
    EarlyRead { state, epoch: RingVersion(1), gc_generation: GcGeneration(0), answered: 2 }
}

fn receive(store: &mut Store, read: EarlyRead) -> Vec<Envelope> {
    let execute = store.request(vec![INCREMENT]);
    store.rig.ask(coordinator_of(3), Body::ForwardUpdate(Box::new(ForwardUpdate { execute, read })))
}

#[test]
fn update_is_forwarded_with_its_read_whichever_answer_comes_first() {
    for is_probe_first in [true, false] {
        let mut store = three_sites();
        store.write_to(&[1, 2, 3], INCREMENT, 0);
        let mut reads = store.start(INCREMENT);
        let probe = reads.remove(0);
        store.rig.pass(1_000);
        let sent = if is_probe_first {
            assert!(answer_probe(&mut store, &probe).is_empty());
            store.finish(reads)
        } else {
            assert!(store.finish(reads).is_empty());
            answer_probe(&mut store, &probe)
        };
        let [Envelope { body: Body::ForwardUpdate(update), .. }] = &sent[..] else { panic!("{sent:?}") };
        assert_eq!(update.read.state, store.states[&1].encode());
    }
}

#[test]
fn slow_read_delays_the_update_by_a_quarter_of_the_probe() {
    let mut store = three_sites();
    let sent = store.start(INCREMENT);
    store.rig.pass(80_000);
    answer_probe(&mut store, &sent[0]);
    assert!(!labels(&store.rig.pass(19_999)).contains(&(2, "forward_execute")));
    assert_eq!(labels(&store.rig.pass(1)), [(2, "forward_execute")]);
}

#[test]
fn sender_reads_only_if_the_executor_would_cross_the_wan() {
    let one_site = Store::with_executors("default", 3, [2, 1, 3]);
    let table = [(three_sites(), Level::Count(1)), (one_site, Level::Quorum)];
    for (mut store, level) in table {
        let request = ExecuteRequest { read_level: Some(level), ..store.request(vec![INCREMENT]) };
        assert_eq!(labels(&store.send(request)), [(2, "probe")]);
    }
}

#[test]
fn executor_applies_a_batch_to_the_reads_that_all_its_calls_bring() {
    let mut store = Store::new();
    let read = early_read(&mut store);
    let sent = receive(&mut store, read);
    assert_eq!(labels(&sent), [(1, "apply")]);
    for _ in 0..2 {
        let read = early_read(&mut store);
        assert!(receive(&mut store, read).is_empty());
    }
    store.finish(sent);
    assert!(store.log.iter().all(|(_, kind)| ["apply", "store"].contains(kind)), "{:?}", store.log);
    assert_eq!(store.read_at(1, GET), bytes("6"));
}

#[test]
fn executor_reads_itself_if_one_call_brings_no_read() {
    let mut store = Store::new();
    let read = early_read(&mut store);
    let sent = receive(&mut store, read.clone());
    receive(&mut store, read);
    store.start(INCREMENT);
    let held = store.run(sent, |(_, kind)| kind == "digest");
    assert!(labels(&held).contains(&(1, "digest")));
    assert_eq!(store.applies(), 1);
}

#[test]
fn executor_reads_itself_after_a_new_epoch_or_gc_generation() {
    let mut store = Store::new();
    let read = early_read(&mut store);
    let apply = receive(&mut store, read.clone());
    store.rig.refuse(&apply[0], Refusal::StaleGcGeneration(GcGeneration(1)));
    assert_eq!(label(&store.rig.pass(5_000)[0]).1, "digest");

    let mut store = Store::new();
    store.rig.change_epoch();
    assert_eq!(label(&receive(&mut store, read)[0]).1, "digest");
}
