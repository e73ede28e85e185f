//! The way around a cut link to a proposer that is still running.

use super::forwarding::{FORWARD, PATIENCE_US, answer, attempt, deleted, outsider};
use super::*;
use anser_proto::indirect::{Content, Indirect};

const DETOUR: &str = "detour";
const SEARCH_INTERVAL_US: u64 = 500_000;

/// The messages that carry a request, without the direct and indirect probes.
fn requests(mut sent: Vec<Envelope>) -> Vec<Envelope> {
    sent.retain(|message| !is_probe(message));
    without_searches(sent)
}

/// Answers the indirect probe that was sent through node 3.
fn acknowledge(bank: &mut Bank, sent: &[Envelope]) {
    let probe = sent.iter().find(|message| label(message) == (3, "indirect")).unwrap();
    let Body::Indirect(request) = &probe.body else { panic!("{probe:?}") };
    assert_eq!((request.destination, &request.content), (node(2), &Content::Probe));
    let ack = Indirect { origin: node(2), destination: node(1), op: request.op, content: Content::ProbeAck };
    assert!(bank.rig.answer(probe, Body::Indirect(Box::new(ack))).is_empty());
}

/// Node 1 has found that it reaches the proposer, node 2, only through node 3.
fn cut_off() -> Bank {
    let mut bank = Bank::with_proposers(3, [2, 1, 3]);
    bank.start(INCREMENT);
    let probes = bank.rig.pass(PATIENCE_US - 1);
    acknowledge(&mut bank, &probes);
    let sent = bank.rig.pass(1);
    assert_eq!(labels(&sent), [(3, DETOUR)]);
    assert_eq!(attempt(&sent), (3, true), "the first attempt may have arrived");
    assert_eq!(outcome(&answer(&mut bank, &sent[0], deleted())), deleted());
    bank
}

/// Starts a write, and returns the kind and receiver of its first attempt, which succeeds if it is a detour.
fn first_attempt(bank: &mut Bank) -> (u8, &'static str) {
    let sent = requests(bank.start(INCREMENT));
    assert!(!attempt(&sent).1);
    if label(&sent[0]).1 == DETOUR {
        answer(bank, &sent[0], deleted());
    }
    label(&sent[0])
}

#[test]
fn detour_lasts_until_a_direct_probe_is_answered() {
    let mut bank = cut_off();
    let mut probes = Vec::new();
    for _ in 0..10 {
        bank.rig.pass(SEARCH_INTERVAL_US);
        probes = bank.start(INCREMENT);
        assert_eq!(labels(&probes), [(3, "indirect"), (2, FORWARD), (3, DETOUR)]);
        acknowledge(&mut bank, &probes);
        answer(&mut bank, &probes[2], deleted());
    }
    answer(&mut bank, &probes[1], deleted());
    acknowledge(&mut bank, &probes);
    assert_eq!(first_attempt(&mut bank), (2, FORWARD));
}

#[test]
fn detour_ends_if_the_proposer_answers_no_further_search() {
    let mut bank = cut_off();
    for receiver in [3, 3, 3, 3, 2] {
        bank.rig.pass(SEARCH_INTERVAL_US);
        assert_eq!(first_attempt(&mut bank).0, receiver);
    }
}

#[test]
fn dead_proposer_is_replaced_after_one_silence() {
    let mut bank = outsider();
    bank.start(INCREMENT);
    assert_eq!(sorted(&bank.rig.pass(PATIENCE_US - 1)), [(2, FORWARD), (3, "indirect"), (4, "indirect")]);
    assert_eq!(labels(&bank.rig.pass(1)), [(3, FORWARD)]);
}

#[test]
fn refusal_by_the_transport_starts_a_search() {
    let mut bank = outsider();
    let forward = bank.start(INCREMENT);
    let sent = bank.rig.refuse(&forward[0], Refusal::NotSent);
    acknowledge(&mut bank, &sent);
    assert_eq!(first_attempt(&mut bank), (3, DETOUR));
}

#[test]
fn silent_detour_is_followed_by_the_next_proposer() {
    let mut bank = cut_off();
    bank.start(INCREMENT);
    assert_eq!(attempt(&requests(bank.rig.pass(2 * PATIENCE_US))), (1, true));
}

#[test]
fn receiver_of_a_detour_forwards_it_as_the_same_attempt() {
    for retry in [false, true] {
        let mut bank = Bank::with_proposers(3, [2, 1, 3]);
        let mut request = bank.request(INCREMENT);
        request.request.retry = retry;
        let sent = bank.rig.ask(coordinator_of(3), Body::Detour(Box::new(request)));
        assert_eq!((labels(&sent), attempt(&sent)), (vec![(2, FORWARD)], (2, retry)));
        bank.rig.pass(PATIENCE_US - 1);
        assert_eq!(labels(&bank.rig.answer(&sent[0], Body::Blocked)), [(3, "blocked")]);
        assert_eq!(outcome(&answer(&mut bank, &sent[0], deleted())), deleted());
    }
}

#[test]
fn receiver_of_a_detour_makes_no_second_one() {
    let mut bank = cut_off();
    let detour = Body::Detour(Box::new(bank.request(INCREMENT)));
    assert_eq!(labels(&bank.rig.ask(coordinator_of(3), detour)), [(1, "propose")]);
}
