//! Slow proposers and slow disks, which must cause neither a duel nor a slower failover.

use super::forwarding::{FORWARD, PATIENCE_US, answer, attempt, deleted, outsider};
use super::*;
use anser_model::ring::DcName;

/// How long the local replica may lag behind quick peers.
const LAG_US: u64 = 300_000;
const STEP_ASIDE_US: u64 = 5_000_000;

/// Advances time by whole milliseconds, and answers all probes. Returns the other messages.
fn pass_running(bank: &mut Bank, us: u64) -> Vec<Envelope> {
    let mut others = Vec::new();
    for _ in 0..us / 1_000 {
        for message in bank.rig.pass(1_000) {
            if is_probe(&message) {
                others.extend(answer(bank, &message, deleted()));
            } else {
                others.push(message);
            }
        }
    }
    others
}

/// Starts an increment whose local sync does not end. Returns the `Propose`, and the messages of its round.
fn unsynced(bank: &mut Bank) -> (Envelope, Vec<Envelope>) {
    let propose = bank.start_from(coordinator_of(3), INCREMENT).remove(0);
    let reply = bank.serve(&propose).remove(0);
    let round = bank.rig.answer(&propose, reply);
    (propose, round)
}

#[test]
fn proposer_that_answers_probes_gets_no_rival_and_its_limit_follows_its_latency() {
    let mut bank = outsider();
    for latency_us in [400_000, 800_000] {
        let sent = bank.start(INCREMENT);
        assert_eq!(attempt(&sent), (2, false));
        assert!(pass_running(&mut bank, latency_us).is_empty());
        assert_eq!(outcome(&answer(&mut bank, &sent[0], deleted())), deleted());
    }
    assert_eq!(bank.counted(RegisterCount::Failover), 0);
    bank.assert_idle();
}

#[test]
fn slow_proposer_that_dies_is_replaced_quickly() {
    let mut bank = outsider();
    let sent = bank.start(INCREMENT);
    pass_running(&mut bank, 400_000);
    answer(&mut bank, &sent[0], deleted());
    bank.start(INCREMENT);
    assert_eq!(attempt(&bank.pass_unanswered(2 * PATIENCE_US)), (3, true));
}

#[test]
fn calls_share_a_probe() {
    let mut bank = outsider();
    for _ in 0..3 {
        bank.start(INCREMENT);
    }
    let sent = without_searches(bank.rig.pass(PATIENCE_US - 1));
    assert!(matches!(sent.as_slice(), [probe] if is_probe(probe)), "{sent:?}");
    assert_eq!(labels(&bank.rig.pass(1)), [(3, FORWARD); 3]);
}

#[test]
fn starved_proposer_gets_more_time_until_its_round_trip_is_old() {
    for (pause_us, is_replaced) in [(0, false), (10_000_000, true)] {
        let mut bank = outsider();
        bank.start(INCREMENT);
        let sent = without_searches(bank.rig.pass(100_000));
        let second = sent.iter().rfind(|message| !is_probe(message)).unwrap();
        answer(&mut bank, second, deleted());
        answer(&mut bank, &sent[0], deleted());
        bank.rig.pass(pause_us);
        assert_eq!(attempt(&bank.start(INCREMENT)), (2, false));
        assert_eq!(!bank.pass_unanswered(200_000).is_empty(), is_replaced);
    }
}

#[test]
fn late_result_ends_the_round_of_the_local_proposer_that_took_over() {
    let mut bank = Bank::with_proposers(3, [2, 1, 3]);
    let forward = bank.start(INCREMENT);
    let propose = bank.pass_unanswered(PATIENCE_US);
    let prepares = bank.run(propose, |(_, kind)| kind == "prepare");
    assert_eq!(outcome(&answer(&mut bank, &forward[0], deleted())), deleted());
    assert!(bank.run(prepares, |(n, _)| n == 1).is_empty());
    bank.assert_idle();
}

#[test]
fn proposer_that_runs_out_of_time_gets_no_rival() {
    let mut bank = Bank::with_proposers(3, [2, 1, 3]);
    let sent = bank.start(INCREMENT);
    pass_running(&mut bank, 400_000);
    answer(&mut bank, &sent[0], deleted());
    let sent = bank.start(INCREMENT);
    assert!(pass_running(&mut bank, ANSWER_US - 5_000).is_empty());
    assert_eq!(labels(&answer(&mut bank, &sent[0], UNKNOWN)), [(1, "client_reply")]);
}

#[test]
fn backoff_lasts_a_slow_round() {
    const ROUND_US: u64 = 210_000;
    let mut bank = owned();
    bank.rival_prepares(&[2, 3]);
    let accepts = bank.start_until(INCREMENT, "accept");
    bank.rig.pass(ROUND_US);
    assert!(bank.finish(accepts).is_empty());
    assert!(!labels(&bank.rig.pass(ROUND_US - 1)).contains(&(1, "propose")));
    assert_eq!(number(reply(&bank.pass(100_001))), 2);
}

#[test]
fn repeated_rejections_leave_a_rival_time_for_several_rounds() {
    const ROUND_US: u64 = 210_000;
    const STEP_US: u64 = 10_000;
    let mut bank = owned();
    let request = ClientRequest::Execute(Box::new(bank.request(INCREMENT)));
    let mut sent = bank.rig.ask_within(30_000_000, session(), Body::Client(request));
    let mut longest_us = 0;
    for _ in 0..10 {
        let round = bank.run(sent, |(replica, _)| replica != 1);
        bank.rival_prepares(&[1, 2, 3]);
        bank.rig.pass(ROUND_US);
        assert!(bank.finish(round).is_empty());
        let mut pause_us = 0;
        sent = loop {
            let sent = bank.rig.pass(STEP_US);
            pause_us += STEP_US;
            if labels(&sent).contains(&(1, "propose")) {
                break sent;
            }
            assert!(pause_us <= 5 * ROUND_US);
        };
        longest_us = longest_us.max(pause_us);
    }
    assert!(longest_us > 3 * ROUND_US, "{longest_us}");
}

#[test]
fn proposer_with_the_only_slow_disk_steps_aside_for_a_while() {
    let mut bank = owned();
    let (_, round) = unsynced(&mut bank);
    bank.finish(round);
    assert!(bank.rig.pass(LAG_US - 1).is_empty());
    assert_eq!(outcome(&bank.rig.pass(1)), UNKNOWN, "the sender must mark its next attempt as a retry");
    bank.assert_idle();

    let declined = bank.start_from(coordinator_of(3), INCREMENT);
    assert_eq!(outcome(&declined), Outcome::Failed(Failure::NotReady));
    for command in [INCREMENT, Command::Get] {
        let sent = bank.start(command);
        assert_eq!(labels(&sent), [(2, FORWARD)]);
        answer(&mut bank, &sent[0], deleted());
    }
    bank.rig.pass(STEP_ASIDE_US);
    assert_eq!(number(bank.execute(INCREMENT)), 3);
}

#[test]
fn proposer_waits_for_its_disk_if_no_other_could_be_quicker() {
    let table = [
        ("the peers are slow too", [1, 2, 3], 150_000, 2),
        ("a quorum needs this disk", [1, 2, 3], 0, 1),
        ("it is the last proposer", [2, 3, 1], 0, 2),
    ];
    for (why, proposers, vote_us, votes) in table {
        let mut bank = Bank::with_proposers(3, proposers);
        let (propose, mut round) = unsynced(&mut bank);
        bank.rig.pass(vote_us);
        round.truncate(votes);
        bank.finish(round);
        assert!(bank.rig.pass(LAG_US).iter().all(|message| message.to.role == Role::Replica), "{why}");
        let sent = bank.rig.durable(&propose);
        assert_eq!(number(reply(&bank.finish(sent))), 1, "{why}");
    }
}

#[test]
fn proposer_whose_replica_stays_busy_steps_aside() {
    let mut bank = Bank::new();
    let mut sent = bank.start(INCREMENT);
    for _ in 0..LAG_US / 1_000 {
        for propose in sent {
            assert_eq!(label(&propose), (1, "propose"));
            bank.rig.refuse(&propose, Refusal::Busy);
        }
        sent = bank.rig.pass(1_000);
    }
    assert_eq!(labels(&sent).last(), Some(&(2, FORWARD)));
}

/// Node `alone` has the key's lowest hash, but the other three replicas share a data centre.
fn with_minority(alone: u8, others: [u8; 3]) -> Bank {
    let record = record_of(4, |n| DcName::new(if n == alone { "dc2" } else { "dc1" }).unwrap());
    Bank::in_ring(record, &[[alone].as_slice(), &others].concat())
}

#[test]
fn proposers_of_the_majority_data_centre_rank_first() {
    assert_eq!(attempt(&with_minority(4, [2, 3, 1]).start(INCREMENT)), (2, false));
}

#[test]
fn proposer_outside_the_majority_data_centre_is_the_last_and_never_steps_aside() {
    let mut bank = with_minority(1, [2, 3, 4]);
    let (propose, round) = unsynced(&mut bank);
    bank.finish(round);
    assert!(bank.rig.pass(LAG_US).iter().all(|message| message.to.role == Role::Replica));
    let sent = bank.rig.durable(&propose);
    assert_eq!(number(reply(&bank.finish(sent))), 1);
}

/// Writes a value whose round gets about 2 s, and lets its call end. Returns the unanswered proposals.
fn slow_large_write(bank: &mut Bank) -> Vec<Envelope> {
    let accepts = bank.start_until(write(vec![0; 512 << 10], Expiry::Never), "accept");
    assert_eq!(outcome(&bank.rig.pass(ANSWER_US)), UNKNOWN);
    bank.log.clear();
    accepts
}

#[test]
fn large_proposal_is_decided_after_its_calls_have_ended() {
    let mut bank = owned();
    let accepts = slow_large_write(&mut bank);
    assert_eq!(bank.start(write("next", Expiry::Never)), [], "no second state is sent meanwhile");
    assert!(matches!(reply(&bank.finish(accepts)), Reply::Written { .. }));
    assert_eq!(bank.log[2..4], [(1, "confirm"), (1, "propose")]);
    bank.assert_idle();
}

#[test]
fn large_proposal_without_calls_is_abandoned_in_the_end() {
    for unanswered in ["accept", "confirm"] {
        let mut bank = owned();
        let accepts = slow_large_write(&mut bank);
        assert!(!bank.run(accepts, |(_, kind)| kind == unanswered).is_empty());
        bank.rig.pass(2_100_000 - ANSWER_US);
        bank.assert_idle();
    }
}

#[test]
fn forwarders_hear_of_a_large_round_only_from_a_proposer_that_has_reached_a_quorum() {
    let notices = |sent: &[Envelope]| sent.iter().filter(|message| message.body == Body::Blocked).count();
    // The round of a new proposer follows a `Prepare`, while an idle owner begins without one.
    for (mut bank, expected) in [(Bank::new(), 4), (owned(), 0)] {
        bank.start_until(write(vec![0; 512 << 10], Expiry::Never), "accept");
        bank.start_from(coordinator_of(2), INCREMENT);
        bank.start_from(coordinator_of(3), INCREMENT);
        assert_eq!(notices(&bank.rig.pass(ANSWER_US)), expected);
    }
}

#[test]
fn long_round_that_a_rival_has_overtaken_is_followed_by_a_short_backoff() {
    let mut bank = owned();
    let request = Body::Client(ClientRequest::Execute(Box::new(bank.request(INCREMENT))));
    let sent =
        bank.rig.ask_within(30_000_000, Address { node: node(1), role: Role::Session, slot: 0 }, request);
    let accepts = bank.run(sent, |(_, kind)| kind == "accept");
    bank.rig.pass(6_000_000);
    bank.rival_writes(&[2, 3], INCREMENT);
    assert!(bank.finish(accepts).is_empty());
    assert_eq!(number(reply(&bank.pass(1_200_000))), 3);
}
