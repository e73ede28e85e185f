//! The proposer's part in transactions: parking calls, resolving intents and finishing records.

use super::*;
use anser_machine::{Event, Fact};
use anser_model::types::operation::{Age, Claim, PieceCommand, TransactionCommand, TransactionId};
use anser_proto::Version;
use anser_proto::consensus::register::ExecuteReply;
use anser_proto::gateway::GATEWAY_SESSION;

/// The transaction that holds the key. A lower number is older.
pub(super) const HOLDER: u8 = 5;

pub(super) fn id(number: u8) -> TransactionId {
    TransactionId([number; 16])
}

pub(super) fn lock(number: u8, primary: Option<&'static str>) -> Command {
    lease(number, primary, 250)
}

pub(super) fn lease(number: u8, primary: Option<&'static str>, lease_ms: u64) -> Command {
    let age = Age { began: Hlc(number.into()), tiebreak: 0 };
    let claim = Claim { id: id(number), age, primary: primary.map(key), lease_ms };
    TransactionCommand::Stage { claim, is_first: true }.into()
}

pub(super) fn release(commits: bool) -> Command {
    TransactionCommand::Release { id: id(HOLDER), commits }.into()
}

fn locked(primary: Option<&'static str>) -> Bank {
    locked_by(lock(HOLDER, primary))
}

fn locked_by(stage: Command) -> Bank {
    let mut bank = owned();
    assert_eq!(bank.execute(stage), Reply::Done);
    bank
}

/// A secondary whose coordinator has seen a release. The bank has one register, so that precedes the lock.
fn locked_after(release: Command, lease_ms: u64) -> Bank {
    let mut bank = owned();
    bank.execute(release);
    assert_eq!(bank.execute(lease(HOLDER, Some("primary"), lease_ms)), Reply::Done);
    bank
}

/// The keys and commands of the cleanups among some messages.
fn cleanups(sent: &[Envelope]) -> Vec<(Key, Command)> {
    let cleanup = |message: &Envelope| match &message.body {
        Body::ForwardExecute(execute) => Some((execute.key.clone(), execute.request.commands[0].clone())),
        _ => None,
    };
    sent.iter().filter_map(cleanup).collect()
}

pub(super) fn acknowledge(bank: &mut Bank, cleanup: &Envelope, reply: Reply) -> Vec<Envelope> {
    let executed = ExecuteReply {
        replies: vec![reply],
        replicas: 3,
        durable: 2,
        fallbacks: 0,
        ring_version: RingVersion(1),
    };
    bank.rig.answer_forward(cleanup, Hlc::default(), Outcome::Executed(executed))
}

/// Advances time in steps, with all replicas answering.
pub(super) fn pass_ms(bank: &mut Bank, ms: u64) -> Vec<Envelope> {
    (0..ms).flat_map(|_| bank.pass(1000)).collect()
}

#[test]
fn misplaced_step_is_refused() {
    let mut bank = locked(None);
    for commands in [vec![INCREMENT, release(false)], vec![release(false), INCREMENT]] {
        let mut request = bank.request(INCREMENT);
        request.request.commands = commands;
        assert_eq!(outcome(&bank.send(request)), Outcome::Failed(Failure::Declined(Objection::InvalidStep)));
    }
}

#[test]
fn renewal_of_a_client_is_refused_before_protocol_7() {
    let renew = || TransactionCommand::Renew { id: id(HOLDER), lease_ms: 1000, delays_gc: false }.into();
    let mut bank = locked(None);
    assert_eq!(bank.execute(renew()), Reply::Done);
    bank.rig.handle(Event::Fact(Fact::ClusterProtocol(Version::SIX)));
    assert_eq!(outcome(&bank.start(renew())), Outcome::Failed(Objection::ExtensionUnsupported.into()));
}

#[test]
fn parked_calls_run_oldest_first_in_the_batch_that_ends_the_intent() {
    let mut bank = locked(None);
    for command in [lock(9, None), lock(7, None), INCREMENT] {
        assert!(bank.run_command(command).is_empty());
    }
    assert_eq!(bank.counted(RegisterCount::Blocked), 1, "later calls are parked without a round");
    let sent = bank.start(release(false));
    let batch: Vec<Command> = attempts(&sent[0]).into_iter().flat_map(|request| request.commands).collect();
    assert_eq!(batch, [release(false), INCREMENT, lock(7, None), lock(9, None)]);
    assert_eq!(bank.finish(sent).len(), 3);
}

#[test]
fn parked_call_notices_a_release_by_another_proposer() {
    let mut bank = locked(None);
    bank.run_command(INCREMENT);
    bank.rival_writes(&[1, 2, 3], release(false));
    assert_eq!(number(reply(&pass_ms(&mut bank, 100))), 2);
    bank.assert_idle();
}

#[test]
fn parked_read_of_tombstone_gc_leaves_time_for_another_proposer_until_a_client_waits() {
    let mut bank = locked_by(lease(HOLDER, None, 5000));
    let sent = bank.start_from(Address { node: node(1), role: Role::Replica, slot: 0 }, Command::Get);
    assert!(bank.finish(sent).is_empty());
    pass_ms(&mut bank, 500);
    assert_eq!(bank.counted(RegisterCount::Blocked), 1);

    bank.rival_writes(&[1, 2, 3], release(false));
    bank.run_command(INCREMENT);
    assert_eq!(pass_ms(&mut bank, 300).len(), 2, "both calls are answered");
    bank.assert_idle();
}

#[test]
fn full_queue_still_admits_the_end_of_the_transaction() {
    let mut bank = locked(None);
    assert!((0..5000).any(|_| !bank.run_command(INCREMENT).is_empty()));
    assert_eq!(labels(&bank.start(release(false))), [(1, "propose")]);
}

#[test]
fn older_transaction_wounds_although_the_queue_is_full() {
    let mut bank = locked(Some("primary"));
    assert!((0..5000).any(|_| !bank.run_command(INCREMENT).is_empty()));
    assert!(bank.run_command(lock(4, Some("other"))).is_empty(), "it is not refused");
    assert_eq!(cleanups(&pass_ms(&mut bank, 1)).len(), 1);
}

#[test]
fn holder_reads_other_keys_although_waiting_requests_fill_the_coordinator() {
    let mut bank = Bank::new();
    let record = bank.rig.record.clone();
    bank.rig = Rig::serving_with_capacity(record, 3);
    bank.execute(INCREMENT);
    assert_eq!(bank.execute(lock(HOLDER, None)), Reply::Done);
    for _ in 0..3 {
        assert!(bank.run_command(INCREMENT).is_empty());
    }
    bank.key = key("other");
    let waiting_read = Command::Piece(PieceCommand::Inspect { waits: true });
    assert_eq!(outcome(&bank.start(waiting_read)), Outcome::Failed(Failure::Overloaded));

    let gateway = Address { node: node(1), role: Role::Session, slot: GATEWAY_SESSION };
    for read in [PieceCommand::Peek, PieceCommand::Inspect { waits: false }] {
        let request = ClientRequest::Execute(Box::new(bank.request(Command::Piece(read))));
        let sent = bank.rig.ask(gateway, Body::Client(request));
        assert!(!sent.is_empty() && sent.iter().all(|message| message.to != gateway), "{sent:?}");
    }
}

#[test]
fn expired_intent_follows_its_primary() {
    for (answer, commits) in [(Reply::Done, false), (Reply::Committed, true)] {
        let mut bank = locked_by(lease(HOLDER, Some("primary"), 0));
        assert!(pass_ms(&mut bank, 200).is_empty(), "no call waits for it");
        let sent = bank.run_command(Command::Get);
        assert_eq!(cleanups(&sent), [(key("primary"), release(false))]);
        assert_eq!(
            cleanups(&acknowledge(&mut bank, &sent[0], answer)),
            [(bank.key.clone(), release(commits))]
        );
    }
}

#[test]
fn long_lease_of_a_secondary_ends_only_if_its_primary_has_not_renewed_it() {
    let expire = || (key("primary"), TransactionCommand::Expire { id: id(HOLDER) }.into());
    for (answer, commits) in
        [(Reply::Skipped, None), (Reply::Done, Some(false)), (Reply::Committed, Some(true))]
    {
        let mut bank = locked_by(lease(HOLDER, Some("primary"), 1000));
        bank.rig.wall_ms += 1000;
        let sent = bank.run_command(Command::Get);
        assert_eq!(cleanups(&sent), [expire()]);
        let released = commits.map(|commits| (bank.key.clone(), release(commits)));
        assert_eq!(cleanups(&acknowledge(&mut bank, &sent[0], answer)), Vec::from_iter(released));
        assert_eq!(bank.counted(RegisterCount::IntentExpired), commits.iter().count());
    }
}

/// I-643: a coordinator remembers only committed runs. It installs their intents without asking the primary.
#[test]
fn long_lock_is_installed_at_once_after_another_key_has_shown_its_commit() {
    let of_other_run = TransactionCommand::Release { id: id(HOLDER + 1), commits: true }.into();
    for (seen, lease_ms, installs) in [
        (release(true), 5000, true),
        (release(false), 5000, false),
        (of_other_run, 5000, false),
        (release(true), 250, false),
    ] {
        let mut bank = locked_after(seen, lease_ms);
        let expected = installs.then_some((bank.key.clone(), release(true)));
        assert_eq!(cleanups(&bank.run_command(Command::Get)), Vec::from_iter(expected));
    }
}

#[test]
fn one_key_of_a_known_commit_asks_its_primary_every_few_seconds() {
    let mut bank = locked_after(release(true), 1000);
    bank.pass(5_000_000);
    bank.rig.wall_ms += 1000;
    let expire = TransactionCommand::Expire { id: id(HOLDER) }.into();
    assert_eq!(cleanups(&bank.run_command(Command::Get)), [(key("primary"), expire)]);
    assert_eq!(cleanups(&pass_ms(&mut bank, 100)), [(bank.key.clone(), release(true))]);
}

#[test]
fn call_behind_a_long_lock_is_proposed_again_less_often() {
    for (lease_ms, proposals) in [(999, 7), (1000, 6)] {
        let mut bank = locked_by(lease(HOLDER, None, lease_ms));
        bank.run_command(INCREMENT);
        pass_ms(&mut bank, 850);
        assert_eq!(bank.counted(RegisterCount::Blocked), proposals, "{lease_ms}");
    }
}

#[test]
fn older_transaction_wounds_whatever_the_holder_has_renewed() {
    let mut bank = locked_by(lease(HOLDER, Some("primary"), 1000));
    bank.rig.wall_ms += 2000;
    let sent = bank.run_command(lock(4, Some("other")));
    assert_eq!(cleanups(&sent), [(key("primary"), release(false))]);
}

#[test]
fn primary_is_resolved_only_at_the_end_of_a_prolonged_lease() {
    // Renewals have prolonged it beyond the longest claim.
    let mut bank = locked_by(lease(HOLDER, None, 8000));
    bank.rig.wall_ms += 7999;
    assert_eq!(cleanups(&bank.run_command(Command::Get)), []);
    bank.rig.wall_ms += 1;
    assert_eq!(cleanups(&pass_ms(&mut bank, 10)), [(bank.key.clone(), release(false))]);
}

#[test]
fn only_an_older_transaction_that_holds_another_key_wounds() {
    for (waiting, wounds) in [(lock(4, Some("other")), 1), (lock(4, None), 0), (lock(6, Some("other")), 0)] {
        let mut bank = locked(Some("primary"));
        bank.run_command(INCREMENT);
        bank.run_command(waiting);
        assert_eq!(cleanups(&pass_ms(&mut bank, 1)).len(), wounds);
    }
}

#[test]
fn record_is_forgotten_only_after_every_release() {
    let mut bank = locked(None);
    let commit = TransactionCommand::Commit { id: id(HOLDER), secondaries: vec![key("a"), key("b")] };
    let sent = bank.run_command(commit.into());
    assert_eq!(reply(&sent), Reply::Committed);
    assert_eq!(cleanups(&sent), [(key("a"), release(true)), (key("b"), release(true))]);
    assert!(acknowledge(&mut bank, &sent[0], Reply::Done).is_empty());
    let again = pass_ms(&mut bank, 1100);
    assert_eq!(cleanups(&again), [(key("b"), release(true))]);
    let last = acknowledge(&mut bank, &again[0], Reply::Done);
    assert_eq!(cleanups(&last), [(bank.key.clone(), TransactionCommand::Forget { id: id(HOLDER) }.into())]);
    bank.pass(60_000_000);
    assert_eq!(bank.counted(RegisterCount::CleanupDeferred), 1);
    bank.assert_idle();
}

#[test]
fn cleanup_tries_every_key_of_a_large_record_although_none_answers() {
    let mut bank = locked(None);
    let secondaries: Vec<Key> = (0..4095).map(|n| Key::new(format!("key{n}")).unwrap()).collect();
    let commit = TransactionCommand::Commit { id: id(HOLDER), secondaries: secondaries.clone() };
    bank.rival_writes(&[1, 2, 3], commit.into());
    let mut sent = bank.run_command(INCREMENT);
    sent.extend(pass_ms(&mut bank, 500));
    assert_eq!(cleanups(&sent).len(), 128, "one wave");

    sent.extend(bank.pass(60_000_000));
    let tried = cleanups(&sent);
    assert!(tried.iter().map(|(key, _)| key).take(secondaries.len()).eq(&secondaries));
    assert!(tried.iter().all(|(_, command)| *command == release(true)), "the record stays");
    assert_eq!(bank.counted(RegisterCount::CleanupDeferred), 1);
    bank.assert_idle();
}

#[test]
fn transaction_waits_two_leases_and_a_plain_request_one() {
    let table = [(lock(9, None), 499, 0), (lock(9, None), 500, 1), (INCREMENT, 249, 0), (INCREMENT, 250, 1)];
    for (waiting, held_ms, resolutions) in table {
        let mut bank = locked(None);
        bank.rig.wall_ms += held_ms;
        let mut sent = bank.run_command(lock(8, None));
        sent.extend(bank.run_command(waiting));
        sent.extend(pass_ms(&mut bank, 1));
        assert_eq!(cleanups(&sent).len(), resolutions, "after {held_ms} ms");
    }
}

#[test]
fn parked_call_is_proposed_again_only_after_four_rounds() {
    let mut bank = locked_by(lease(HOLDER, None, 5000));
    let accepts = bank.start_until(INCREMENT, "accept");
    bank.rig.pass(100_000);
    bank.finish(accepts);
    bank.run_command(INCREMENT);
    pass_ms(&mut bank, 399);
    assert_eq!(bank.counted(RegisterCount::Blocked), 1);
    pass_ms(&mut bank, 1);
    assert_eq!(bank.counted(RegisterCount::Blocked), 3);
}

#[test]
fn only_a_forwarding_coordinator_is_told_that_the_key_is_locked() {
    let mut bank = locked(None);
    bank.run_command(INCREMENT);
    for sender in [1, 3] {
        let sent = bank.start_from(coordinator_of(sender), INCREMENT);
        assert!(bank.finish(sent).is_empty());
    }
    assert_eq!(labels(&pass_ms(&mut bank, 200)), [(3, "blocked"); 2]);
}
