//! Tests of kept replies while the clock of a receiver or a proposer is wrong.

use super::*;

#[test]
fn confirmation_from_a_clock_that_is_ahead_frees_the_share_and_moves_no_horizon() {
    let mut queue = Queue::new(2, KEPT_BYTES_PER_RECEIVER_MAX);
    let pop = queue.pop(1);
    queue.run(&pop);
    queue.confirm(&Request { issued: Hlc::from_ms(NOW_MS + DAY_MS), ..pop.clone() });
    assert_eq!(queue.run(&again(&pop)), Verdict::Forgotten);
    let next = queue.pop(1);
    assert_eq!(job(&queue.run(&next)), 1);
}

#[test]
fn misdated_attempt_does_not_pop_again_when_its_time_comes() {
    for is_confirmed in [false, true] {
        let mut queue = Queue::new(3, KEPT_BYTES_PER_RECEIVER_MAX);
        queue.set_clock(NOW_MS + DAY_MS);
        let misdated = queue.pop_for(1, 2_000);
        queue.set_clock(NOW_MS);
        assert_eq!(job(&queue.run(&queue.restamped(&misdated))), 0);
        match is_confirmed {
            true => queue.confirm(&misdated),
            false => queue.drop_replies(CROWDED_SILENCE_MS),
        }
        let state = KeyState::from(queue.register.clone());
        assert_eq!(KeyState::decode(&state.encode()), Ok(state));
        assert_eq!(queue.register.dead_from_ms(), Some(NOW_MS + DAY_MS), "tombstone GC waits too");

        let next = queue.pop(1);
        assert_eq!(job(&queue.run(&next)), 1, "the share is free, and no horizon has moved");
        queue.confirm(&next);
        while queue.replica.clock.ms() < NOW_MS + 2 * DAY_MS {
            assert!(!matches!(queue.run(&misdated), Verdict::Replied(_)));
            queue.wait(SILENCE_MS);
        }
        for _ in 0..OVERDUE_MAX {
            queue.wait(SILENCE_MS);
            queue.read();
        }
        assert_eq!(queue.register.accepted().unwrap().kept_requests(), 0);
        assert!(!matches!(queue.run(&misdated), Verdict::Replied(_)));
    }
}

#[test]
fn id_of_a_misdated_request_is_counted_only_within_its_period() {
    let mut queue = Queue::new(1, 1);
    queue.set_clock(NOW_MS + DAY_MS);
    let misdated = queue.pop_for(1, 2_000);
    queue.set_clock(NOW_MS);
    queue.run(&queue.restamped(&misdated));
    queue.confirm(&misdated);
    queue.wait(SILENCE_MS);
    assert!(matches!(queue.register.propose(&queue.replica, None, &[]), ProposeStep::Proposed(_)));
    queue.wait(DAY_MS);
    for _ in 0..=OVERDUE_MAX {
        assert!(!queue.register.is_collectable(Hlc(u64::MAX)));
        queue.read();
        queue.wait(SILENCE_MS);
    }
    assert!(queue.register.is_collectable(Hlc(u64::MAX)));
}

#[test]
fn period_cannot_begin_after_the_limit() {
    let mut queue = Queue::new(1, 1);
    let mut pop = queue.pop(1);
    let keeping = pop.extension.as_mut().unwrap().keeping.as_mut().unwrap();
    keeping.first = Hlc::from_ms(NOW_MS + ASKING_MS_MAX + DAY_MS);
    assert_eq!(queue.run(&pop), Verdict::TooNew);
}

#[test]
fn drop_of_a_misdated_reply_leaves_no_recent_pop_in_doubt() {
    let mut queue = Queue::new(2, 1);
    let first_ms = NOW_MS + u64::from(OVERDUE_MAX) * SILENCE_MS - 1_000;
    queue.set_clock(first_ms - 1_000);
    let lost = queue.pop(2);
    queue.set_clock(first_ms);
    let misdated = queue.pop_for(1, DAY_MS);
    queue.set_clock(NOW_MS);
    queue.run(&queue.restamped(&misdated));
    queue.drop_replies(SILENCE_MS);
    assert_eq!(job(&queue.run(&again(&lost))), 1);
}

#[test]
fn clock_that_jumps_back_and_forth_ends_no_reply() {
    let mut queue = Queue::new(1, 1);
    let pop = queue.pop(1);
    queue.run(&pop);
    for _ in 0..2 * OVERDUE_MAX {
        for now_ms in [NOW_MS + DAY_MS, NOW_MS] {
            queue.set_clock(now_ms);
            queue.read();
        }
    }
    assert_eq!(job(&queue.run(&again(&pop))), 0);
}

#[test]
fn no_wrong_clock_holds_up_the_writes_behind_a_dead_receiver() {
    for (pop_ms, later_ms, owner) in
        [(NOW_MS + DAY_MS, NOW_MS, 1), (NOW_MS + DAY_MS, NOW_MS, 2), (NOW_MS, NOW_MS - 600_000, 1)]
    {
        let mut queue = Queue::new(2, KEPT_BYTES_MAX);
        queue.set_clock(pop_ms);
        queue.replica.confirmed_ms = None;
        let pop = queue.pop(1);
        queue.run(&pop);
        queue.set_clock(later_ms);
        queue.replica.owner = owner;
        queue.read();
        queue.drop_replies(CROWDED_SILENCE_MS);
        let next = queue.pop(2);
        assert_eq!(job(&queue.run(&next)), 1);
    }
}

#[test]
fn proposers_that_take_turns_measure_silence_by_the_confirmed_time_alone() {
    let mut queue = Queue::new(1, 1);
    let pop = queue.pop(1);
    queue.run(&pop);
    let read_as = |queue: &mut Queue, owner: u64| {
        queue.replica = ProposingReplica { owner, tick_ms: owner * NOW_MS, ..queue.replica };
        queue.read();
    };
    for owner in 2..10 {
        read_as(&mut queue, owner);
    }
    for owner in 10..10 + u64::from(OVERDUE_MAX) {
        assert_eq!(queue.kept(), 1);
        queue.wait(SILENCE_MS);
        read_as(&mut queue, owner);
    }
    assert_eq!(queue.kept(), 0);
}

#[test]
fn proposer_whose_clock_is_ahead_does_not_postpone_a_drop() {
    for confirmed_ms in [None, Some(NOW_MS)] {
        let mut queue = Queue::new(1, 1);
        let pop = queue.pop(1);
        queue.run(&pop);
        let right = queue.replica;
        queue.set_clock(NOW_MS + DAY_MS);
        queue.replica.confirmed_ms = confirmed_ms;
        queue.read();
        queue.replica = right;
        assert!(queue.register.dead_from_ms() < Some(NOW_MS + SILENCE_MS));
        queue.drop_replies(SILENCE_MS);
    }
}

#[test]
fn proposer_whose_clock_is_ahead_moves_no_horizon() {
    for is_confirmed in [false, true] {
        let mut queue = Queue::new(2, 1);
        let pop = queue.pop(1);
        queue.run(&pop);
        queue.drop_replies(SILENCE_MS);
        let right = queue.replica;
        queue.set_clock(NOW_MS + 2 * ASKING_MS_MAX);
        queue.replica.confirmed_ms = right.confirmed_ms.filter(|_| is_confirmed);
        queue.read();
        queue.replica = right;
        let next = queue.pop(2);
        assert_eq!(job(&queue.run(&next)), 1);
    }
}
