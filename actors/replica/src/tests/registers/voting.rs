//! The shard as an acceptor, and the registers that it stores, serves and repairs.

use super::*;
use crate::tests::repair::{next_range_request, range, request_repair};
use anser_proto::quorum::sync::KeyRange;

fn voted(promised: Ballot, newer: Option<&Register>) -> Body {
    reply(RegisterReply::Voted { promised, newer: newer.map(encode) })
}

#[test]
fn votes_and_reads_wait_for_the_sync_of_every_earlier_append() {
    let mut bench = empty();
    let proposed = proposal(ballot(5), put(1, "a"));
    // The repeated requests append nothing.
    for action in [prepare(ballot(5)), prepare(ballot(5)), accept(&proposed), accept(&proposed)] {
        assert_eq!(bench.send_as(remote(), action), []);
    }
    assert_eq!((bench.send(RegisterAction::Read), bench.disk.unsynced.len()), (vec![], 2));
    let replies = bodies(bench.sync());
    assert_eq!((&replies[..4], replies.len()), (&vec![voted(ballot(5), None); 4][..], 5));
    assert_eq!(bench.send_as(remote(), accept(&proposed)), [voted(ballot(5), None)]);
}

#[test]
fn a_vote_whose_sync_fails_or_whose_replica_is_lost_is_never_sent() {
    let failures = [
        (Feedback::ReadOnly, Refusal::DiskFailed),
        (Feedback::DiskFailed, Refusal::DiskFailed),
        (group_corrupt(), Refusal::Crashed),
    ];
    for (failure, refusal) in failures {
        let mut bench = with_an_sstable();
        assert_eq!(bench.send_as(remote(), prepare(ballot(5))), []);
        assert_eq!(bodies(bench.own(failure)), [refused(refusal)]);
        assert_eq!(bench.sync(), []);
    }
}

#[test]
fn a_lower_ballot_gets_the_higher_promise_instead_of_a_vote() {
    let mut bench = empty();
    assert_eq!(bench.vote(prepare(ballot(9))), (ballot(9), None));
    assert_eq!(bench.vote(prepare(ballot(5))), (ballot(9), None));
    assert_eq!(bench.vote(accept(&proposal(ballot(5), put(1, "a")))), (ballot(9), None));
    let register = bench.register();
    assert_eq!((register.promised(), register.is_clean()), (ballot(9), false));
}

#[test]
fn a_vote_carries_the_register_only_if_the_proposer_lacks_its_proposal() {
    let mut bench = empty();
    let first = proposal(ballot(5), put(1, "a"));
    let second = successor(first.clone(), ballot(5), put(2, "b"));
    assert_eq!(bench.vote(accept(&second)), (ballot(5), None));
    assert_eq!(bench.vote(accept(&first)), (ballot(5), Some(second.clone())), "a late message");
    let knowing =
        |known: &Register| RegisterAction::Prepare { ballot: ballot(9), known: known.accepted_id() };
    assert_eq!(bench.vote(knowing(&second)), (ballot(9), None));
    let (promised, newer) = bench.vote(knowing(&first));
    assert_eq!((promised, newer.unwrap().accepted()), (ballot(9), second.accepted()));
}

/// A bare promise, a tombstone and an expired value. None has a live version.
fn registers_without_a_value() -> [Register; 3] {
    let value = operation::Value::Bytes(Bytes::from_static(b"a"));
    let expiring = Command::Put { value, expiry: Expiry::AfterMs(1), condition: Condition::None };
    let long_ago = Ballot { time: Hlc::from_ms(1), owner: 2 };
    [Register::promise(ballot(9)), proposal(ballot(9), delete(1)), proposal(long_ago, request(1, expiring))]
}

#[test]
fn registers_without_a_value_survive_log_replay_and_flushes() {
    for register in registers_without_a_value() {
        for (memtable_bytes, tables) in [(1 << 20, 0), (1, 1)] {
            let mut config = config(1);
            config.limits.engine.memtable_bytes = memtable_bytes;
            let mut bench = Bench::with_ring(config, FakeDisk::default(), linearizable(ring()));
            bench.store("k", &register.clone().into());
            bench.sync();
            bench.serve_disk();
            assert_eq!(bench.disk.tables(), tables);
            assert_eq!(bench.restarted(2).register(), register);
        }
    }
}

#[test]
fn pages_include_registers_without_a_value_once_they_are_synced() {
    for register in registers_without_a_value() {
        let mut bench = empty();
        let state = KeyState::from(register);
        bench.store("k", &state);
        let KeyLocation { partition, gc_generation, .. } = bench.place(&key("k"));
        let all = KeyRange { keyspace: KEYSPACE, from: 0, to: u32::MAX, after: None, until: None };
        let request =
            ReplicaRequest::ReadRange { partition, gc_generation, range: Box::new(all), except: Vec::new() };
        assert_eq!(bench.ask(Header { role: Role::Replica, ..remote() }, request).1, []);
        assert_eq!(bench.ask_page("k", None).1, []);
        let entries = vec![bench.entry("k", &state)];
        let pages = [range(entries.clone(), None), crate::tests::rebuild::page(entries, false)];
        assert_eq!(bodies(bench.sync())[..2], pages);
    }
}

/// A read that took this replica for a vote could return a proposal that a later one then overwrites.
#[test]
fn anti_entropy_keeps_a_higher_promise_and_leaves_the_register_unclean() {
    let mut bench = empty();
    bench.vote(prepare(ballot(9)));
    let older = KeyState::from(proposal(ballot(5), put(1, "a")));
    request_repair(&mut bench, "k", 1);
    let (asked, excluded) = next_range_request(&mut bench);
    assert_eq!(excluded, 1, "the promise has a fingerprint");
    bench.answer(&asked, range(vec![bench.entry("k", &older)], None));
    bench.sync();
    let register = bench.register();
    assert_eq!((register.promised(), text(&register), register.is_clean()), (ballot(9), Some("a"), false));
    let digest = KeyState::from(register).digest();
    let expected = Body::Replicated(ReplicaReply::Digest { digest, gc_generation: GcGeneration(0) });
    assert_eq!(bodies(bench.read("k", ReadMode::Digest).1), [expected]);
    assert_ne!(digest, older.digest());
}
