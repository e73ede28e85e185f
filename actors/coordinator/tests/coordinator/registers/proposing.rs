//! The local proposer: its phases, quorums, batches, restarts and failures.

use super::*;
use anser_model::ring::Move;

/// Longer than any backoff.
const BACKOFF_US: u64 = 200_000;

/// Starts an increment, and returns its `Accept` messages undelivered.
fn accepting(bank: &mut Bank) -> Vec<Envelope> {
    bank.start_until(INCREMENT, "accept")
}

#[test]
fn first_write_prepares_and_the_owner_then_needs_one_round() {
    let mut bank = Bank::new();
    bank.execute(INCREMENT);
    let accept = [(1, "propose"), (3, "accept"), (2, "accept"), (1, "confirm")];
    assert_eq!(bank.log, [&[(1, "propose"), (3, "prepare"), (2, "prepare")], &accept[..]].concat());
    bank.log.clear();
    assert_eq!(number(bank.execute(INCREMENT)), 2);
    assert_eq!(bank.log, accept);
    assert_eq!((bank.counted(RegisterCount::Prepare), bank.counted(RegisterCount::Batch(1))), (1, 2));
    bank.assert_idle();
}

#[test]
fn remote_votes_are_no_quorum_until_the_local_replica_has_synced() {
    for (mut bank, next) in [(Bank::new(), "propose"), (owned(), "confirm")] {
        let propose = bank.start(INCREMENT).remove(0);
        let unsynced = bank.serve(&propose).remove(0);
        let round = bank.rig.answer(&propose, unsynced);
        assert_eq!(round.len(), 2, "the round runs during the local sync");
        assert!(bank.run(round, |(n, _)| n == 1).is_empty());
        assert_eq!(labels(&bank.rig.durable(&propose)), [(1, next)]);
    }
}

#[test]
fn prepare_learns_a_write_that_the_local_replica_missed() {
    let mut bank = Bank::new();
    bank.rival_writes(&[2, 3], write("41", Expiry::Never));
    // The local replica knows the rival's ballot, so its own is higher at the first try.
    bank.merge_into(&[1], &Register::promise(bank.merged(&[2]).promised()));
    assert_eq!(number(bank.execute(INCREMENT)), 42);
}

#[test]
fn rejected_write_backs_off_and_is_proposed_again_as_a_retry() {
    let mut bank = owned();
    bank.rival_writes(&[2, 3], write("10", Expiry::Never));
    assert!(bank.run_command(INCREMENT).is_empty());
    assert!(bank.rig.pass(1_999).is_empty());
    let again = bank.rig.pass(2_001);
    assert!(attempts(&again[0])[0].retry);
    assert_eq!(number(reply(&bank.finish(again))), 11);
    assert_eq!(bank.counted(RegisterCount::BallotRejected), 1);
}

#[test]
fn one_rejection_does_not_undo_a_quorum() {
    let mut bank = owned();
    bank.rival_prepares(&[2]);
    assert_eq!(number(bank.execute(INCREMENT)), 2);
    bank.assert_idle();
}

#[test]
fn preempted_proposer_lets_its_rival_finish_before_it_prepares() {
    let mut bank = owned();
    let accepts = accepting(&mut bank);
    assert!(bank.start(INCREMENT).is_empty());
    bank.rival_prepares(&[1]);
    assert_eq!(labels(&bank.finish(accepts)), [(1, "client_reply")]);
    assert!(!bank.log.contains(&(2, "prepare")));
    assert_eq!(number(reply(&bank.pass(4_000))), 3);
}

#[test]
fn changed_owner_withholds_the_result_and_the_write_applies_once() {
    for keeps_data in [true, false] {
        let mut bank = owned();
        let accepts = accepting(&mut bank);
        bank.owner += 1;
        if !keeps_data {
            bank.registers.insert(1, bank.merged(&[2, 3]));
        }
        assert!(bank.finish(accepts).is_empty());
        assert_eq!(number(reply(&bank.pass(BACKOFF_US))), 2);
        assert_eq!(number(bank.execute(Command::Get)), 2);
    }
}

#[test]
fn votes_of_an_earlier_epoch_are_discarded() {
    let mut bank = owned();
    let old = accepting(&mut bank);
    let restarted = bank.change_ring(|_| {});
    assert_eq!((labels(&restarted), restarted[0].ring_version), (vec![(1, "propose")], RingVersion(2)));
    let accepts = bank.run(restarted, |(_, kind)| kind == "accept");
    assert!(bank.finish(old).is_empty());
    assert_eq!(number(reply(&bank.finish(accepts))), 2);
}

#[test]
fn votes_for_an_earlier_batch_of_the_same_ballot_do_not_count() {
    let mut bank = owned();
    let mut first = accepting(&mut bank);
    let late = first.split_off(1);
    bank.start(INCREMENT);
    let mut second = bank.run(first, |(_, kind)| kind == "propose");
    assert_eq!(number(reply(&second.split_off(1))), 2);
    let second = bank.run(second, |(_, kind)| kind == "accept");
    assert!(bank.finish(late).is_empty());
    assert_eq!(number(reply(&bank.finish(second))), 3);
}

#[test]
fn learned_state_keeps_its_gc_generation_and_a_later_one_discards_it() {
    let mut bank = Bank::new();
    let mut prepares = bank.start_until(INCREMENT, "prepare");
    prepares.truncate(1);
    let vote = bank.serve(&prepares[0]).remove(0);
    // A read of another keyspace tells the coordinator of the next generation.
    bank.gc_generation = GcGeneration(1);
    let other = bank.rig.get(get());
    bank.rig.refuse(&other[0], Refusal::StaleGcGeneration(GcGeneration(1)));
    let propose = bank.rig.answer(&prepares[0], vote);
    assert!(bank.finish(propose).is_empty(), "the local replica refuses the earlier generation");
    let mut again = bank.rig.pass(4_000);
    again.retain(|message| label(message) == (1, "propose"));
    assert!(!attempts(&again[0])[0].retry, "it was never applied");
    assert_eq!(number(reply(&bank.finish(again))), 1);
    assert_eq!(bank.counted(RegisterCount::Prepare), 2);
}

#[test]
fn move_needs_a_majority_of_both_replica_sets() {
    let mut bank = Bank::with_proposers(4, [1, 2, 3]);
    let partition = bank.rig.record.partition_of(BANK, &bank.key);
    bank.change_ring(|record| {
        let member = |n| record.entry(&node(n)).map(|entry| entry.member);
        let profile = record.keyspaces[4].replicas.clone();
        record.moves.push(Move { partition, profile, leaves: member(3), joins: member(4) });
    });
    bank.execute(INCREMENT);
    for (first, second) in [(3, 4), (4, 3)] {
        let accepts = accepting(&mut bank);
        let held = bank.run(accepts, |(n, _)| n != 1 && n != first);
        assert!(labels(&held).iter().all(|(_, kind)| *kind == "accept"), "{first} alone is no quorum");
        reply(&bank.run(held, |(n, _)| n != 1 && n != second));
    }
}

#[test]
fn queued_requests_form_batches_of_at_most_64_and_the_queue_is_bounded() {
    let mut bank = owned();
    let first = bank.start(INCREMENT);
    (0..1024).for_each(|_| assert!(bank.start(INCREMENT).is_empty()));
    assert_eq!(outcome(&bank.start(INCREMENT)), Outcome::Failed(Failure::Overloaded));
    let numbers: Vec<i64> = bank.finish(first).chunks(1).map(|answer| number(reply(answer))).collect();
    assert_eq!(numbers, (2..=1026).collect::<Vec<_>>());
    assert_eq!(bank.counted(RegisterCount::Batch(64)), 16);
    bank.assert_idle();
}

#[test]
fn batches_are_bounded_in_bytes_and_outlast_the_attempt_counter() {
    let mut bank = owned();
    let value = Bytes::from(vec![0; VALUE_BYTES_MAX / 2]);
    let first = bank.start(INCREMENT);
    for _ in 0..4 {
        bank.start(write(value.clone(), Expiry::Never));
    }
    assert_eq!((bank.finish(first).len(), bank.counted(RegisterCount::Batch(2))), (5, 2));

    let mut bank = owned();
    let mut accepts = accepting(&mut bank);
    for expected in 2..300 {
        bank.start(INCREMENT);
        let mut decided = bank.run(accepts, |(_, kind)| kind == "propose");
        assert_eq!(number(reply(&decided.split_off(1))), expected);
        accepts = bank.run(decided, |(_, kind)| kind == "accept");
    }
}

#[test]
fn message_is_sent_again_after_a_refusal_and_after_silence() {
    let mut bank = owned();
    let accepts = accepting(&mut bank);
    assert!(bank.rig.refuse(&accepts[0], Refusal::Busy).is_empty());
    assert_eq!(bank.rig.pass(5_000), accepts[..1]);
    let again = bank.rig.pass(200_000);
    assert_eq!(again, accepts);
    assert_eq!(number(reply(&bank.finish(again))), 2);
}

#[test]
fn without_a_majority_a_write_fails_in_time_and_is_unknown_only_if_proposed() {
    let unavailable = Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 });
    for (mut bank, expected) in [(Bank::new(), unavailable.clone()), (owned(), UNKNOWN)] {
        let sent = bank.start(INCREMENT);
        bank.run(sent, |(n, _)| n != 1);
        bank.start(INCREMENT);
        assert!(bank.rig.pass(ANSWER_US - 1).iter().all(|message| message.to.role == Role::Replica));
        let answers: Vec<Outcome> = bank.rig.pass(1).chunks(1).map(outcome).collect();
        assert_eq!(answers, [expected, unavailable.clone()], "the queued write was never proposed");
        bank.assert_idle();
    }
}

#[test]
fn dead_majority_ends_requests_immediately() {
    let mut bank = owned();
    accepting(&mut bank);
    assert_eq!(outcome(&bank.rig.peers(&[(2, PeerState::Dead), (3, PeerState::Dead)])), UNKNOWN);
    for command in [INCREMENT, Command::Get] {
        assert_eq!(
            outcome(&bank.start(command)),
            Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 })
        );
    }
    bank.assert_idle();
}

#[test]
fn unanswered_propose_is_unknown_and_so_is_a_dropped_keyspace() {
    let mut bank = owned();
    bank.start(INCREMENT);
    assert_eq!(outcome(&bank.rig.pass(ANSWER_US)), UNKNOWN);
    bank.start(INCREMENT);
    bank.start(INCREMENT);
    let answers: Vec<Outcome> =
        bank.change_ring(|record| drop(record.keyspaces.pop())).chunks(1).map(outcome).collect();
    assert_eq!(answers, [UNKNOWN, Outcome::Failed(Failure::UnknownKeyspace)]);
    bank.assert_idle();
}

#[test]
fn retry_returns_the_recorded_result() {
    let mut bank = owned();
    let mut request = bank.request(INCREMENT);
    for _ in 0..2 {
        assert_eq!(number(reply(&bank.run_request(request.clone()))), 2);
        request.request.retry = true;
    }
}

#[test]
fn refused_timestamp_invites_a_new_request_only_after_a_first_attempt() {
    let table = [
        (WALL_MS - 10, false, Outcome::Failed(Failure::BadClock { node_ms: WALL_MS + 1 })),
        (WALL_MS - 10, true, Outcome::Failed(Failure::TooOld)),
        (WALL_MS + 5_000, false, Outcome::Failed(Failure::BadClock { node_ms: WALL_MS })),
        (WALL_MS + 5_000, true, UNKNOWN),
    ];
    for (issued_ms, retry, expected) in table {
        let mut bank = Bank { floor: Hlc::from_ms(WALL_MS - 5), ..Bank::new() };
        let mut request = bank.request(INCREMENT);
        request.request.issued = Hlc::from_ms(issued_ms);
        request.request.retry = retry;
        assert_eq!(outcome(&bank.run_request(request)), expected, "{issued_ms} {retry}");
    }
}

#[test]
fn invalid_requests_reach_no_replica() {
    let mut bank = Bank::new();
    let mut failure = |change: &dyn Fn(&mut ExecuteRequest)| {
        let mut request = bank.request(INCREMENT);
        change(&mut request);
        let sent = bank.send(request);
        let (1, Outcome::Failed(failure)) = (sent.len(), outcome(&sent)) else { panic!("{sent:?}") };
        failure
    };
    assert_eq!(failure(&|it| it.keyspace = name_of("default")), Failure::NotLinearizable);
    assert_eq!(failure(&|it| it.keyspace = name_of("missing")), Failure::UnknownKeyspace);
    let ahead = Hlc::from_ms(WALL_MS + 1_001);
    assert_eq!(failure(&|it| it.request.issued = ahead), Failure::BadClock { node_ms: WALL_MS });
    let large = write(vec![0; VALUE_BYTES_MAX / 2 + 1], Expiry::Never);
    let too_large = Failure::ValueTooLarge { limit: VALUE_BYTES_MAX as u64 };
    assert_eq!(failure(&|it| it.request.commands = vec![large.clone(); 2]), too_large);
    let too_many = Failure::Declined(Objection::TooManyCommands);
    assert_eq!(failure(&|it| it.request.commands = vec![INCREMENT; 257]), too_many);
}
