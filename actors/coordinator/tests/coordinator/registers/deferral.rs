//! `Release` and `Forget` that wait to share a round with their key's next request.
//!
//! I-371: deferred cleanups are bounded in number and age, and none is deferred while its primary's records
//! accumulate.

use super::transactions::{HOLDER, acknowledge, id, lease, lock, pass_ms, release};
use super::*;
use anser_coordinator::CoordinatorPool;
use anser_machine::{Event, Fact};
use anser_model::state::register::RequestExtension;
use anser_model::types::operation::TransactionCommand;
use anser_proto::Version;
use std::ops::Range;

const WAIT_MS: u64 = 200;

fn forget() -> Command {
    TransactionCommand::Forget { id: id(1) }.into()
}

fn secondary_lock() -> Command {
    lock(HOLDER, Some("primary"))
}

/// Sends a cleanup as the proposer of a commit on node `from` does.
fn start_cleanup(bank: &mut Bank, from: u8, command: Command) -> Vec<Envelope> {
    let mut execute = bank.request(command);
    let extension = RequestExtension { is_deferrable: true, ..RequestExtension::default() };
    execute.request.extension = Some(Box::new(extension));
    bank.rig.ask(coordinator_of(from), Body::ForwardExecute(Box::new(execute)))
}

/// Starts a cleanup, and lets all replicas answer.
fn clean_up(bank: &mut Bank, command: Command) -> Vec<Envelope> {
    let sent = start_cleanup(bank, 2, command);
    bank.finish(sent)
}

/// Locks the key, and sends its release. Returns whether that is deferred.
fn defers_release(bank: &mut Bank) -> bool {
    assert!(!bank.run_command(secondary_lock()).is_empty());
    clean_up(bank, release(true)).is_empty()
}

/// A key whose last release has been followed by a write.
fn busy() -> Bank {
    let mut bank = owned();
    assert!(!defers_release(&mut bank), "nothing is known about the key");
    bank.execute(INCREMENT);
    bank
}

/// Starts a write of another key for each number, and leaves it unanswered.
fn start_other_writes(bank: &mut Bank, numbers: Range<usize>) {
    let own_key = bank.key.clone();
    for number in numbers {
        bank.key = Key::new(format!("other{number}")).unwrap();
        bank.start_from(coordinator_of(1), INCREMENT);
    }
    bank.key = own_key;
}

fn rounds(bank: &Bank) -> usize {
    bank.rig.counts.iter().filter(|count| matches!(count, Count::Register(RegisterCount::Batch(_)))).count()
}

/// Commits a transaction at the key. Returns the releases of that transaction.
fn commit(bank: &mut Bank, number: u8, secondaries: Vec<Key>) -> Vec<Envelope> {
    bank.run_command(lock(number, None));
    let mut sent = bank.run_command(TransactionCommand::Commit { id: id(number), secondaries }.into());
    sent.retain(|message| matches!(message.body, Body::ForwardExecute(_)));
    sent
}

fn is_deferrable(sent: &[Envelope]) -> bool {
    attempts(&sent[0])[0].is_deferrable()
}

#[test]
fn release_is_answered_only_once_the_shared_round_is_decided() {
    let mut bank = busy();
    assert!(defers_release(&mut bank));
    let before = rounds(&bank);
    let sent = bank.start(INCREMENT);
    let batch: Vec<Command> = attempts(&sent[0]).into_iter().flat_map(|request| request.commands).collect();
    assert_eq!(batch, [release(true), INCREMENT]);
    let accepts = bank.run(sent, |(_, kind)| kind == "accept");
    assert!(labels(&accepts).iter().all(|(_, kind)| *kind == "accept"), "nothing is answered yet");
    assert_eq!(bank.finish(accepts).len(), 2);
    assert_eq!(rounds(&bank), before + 1);
    bank.assert_idle();
}

#[test]
fn lone_release_waits_a_bounded_time_and_its_successor_does_not_wait() {
    let mut bank = busy();
    assert!(defers_release(&mut bank));
    assert!(pass_ms(&mut bank, WAIT_MS - 1).is_empty());
    assert_eq!(pass_ms(&mut bank, 1).len(), 1);
    bank.assert_idle();
    assert!(!defers_release(&mut bank));
    assert!(defers_release(&mut bank), "a write has followed in time again");
}

#[test]
fn release_does_not_wait_while_a_call_is_blocked() {
    let mut bank = busy();
    bank.execute(secondary_lock());
    assert!(bank.run_command(INCREMENT).is_empty());
    assert_eq!(clean_up(&mut bank, release(true)).len(), 2);
    bank.assert_idle();
}

#[test]
fn release_does_not_wait_while_a_call_is_parked_for_an_outdated_holder() {
    let mut bank = busy();
    bank.execute(lock(9, None));
    assert!(bank.run_command(INCREMENT).is_empty());
    bank.rival_writes(&[1, 2, 3], TransactionCommand::Release { id: id(9), commits: false }.into());
    bank.rival_writes(&[1, 2, 3], secondary_lock());
    bank.log.clear();
    clean_up(&mut bank, release(true));
    assert_eq!(bank.log.first(), Some(&(1, "propose")));
}

#[test]
fn release_does_not_wait_while_its_key_is_watched() {
    let mut bank = busy();
    bank.is_watched = true;
    assert!(!defers_release(&mut bank));
    bank.assert_idle();
}

#[test]
fn read_ends_the_wait_and_keeps_the_next_releases_from_waiting() {
    let mut bank = busy();
    assert!(defers_release(&mut bank));
    assert_eq!(bank.run_command(Command::Get).len(), 2);
    assert_eq!((0..100).position(|_| defers_release(&mut bank)), Some(16));
}

#[test]
fn coordinators_of_a_node_share_the_capacity_for_deferred_releases() {
    for (coordinators, capacity) in [(1, 2048), (16, 256)] {
        let mut bank = Bank::new();
        bank.rig = bank.rig.in_pool(CoordinatorPool::new(coordinators).unwrap());
        assert!(!defers_release(&mut bank), "nothing is known about the key");
        start_other_writes(&mut bank, 0..capacity - 1);
        assert!(defers_release(&mut bank));
        bank.run_command(INCREMENT);
        start_other_writes(&mut bank, capacity - 1..capacity);
        assert!(!defers_release(&mut bank));
    }
}

#[test]
fn busy_coordinator_forwards_a_release_that_cannot_be_deferred() {
    let mut bank = Bank::with_proposers(3, [2, 1, 3]);
    start_other_writes(&mut bank, 0..2047);
    assert!(is_deferrable(&start_cleanup(&mut bank, 1, release(true))));
    assert!(!is_deferrable(&start_cleanup(&mut bank, 1, release(true))));
}

#[test]
fn read_stays_fast_beside_a_deferred_forget() {
    let mut bank = busy();
    assert!(clean_up(&mut bank, forget()).is_empty());
    assert_eq!(bank.run_command(Command::Get).len(), 1);
    assert_eq!(bank.counted(RegisterCount::FastRead), 1);
    assert_eq!(bank.run_command(INCREMENT).len(), 2);
    bank.assert_idle();
}

#[test]
fn forget_waits_for_the_holder_beside_parked_calls() {
    let mut bank = busy();
    bank.execute(lease(HOLDER, None, 5000));
    assert!(bank.run_command(INCREMENT).is_empty());
    let before = rounds(&bank);
    assert!(clean_up(&mut bank, forget()).is_empty());
    assert_eq!(bank.run_command(release(false)).len(), 3);
    assert_eq!(rounds(&bank), before + 1);
}

#[test]
fn cleanups_are_not_deferrable_while_records_accumulate() {
    let mut bank = owned();
    let deferrable = (1..=12).map(|number| is_deferrable(&commit(&mut bank, number, vec![key("a")])));
    assert_eq!(deferrable.collect::<Vec<_>>(), [[true; 8].as_slice(), &[false; 4]].concat());
}

#[test]
fn cleanups_of_a_large_transaction_are_not_deferrable() {
    let secondaries = (0..100).map(|number| Key::new(format!("key{number}")).unwrap()).collect();
    assert!(!is_deferrable(&commit(&mut owned(), 1, secondaries)));
}

#[test]
fn cleanups_are_not_deferrable_before_protocol_7() {
    let mut bank = owned();
    bank.rig.handle(Event::Fact(Fact::ClusterProtocol(Version::SIX)));
    assert_eq!(attempts(&commit(&mut bank, 1, vec![key("a")])[0])[0].extension, None);
}

#[test]
fn forget_is_deferrable_unless_a_release_was_repeated() {
    let mut bank = owned();
    let releases = commit(&mut bank, 1, vec![key("a")]);
    assert!(is_deferrable(&acknowledge(&mut bank, &releases[0], Reply::Done)));

    let mut bank = owned();
    commit(&mut bank, 1, vec![key("a")]);
    let repeated = pass_ms(&mut bank, 1100);
    assert!(!is_deferrable(&repeated));
    assert!(!is_deferrable(&acknowledge(&mut bank, &repeated[0], Reply::Done)));
}

#[test]
fn forwarded_cleanup_causes_no_probe_while_it_may_be_deferred() {
    let mut bank = Bank::with_proposers(3, [2, 1, 3]);
    assert_eq!(start_cleanup(&mut bank, 1, release(true)).len(), 1);
    assert!(bank.rig.pass(WAIT_MS * 1000).is_empty());
    assert!(bank.rig.pass(20_000).iter().any(is_probe));
}
