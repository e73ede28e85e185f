//! Fast and slow reads.

use super::*;

/// The counts of fast and slow reads.
fn paths(bank: &Bank) -> (usize, usize) {
    (bank.counted(RegisterCount::FastRead), bank.counted(RegisterCount::SlowRead))
}

/// Starts a read, and returns its request for a digest undelivered.
fn comparing(bank: &mut Bank) -> Vec<Envelope> {
    bank.start_until(Command::Get, "digest")
}

#[test]
fn equal_states_are_read_locally_then_compared_then_confirmed() {
    let mut absent = Bank::new();
    assert_eq!(absent.execute(Command::Get), Reply::Value(None));
    let mut bank = owned();
    assert_eq!(number(bank.execute(Command::Get)), 1);
    for bank in [absent, bank] {
        let kinds: Vec<&str> = bank.log.iter().map(|(_, kind)| *kind).collect();
        assert_eq!((kinds, paths(&bank)), (vec!["read", "digest", "confirm"], (1, 0)));
        bank.assert_idle();
    }
}

#[test]
fn stale_local_replica_makes_the_read_slow() {
    let mut bank = owned();
    bank.rival_writes(&[2, 3], INCREMENT);
    assert!(bank.run_command(Command::Get).is_empty());
    assert_eq!((number(reply(&bank.pass(4_000))), paths(&bank)), (2, (0, 1)));
}

#[test]
fn one_stale_peer_is_replaced_by_the_other() {
    let mut bank = owned();
    let digest = comparing(&mut bank);
    bank.registers.remove(&label(&digest[0]).0);
    assert_eq!((number(reply(&bank.finish(digest))), paths(&bank)), (1, (1, 0)));
}

#[test]
fn unclean_and_expired_states_are_never_read_fast() {
    let mut bank = owned();
    bank.rival_prepares(&[1, 2, 3]);
    assert_eq!((number(bank.execute(Command::Get)), paths(&bank)), (1, (0, 1)));

    let mut bank = Bank::new();
    let earlier = ProposingReplica { clock: Hlc::from_ms(WALL_MS - 100), ..bank.proposer(99) };
    let mut lease = Register::default();
    let requests = [bank.request(write("v", Expiry::AfterMs(50))).request];
    let ProposeStep::Preparing(ballot) = lease.propose(&earlier, None, &requests) else {
        panic!("not prepared")
    };
    lease.propose(&earlier, Some(ballot), &requests);
    assert!(lease.entry().is_some());
    bank.merge_into(&[1, 2, 3], &lease);
    assert_eq!((bank.execute(Command::Get), paths(&bank)), (Reply::Value(None), (0, 1)));
    assert_eq!(bank.registers[&2].entry(), None, "the expiry was decided");
}

#[test]
fn silent_peer_is_hedged() {
    let mut bank = owned();
    let silent = comparing(&mut bank);
    assert!(bank.rig.pass(2_999).is_empty());
    let hedge = bank.rig.pass(1);
    assert_eq!(labels(&hedge), [(5 - label(&silent[0]).0, "digest")]);
    assert_eq!((number(reply(&bank.finish(hedge))), paths(&bank)), (1, (1, 0)));
}

#[test]
fn mismatch_does_not_wait_for_a_silent_peer() {
    let mut bank = owned();
    let late = comparing(&mut bank);
    let stale = label(&late[0]).0;
    bank.registers.remove(&stale);
    assert_eq!(labels(&bank.rig.pass(20_000)), [(5 - stale, "digest")]);
    assert!(bank.finish(late).is_empty());
    assert_eq!(labels(&bank.rig.pass(10_000)), [(1, "propose")]);
}

#[test]
fn read_starts_again_after_a_change_of_owner_epoch_or_gc_generation() {
    let changes: [fn(&mut Bank) -> Vec<Envelope>; 3] = [
        |bank| {
            bank.owner += 1;
            Vec::new()
        },
        |bank| {
            bank.gc_generation = GcGeneration(1);
            Vec::new()
        },
        |bank| bank.change_ring(|_| {}),
    ];
    for change in changes {
        let mut bank = owned();
        let mut sent = comparing(&mut bank);
        sent.extend(change(&mut bank));
        let again = bank.run(sent, |(_, kind)| kind == "read");
        assert_eq!(labels(&again), [(1, "read")]);
        assert_eq!((number(reply(&bank.finish(again))), paths(&bank)), (1, (1, 0)));
    }
}

#[test]
fn read_during_a_write_joins_the_next_batch() {
    let mut bank = owned();
    let propose = bank.start(INCREMENT);
    assert!(bank.start(Command::Get).is_empty());
    assert_eq!((number(reply(&bank.finish(propose))), paths(&bank)), (2, (0, 1)));
}

#[test]
fn without_a_majority_no_value_is_returned() {
    let mut bank = owned();
    comparing(&mut bank);
    let mut held = Vec::new();
    for _ in 0..ANSWER_US / 1_000 {
        let sent = bank.rig.pass(1_000);
        held.extend(bank.run(sent, |(n, _)| n != 1));
    }
    assert_eq!(outcome(&held), Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 }));
    bank.assert_idle();
}

#[test]
fn tombstone_gc_gets_a_proposal_from_the_local_replica() {
    let mut bank = Bank::with_proposers(3, [2, 3, 1]);
    let sent = bank.start_from(Address { node: node(1), role: Role::Replica, slot: 0 }, Command::Get);
    assert_eq!(labels(&sent), [(1, "propose")]);
    assert_eq!(labels(&bank.finish(sent)), [(1, "forward_put_reply")]);
    assert!(bank.registers[&2].accepted().is_some());
}
