//! Routing to an executor on another node: probes, failover, and forwards that are never repeated.

use super::*;
use anser_model::Level;

const PATIENCE_US: u64 = 100_000;

fn store() -> Store {
    Store::with_executors("default", 3, [2, 3, 1])
}

fn answer(store: &mut Store, sent: &Envelope, outcome: Outcome) -> Vec<Envelope> {
    store.rig.answer_forward(sent, Hlc::from_ms(WALL_MS + 9), outcome)
}

fn succeed(store: &mut Store, sent: &Envelope) -> Vec<Envelope> {
    let replies = vec![Reply::Integer(7)];
    let ring_version = RingVersion(1);
    answer(
        store,
        sent,
        Outcome::Executed(ExecuteReply { replies, replicas: 3, durable: 2, fallbacks: 0, ring_version }),
    )
}

/// Starts an increment, and answers its probe. Returns the forward to node 2.
fn forward(store: &mut Store) -> Envelope {
    let probe = store.start(INCREMENT);
    assert_eq!(labels(&probe), [(2, "probe")]);
    let mut sent = succeed(store, &probe[0]);
    assert_eq!(labels(&sent), [(2, "forward_execute")]);
    assert_eq!(succeed(store, &probe[0]), [], "a duplicate answer to the probe");
    sent.remove(0)
}

#[test]
fn crash_right_after_a_reply_does_not_make_the_next_update_unknown() {
    let mut store = store();
    let first = forward(&mut store);
    let sent = succeed(&mut store, &first);
    assert_eq!(reply(&sent), Reply::Integer(7));
    assert!(matches!(&sent[0].body, Body::ClientReply(it) if it.clock.ms() == WALL_MS + 9));

    assert_eq!(labels(&store.start(INCREMENT)), [(2, "probe")], "no time has passed");
    assert_eq!(store.rig.pass(PATIENCE_US - 1), []);
    let probe = store.rig.pass(1);
    assert_eq!(labels(&probe), [(2, "probe"), (3, "probe")]);
    let second = succeed(&mut store, &probe[1]);
    assert_eq!(labels(&second), [(3, "forward_execute")]);
    assert_eq!(reply(&succeed(&mut store, &second[0])), Reply::Integer(7));
    assert_eq!(store.counted(UpdateCount::Failover), 1);

    assert_eq!(labels(&store.start(INCREMENT)), [(3, "probe")], "node 2 is avoided");
    assert_eq!(succeed(&mut store, &probe[0]), []);
    assert_eq!(labels(&store.start(INCREMENT)), [(2, "probe")], "until it answers");
}

#[test]
fn stuttering_executor_is_avoided_until_it_has_recovered() {
    let mut store = store();
    let cases: [(&[u8], u8); 3] = [(&[2], 3), (&[], 2), (&[1, 2, 3], 2)];
    for (stuttering, executor) in cases {
        store.rig.stuttering(stuttering);
        assert_eq!(labels(&store.start(INCREMENT)), [(executor, "probe")], "{stuttering:?}");
    }
}

#[test]
fn stuttering_coordinator_chooses_the_same_executor_as_its_peers() {
    let mut store = Store::new();
    store.rig.stuttering(&[1]);
    assert_eq!(labels(&store.start(INCREMENT)), [(2, "probe")]);
}

#[test]
fn busy_executor_is_probed_only_after_silence() {
    let mut store = store();
    forward(&mut store);
    store.rig.pass(19_999);
    assert_eq!(labels(&store.start(INCREMENT)), [(2, "forward_execute")]);
    store.rig.pass(1);
    assert_eq!(labels(&store.start(INCREMENT)), [(2, "probe")]);
}

#[test]
fn patience_includes_the_measured_round_trip() {
    let mut store = store();
    let probe = store.start(INCREMENT);
    store.rig.pass(PATIENCE_US + 50_000);
    succeed(&mut store, &probe[0]);
    store.rig.pass(2 * TIMEOUT_US);
    let probe = store.start(INCREMENT);
    assert_eq!((labels(&probe), store.rig.pass(PATIENCE_US + 50_000)), (vec![(2, "probe")], vec![]));
    assert_eq!(labels(&succeed(&mut store, &probe[0])), [(2, "forward_execute")]);
}

#[test]
fn forward_without_a_definite_answer_is_unknown_and_never_repeated() {
    let endings: [fn(&mut Store, &Envelope) -> Vec<Envelope>; 4] = [
        |store, _| store.rig.pass(ANSWER_US),
        |store, _| store.rig.peers(&[(2, PeerState::Dead)]),
        |store, sent| store.rig.refuse(sent, Refusal::Crashed),
        |store, sent| answer(store, sent, Outcome::Failed(Failure::Unknown { acked: 1, needed: 2 })),
    ];
    for end in endings {
        let mut store = store();
        let sent = forward(&mut store);
        assert_eq!(store.rig.change_epoch(), []);
        let sent = end(&mut store, &sent);
        assert!(sent.len() == 1 && is_unknown(&sent), "{sent:?}");
        assert_eq!((store.rig.pass(TIMEOUT_US), store.rig.machine.inflight()), (vec![], 0));
    }
}

#[test]
fn definite_refusals_lead_to_the_next_executor_once() {
    let mut store = store();
    let first = forward(&mut store);
    let probe = answer(&mut store, &first, Outcome::Failed(Failure::NotReady));
    assert_eq!(labels(&probe), [(3, "probe")]);
    let second = succeed(&mut store, &probe[0]);
    assert_eq!(store.rig.refuse(&first, Refusal::NotSent), [], "a late answer of the first");
    let local = store.rig.refuse(&second[0], Refusal::NotSent);
    assert_eq!(reply(&store.finish(local)), Reply::Integer(1));
}

#[test]
fn overloaded_or_outdated_executor_gets_no_rival() {
    let mut store = store();
    let sent = forward(&mut store);
    assert_eq!(failure(&store.rig.refuse(&sent, Refusal::Busy)), Failure::Overloaded);
    let sent = forward(&mut store);
    assert_eq!(store.rig.refuse(&sent, Refusal::FutureStep(RingVersion(0))), []);
    assert_eq!(labels(&store.rig.pass(4_000)), [(2, "probe")]);
}

#[test]
fn forwarded_update_is_executed_here_or_refused() {
    let mut store = store();
    let request = store.request(vec![INCREMENT]);
    let sent = store.send_from(coordinator_of(3), request);
    assert_eq!(reply(&store.finish(sent)), Reply::Integer(1));

    let mut store = Store::with_executors("strict", 4, [2, 3, 4]);
    let request = store.request(vec![INCREMENT]);
    assert_eq!(failure(&store.send_from(coordinator_of(3), request)), Failure::NotReady);
}

#[test]
fn probe_is_answered_immediately_and_not_counted() {
    let mut store = store();
    let probe = ExecuteRequest::probe(name_of("default"), store.key.clone());
    assert_eq!(executed(&store.send_from(coordinator_of(3), probe.clone())).replies, []);
    assert_eq!(executed(&store.send(probe)).replies, []);
    assert_eq!(store.rig.counts, []);
}

#[test]
fn local_levels_keep_the_executor_in_the_data_centre() {
    let mut store = store();
    let mut executors = |level| {
        let first = |n| {
            store.rig = Rig::two_data_centres();
            store.key = Key::new(format!("k{n}")).unwrap();
            let request = ExecuteRequest { write_level: Some(level), ..store.request(vec![INCREMENT]) };
            label(&store.send(request)[0]).0
        };
        (0..40).map(first).max().unwrap()
    };
    assert_eq!((executors(Level::LocalQuorum), executors(Level::Quorum)), (3, 6));
}
