//! The local executor: the read, the batch, replication, and failed versus unknown.

use super::*;
use anser_model::Level;
use anser_model::types::operation::{COMMANDS_MAX, Comparison, KeyCommand};
use anser_proto::objection::Objection;

#[test]
fn equal_replicas_send_digests_and_the_state_leaves_after_the_local_sync() {
    let mut store = Store::new();
    let apply = store.start_until(INCREMENT, "apply");
    assert_eq!((labels(&apply), &apply_of(&apply[0]).learned), (vec![(1, "apply")], &None));
    let stores = store.run(apply, |(_, kind)| kind == "store");
    assert_eq!(store.log.iter().map(|(_, kind)| *kind).collect::<Vec<_>>(), ["digest", "digest", "apply"]);
    assert_eq!(stores.len(), 2);
    let replies = vec![Reply::Integer(1)];
    let expected =
        ExecuteReply { replies, replicas: 3, durable: 2, fallbacks: 0, ring_version: RingVersion(1) };
    assert_eq!(executed(&store.finish(stores)), expected);
    assert_eq!((store.read_at(3, GET), store.rig.machine.inflight()), (bytes("1"), 0));
}

#[test]
fn executor_that_missed_a_write_learns_it_and_replies_past_its_stamp() {
    let mut store = Store::new();
    store.write_to(&[2, 3], add("x"), 500);
    let sent = store.start(remove("x"));
    // The batch must not depend on the read repair.
    let apply = store.run(sent, |(_, kind)| kind == "apply" || kind == "store");
    let sent = store.finish(apply.into_iter().filter(|it| label(it).1 == "apply").collect());
    assert_eq!(reply(&sent), Reply::Integer(1));
    assert!(matches!(&sent[0].body, Body::ClientReply(it) if it.clock >= store.states[&1].newest()));
}

#[test]
fn acknowledged_read_repair_does_not_count_for_the_write() {
    let mut store = Store::new();
    store.write_to(&[1], add("x"), 0);
    let mut stores = store.start_until(add("y"), "store");
    assert_eq!(stores.len(), 3, "one repair and two writes");
    let repair = stores.remove(0);
    assert_eq!(store.finish(vec![repair]), []);
    assert_eq!(reply(&store.finish(stores)), Reply::Integer(1));
}

#[test]
fn late_arrivals_wait_and_are_batched_by_level_up_to_the_limit() {
    let mut store = Store::new();
    let first = store.start(INCREMENT);
    for level in [None, LEVEL_ALL, None] {
        let request = ExecuteRequest { write_level: level, ..store.request(vec![INCREMENT]) };
        assert_eq!(store.send(request), []);
    }
    let full = store.request(vec![INCREMENT; COMMANDS_MAX]);
    assert_eq!(store.send(full), []);
    let sent = store.finish(first);
    let firsts: Vec<Reply> = sent.chunks(1).map(|one| executed(one).replies.remove(0)).collect();
    assert_eq!(firsts, [1, 2, 3, 4, 5].map(Reply::Integer));
    assert_eq!(executed(&sent[3..4]).durable, 3);
    assert_eq!([1, 2].map(|size| store.counted(UpdateCount::Batch(size))), [3, 1]);
}

#[test]
fn batch_takes_few_requests_whose_replies_may_be_large() {
    let mut store = Store::new();
    let first = store.start(add("x"));
    for _ in 0..11 {
        store.start_all(vec![add("x"), Command::Set(SetCommand::Members)]);
    }
    assert_eq!(store.finish(first).len(), 12);
    assert_eq!([1, 8, 3].map(|size| store.counted(UpdateCount::Batch(size))), [1; 3]);
}

#[test]
fn queue_of_a_key_is_bounded_and_a_waiting_call_never_ends_unknown() {
    let mut store = Store::new();
    store.start_until(INCREMENT, "apply");
    let refusal = (0..5_000).map(|_| store.start(INCREMENT)).find(|sent| !sent.is_empty()).unwrap();
    assert_eq!(failure(&refusal), Failure::Overloaded);
    let sent = store.rig.pass(ANSWER_US);
    assert!(is_unknown(&sent[..1]));
    assert!(sent[1..].chunks(1).all(|one| failure(one) == Failure::Overloaded));
    assert_eq!(store.rig.machine.inflight(), 0);
}

#[test]
fn timeout_is_unknown_from_the_moment_that_the_replica_has_the_batch() {
    for (held, expected) in [("digest", false), ("apply", true), ("store", true)] {
        let mut store = Store::new();
        store.start_until(INCREMENT, held);
        let sent = store.rig.pass(ANSWER_US);
        assert_eq!(is_unknown(&sent), expected, "{held}");
        assert!(!labels(&sent).iter().any(|(_, kind)| ["apply", "probe"].contains(kind)), "{held}");
    }
}

#[test]
fn only_a_refusal_without_effect_leads_to_another_execution() {
    for refusal in [Refusal::Crashed, Refusal::DiskFailed] {
        let mut store = Store::new();
        let apply = store.start_until(INCREMENT, "apply");
        let sent = store.rig.refuse(&apply[0], refusal);
        assert!(sent.len() == 1 && is_unknown(&sent), "{refusal:?}");
    }
    for refusal in [Refusal::NotServing, Refusal::DiskFull] {
        let mut store = Store::new();
        let apply = store.start_until(INCREMENT, "apply");
        assert_eq!(labels(&store.rig.refuse(&apply[0], refusal)), [(2, "probe")], "{refusal:?}");
    }
}

#[test]
fn batch_is_fenced_by_its_read_and_read_again_in_a_newer_gc_generation() {
    let mut store = Store::new();
    store.write_to(&[2, 3], add("x"), 0);
    let local = store.start(add("y"));
    let local = store.run(local, |label| label == (1, "full"));
    // Another request tells the coordinator of a new generation, while the last answer is on its way.
    let other = store.start(GET);
    store.rig.refuse(&other[0], Refusal::StaleGcGeneration(GcGeneration(4)));
    store.finish(other);
    let apply = store.run(local, |(_, kind)| kind == "apply");
    assert_eq!(apply_of(&apply[0]).place.gc_generation, GcGeneration(0));
    store.gc_generation = GcGeneration(4);
    assert_eq!(store.rig.refuse(&apply[0], Refusal::StaleGcGeneration(GcGeneration(4))), []);
    let read = store.rig.pass(4_000);
    assert_eq!(label(&read[0]), (1, "digest"));
    assert_eq!(reply(&store.finish(read)), Reply::Integer(1));
}

#[test]
fn epoch_change_resends_the_state_and_never_the_command() {
    for held in ["apply", "store"] {
        let mut store = Store::new();
        let late = store.start_until(INCREMENT, held);
        let mut sent = store.rig.change_epoch();
        sent.extend(store.run(late, |label| label == (1, "store")));
        assert_eq!((labels(&sent), sent[0].ring_version), (vec![(1, "store")], RingVersion(2)), "{held}");
        assert_eq!(reply(&store.finish(sent)), Reply::Integer(1));
        assert_eq!((store.applies(), store.read_at(2, GET)), (1, bytes("1")));
    }
}

#[test]
fn reloaded_state_is_resent_only_if_it_contains_the_batch() {
    for is_lost in [false, true] {
        let mut store = Store::new();
        let stores = store.start_until(INCREMENT, "store");
        store.gc_generation = GcGeneration(2);
        let reload = store.rig.refuse(&stores[0], Refusal::StaleGcGeneration(GcGeneration(2)));
        assert_eq!(labels(&reload), [(1, "full")]);
        if is_lost {
            store.states.remove(&1);
        }
        let sent = store.finish(reload);
        assert!(if is_lost { is_unknown(&sent) } else { reply(&sent) == Reply::Integer(1) });
        assert_eq!(store.applies(), 1);
    }
}

#[test]
fn batch_without_edits_is_replicated_only_if_a_strict_read_has_not_seen_its_state() {
    for (keyspace, is_changed, stores) in [("default", true, 0), ("strict", false, 0), ("strict", true, 2)] {
        let mut store = Store::with_executors(keyspace, 3, [1, 2, 3]);
        store.write_to(&[1, 2, 3], add("x"), 0);
        let apply = store.start_until(remove("absent"), "apply");
        if is_changed {
            store.write_to(&[1], add("y"), 0);
        }
        let sent = store.run(apply, |(_, kind)| kind == "store");
        assert_eq!(sent.iter().filter(|it| label(it).1 == "store").count(), stores, "{keyspace}");
        assert_eq!(reply(&store.finish(sent)), Reply::Integer(0));
    }
}

#[test]
fn strict_batch_is_as_durable_as_a_read_at_its_level() {
    let mut store = Store::with_executors("strict", 3, [1, 2, 3]);
    let request = ExecuteRequest { write_level: Some(Level::Count(1)), ..store.request(vec![INCREMENT]) };
    let sent = store.send(request);
    let stores = store.run(sent, |(_, kind)| kind == "store");
    assert!(stores.iter().all(|it| label(it).1 == "store"));
    assert_eq!(executed(&store.finish(stores)).durable, 2);
}

#[test]
fn conditional_commands_count_no_fallbacks() {
    let mut store = Store::with_executors("default", 4, [1, 2, 3]);
    store.rig.peers(&[(2, PeerState::Dead), (3, PeerState::Dead)]);
    let ExecuteReply { durable, fallbacks, .. } = executed(&store.run_command(add("x")));
    assert_eq!((durable, fallbacks), (1, 1));
    assert!(is_unavailable(&store.start(POP)));
    assert_eq!(store.applies(), 1);
}

#[test]
fn fallback_executes_but_proves_nothing_without_edits() {
    let mut store = Store::with_executors("default", 4, [2, 3, 4]);
    store.rig.peers(&[2, 3, 4].map(|n| (n, PeerState::Dead)));
    let mut run = |command| {
        let one = Some(Level::Count(1));
        let request = ExecuteRequest { read_level: one, write_level: one, ..store.request(vec![command]) };
        let sent = store.send(request);
        store.finish(sent)
    };
    let ExecuteReply { durable, fallbacks, .. } = executed(&run(add("x")));
    assert_eq!((durable, fallbacks), (0, 1));
    assert!(is_unavailable(&run(remove("y"))));
    assert!(is_unavailable(&run(Command::Set(SetCommand::Members))));
    assert!(is_unavailable(&run(POP)));
}

#[test]
fn local_replica_gets_a_purge_at_level_all_whatever_the_rank_and_the_blind_rule() {
    let mut store = Store::with_executors("careful", 3, [2, 3, 1]);
    store.write_to(&[2, 1, 3], add("x"), 0);
    let expiry = Expiry::AtMs(WALL_MS + 5);
    let presence = Presence::Any;
    let comparison = Comparison::Any;
    store.write_to(&[2, 1, 3], Command::Key(KeyCommand::Expire { expiry, presence, comparison }), 0);
    // The client's clock takes the coordinator's past the deadline.
    let mut purge = ExecuteRequest::purge(name_of("careful"), store.key.clone());
    purge.request.issued = Hlc::from_ms(WALL_MS + 10);
    let replica = Address { node: node(1), role: Role::Replica, slot: 0 };
    let sent = store.send_from(replica, purge.clone());
    assert_eq!(sent.len(), 3);
    let apply = store.run(sent, |(_, kind)| kind == "apply");
    assert_eq!((label(&apply[0]), &apply_of(&apply[0]).batch), ((1, "apply"), &Batch::Purge));
    assert_eq!(labels(&store.finish(apply)), [(1, "forward_put_reply")]);

    let sent = store.send_from(Address { node: node(2), ..replica }, purge);
    store.finish(sent);
    assert_eq!(store.applies(), 1, "another node's replica only reads");
}

#[test]
fn repeated_addition_to_a_sketch_waits_for_the_write_level() {
    let mut store = Store::new();
    let add = Command::String(StringCommand::AddToSketch(vec!["x".into()]));
    store.write_to(&[1], add.clone(), 0);
    let stores = store.start_until(add.clone(), "store");
    assert!(labels(&stores).iter().all(|(_, kind)| *kind == "store"), "one copy is not enough");
    assert_eq!(reply(&store.finish(stores)), Reply::Integer(0));

    let sent = store.start_until(add, "store");
    assert_eq!((sent.len(), reply(&sent)), (1, Reply::Integer(0)), "equal replicas need no write");
}

#[test]
fn invalid_updates_are_refused_before_any_replica_is_asked() {
    let mut store = Store::new();
    let mut refusal = |change: &dyn Fn(&mut ExecuteRequest)| {
        let mut request = store.request(vec![INCREMENT]);
        change(&mut request);
        let sent = store.send(request);
        assert_eq!(sent.len(), 1);
        failure(&sent)
    };
    assert_eq!(refusal(&|it| it.keyspace = name_of("careful")), Failure::SupersedeNeeded);
    assert_eq!(refusal(&|it| it.request.retry = true), Failure::NotLinearizable);
    assert_eq!(refusal(&|it| it.request.commands.push(Command::Get)), Failure::NotLinearizable);
    let too_large = set(vec![0; VALUE_BYTES_MAX + 1], Expiry::Never);
    assert_eq!(
        refusal(&|it| it.request.commands = vec![too_large.clone()]),
        Failure::ValueTooLarge { limit: 100 }
    );
    for command in [INCREMENT, GET] {
        let too_many = refusal(&|it| it.request.commands = vec![command.clone(); COMMANDS_MAX + 1]);
        assert_eq!(too_many, Failure::Declined(Objection::TooManyCommands));
    }
    assert!(matches!(refusal(&|it| it.read_level = Some(Level::Count(4))), Failure::UnmeetableLevel { .. }));
}

#[test]
fn fallback_does_not_restart_a_key_whose_replicas_have_lost_their_data() {
    let mut store = Store::with_executors("default", 4, [2, 3, 4]);
    let one = Some(Level::Count(1));
    let request = ExecuteRequest { read_level: one, write_level: one, ..store.request(vec![INCREMENT]) };
    let mut sent = store.send_from(coordinator_of(2), request);
    for _ in 0..100 {
        let lost = store.run(sent, |(to, _)| to != 1);
        if lost.last().is_some_and(|it| label(it).1 == "forward_put_reply") {
            assert!(is_unavailable(&lost));
            assert_eq!(store.applies(), 0);
            return;
        }
        sent = lost.iter().flat_map(|read| store.rig.refuse(read, Refusal::NotServing)).collect();
        sent.extend(store.rig.pass(8_000));
    }
    panic!("the update was not answered");
}
