//! The requests that a replica of a linearizable keyspace refuses.

use super::*;
use anser_model::operation::{Age, Claim, TransactionCommand, TransactionId};
use anser_model::operation::{GroupCommand, KeyCommand, NewStreamId, SetCommand, StreamCommand};
use anser_model::ring::Move;

/// One request of each kind: the two votes, then those of a proposer's own replica.
fn actions() -> [RegisterAction; 5] {
    [
        prepare(ballot(5)),
        accept(&proposal(ballot(5), put(1, "a"))),
        propose(put(2, "b"), None),
        RegisterAction::Read,
        RegisterAction::Confirm { owner: 0 },
    ]
}

fn refusal(replies: &[Body]) -> Option<Refusal> {
    if let [Body::Refused(refusal)] = replies { Some(*refusal) } else { None }
}

/// The refusal, if any, of each of the [`actions`].
fn refusals(bench: &mut Bench, header: impl Fn() -> Header) -> [Option<Refusal>; 5] {
    actions().map(|action| refusal(&bench.send_as(header(), action)))
}

#[test]
fn a_lost_replica_takes_no_part_in_consensus_but_merges_states() {
    let mut bench = Bench::with_ring(replacement_config(1), FakeDisk::default(), linearizable(ring()));
    assert_eq!(refusals(&mut bench, Header::default), [Some(Refusal::Lost); 5]);
    assert_eq!(bodies(bench.read("k", ReadMode::Digest).1), [refused(Refusal::NotServing)]);
    assert!(bench.disk.unsynced.is_empty());
    bench.store("k", &proposal(ballot(5), put(1, "a")).into());
    assert_eq!(bodies(bench.sync()), [DURABLE]);
}

#[test]
fn a_vote_that_waited_for_a_block_is_refused_if_the_replica_is_lost_meanwhile() {
    let mut bench = Bench::with_ring(flushing_config(), FakeDisk::default(), linearizable(ring()));
    bench.vote(prepare(ballot(9)));
    bench.run_until_idle();
    bench.disk.bad_blocks = true;
    assert_eq!(bench.call(prepare(ballot(5))), refused(Refusal::Lost));
}

#[test]
fn an_incoming_replica_only_votes_and_a_node_outside_the_replica_set_does_nothing() {
    let partition = empty().place(&key("k")).partition;
    let profile = ring().keyspaces[0].replicas.clone();
    let lacks_it =
        |ring: &Record| ring.placement.replicas(&profile, partition).all(|other| other != member(1));
    let mut ring = linearizable((4..20).map(ring_of).find(lacks_it).unwrap());
    let mut bench = Bench::with_ring(config(1), FakeDisk::default(), ring.clone());
    let not_serving = Some(Refusal::NotServing);
    assert_eq!(refusals(&mut bench, Header::default), [not_serving; 5]);
    let (_, stored) = bench.store("k", &Register::promise(ballot(5)).into());
    assert_eq!(refusal(&bodies(stored)), not_serving, "a linearizable keyspace has no hints");

    ring.moves = vec![Move { partition, profile, leaves: None, joins: Some(member(1)) }];
    let mut bench = Bench::with_ring(config(1), FakeDisk::default(), ring);
    assert_eq!(refusals(&mut bench, Header::default), [None, None, not_serving, not_serving, not_serving]);
    assert_eq!(
        bodies(bench.sync()),
        vec![reply(RegisterReply::Voted { promised: ballot(5), newer: None }); 2]
    );
}

#[test]
fn only_the_local_coordinator_proposes_and_reads() {
    let not_allowed = Some(Refusal::NotAllowed);
    assert_eq!(refusals(&mut empty(), remote), [None, None, not_allowed, not_allowed, None]);
    assert_eq!(refusals(&mut empty(), || Header { from: 9, ..remote() }), [not_allowed; 5], "not a member");
}

#[test]
fn requests_of_another_epoch_or_an_earlier_gc_generation_are_refused() {
    let mut bench = empty();
    bench.advance_epoch(linearizable(ring()));
    let at = |ring_version| move || Header { ring_version: RingVersion(ring_version), ..Header::default() };
    assert_eq!(refusals(&mut bench, at(1)), [Some(Refusal::StaleStep(RingVersion(2))); 5]);
    assert_eq!(refusals(&mut bench, at(3)), [Some(Refusal::FutureStep(RingVersion(2))); 5]);
    assert!(bench.disk.unsynced.is_empty());
    bench.send_as(Header { gc_generation: GcGeneration(4), ..at(2)() }, prepare(ballot(1)));
    let stale = Some(Refusal::StaleGcGeneration(GcGeneration(4)));
    assert_eq!(refusals(&mut bench, at(2)), [stale, stale, stale, stale, None]);
}

#[test]
fn the_two_modes_do_not_mix() {
    let not_allowed = Some(Refusal::NotAllowed);
    let mut available = Bench::new();
    assert_eq!(refusals(&mut available, Header::default), [not_allowed; 5]);
    assert_eq!(refusal(&bodies(available.store("k", &Register::promise(ballot(5)).into()).1)), not_allowed);

    let mut bench = empty();
    assert_eq!(refusal(&bodies(bench.mint("k", write(1, "a", Supersedes::Older)).1)), not_allowed);
    assert_eq!(refusal(&bodies(bench.store("k", &foreign(1, "a")).1)), not_allowed);
    assert_eq!(bodies(bench.store("k", &KeyState::default()).1), [DURABLE], "an erased key in a page");
    assert!(available.disk.is_idle() && bench.disk.is_idle());
}

#[test]
fn malformed_requests_are_refused() {
    let mut unclean = proposal(ballot(5), put(1, "a"));
    unclean.merge(&Register::promise(ballot(9)));
    let mut malformed = vec![prepare(Ballot { time: Hlc(0), owner: 2 }), accept(&unclean)];
    malformed.extend([Register::default(), Register::promise(ballot(5))].iter().map(accept));
    for state in [Bytes::from_static(&[3, 0xff]), foreign(1, "a").encode()] {
        let requests = vec![put(1, "a")];
        let learned = Some(state.clone());
        malformed.push(RegisterAction::Propose {
            requests,
            learned,
            prepared: None,
            pages: Pages::default(),
        });
        malformed.push(RegisterAction::Accept { state });
    }
    let mut bench = empty();
    for action in malformed {
        assert_eq!(bench.send(action.clone()), [refused(Refusal::NotAllowed)], "{action:?}");
    }
    assert!(bench.disk.is_idle());
}

#[test]
fn low_disk_space_admits_deletes_and_slow_reads_and_a_full_disk_only_reads() {
    let stored = proposal(ballot(5), put(1, "a"));
    let next = |request| accept(&successor(stored.clone(), ballot(9), request));
    let get = request(2, Command::Get);
    let increment = request(2, Command::Increment { by: 1 });
    // Each action with the lowest level that admits it.
    let table = [
        (propose(put(2, "b"), None), SpaceLevel::Enough),
        (propose(increment, None), SpaceLevel::Enough),
        (next(put(2, "b")), SpaceLevel::Enough),
        (propose(delete(2), None), SpaceLevel::Low),
        (propose(get.clone(), None), SpaceLevel::Low),
        (prepare(ballot(9)), SpaceLevel::Low),
        (next(delete(2)), SpaceLevel::Low),
        (next(get), SpaceLevel::Low),
        (RegisterAction::Read, SpaceLevel::Full),
        (RegisterAction::Confirm { owner: 0 }, SpaceLevel::Full),
    ];
    for (action, lowest) in table {
        for level in [SpaceLevel::Enough, SpaceLevel::Low, SpaceLevel::Full] {
            let mut bench = empty();
            bench.vote(accept(&stored));
            bench.set_space(level);
            let expected = (level < lowest).then_some(Refusal::DiskFull);
            assert_eq!(refusal(&bench.send(action.clone())), expected, "{level:?} {action:?}");
            assert!(expected.is_none() || bench.disk.is_idle());
        }
    }
}

#[test]
fn low_disk_space_admits_proposals_that_shrink_a_collection_or_change_its_expiry() {
    let set = |command| request(2, Command::Set(command));
    let stored = proposal(ballot(5), request(1, Command::Set(SetCommand::Add(vec!["a".into(), "b".into()]))));
    let (presence, comparison) = Default::default();
    let expire = KeyCommand::Expire { expiry: Expiry::AfterMs(1000), presence, comparison };
    for (request, expected) in [
        (set(SetCommand::Remove(vec!["a".into()])), None),
        (request(2, Command::Key(expire)), None),
        (set(SetCommand::Add(vec!["c".into()])), Some(Refusal::DiskFull)),
    ] {
        let mut bench = empty();
        bench.vote(accept(&stored));
        bench.set_space(SpaceLevel::Low);
        assert_eq!(refusal(&bench.send(accept(&successor(stored.clone(), ballot(5), request)))), expected);
    }
}

#[test]
fn low_disk_space_admits_the_consumers_of_a_stream_but_no_new_entry_or_stream() {
    let create = GroupCommand::Create { after: None, entries_read: None, creates_key: true };
    let fields = vec![("f".into(), "v".into())];
    let add = StreamCommand::Add { id: NewStreamId::Generated, fields, creates_key: true, trim: None };
    let read = GroupCommand::ReadNew { consumer: "c".into(), count: 1, needs_ack: true };
    let created = proposal(ballot(5), request(1, create.clone().on("g".into()).into()));
    let stream = successor(created, ballot(5), request(2, add.clone().into()));
    let absent = proposal(ballot(5), delete(1));
    for (stored, command, expected) in [
        (&stream, create.clone().on("g".into()), None),
        (&stream, create.clone().on("new".into()), None),
        (&stream, GroupCommand::CreateConsumer("c".into()).on("g".into()), None),
        (&stream, read.on("g".into()), None),
        (&stream, add, Some(Refusal::DiskFull)),
        (&absent, create.on("g".into()), Some(Refusal::DiskFull)),
    ] {
        let next = request(3, command.into());
        for action in [accept(&successor(stored.clone(), ballot(5), next.clone())), propose(next, None)] {
            let mut bench = empty();
            bench.vote(accept(stored));
            bench.set_space(SpaceLevel::Low);
            assert_eq!(refusal(&bench.send(action.clone())), expected, "{action:?}");
        }
    }
}

#[test]
fn low_disk_space_admits_the_repair_of_tombstones_but_not_of_values() {
    let mut bench = empty();
    bench.set_space(SpaceLevel::Low);
    for (request, expected) in [(put(1, "a"), Some(Refusal::DiskFull)), (delete(1), None)] {
        assert_eq!(refusal(&bodies(bench.store("k", &proposal(ballot(5), request).into()).1)), expected);
    }
}

#[test]
fn low_disk_space_admits_the_repair_of_a_value_that_it_has() {
    let stored = proposal(ballot(5), put(1, "a"));
    let newer = successor(stored.clone(), ballot(9), put(2, "b"));
    let mut bench = empty();
    bench.vote(accept(&stored));
    bench.set_space(SpaceLevel::Low);
    for (sent, expected) in [(stored, None), (newer, Some(Refusal::DiskFull))] {
        assert_eq!(refusal(&bodies(bench.store("k", &sent.into()).1)), expected);
    }
}

#[test]
fn a_shard_with_too_many_pending_replies_applies_nothing() {
    let mut config = config(1);
    config.limits.pending_max = 1;
    let mut bench = Bench::with_ring(config, FakeDisk::default(), linearizable(ring()));
    bench.send(prepare(ballot(1)));
    let busy = Some(Refusal::Busy);
    assert_eq!(refusals(&mut bench, Header::default), [busy, busy, busy, busy, None]);
    bench.sync();
    assert_eq!(bench.register(), Register::promise(ballot(1)));
}

#[test]
fn low_disk_space_admits_the_end_of_a_transaction_but_no_staged_value() {
    let id = TransactionId([1; 16]);
    let claim = Claim { id, age: Age { began: Default::default(), tiebreak: 0 }, primary: None, lease_ms: 1 };
    let stage = |mut request: Request, is_first| {
        request.commands.insert(0, TransactionCommand::Stage { claim: claim.clone(), is_first }.into());
        request
    };
    let stored = proposal(ballot(5), stage(put(1, "a"), true));
    for (request, expected) in [
        (request(2, TransactionCommand::Commit { id, secondaries: vec![key("s")] }.into()), None),
        (request(2, TransactionCommand::Release { id, commits: true }.into()), None),
        (request(2, TransactionCommand::Release { id, commits: false }.into()), None),
        (stage(delete(2), false), None),
        (stage(put(2, "b"), false), Some(Refusal::DiskFull)),
    ] {
        for action in [accept(&successor(stored.clone(), ballot(5), request.clone())), propose(request, None)]
        {
            let mut bench = empty();
            bench.vote(accept(&stored));
            bench.set_space(SpaceLevel::Low);
            assert_eq!(refusal(&bench.send(action)), expected);
        }
    }
}
