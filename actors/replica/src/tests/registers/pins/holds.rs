//! A hold queues every change to its keyspaces, and nothing else, for a bounded time.
//!
//! I-151: holds pause a shard's writes for at most a second at a time, and for a bounded share of the time.
//! They cause no refusal. Also checked by the simulator's `pins_end_in_time`.

use super::*;
use std::collections::BTreeSet;

fn voted(number: u64) -> Body {
    reply(RegisterReply::Voted { promised: ballot(number), newer: None })
}

#[test]
fn every_kind_of_write_waits_for_the_hold_and_then_runs() {
    let writes: [fn(&mut Bench) -> Vec<Body>; 5] = [
        |bench| bench.send(propose(put(2, "new"), None)),
        |bench| bench.send(prepare(ballot(2))),
        |bench| bench.send(accept(&version(2))),
        |bench| bench.repair(KEYSPACE, &key("k"), &version(2)),
        |bench| {
            let place = bench.place(&key("k"));
            let state = encode(&proposal(ballot(1), delete(1)));
            bodies(bench.ask(patient(), ReplicaRequest::PurgeState { place, key: key("k"), state }).1)
        },
    ];
    for write in writes {
        let mut bench = started(config(1));
        bench
            .replica
            .shard
            .status
            .raise_fence(Fence { floor: Hlc::from_ms(WALL_MS + 9), ..Fence::default() });
        bench.repair(KEYSPACE, &key("k"), &proposal(ballot(1), delete(1)));
        bench.settle();
        bench.now.wall_ms += 3_600_000;
        let token = bench.hold();
        assert_eq!([write(&mut bench), bodies(bench.serve_disk())].concat(), []);
        assert!(bench.disk.unsynced.is_empty() && bench.replica.held_operations() == 1);

        assert_eq!(bench.pin(PinAction::Resume(token))[0], KEPT);
        bench.serve_disk();
        assert_eq!((bench.disk.unsynced.len(), bench.replica.held_operations()), (1, 0));
    }
}

#[test]
fn reads_and_other_keyspaces_continue_during_a_hold() {
    let mut bench = started(config(1));
    bench.fill([key("k")], 1);
    bench.hold();
    assert_eq!(bench.send(accept(&version(2))), []);
    assert_eq!(bench.register(), version(1));
    assert_eq!([bench.repair(OTHER, &key("k"), &version(3)), bench.settle()].concat(), [DURABLE]);
    assert!(bench.replica.holds_keyspace(KEYSPACE) && !bench.replica.holds_keyspace(OTHER));
}

#[test]
fn write_that_awaited_a_block_is_held_ahead_of_later_writes() {
    let mut bench = started(config(1));
    bench.fill([key("k")], 1);
    bench.flush_all();
    assert_eq!(bench.send(accept(&version(2))), []);
    let token = bench.hold();
    assert_eq!(bench.send(accept(&version(3))), []);
    assert_eq!((bench.settle(), bench.replica.held_operations()), (vec![], 2));

    let replies = [bench.pin(PinAction::Resume(token)), bench.settle()].concat();
    assert_eq!(replies, [KEPT, voted(2), voted(3)]);
    assert_eq!(bench.pinned(token), Ok(States::from([(key("k"), encode(&version(1)))])));
}

#[test]
#[should_panic(expected = "a key of a held keyspace must not change")]
fn append_to_a_held_keyspace_panics() {
    let mut bench = started(config(1));
    bench.hold();
    let stored_key = StoreKey::of(&bench.ring, KEYSPACE, &key("k"));
    let state = KeyState::from(version(1));
    bench.replica.shard.append(
        &stored_key,
        &state,
        &state.encode(),
        &mut Default::default(),
        &mut Outbox::new(),
    );
}

#[test]
fn writes_wait_for_the_last_of_overlapping_holds() {
    let mut bench = started(config(1));
    let first = bench.hold();
    let second = bench.hold();
    bench.send(accept(&version(1)));
    assert_eq!([bench.pin(PinAction::Resume(first)), bench.settle()].concat(), [KEPT]);
    assert_eq!([bench.pin(PinAction::Release(second)), bench.settle()].concat(), [GONE, voted(1)]);
    assert_eq!(Vec::from_iter(bench.replica.pins()), [first]);
}

#[test]
fn holds_end_by_themselves_a_second_after_the_first_began() {
    let mut bench = started(config(1));
    let deadline = bench.now.tick.plus_us(HOLD_US_MAX);
    let first = bench.hold();
    bench.repair(KEYSPACE, &key("k"), &version(1));
    bench.now.tick = Tick(deadline.0 - 1);
    let second = bench.hold();
    assert_eq!((bench.timeout(), bench.timer("pins")), (vec![], Some(deadline)));
    assert!(bench.replica.is_holding(first));

    bench.now.tick = deadline;
    bench.timeout();
    assert_eq!((bench.settle(), bench.timer("pins")), (vec![DURABLE], None));
    assert_eq!([first, second].map(|token| bench.pin(PinAction::Resume(token))), [[GONE], [GONE]]);
    assert_eq!(bench.pin_ends(), [PinEnd::HoldExpired; 2]);
}

#[test]
fn late_resume_finds_the_hold_broken_even_before_the_timer_fires() {
    let mut bench = started(config(1));
    let token = bench.hold();
    bench.now.tick = bench.now.tick.plus_us(HOLD_US_MAX);
    assert_eq!(bench.pin(PinAction::Resume(token)), [GONE]);
}

#[test]
fn full_queue_breaks_the_hold_and_refuses_nothing() {
    let by_count = ShardLimits { pending_max: 8, ..ShardLimits::default() };
    let by_size = ShardLimits { pending_bytes_max: 9 * encode(&version(1)).len(), ..ShardLimits::default() };
    for limits in [by_count, by_size] {
        let mut bench = started(ReplicaConfig { limits, ..config(1) });
        let token = bench.hold();
        for (held, key) in named(0..5).enumerate() {
            assert_eq!(bench.replica.held_operations(), held);
            assert_eq!(bench.repair(KEYSPACE, &key, &version(1)), []);
        }
        assert_eq!(bench.settle(), [DURABLE; 5]);
        assert_eq!(bench.pin(PinAction::Resume(token)), [GONE]);
        assert_eq!(bench.pin_ends(), [PinEnd::HoldOverflowed]);
    }
}

#[test]
fn only_a_ring_that_changes_a_pinned_replica_breaks_the_hold() {
    let unrelated = |bench: &mut Bench| bench.change_ring(next_version(&bench.ring));
    let new_epoch = |bench: &mut Bench| bench.advance_epoch(two_keyspaces());
    let dropped = |bench: &mut Bench| {
        let mut ring = next_version(&bench.ring);
        ring.keyspaces.remove(0);
        ring.linearizable.remove(&KEYSPACE);
        bench.change_ring(ring);
    };
    type Change = fn(&mut Bench);
    let changes: [(Change, Body); 3] = [(unrelated, KEPT), (new_epoch, GONE), (dropped, GONE)];
    for (change, expected) in changes {
        let mut bench = started(config(1));
        let token = bench.hold();
        change(&mut bench);
        assert_eq!(bench.pin(PinAction::Resume(token)), [expected]);
    }
}

#[test]
fn held_write_is_admitted_again_after_the_hold() {
    let mut bench = started(config(1));
    let token = bench.hold();
    bench.send(accept(&version(1)));
    bench.replica.shard.status.raise_fence(Fence { gc_generation: GcGeneration(1), ..Fence::default() });
    let stale = refused(Refusal::StaleGcGeneration(GcGeneration(1)));
    assert_eq!(bench.pin(PinAction::Resume(token)), [KEPT, stale]);
}

#[test]
fn hold_is_declined_only_if_it_needs_a_flush_and_the_queue_is_full() {
    let mut bench = started(config(1));
    for number in 1..=2 {
        bench.repair(KEYSPACE, &key("k"), &version(number));
        bench.confirmed_pin();
    }
    bench.repair(OTHER, &key("k"), &version(1));
    bench.confirmed_pin();
    bench.repair(KEYSPACE, &key("k"), &version(3));
    assert_eq!(bench.pin(PinAction::Hold(vec![KEYSPACE])), [declined(PinObstacle::Busy)]);
    assert!(!bench.replica.holds_keyspace(KEYSPACE));
    bench.settle();
    bench.hold();
}

#[test]
fn duplicate_requests_are_harmless() {
    let mut bench = started(config(1));
    let token = bench.hold();
    bench.seq -= 1;
    assert_eq!(bench.pin(PinAction::Hold(vec![KEYSPACE])), []);
    for (action, expected) in [
        (PinAction::Resume(token), KEPT),
        (PinAction::Renew(token), KEPT),
        (PinAction::Release(token), GONE),
        (PinAction::Resume(token), GONE),
        (PinAction::Renew(token), GONE),
    ] {
        assert_eq!([bench.pin(action.clone()), bench.pin(action)].concat(), [expected.clone(), expected]);
        assert!(!bench.replica.holds_keyspace(KEYSPACE));
    }
    assert_eq!(bench.pin_ends(), [PinEnd::Released]);
}

#[test]
fn tokens_depend_on_the_secret_and_never_repeat() {
    let secret = ReplicaConfig { token_key: [1; 32], ..config(1) };
    let mut tokens = BTreeSet::new();
    for config in [config(1), config(2), secret] {
        let mut bench = started(config);
        assert!(tokens.iter().all(|token| bench.pin(PinAction::Renew(*token)) == [GONE]));
        tokens.extend([bench.hold(), bench.hold()]);
    }
    assert_eq!(tokens.len(), 6);
}

#[test]
fn number_of_pins_is_bounded() {
    let mut bench = started(config(1));
    let tokens = [(); 6].map(|()| bench.confirmed_pin());
    assert_eq!(bench.pin(PinAction::Hold(vec![KEYSPACE])), [declined(PinObstacle::TooManyPins)]);
    bench.pin(PinAction::Release(tokens[0]));
    bench.hold();
}

#[test]
fn holds_take_a_bounded_share_of_the_time_after_a_burst() {
    let mut bench = started(config(1));
    let mut was_held = Vec::new();
    for _ in 0..1000 {
        was_held.push(bench.pin(PinAction::Hold(vec![KEYSPACE])) != [declined(PinObstacle::Busy)]);
        bench.now.tick = bench.now.tick.plus_us(HOLD_US_MAX);
        bench.timeout();
    }
    assert_eq!(was_held[..6], [true; 6], "four attempts of one backup, and two of another");
    let seconds = was_held.iter().filter(|was_held| **was_held).count();
    assert!((190..=210).contains(&seconds), "{seconds}");
}

#[test]
fn instant_holds_are_limited_too() {
    let mut bench = started(config(1));
    for _ in 0..200 {
        let token = bench.hold();
        bench.pin(PinAction::Release(token));
    }
    assert_eq!(bench.pin(PinAction::Hold(vec![KEYSPACE])), [declined(PinObstacle::Busy)]);
}

#[test]
fn only_a_members_coordinator_may_hold_and_only_distinct_linearizable_keyspaces() {
    let mut bench = Bench::new();
    let held = bench.hold_all(&[KEYSPACE, KeyspaceId(9)]);
    assert!(held.intact == [[]; 2] && !bench.replica.holds_keyspace(KEYSPACE));

    let mut bench = started(config(1));
    assert_eq!(bench.pin(PinAction::Hold(vec![KEYSPACE; 2])), [refused(Refusal::NotAllowed)]);
    let hold = PinRequest { partition: PartitionId(0), action: PinAction::Hold(vec![KEYSPACE]) };
    let hold = ReplicaRequest::Pin(Box::new(hold));
    assert_refused(bench.ask(Header { from: 9, ..patient() }, hold.clone()), Refusal::NotAllowed);
    assert_refused(bench.ask(Header { role: Role::Replica, ..patient() }, hold.clone()), Refusal::NotAllowed);
    assert_eq!(bench.ask(Header { deadline: Tick(0), ..patient() }, hold).1, []);
    assert_eq!(bench.replica.pins().count(), 0);
    assert_eq!(bench.pin(PinAction::CountShards), [Body::Replicated(ReplicaReply::Pin(PinReply::Shards(1)))]);
}
