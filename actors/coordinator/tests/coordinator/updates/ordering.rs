//! The lone unconditional `Set` in the order of its key's executor.

use super::*;
use anser_model::state::Supersedes;
use anser_proto::client::{PutReply, PutRequest};
use anser_proto::replace::ordered_context;

const PATIENCE_US: u64 = 100_000;

/// Node 3 is the executor, although a read would prefer node 2.
fn store() -> Store {
    Store { rig: Rig::serving(record(3), 1 << 20), ..Store::with_executors("default", 3, [3, 2, 1]) }
}

/// Too large for an unread put, so that its `Set` is forwarded.
fn value() -> Vec<u8> {
    vec![b'v'; 17 << 10]
}

fn start_set(store: &mut Store) -> Vec<Envelope> {
    store.start(set(value(), Expiry::Never))
}

/// Runs a `Set` until it is forwarded to its executor.
fn forward_set(store: &mut Store) -> Vec<Envelope> {
    store.run_command(set(value(), Expiry::Never))
}

/// Starts a `Set`, and returns its messages to node 3 undelivered.
fn start_set_with_silent_executor(store: &mut Store) -> Vec<Envelope> {
    let read = start_set(store);
    store.run(read, |(to, _)| to == 3)
}

fn put_of(sent: &[Envelope]) -> &PutRequest {
    match sent {
        [Envelope { body: Body::ForwardPut(put), .. }] => put,
        other => panic!("{other:?}"),
    }
}

fn succeed(store: &mut Store, sent: &[Envelope]) -> Vec<Envelope> {
    let put = put_of(sent);
    let receipt = majority_receipt(put.level.unwrap());
    store.rig.answer_forward(&sent[0], put.issued, Outcome::Put(PutReply { context: String::new(), receipt }))
}

/// Refuses a put as the executor does if it has run a command at `newest`.
fn overtake(store: &mut Store, sent: &[Envelope], newest: Hlc) -> Vec<Envelope> {
    store.rig.answer_forward(
        &sent[0],
        newest,
        Outcome::Failed(Failure::BadClock { node_ms: newest.ms() + 1 }),
    )
}

#[test]
fn executor_is_read_and_then_mints_without_a_probe() {
    let mut store = store();
    store.write_to(&[3], set("not yet replicated", Expiry::Never), 700);
    let read = start_set(&mut store);
    assert_eq!(labels(&read), [(3, "stamp"), (1, "stamp")]);
    let sent = store.finish(read);
    assert_eq!(labels(&sent), [(3, "forward_put")]);
    let put = put_of(&sent);
    assert_eq!((&put.context, put.retry), (&ordered_context(), false));
    assert!(put.issued > store.states[&3].newest());
    assert_eq!(reply(&succeed(&mut store, &sent)), Reply::Done);
}

#[test]
fn hedged_read_does_not_replace_the_executor() {
    let mut store = store();
    store.write_to(&[3], set("not yet replicated", Expiry::Never), 700);
    let late = start_set_with_silent_executor(&mut store);
    let hedge = store.rig.pass(PATIENCE_US - 1);
    assert_eq!(labels(&hedge), [(2, "stamp")]);
    assert_eq!(store.finish(hedge), []);
    let sent = store.finish(late);
    assert!(put_of(&sent).issued > store.states[&3].newest());
}

#[test]
fn forwarded_set_is_minted_in_order() {
    let mut store = store();
    let mint = store.rig.forwarded(PutRequest { context: ordered_context(), ..put(1, "v") });
    assert_eq!(write_of(&mint[0]).seen, Supersedes::Ordered);
    let newest = Hlc::from_ms(WALL_MS + 5);
    let sent = store.rig.refuse(&mint[0], Refusal::ClockBehind(newest));
    assert!(matches!(failure(&sent), Failure::BadClock { .. }));
    assert!(matches!(&sent[0].body, Body::ForwardPutReply(reply) if reply.clock >= newest));
}

#[test]
fn overtaken_set_gets_later_stamps_and_finally_joins_a_batch() {
    let mut store = store();
    let mut sent = forward_set(&mut store);
    for ahead_ms in 1..4 {
        let newest = Hlc::from_ms(WALL_MS + 100 * ahead_ms);
        sent = overtake(&mut store, &sent, newest);
        assert_eq!(labels(&sent), [(3, "forward_put")]);
        assert!(put_of(&sent).issued > newest && !put_of(&sent).retry);
    }
    assert_eq!(labels(&overtake(&mut store, &sent, Hlc::from_ms(WALL_MS + 400))), [(3, "probe")]);
    assert_eq!(store.counted(UpdateCount::BlindSet), 1);
}

#[test]
fn set_survives_a_crash_of_its_executor_as_the_same_write() {
    let endings: [fn(&mut Store, &Envelope) -> Vec<Envelope>; 3] = [
        |store, _| store.rig.pass(ANSWER_US / 4),
        |store, _| store.rig.peers(&[(3, PeerState::Dead)]),
        |store, sent| store.rig.refuse(sent, Refusal::Crashed),
    ];
    for end in endings {
        let mut store = store();
        let sent = forward_set(&mut store);
        let again = end(&mut store, &sent[0]);
        assert_eq!(labels(&again), [(2, "forward_put")]);
        assert_eq!(put_of(&again), &PutRequest { retry: true, ..put_of(&sent).clone() });
        assert_eq!(reply(&succeed(&mut store, &again)), Reply::Done);
    }
}

#[test]
fn silent_executor_is_skipped_and_then_avoided() {
    let mut store = store();
    start_set_with_silent_executor(&mut store);
    let sent = store.rig.pass(PATIENCE_US);
    let mut sent = store.run(sent, |(to, _)| to == 3);
    sent.retain(|message| label(message).0 != 3);
    assert_eq!(labels(&sent), [(2, "forward_put")]);
    assert_eq!(reply(&succeed(&mut store, &sent)), Reply::Done);
    assert_eq!(labels(&start_set(&mut store)), [(2, "stamp"), (1, "stamp")]);
}

#[test]
fn executor_that_answers_other_sets_is_awaited() {
    let mut store = store();
    let late = start_set_with_silent_executor(&mut store);
    store.rig.pass(PATIENCE_US - 1);
    forward_set(&mut store);
    assert_eq!(store.rig.pass(PATIENCE_US - 1), []);
    assert_eq!(labels(&store.finish(late)), [(3, "forward_put")]);
}

#[test]
fn executor_that_refuses_the_read_is_replaced_by_the_next() {
    for refusal in [Refusal::NotServing, Refusal::NotSent, Refusal::Busy, Refusal::Crashed] {
        let mut store = store();
        let read = start_set(&mut store);
        let read = store.rig.refuse(&read[0], refusal);
        assert_eq!(labels(&store.run(read, |(_, kind)| kind == "probe")).pop(), Some((2, "forward_put")));
    }
}

#[test]
fn set_is_written_even_if_every_executor_has_refused_once() {
    let mut store = store();
    let mut read = start_set(&mut store);
    for executor in [3, 2, 1] {
        assert_eq!(label(&read[0]), (executor, "stamp"));
        read = store.rig.refuse(&read[0], Refusal::Busy);
    }
    assert_eq!(reply(&store.finish(read)), Reply::Done);
}
