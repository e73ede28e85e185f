//! Tests of proposers while disk space is low.

use super::*;
use anser_machine::{DiskSpace, Event, Fact, SpaceLevel};
use anser_model::state::register::Keeping;
use anser_proto::Version;

const DISK_FULL: Outcome = Outcome::Failed(Failure::DiskFull);
const DELETE: Command = Command::Delete { condition: Condition::None };
const RESERVE: &str = "accept from reserve";

/// An owned key whose proposer does not know yet that these replicas have no room.
fn with_low(replicas: &[u8]) -> Bank {
    let mut bank = owned();
    bank.low = replicas.to_vec();
    bank
}

/// Sends an increment, which the reserve of a majority then accepts.
fn learn_of_shortage(bank: &mut Bank) {
    assert!(bank.run_command(INCREMENT).is_empty());
    assert_eq!(number(reply(&bank.pass(100_000))), 2);
    assert!(bank.log.contains(&(2, RESERVE)));
    bank.log.clear();
}

fn fill_local_disk(bank: &mut Bank) {
    bank.low.push(1);
    let space = DiskSpace { level: SpaceLevel::Low, free_bytes: 0, writable_bytes: 0 };
    bank.rig.handle(Event::Fact(Fact::DiskSpaceChanged(space)));
}

#[test]
fn one_full_disk_is_never_asked_for_its_reserve() {
    let mut bank = with_low(&[3]);
    for expected in 2..5 {
        assert_eq!(number(bank.execute(INCREMENT)), expected);
    }
    assert!(bank.log.iter().all(|(_, kind)| *kind != RESERVE));
}

#[test]
fn growth_fails_without_a_round_once_the_shortage_is_known_and_removals_continue() {
    let mut bank = with_low(&[2, 3]);
    learn_of_shortage(&mut bank);
    assert_eq!(outcome(&bank.run_command(INCREMENT)), DISK_FULL);
    assert_eq!(bank.log, []);
    assert_eq!(number(bank.execute(Command::Get)), 2);
    assert_eq!(bank.execute(DELETE), Reply::Deleted { existed: true });
    bank.assert_idle();
}

#[test]
fn old_report_is_checked_by_a_round_that_applies_nothing() {
    let mut bank = with_low(&[2, 3]);
    learn_of_shortage(&mut bank);
    bank.pass(2_000_000);
    assert_eq!(outcome(&bank.run_command(INCREMENT)), DISK_FULL);
    assert_eq!(number(bank.execute(Command::Get)), 2);

    bank.low.clear();
    bank.pass(2_000_000);
    assert_eq!(number(bank.execute(INCREMENT)), 3);
}

/// An increment whose proposer has old reports from both voters. Only the first has voted, without room.
/// Returns the message for the second, which has room by now.
fn with_outdated_report() -> (Bank, Vec<Envelope>) {
    let mut bank = with_low(&[2, 3]);
    learn_of_shortage(&mut bank);
    bank.low = vec![2];
    bank.pass(2_000_000);
    let sent = bank.start(INCREMENT);
    let held = bank.run(sent, |(node, _)| node == 3);
    assert_eq!(labels(&held), [(3, RESERVE)]);
    (bank, held)
}

#[test]
fn vote_after_the_quorum_ends_an_old_report_before_that_refuses_growth() {
    let (mut bank, held) = with_outdated_report();
    assert_eq!(number(reply(&bank.finish(held))), 3);
}

#[test]
fn old_report_of_a_silent_replica_refuses_growth_within_the_time_limit() {
    let (mut bank, mut held) = with_outdated_report();
    for _ in 0..ANSWER_US / 10_000 {
        let sent = bank.rig.pass(10_000);
        held.extend(bank.run(sent, |(node, _)| node == 3));
    }
    held.retain(|message| message.to.role == Role::Session);
    assert_eq!(outcome(&held), DISK_FULL);

    let sent = bank.start(INCREMENT);
    let mut held = bank.run(sent, |(node, _)| node == 3);
    held.retain(|message| message.to.role == Role::Session);
    assert_eq!(outcome(&held), DISK_FULL, "the next round does not wait again");
}

#[test]
fn full_disk_beside_a_dead_replica_refuses_growth() {
    let mut bank = with_low(&[2]);
    assert_eq!(number(bank.execute(INCREMENT)), 2);
    bank.rig.peers(&[(3, PeerState::Dead)]);
    assert_eq!(outcome(&bank.run_command(INCREMENT)), DISK_FULL);
    assert_eq!(bank.execute(DELETE), Reply::Deleted { existed: true });
}

#[test]
fn full_disk_beside_a_silent_replica_is_asked_for_its_reserve() {
    let mut bank = with_low(&[2]);
    let sent = bank.start(DELETE);
    let mut held = bank.run(sent, |(node, _)| node == 3);
    for _ in 0..30 {
        let sent = bank.rig.pass(10_000);
        held.extend(bank.run(sent, |(node, _)| node == 3));
    }
    held.retain(|message| message.to.role != Role::Replica);
    assert_eq!(reply(&held), Reply::Deleted { existed: true });
}

#[test]
fn move_runs_while_no_majority_has_room() {
    let mut bank = with_low(&[2, 3]);
    learn_of_shortage(&mut bank);
    let mut moved = bank.request(INCREMENT);
    moved.request.extension.get_or_insert_default().is_move = true;
    assert_eq!(number(reply(&bank.run_request(moved))), 3);
}

#[test]
fn reserve_is_not_asked_for_before_protocol_7() {
    let mut bank = with_low(&[2, 3]);
    bank.rig.handle(Event::Fact(Fact::ClusterProtocol(Version::SIX)));
    bank.run_command(INCREMENT);
    bank.pass(500_000);
    assert!(bank.log.iter().all(|(_, kind)| *kind != RESERVE));
}

#[test]
fn proposer_with_a_full_disk_leaves_its_keys_only_to_a_replica_with_room() {
    for (low, expected) in [(&[][..], (2, "forward_execute")), (&[2, 3], (1, "propose"))] {
        let mut bank = with_low(low);
        fill_local_disk(&mut bank);
        bank.run_command(DELETE);
        bank.pass(100_000);
        assert_eq!(labels(&bank.start(DELETE)), [expected]);
    }
}

#[test]
fn disk_that_fills_during_a_round_moves_values_to_the_next_proposer_and_keeps_deletes() {
    let mut bank = with_low(&[]);
    let first = bank.start(INCREMENT);
    bank.start(INCREMENT);
    bank.start(DELETE);
    let confirm = bank.run(first, |(_, kind)| kind == "confirm");
    fill_local_disk(&mut bank);
    let mut sent = bank.finish(confirm);
    let forward = sent.remove(sent.iter().position(|message| label(message).1 == "forward_execute").unwrap());
    assert_eq!((label(&forward).0, &attempts(&forward)[0].commands[..]), (2, &[INCREMENT][..]));
    assert_eq!(reply(&sent), Reply::Deleted { existed: true });
}

#[test]
fn retry_whose_reply_is_kept_learns_that_it_was_refused() {
    let mut bank = with_low(&[2, 3]);
    learn_of_shortage(&mut bank);
    let mut retry = bank.request(INCREMENT);
    retry.request.retry = true;
    let keeping = Keeping { first: retry.request.issued, until: Hlc::from_ms(WALL_MS + 60_000) };
    retry.request.extension.get_or_insert_default().keeping = Some(keeping);
    assert_eq!(outcome(&bank.run_request(retry)), Outcome::Failed(Objection::NoRoomForAnyAttempt.into()));
}

#[test]
fn large_proposal_that_full_disks_refuse_ends_with_its_calls() {
    let mut bank = with_low(&[2, 3]);
    assert!(bank.run_command(write(vec![0; 512 << 10], Expiry::Never)).is_empty());
    bank.rig.pass(ANSWER_US);
    bank.assert_idle();
}

#[test]
fn large_proposal_outlives_its_calls_while_a_quorum_has_room() {
    let mut bank = with_low(&[2]);
    let sent = bank.start(write(vec![0; 512 << 10], Expiry::Never));
    let slow = bank.run(sent, |(node, _)| node == 3);
    bank.rig.pass(ANSWER_US);
    bank.finish(slow);
    assert_eq!(bank.log.last(), Some(&(1, "confirm")));
}

#[test]
fn read_whose_round_meets_completely_full_disks_is_unavailable() {
    let mut bank = owned();
    bank.rival_writes(&[1], INCREMENT);
    // Before protocol 7, these refuse every proposal, like disks without a reserve.
    bank.rig.handle(Event::Fact(Fact::ClusterProtocol(Version::SIX)));
    bank.low = vec![2, 3];
    let mut sent = bank.run_command(Command::Get);
    for _ in 0..ANSWER_US / 5_000 {
        sent.extend(bank.pass(5_000));
    }
    sent.retain(|message| message.to.role == Role::Session);
    assert_eq!(outcome(&sent), Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 }));
}

#[test]
fn removal_behind_a_round_whose_voters_fall_silent_is_unavailable() {
    let mut bank = with_low(&[2, 3]);
    // Both voters refuse this proposal, and never answer the request for their reserve.
    assert!(bank.run_command(INCREMENT).is_empty());
    assert!(bank.run_command(DELETE).is_empty());
    let mut sent = bank.rig.pass(ANSWER_US);
    sent.retain(|message| message.to.role == Role::Session);
    assert_eq!(outcome(&sent), Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 }));
}

#[test]
fn late_refusals_of_earlier_copies_do_not_show_that_a_reserve_has_run_out() {
    let mut bank = with_low(&[2, 3]);
    let mut copies = bank.start(INCREMENT);
    // The slow voters answer only after the proposal has been sent twice.
    copies = bank.run(copies, |(node, _)| node != 1);
    assert!(bank.start(DELETE).is_empty());
    copies.extend(bank.rig.pass(250_000));
    let (first, second) = copies.split_at(2);
    assert!(bank.finish(first.to_vec()).is_empty());
    assert_eq!(labels(&bank.rig.pass(100_000)), [(3, RESERVE), (2, RESERVE)]);
    assert!(bank.finish(second.to_vec()).is_empty());
    let mut sent = bank.rig.pass(ANSWER_US);
    sent.retain(|message| message.to.role == Role::Session);
    let outcomes: Vec<Outcome> = sent.chunks(1).map(outcome).collect();
    assert!(
        outcomes.contains(&Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 })),
        "{outcomes:?}"
    );
}

fn large_write() -> Command {
    write(vec![0; 20_000], Expiry::Never)
}

/// Like [`with_low`], and the reserves have no room for [`large_write`].
fn with_small_reserves(replicas: &[u8]) -> Bank {
    let mut bank = with_low(replicas);
    bank.movable_bytes = 10_000;
    bank
}

#[test]
fn write_that_no_reserve_has_room_for_is_superseded_and_fails_without_effect() {
    let mut bank = with_small_reserves(&[2, 3]);
    assert!(bank.run_command(large_write()).is_empty());
    assert_eq!(outcome(&bank.pass(100_000)), DISK_FULL);
    assert!(bank.log.iter().all(|(_, kind)| *kind != "last resort"));
    assert_eq!(number(bank.execute(Command::Get)), 1);
    bank.assert_idle();
}

#[test]
fn supersession_needs_the_promises_of_a_majority_without_the_proposer() {
    let mut bank = with_small_reserves(&[2, 3]);
    bank.run_command(large_write());
    bank.log.clear();
    let sent = bank.rig.pass(100_000);
    let held = bank.run(sent, |label| label == (3, "prepare"));
    assert_eq!(bank.log.last(), Some(&(2, "prepare")));
    assert_eq!(outcome(&bank.finish(held)), DISK_FULL);
}

#[test]
fn write_that_a_dead_replica_may_have_accepted_is_stored_as_a_last_resort() {
    let mut bank = with_small_reserves(&[2]);
    bank.rig.peers(&[(3, PeerState::Dead)]);
    let mut sent = bank.run_command(large_write());
    for _ in 0..3 {
        sent.extend(bank.pass(100_000));
    }
    reply(&sent);
    assert!(bank.log.contains(&(2, "last resort")));
}

#[test]
fn move_that_exceeds_the_reported_room_is_not_applied() {
    let mut bank = with_small_reserves(&[2, 3]);
    learn_of_shortage(&mut bank);
    let mut moved = bank.request(large_write());
    moved.request.extension.get_or_insert_default().is_move = true;
    assert_eq!(outcome(&bank.run_request(moved)), DISK_FULL);
    assert!(bank.log.iter().all(|(_, kind)| *kind != "prepare"));
    assert_eq!(number(bank.execute(Command::Get)), 2);
}

#[test]
fn very_large_write_in_flight_is_superseded_at_once() {
    let mut bank = with_low(&[2, 3]);
    assert_eq!(outcome(&bank.run_command(write(vec![0; 1 << 20], Expiry::Never))), DISK_FULL);
    assert_eq!(number(bank.execute(Command::Get)), 1);
}
