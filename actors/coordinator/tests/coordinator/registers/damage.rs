//! Reads of a key that lies in a hole on some of its replicas. No time passes, so none ends by a timeout.

use super::*;
use anser_machine::Event;
use anser_model::types::operation::SetCommand;

/// Lets the replicas answer, of which the `damaged` ones refuse. Returns the other messages.
fn run_with_holes(bank: &mut Bank, sent: Vec<Envelope>, damaged: &[u8]) -> Vec<Envelope> {
    let mut pending = VecDeque::from(sent);
    let mut others = Vec::new();
    while let Some(message) = pending.pop_front() {
        if message.to.role != Role::Replica {
            others.push(message);
        } else if damaged.contains(&label(&message).0) {
            pending.extend(bank.rig.refuse(&message, Refusal::Lost));
        } else {
            for body in bank.serve(&message) {
                pending.extend(bank.rig.answer(&message, body));
            }
        }
    }
    others
}

/// The replies to the requesters.
fn replies(sent: &[Envelope]) -> Vec<Body> {
    sent.iter().filter(|message| message.op.generation == 0).map(|message| message.body.clone()).collect()
}

#[test]
fn read_of_a_damaged_key_says_so_without_a_timeout() {
    let table: [(&[u8], &[u8]); 5] =
        [(&[1, 2], &[]), (&[2, 3], &[]), (&[1, 2, 3], &[]), (&[1], &[3]), (&[2], &[3])];
    for (damaged, dead) in table {
        let mut bank = owned();
        bank.rig.peers(&Vec::from_iter(dead.iter().map(|n| (*n, PeerState::Dead))));
        let sent = bank.start(Command::Get);
        let sent = run_with_holes(&mut bank, sent, damaged);
        assert_eq!(replies(&sent), [DAMAGED_KEY], "damaged {damaged:?}, dead {dead:?}");
        assert_eq!(bank.rig.machine.inflight(), 0);
    }
}

#[test]
fn read_succeeds_beside_one_hole() {
    for damaged in [2, 3] {
        let mut bank = owned();
        let sent = bank.start(Command::Get);
        assert_eq!(number(reply(&run_with_holes(&mut bank, sent, &[damaged]))), 1);
    }
}

#[test]
fn read_behind_a_write_ends_and_the_write_stays_in_doubt() {
    let mut bank = owned();
    let sent = [bank.start(INCREMENT), bank.start(Command::Get)].concat();
    assert_eq!(replies(&run_with_holes(&mut bank, sent, &[2, 3])), [DAMAGED_KEY]);
    assert_eq!(outcome(&bank.rig.pass(TIMEOUT_US)), UNKNOWN);
}

#[test]
fn proposer_reports_the_damage_to_the_coordinator_that_forwarded_the_read() {
    let mut bank = owned();
    let sent = bank.start_from(coordinator_of(2), Command::Get);
    assert_eq!(replies(&run_with_holes(&mut bank, sent, &[2, 3])), [DAMAGED_KEY]);

    let mut bank = Bank::with_proposers(4, [2, 3, 4]);
    let forward = bank.start(Command::Get);
    assert_eq!(replies(&bank.rig.refuse(&forward[0], Refusal::Lost)), [DAMAGED_KEY]);
}

#[test]
fn coordinator_without_a_replica_checks_the_key_when_a_proposer_is_not_ready() {
    let mut bank = Bank::with_proposers(4, [2, 3, 4]);
    let forward = bank.start(Command::Get);
    let sent = bank.rig.answer_forward(&forward[0], Hlc(0), Outcome::Failed(Failure::NotReady));
    assert_eq!(replies(&run_with_holes(&mut bank, sent, &[2, 3, 4])), [DAMAGED_KEY]);
}

#[test]
fn read_of_a_collection_with_a_damaged_page_says_so() {
    let mut bank = super::pages::without_its_page();
    let load = bank.run_command(Command::Set(SetCommand::Contains(vec!["member".into()]))).remove(0);
    let sent = bank.rig.handle(Event::Message(load));
    let refusal = run_with_holes(&mut bank, sent, &[2, 3]).remove(0);
    assert_eq!(refusal.body, DAMAGED_KEY);
    assert_eq!(replies(&bank.rig.handle(Event::Message(refusal))), [DAMAGED_KEY]);
    assert_eq!(bank.rig.machine.inflight(), 0);
}
