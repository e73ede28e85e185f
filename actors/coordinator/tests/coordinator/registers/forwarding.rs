//! The choice of a proposer: forwarding, failover, and the marking of retries.

use super::*;
use anser_proto::consensus::register::ExecuteReply;

pub(super) const FORWARD: &str = "forward_execute";
/// The silence before a probe, and the wait for its answer.
pub(super) const PATIENCE_US: u64 = 10_000 + 50_000;

/// Node 1 holds no replica of the key.
pub(super) fn outsider() -> Bank {
    Bank::with_proposers(4, [2, 3, 4])
}

pub(super) fn answer(bank: &mut Bank, forward: &Envelope, outcome: Outcome) -> Vec<Envelope> {
    bank.rig.answer_forward(forward, Hlc::from_ms(WALL_MS), outcome)
}

pub(super) fn deleted() -> Outcome {
    let replies = vec![Reply::Deleted { existed: true }];
    Outcome::Executed(ExecuteReply {
        replies,
        replicas: 3,
        durable: 2,
        fallbacks: 0,
        ring_version: RingVersion(1),
    })
}

/// The destination of the only message, and whether it is marked as a retry.
pub(super) fn attempt(sent: &[Envelope]) -> (u8, bool) {
    assert_eq!(sent.len(), 1, "{sent:?}");
    (label(&sent[0]).0, attempts(&sent[0])[0].retry)
}

#[test]
fn requests_go_to_the_first_proposer_that_gossip_trusts() {
    let mut bank = outsider();
    for command in [INCREMENT, Command::Get] {
        let sent = bank.start(command);
        assert_eq!(attempt(&sent), (2, false));
        assert_eq!(outcome(&answer(&mut bank, &sent[0], deleted())), deleted());
    }
    assert_eq!(bank.counted(RegisterCount::Forward), 2);
    bank.assert_idle();
    bank.rig.peers(&[(2, PeerState::Suspect)]);
    assert_eq!(attempt(&bank.start(INCREMENT)), (3, false));
}

#[test]
fn stuttering_proposer_is_avoided_until_it_has_recovered() {
    let mut bank = outsider();
    bank.rig.stuttering(&[2]);
    assert_eq!(attempt(&bank.start(INCREMENT)), (3, false));
    bank.rig.stuttering(&[]);
    assert_eq!(attempt(&bank.start(INCREMENT)), (2, false));
}

#[test]
fn forwarded_request_makes_no_second_hop_but_a_local_actors_does() {
    let mut bank = Bank::with_proposers(3, [2, 3, 1]);
    let sent = bank.start_from(coordinator_of(3), INCREMENT);
    assert_eq!(labels(&bank.finish(sent)), [(3, "forward_put_reply")]);
    assert!(!bank.rig.counts.iter().any(|count| matches!(count, Count::Request { .. })));
    assert_eq!(labels(&bank.start_from(coordinator_of(1), INCREMENT)), [(2, FORWARD)]);
    assert_eq!(
        outcome(&outsider().start_from(coordinator_of(3), INCREMENT)),
        Outcome::Failed(Failure::NotReady)
    );
}

#[test]
fn silent_proposer_is_replaced_and_avoided_for_a_second() {
    let mut bank = Bank::with_proposers(3, [2, 1, 3]);
    bank.start(INCREMENT);
    assert!(bank.pass_unanswered(PATIENCE_US - 1).is_empty());
    let local = bank.pass_unanswered(1);
    assert_eq!(attempt(&local), (1, true));
    assert_eq!(number(reply(&bank.run(local, |(n, _)| n == 2))), 1);
    let next = bank.start(INCREMENT);
    assert_eq!(attempt(&next), (1, false));
    bank.run(next, |(n, _)| n == 2);
    bank.pass_unanswered(1_000_000);
    assert_eq!(attempt(&bank.start(INCREMENT)), (2, false));
    assert_eq!(bank.counted(RegisterCount::Failover), 1);
}

#[test]
fn late_result_is_taken_and_restores_the_preference_with_bounded_patience() {
    let mut bank = outsider();
    let first = bank.start(INCREMENT);
    bank.pass_unanswered(600_000);
    assert_eq!(outcome(&answer(&mut bank, &first[0], deleted())), deleted());
    assert_eq!(attempt(&bank.start(INCREMENT)), (2, false));
    assert!(bank.pass_unanswered(PATIENCE_US + 50_000 - 1).is_empty());
    assert_eq!(attempt(&bank.pass_unanswered(1)), (3, true));
}

#[test]
fn proposer_that_answers_other_requests_is_not_replaced() {
    let mut bank = outsider();
    bank.start(INCREMENT);
    for _ in 0..16 {
        assert!(bank.pass_unanswered(40_000).is_empty());
        let other = bank.start(Command::Get);
        answer(&mut bank, &other[0], deleted());
    }
    assert_eq!(
        attempt(&bank.pass_unanswered(50_000)),
        (3, true),
        "three quarters of the timeout have passed"
    );
}

/// Starts a write with a timeout of a minute.
fn start_patiently(bank: &mut Bank) -> Vec<Envelope> {
    let request = ClientRequest::Execute(Box::new(bank.request(INCREMENT)));
    bank.rig.ask_within(60_000_000, session(), Body::Client(request))
}

/// Answers only probes until something else is sent. Returns that, and the seconds that have passed.
fn answer_probes(bank: &mut Bank) -> (Vec<Envelope>, u64) {
    const STEP_US: u64 = 20_000;
    for steps in 1..=3_000 {
        let sent = without_searches(bank.rig.pass(STEP_US));
        let (probes, others): (Vec<_>, Vec<_>) = sent.into_iter().partition(is_probe);
        for probe in &probes {
            answer(bank, probe, deleted());
        }
        if !others.is_empty() {
            return (others, steps * STEP_US / 1_000_000);
        }
    }
    panic!("the request outlasts its timeout");
}

#[test]
fn request_that_a_running_proposer_has_lost_is_sent_again() {
    let mut bank = outsider();
    assert_eq!(attempt(&start_patiently(&mut bank)), (2, false));
    for (node, seconds) in [(2, 2), (2, 4), (2, 8), (2, 16), (3, 14)] {
        let (sent, waited) = answer_probes(&mut bank);
        assert_eq!((attempt(&sent), waited), ((node, true), seconds));
    }
}

#[test]
fn either_copy_of_a_repeated_request_can_answer_it() {
    for is_original_lost in [true, false] {
        let mut bank = outsider();
        let original = start_patiently(&mut bank);
        let (repeated, _) = answer_probes(&mut bank);
        if !is_original_lost {
            assert!(bank.rig.refuse(&repeated[0], Refusal::Busy).is_empty());
        }
        let answered = if is_original_lost { &repeated[0] } else { &original[0] };
        assert_eq!(outcome(&answer(&mut bank, answered, deleted())), deleted());
        bank.assert_idle();
    }
}

#[test]
fn refusals_keep_the_attempt_first_and_the_failure_definite() {
    let mut bank = outsider();
    let sent = bank.start(INCREMENT);
    let sent = without_searches(bank.rig.refuse(&sent[0], Refusal::NotSent));
    assert_eq!(attempt(&sent), (3, false));
    let sent = answer(&mut bank, &sent[0], Outcome::Failed(Failure::NotReady));
    assert_eq!(attempt(&sent), (4, false));
    let full = Outcome::Failed(Failure::DiskFull);
    assert_eq!(outcome(&answer(&mut bank, &sent[0], full.clone())), full);
    bank.assert_idle();
}

#[test]
fn overloaded_proposer_gets_no_rival() {
    let mut bank = outsider();
    let sent = bank.start(INCREMENT);
    assert_eq!(outcome(&bank.rig.refuse(&sent[0], Refusal::Busy)), Outcome::Failed(Failure::Overloaded));
}

#[test]
fn every_failure_is_unknown_once_an_attempt_may_have_been_proposed() {
    let openings: [fn(&mut Bank, &Envelope) -> Vec<Envelope>; 3] = [
        |bank, _| bank.pass_unanswered(PATIENCE_US),
        |bank, first| bank.rig.refuse(first, Refusal::Crashed),
        |bank, first| answer(bank, first, UNKNOWN),
    ];
    for open in openings {
        for failure in [Failure::Overloaded, Failure::TooOld, Failure::BadClock { node_ms: WALL_MS }] {
            let mut bank = outsider();
            let first = bank.start(INCREMENT);
            let second = open(&mut bank, &first[0]);
            assert_eq!(attempt(&second), (3, true));
            assert_eq!(outcome(&answer(&mut bank, &second[0], Outcome::Failed(failure))), UNKNOWN);
        }
    }
}

#[test]
fn failed_local_replica_passes_its_requests_on() {
    for (refusal, retry) in [(Refusal::Lost, false), (Refusal::Crashed, true), (Refusal::DiskFailed, true)] {
        let mut bank = Bank::new();
        let propose = bank.start(INCREMENT);
        assert_eq!(attempt(&bank.rig.refuse(&propose[0], refusal)), (2, retry), "{refusal:?}");
    }
}

#[test]
fn silence_of_all_proposers_is_unknown_in_time() {
    let mut bank = outsider();
    bank.start(INCREMENT);
    assert_eq!(labels(&bank.pass_unanswered(ANSWER_US - 1)), [(3, FORWARD), (4, FORWARD)]);
    assert_eq!(outcome(&bank.pass_unanswered(1)), UNKNOWN);
    bank.assert_idle();
}

#[test]
fn notices_of_a_locked_key_postpone_the_failover_until_they_cease() {
    let mut bank = outsider();
    let forward = start_patiently(&mut bank).remove(0);
    for _ in 0..1_250 {
        assert!(without_searches(bank.rig.pass(40_000)).iter().all(is_probe));
        assert!(bank.rig.answer(&forward, Body::Blocked).is_empty());
    }
    let (sent, waited) = answer_probes(&mut bank);
    assert_eq!((attempt(&sent), waited), ((3, true), 2));
}
