//! Tests of the retry policy's decisions.

use super::*;
use crate::client::Failure;
use anser_model::Hlc;

const BACKOFF_FIRST: Duration = Duration::from_millis(BACKOFF_FIRST_MS);
const BACKOFF_MAX: Duration = Duration::from_millis(BACKOFF_MAX_MS);
const SECOND: Duration = Duration::from_secs(1);

fn candidate(decision: RetryStep) -> (usize, bool) {
    match decision {
        RetryStep::Try { candidate, retry, .. } => (candidate, retry),
        _ => panic!("{decision:?}"),
    }
}

fn gives_up(decision: RetryStep) -> OpError {
    match decision {
        RetryStep::GiveUp(error) => error,
        _ => panic!("{decision:?}"),
    }
}

#[test]
fn unresponsive_node_leaves_time_for_the_other_candidates() {
    let mut policy = RetryPolicy::new(3, 0);
    let mut left = Duration::from_secs(2);
    let mut tried = 0;
    while let RetryStep::Try { slice, .. } = policy.next(left, 0.5) {
        tried += 1;
        left -= slice;
        if policy.record(Attempt::Unknown { acked: 0, needed: 0, why: "silent" }).is_some() || tried == 3 {
            break;
        }
    }
    assert_eq!(tried, 3);
    assert!(left > Duration::from_millis(300), "{left:?}");
}

#[test]
fn attempt_timeout_grows_with_the_payload() {
    let slice = |bytes| match RetryPolicy::new(3, bytes).next(SECOND * 2, 0.0) {
        RetryStep::Try { slice, .. } => slice,
        decision => panic!("{decision:?}"),
    };
    assert_eq!(slice(100), Duration::from_millis(800));
    assert_eq!(slice(16 << 20), Duration::from_millis(1600));
    assert_eq!(slice(64 << 20), Duration::from_secs(2));
}

#[test]
fn first_attempts_are_short_even_with_a_long_timeout() {
    let mut policy = RetryPolicy::new(3, 0);
    let mut slices = Vec::new();
    for _ in 0..5 {
        match policy.next(SECOND * 300, 0.0) {
            RetryStep::Try { slice, .. } => slices.push(slice.as_millis()),
            RetryStep::Wait(_) => {}
            decision => panic!("{decision:?}"),
        }
        policy.record(Attempt::Unknown { acked: 0, needed: 0, why: "silent" });
    }
    assert_eq!(slices, [800, 1600, 3200, 5000]);
}

#[test]
fn known_latency_shortens_the_first_attempt() {
    for (latency_ms, slice_ms) in [(0, 800), (1, 150), (10, 200), (300, 800)] {
        let mut policy = RetryPolicy::new(3, 0).with_latency(Duration::from_millis(latency_ms));
        let slice = match policy.next(SECOND * 10, 0.0) {
            RetryStep::Try { slice, .. } => slice,
            decision => panic!("{decision:?}"),
        };
        assert_eq!(slice, Duration::from_millis(slice_ms), "{latency_ms}");
    }
}

#[test]
fn attempts_outlast_the_latency_of_a_slow_cluster_and_leave_time_for_another_node() {
    let ms = Duration::from_millis;
    for (latency_ms, timeout_ms, first_ms, second_ms) in
        [(450, 2000, 900, 900), (900, 2000, 1400, 600), (3000, 60_000, 6000, 6000)]
    {
        let mut policy = RetryPolicy::new(3, 0).with_latency(ms(latency_ms));
        let first = policy.next(ms(timeout_ms), 0.0);
        assert_eq!(first, RetryStep::Try { candidate: 0, slice: ms(first_ms), retry: false });
        policy.record(Attempt::TIMED_OUT);
        let second = policy.next(ms(timeout_ms - first_ms), 0.0);
        assert_eq!(second, RetryStep::Try { candidate: 1, slice: ms(second_ms), retry: true });
    }
}

#[test]
fn write_to_unreachable_nodes_is_not_applied() {
    let mut policy = RetryPolicy::new(2, 0);
    assert_eq!(candidate(policy.next(SECOND, 0.0)), (0, false));
    policy.record(Attempt::NotSent);
    assert_eq!(candidate(policy.next(SECOND, 0.0)), (1, false));
    policy.record(Attempt::NotSent);
    assert_eq!(policy.next(SECOND, 0.0), RetryStep::Wait(BACKOFF_FIRST / 2));
    assert_eq!(candidate(policy.next(SECOND, 0.0)), (0, false));
    policy.record(Attempt::NotSent);
    let error = gives_up(policy.next(Duration::ZERO, 0.0));
    assert_eq!((error.maybe_applied, error.cause), (false, Cause::Unreachable { tried: 2 }));
}

#[test]
fn unknown_outcome_marks_later_attempts_and_the_final_error() {
    let mut policy = RetryPolicy::new(2, 0);
    policy.record(Attempt::Unknown { acked: 1, needed: 2, why: "silent" });
    assert_eq!(candidate(policy.next(SECOND, 0.0)), (1, true));
    policy.record(Attempt::Denied(Failure::TooManySiblings));
    let error = gives_up(policy.next(SECOND, 0.0));
    assert!(error.maybe_applied);
    assert_eq!((error.acked, error.needed), (1, 2));
}

#[test]
fn backoff_after_overload_grows_up_to_its_limit() {
    let mut policy = RetryPolicy::new(3, 0);
    let mut last = Duration::ZERO;
    for _ in 0..20 {
        policy.record(Attempt::Overloaded);
        match policy.next(SECOND * 60, 1.0) {
            RetryStep::Wait(wait) => {
                assert!(wait >= last && wait <= BACKOFF_MAX);
                last = wait;
            }
            decision => panic!("{decision:?}"),
        }
    }
    assert_eq!(last, BACKOFF_MAX);
    assert_eq!(gives_up(policy.next(Duration::ZERO, 0.0)).cause, Cause::Overloaded);
}

#[test]
fn overloaded_nodes_get_long_attempts_and_none_that_would_time_out() {
    let mut policy = RetryPolicy::new(3, 0).with_latency(Duration::from_millis(1));
    let ms = Duration::from_millis;
    assert_eq!(policy.next(SECOND * 2, 0.0), RetryStep::Try { candidate: 0, slice: ms(150), retry: false });
    policy.record(Attempt::Overloaded);
    assert_eq!(policy.next(SECOND, 0.0), RetryStep::Wait(BACKOFF_FIRST / 2));
    assert_eq!(policy.next(ms(900), 0.0), RetryStep::Try { candidate: 1, slice: ms(600), retry: false });
    policy.record(Attempt::Overloaded);
    assert_eq!(policy.next(ms(600), 0.0), RetryStep::Wait(ms(600)));
    let error = gives_up(policy.next(Duration::ZERO, 0.0));
    assert_eq!((error.maybe_applied, error.cause), (false, Cause::Overloaded));
}

#[test]
fn refused_request_that_has_queued_is_repeated_until_shortly_before_its_timeout() {
    for (has_queued, left_ms, is_repeated) in [(false, 300, false), (true, 300, true), (true, 100, false)] {
        let mut policy = RetryPolicy::new(3, 0);
        policy.next(2 * SECOND, 0.0);
        if has_queued {
            policy.record_queued();
        }
        policy.record(Attempt::Overloaded);
        let left = Duration::from_millis(left_ms);
        let RetryStep::Wait(wait) = policy.next(left, 0.0) else { panic!("a refusal is followed by a wait") };
        assert_eq!(matches!(policy.next(left - wait, 0.0), RetryStep::Try { .. }), is_repeated, "{left_ms}");
    }
}

#[test]
fn unknown_outcome_is_retried_to_the_end_despite_overload() {
    let mut policy = RetryPolicy::new(3, 0);
    policy.next(SECOND * 2, 0.0);
    policy.record(Attempt::TIMED_OUT);
    policy.record(Attempt::Overloaded);
    assert_eq!(policy.next(SECOND / 2, 0.0), RetryStep::Wait(BACKOFF_FIRST / 2));
    assert_eq!(candidate(policy.next(SECOND / 2, 0.0)), (2, true));
}

#[test]
fn two_nodes_must_report_too_few_replicas() {
    let mut policy = RetryPolicy::new(3, 0);
    policy.record(Attempt::Unavailable { needed: 2, alive: 1 });
    assert_eq!(candidate(policy.next(SECOND, 0.0)), (1, false));
    policy.record(Attempt::Unavailable { needed: 2, alive: 1 });
    let error = gives_up(policy.next(SECOND, 0.0));
    assert_eq!((error.maybe_applied, error.cause), (false, Cause::Unavailable { needed: 2, alive: 1 }));
}

/// Runs an operation of 2 s at quick nodes, which report too few replicas after `share` of each attempt.
/// Returns each attempt's candidate, and its time in milliseconds.
fn attempts_until_unavailable(candidates: usize, share: f64) -> Vec<(usize, u128)> {
    let mut policy = RetryPolicy::new(candidates, 0).with_latency(Duration::from_millis(1));
    let mut left = SECOND * 2;
    let mut attempts = Vec::new();
    loop {
        match policy.next(left, 0.0) {
            RetryStep::Try { candidate, slice, .. } => {
                attempts.push((candidate, slice.as_millis()));
                left -= slice.mul_f64(share);
                policy.record(Attempt::Unavailable { needed: 2, alive: 1 });
            }
            step => {
                let error = gives_up(step);
                assert!(!error.maybe_applied);
                assert_eq!(error.cause, Cause::Unavailable { needed: 2, alive: 1 });
                return attempts;
            }
        }
    }
}

#[test]
fn damaged_key_is_reported_only_once_a_second_node_has_failed() {
    let damaged = Attempt::Denied(crate::objection::Objection::DamagedKey.into());
    for second in [damaged.clone(), Attempt::Unavailable { needed: 2, alive: 1 }] {
        let mut policy = RetryPolicy::new(3, 0);
        assert!(matches!(policy.next(SECOND, 0.0), RetryStep::Try { candidate: 0, .. }));
        policy.record(damaged.clone());
        assert!(matches!(policy.next(SECOND, 0.0), RetryStep::Try { candidate: 1, .. }));
        policy.record(second);
        let cause = gives_up(policy.next(SECOND, 0.0)).cause;
        assert!(matches!(cause, Cause::Denied(failure) if failure.is_damaged_key()));
    }
}

#[test]
fn slow_replicas_are_awaited_at_a_node_that_answers() {
    let expected = [(0, 150), (1, 150), (1, 300), (1, 572), (1, 354), (1, 219)];
    assert_eq!(attempts_until_unavailable(3, 0.95), expected);
    assert_eq!(
        attempts_until_unavailable(1, 0.95),
        [(0, 150), (0, 300), (0, 600), (0, 401), (0, 248), (0, 154)]
    );
}

#[test]
fn dead_replicas_get_no_longer_attempts() {
    assert_eq!(attempts_until_unavailable(3, 0.01), [(0, 150), (1, 150)]);
    assert_eq!(attempts_until_unavailable(1, 0.01), [(0, 150)]);
}

#[test]
fn denial_ends_the_operation_immediately() {
    let mut policy = RetryPolicy::new(3, 0);
    policy.record(Attempt::Denied(Failure::UnknownKeyspace));
    let error = gives_up(policy.next(SECOND, 0.0));
    assert_eq!((error.maybe_applied, error.cause), (false, Cause::Denied(Failure::UnknownKeyspace)));
}

#[test]
fn outcome_is_returned() {
    let outcome = Outcome::Failed(Failure::BadClock { node_ms: Hlc::from_ms(1).ms() });
    assert_eq!(RetryPolicy::new(1, 0).record(Attempt::Done(outcome.clone())), Some(outcome));
}

#[test]
fn operation_without_candidates_is_unreachable() {
    assert_eq!(gives_up(RetryPolicy::new(0, 0).next(SECOND, 0.0)).cause, Cause::Unreachable { tried: 0 });
}

#[test]
fn attempts_grow_until_a_large_reply_has_time_to_arrive() {
    let mut policy = RetryPolicy::new(3, 0);
    let mut seconds = Vec::new();
    while seconds.len() < 9 {
        if let RetryStep::Try { slice, .. } = policy.next(SECOND * 300, 0.0) {
            seconds.push(slice.as_secs());
            policy.record(Attempt::Unknown { acked: 0, needed: 0, why: "silent" });
        }
    }
    assert_eq!(seconds, [0, 1, 3, 5, 10, 20, 40, 60, 60]);
}

#[test]
fn a_large_write_with_a_long_timeout_has_time_to_replicate_its_siblings() {
    let first = RetryPolicy::new(3, 12 << 20).next(SECOND * 60, 0.0);
    assert_eq!(first, RetryStep::Try { candidate: 0, slice: SECOND * 6, retry: false });
}
