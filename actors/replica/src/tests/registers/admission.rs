//! The requests that a replica of a linearizable keyspace refuses.

use super::*;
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

pub(super) fn refusal(replies: &[Body]) -> Option<Refusal> {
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
            lacks_room: false,
            supersedes: false,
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
