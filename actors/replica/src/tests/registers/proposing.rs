//! The shard of a proposer: ballots, ownership, and the confirmation of a quorum.

use super::*;
use crate::tests::rebuild::answer_with_empty_pages;

#[test]
fn a_first_write_prepares_and_later_writes_of_the_owner_do_not() {
    let mut bench = empty();
    let owner = bench.read_register().1;
    let ballot = Ballot { time: Hlc::from_ms(WALL_MS), owner };
    let gc_generation = GcGeneration(0);
    let preparing = RegisterReply::Preparing { ballot, known: ProposalId::default(), gc_generation };
    assert_eq!(bench.send(propose(put(1, "a"), None)), [reply(preparing)]);
    assert_eq!(bodies(bench.sync()), [DURABLE]);
    assert_eq!(bench.register(), Register::promise(ballot), "nothing was applied");

    let replies = bench.send(propose(put(1, "a"), Some(ballot)));
    assert!(matches!(
        replies[..],
        [Body::Replicated(ReplicaReply::Register(RegisterReply::Proposed { .. }))]
    ));
    assert_eq!(bodies(bench.sync()), [DURABLE]);
    let (register, _) = bench.proposed(propose(put(2, "b"), None));
    assert_eq!((register.accepted_id(), text(&register)), (ProposalId { ballot, seq: 1 }, Some("b")));
}

#[test]
fn large_proposal_is_reported_durable_after_its_calls_have_ended() {
    let mut bench = empty();
    bench.take_over(put(1, "a"));
    let header = Header { deadline: bench.now.tick.plus_ms(1), ..bench.local() };
    bench.send_as(header, propose(put(2, &"x".repeat(1 << 20)), None));
    bench.now.tick = bench.now.tick.plus_ms(100);
    assert_eq!(bodies(bench.sync()), [DURABLE]);
}

#[test]
fn a_batch_that_changes_nothing_is_proposed_and_synced_too() {
    let mut bench = empty();
    let before = bench.take_over(put(1, "a"));
    assert_eq!(bench.send(propose(request(2, Command::Get), None)).len(), 1);
    assert_eq!(bodies(bench.sync()), [DURABLE]);
    let after = bench.register();
    assert_eq!((after.entry(), after.accepted_id().seq), (before.entry(), 1));
}

#[test]
fn a_learned_proposal_is_merged_before_the_requests_are_applied() {
    let mut bench = empty();
    bench.vote(prepare(ballot(5)));
    let increment = request(2, Command::Increment { by: 1 });
    let prepared = Some(bench.preparing(propose(increment.clone(), None)));
    let learned = Some(encode(&proposal(ballot(5), put(1, "41"))));
    let (register, _) = bench.proposed(RegisterAction::Propose {
        requests: vec![increment],
        learned,
        prepared,
        pages: Pages::default(),
        lacks_room: false,
        supersedes: false,
    });
    assert_eq!(text(&register), Some("42"));
}

#[test]
fn a_higher_promise_ends_ownership_and_voids_a_prepared_ballot() {
    let mut bench = empty();
    bench.take_over(put(1, "a"));
    bench.vote(prepare(ballot(5)));
    let prepared = bench.preparing(propose(put(2, "b"), None));
    assert!(prepared > ballot(5));
    let requests = vec![put(2, "b")];
    let learned = Some(encode(&Register::promise(ballot(9))));
    assert!(
        bench.preparing(RegisterAction::Propose {
            requests,
            learned,
            prepared: Some(prepared),
            pages: Pages::default(),
            lacks_room: false,
            supersedes: false,
        }) > ballot(9)
    );
    assert_eq!(text(&bench.register()), Some("a"));
}

/// Other replicas may hold the proposal that the crash lost, so its ID must not be used again.
#[test]
fn an_owner_that_crashed_before_its_sync_prepares_again() {
    let mut bench = empty();
    let ballot = bench.take_over(put(1, "a")).promised();
    bench.send(propose(put(2, "lost"), None));
    let mut bench = bench.restarted(2);
    assert_eq!(text(&bench.register()), Some("a"));
    assert!(bench.preparing(propose(put(3, "c"), Some(ballot))) > ballot);
}

#[test]
fn a_new_epoch_ends_ownership() {
    let mut bench = empty();
    let ballot = bench.take_over(put(1, "a")).promised();
    let confirm = RegisterAction::Confirm { owner: ballot.owner };
    bench.advance_epoch(linearizable(ring()));
    let stale = refused(Refusal::StaleStep(RingVersion(2)));
    assert_eq!(bench.send_as(Header::default(), confirm.clone()), [stale]);
    assert_eq!(bench.send(confirm), [reply(RegisterReply::OwnerChanged)]);
    assert!(bench.preparing(propose(put(2, "b"), Some(ballot))) > ballot);
}

/// The rebuild may have read a peer just before that peer voted.
#[test]
fn a_quorum_is_not_confirmed_after_the_proposer_has_lost_its_replica() {
    let mut bench = with_an_sstable();
    let confirm = RegisterAction::Confirm { owner: bench.take_over(put(1, "a")).promised().owner };
    assert_eq!(bench.send(confirm.clone()), [reply(RegisterReply::Confirmed)]);
    bench.send(propose(put(2, "b"), None));
    assert_eq!(
        bodies(bench.own(group_corrupt())),
        [refused(Refusal::Crashed)],
        "the outcome of the unsynced batch is unknown"
    );
    assert_eq!(bench.send(confirm.clone()), [reply(RegisterReply::OwnerChanged)]);
    bench.run_until_idle();
    answer_with_empty_pages(&mut bench, |_| false);
    assert_eq!(bench.send(confirm), [reply(RegisterReply::OwnerChanged)]);
}

#[test]
fn a_confirmation_needs_no_disk_access_and_survives_tombstone_gc() {
    let mut bench = Bench::with_ring(flushing_config(), FakeDisk::default(), linearizable(ring()));
    let owner = bench.take_over(put(1, "a")).promised().owner;
    bench.run_until_idle();
    bench.replica.shard.status.raise_fence(Fence { gc_generation: GcGeneration(3), floor: Hlc(0) });
    assert_eq!(bench.send_as(remote(), RegisterAction::Confirm { owner }), [reply(RegisterReply::Confirmed)]);
    assert_eq!(bench.send(RegisterAction::Read), [], "the key is in an SSTable");
}

#[test]
fn a_state_learned_in_an_earlier_gc_generation_is_not_merged() {
    let mut bench = empty();
    let header = bench.local();
    let prepared = Some(bench.preparing(propose(put(2, "b"), None)));
    bench.replica.shard.status.raise_fence(Fence { gc_generation: GcGeneration(1), floor: Hlc(0) });
    let learned = Some(encode(&proposal(ballot(5), put(1, "collected"))));
    let action = RegisterAction::Propose {
        requests: vec![put(2, "b")],
        learned,
        prepared,
        pages: Pages::default(),
        lacks_room: false,
        supersedes: false,
    };
    assert_eq!(bench.send_as(header, action), [refused(Refusal::StaleGcGeneration(GcGeneration(1)))]);
    assert_eq!(bench.register().accepted(), None);
}

#[test]
fn ballots_revisions_and_requests_exceed_the_gc_floor_of_a_slow_clock() {
    let mut bench = empty();
    let floor = Hlc::from_ms(WALL_MS + 60_000);
    bench.replica.shard.status.raise_fence(Fence { gc_generation: GcGeneration(1), floor });
    let ballot = bench.preparing(propose(put(1, "a"), None));
    assert!(ballot.time > floor);
    assert_eq!(bench.proposed(propose(put(1, "a"), Some(ballot))).1, Verdict::TooOld { after: floor });
    let (register, _) = bench.proposed(propose(Request { issued: Hlc(floor.0 + 1), ..put(2, "a") }, None));
    assert!(register.entry().unwrap().revision.0 > floor.0);
}

#[test]
fn a_timestamp_may_exceed_the_clock_or_the_key_only_by_the_allowed_drift() {
    let mut bench = empty();
    bench.take_over(put(1, "a"));
    let limit_ms = WALL_MS + ShardLimits::default().max_drift_ms;
    let issued_at = |seq, ms| propose(Request { issued: Hlc::from_ms(ms), ..put(seq, "b") }, None);
    assert_eq!(bench.proposed(issued_at(2, limit_ms + 1)).1, Verdict::TooNew);
    for (seq, ms) in [(3, limit_ms), (4, limit_ms + 1)] {
        assert!(matches!(bench.proposed(issued_at(seq, ms)).1, Verdict::Replied(_)));
    }
}

#[test]
fn a_value_expires_after_the_keyspace_ttl_but_only_by_a_proposal() {
    let mut ring = linearizable(ring());
    ring.keyspaces[0].ttl_ms = Some(500);
    let mut bench = Bench::with_ring(config(1), FakeDisk::default(), ring);
    let written = bench.take_over(put(1, "a"));
    assert_eq!(written.entry().unwrap().expires_at_ms, Some(WALL_MS + 500));
    bench.now.wall_ms += 500;
    assert_eq!(bench.register(), written, "a replica does not hide an expired value");
    let (register, verdict) = bench.proposed(propose(request(2, Command::Get), None));
    assert_eq!((register.entry(), verdict), (None, Verdict::Replied(vec![Reply::Value(None)])));
}
