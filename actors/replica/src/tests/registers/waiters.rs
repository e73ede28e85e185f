//! A register notifies its waiters only of a new revision or a removal, and not of the appends of a slow
//! read. Its journal also names an intent.

use super::*;
use crate::tests::journals::{follow, whole};
use crate::tests::waiters::arm;
use anser_model::types::operation::{Age, Claim, TransactionCommand, TransactionId};
use anser_proto::queries::watch::WatchSelection;

#[test]
fn only_a_new_revision_or_a_removal_notifies_a_waiter() {
    let steps = [
        (request(1, Command::Get), false),
        (put(2, "v"), true),
        (request(3, Command::Get), false),
        (put(4, "v"), true),
        (delete(5), true),
        (delete(6), false),
    ];
    let mut bench = empty();
    let mut register = Register::default();
    for (request, notifies) in steps {
        let seq = request.rid.seq;
        arm(&mut bench, WatchSelection::Key(key("k")));
        register = successor(register, ballot(seq), request);
        bench.call(prepare(ballot(seq)));
        assert!(bench.replica.waiters() > 0, "the promise of request {seq}");
        bench.call(accept(&register));
        assert_eq!(bench.register(), register);
        assert_eq!(bench.replica.waiters() == 0, notifies, "request {seq}");
    }
}

#[test]
fn only_the_local_proposer_learns_whether_a_key_has_a_waiter() {
    let waiters = |exist| [reply(RegisterReply::Waiters { exist })];
    let mut bench = empty();
    arm(&mut bench, WatchSelection::Key(key("other")));
    assert_eq!(bench.send(RegisterAction::FindWaiters), waiters(false));
    arm(&mut bench, WatchSelection::Key(key("k")));
    assert_eq!(bench.send(RegisterAction::FindWaiters), waiters(true));
    assert_eq!(bench.send_as(remote(), RegisterAction::FindWaiters), [refused(Refusal::NotAllowed)]);
}

#[test]
fn journal_names_a_new_revision_and_an_intent_but_not_a_slow_read() {
    let age = Age { began: Default::default(), tiebreak: 0 };
    let claim = Claim { id: TransactionId([1; 16]), age, primary: Some(key("p")), lease_ms: 1_000 };
    let mut stage = put(3, "w");
    stage.commands.insert(0, TransactionCommand::Stage { claim, is_first: true }.into());
    let mut ring = linearizable(ring());
    ring.grouped.insert(KEYSPACE);
    let mut bench = Bench::with_ring(config(1), FakeDisk::default(), ring);
    let place = bench.place(&key("{g}k"));
    let ring_version = bench.ring.epoch(KEYSPACE, place.partition).unwrap();
    let mut register = Register::default();
    for (request, is_named) in [(put(1, "v"), true), (request(2, Command::Get), false), (stage, true)] {
        let seq = request.rid.seq;
        let position = follow(&mut bench, whole(), None).position;
        register = successor(register, ballot(seq), request);
        let accept = RegisterRequest { place, key: key("{g}k"), action: accept(&register) };
        bench.ask(Header { ring_version, ..remote() }, ReplicaRequest::Register(Box::new(accept)));
        bench.sync();
        let keys = follow(&mut bench, whole(), Some(position)).keys.unwrap();
        assert_eq!(keys.len(), usize::from(is_named), "request {seq}");
    }
}
