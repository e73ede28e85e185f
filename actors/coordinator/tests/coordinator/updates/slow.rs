//! An executor that lets updates time out is avoided until it syncs promptly again.

use super::*;

/// Node 1 is the next executor after node 2.
fn store() -> Store {
    Store::with_executors("default", 3, [2, 1, 3])
}

/// Lets an increment time out at node 2, which answers its probe.
fn time_out(store: &mut Store) {
    let probe = store.start(INCREMENT);
    let reply = ExecuteReply {
        replies: Vec::new(),
        replicas: 0,
        durable: 0,
        fallbacks: 0,
        ring_version: RingVersion(1),
    };
    let sent = store.rig.answer_forward(&probe[0], Hlc::default(), Outcome::Executed(reply));
    assert_eq!(labels(&sent), [(2, "forward_execute")]);
    assert!(is_unknown(&store.rig.pass(ANSWER_US)));
}

/// Executes a command on node 1. Node 2 syncs it after `sync_us`.
fn execute_here(store: &mut Store, command: Command, sync_us: u64) {
    let sent = store.start(command);
    assert_eq!(label(&sent[0]), (1, "digest"), "node 2 is avoided");
    let apply = store.run(sent, |(_, kind)| kind == "apply");
    let (digests, replies): (Vec<_>, Vec<_>) = store
        .run(apply, |label| label == (2, "digest"))
        .into_iter()
        .partition(|message| label(message).1 == "digest");
    executed(&replies);
    store.rig.pass(sync_us);
    assert_eq!(store.finish(digests), []);
}

fn is_preferred(store: &mut Store) -> bool {
    labels(&store.start(INCREMENT)) == [(2, "probe")]
}

#[test]
fn executor_that_times_out_is_avoided_until_it_syncs_promptly_twice() {
    let mut store = store();
    time_out(&mut store);
    for sync_us in [3_000_000; 20].into_iter().chain([1_000, 3_000_000, 1_000, 1_000]) {
        execute_here(&mut store, INCREMENT, sync_us);
    }
    assert!(is_preferred(&mut store));
}

#[test]
fn updates_that_write_nothing_prove_no_recovery() {
    let mut store = store();
    time_out(&mut store);
    for _ in 0..5 {
        execute_here(&mut store, remove("absent"), 0);
    }
    store.rig.pass(30_000_000);
    assert!(is_preferred(&mut store), "nothing has shown it to be slow for a long time");
}

#[test]
fn local_executor_that_times_out_is_avoided_too() {
    let mut store = Store::new();
    store.start_until(INCREMENT, "apply");
    assert!(is_unknown(&store.rig.pass(ANSWER_US)));
    assert!(is_preferred(&mut store));
}

#[test]
fn local_executor_steps_aside_before_a_timeout_if_only_its_own_disk_is_slow() {
    for (local_ms, others_ms, steps_aside) in [(600, 1, true), (600, 200, false), (200, 1, false)] {
        let mut store = Store::new();
        let apply = store.start_until(INCREMENT, "apply");
        store.rig.pass(local_ms * 1_000);
        let stores = store.run(apply, |(_, kind)| kind == "store");
        store.rig.pass(others_ms * 1_000);
        executed(&store.finish(stores));
        assert_eq!(is_preferred(&mut store), steps_aside, "syncs of {local_ms} ms and {others_ms} ms");
    }
}

#[test]
fn immediate_unknown_outcome_is_no_sign_of_slowness() {
    let mut store = Store::new();
    let apply = store.start_until(INCREMENT, "apply");
    assert!(is_unknown(&store.rig.refuse(&apply[0], Refusal::Crashed)));
    assert_eq!(store.execute(INCREMENT), Reply::Integer(1));
}

#[test]
fn node_reports_a_recent_timeout_of_its_executor_to_coordinators() {
    let mut store = Store::new();
    store.start_until(INCREMENT, "apply");
    store.rig.pass(ANSWER_US);
    let probe = ExecuteRequest::probe(name_of("default"), store.key.clone());
    assert_eq!(failure(&store.send_from(coordinator_of(3), probe.clone())), Failure::Overloaded);
    assert_eq!(executed(&store.send(probe.clone())).replies, [], "a client only asks whether it is running");
    store.rig.pass(5_000_000);
    assert_eq!(executed(&store.send_from(coordinator_of(3), probe)).replies, []);
}

#[test]
fn executor_that_reports_slowness_gets_the_update_only_if_all_do() {
    let mut store = Store::with_executors("default", 4, [2, 3, 4]);
    let mut sent = store.start(INCREMENT);
    for executor in [2, 3, 4, 2] {
        assert_eq!(labels(&sent), [(executor, "probe")]);
        sent = store.rig.answer_forward(&sent[0], Hlc::default(), Outcome::Failed(Failure::Overloaded));
    }
    assert_eq!(labels(&sent), [(2, "forward_execute")]);
}
