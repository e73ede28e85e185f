//! Tests of the driver's steps for each kind of request.

mod keeping;

use super::Attempt::{NotReady, NotSent, Overloaded};
use super::RetryKind::{Linearizable, Page, Prefetch, Put, Read, Update};
use super::*;
use crate::consensus::mismatch::Mismatch;
use proptest::prelude::*;

const START: Duration = Duration::ZERO;
const TIMEOUT: Duration = ms(2000);
const ROUTE: RetryRoute = RetryRoute { candidates: 3, latency: ms(1) };

const DONE: Attempt = Attempt::Done(Outcome::Modes(Vec::new()));
const LOST: Attempt = Attempt::LOST;
const DOWN: Attempt = Attempt::Unavailable { needed: 2, alive: 1 };
const BAD_CLOCK: Attempt = Attempt::Denied(Failure::BadClock { node_ms: 7 });
const TOO_OLD: Attempt = Attempt::Denied(Failure::TooOld);
const DISK_FULL: Attempt = Attempt::Denied(Failure::DiskFull);

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn start(kind: RetryKind) -> RetryDriver {
    RetryDriver::new(kind, 0, TIMEOUT, ROUTE)
}

/// Answers the attempts of a request at once, and describes its steps.
fn steps(kind: RetryKind, answers: Vec<Attempt>) -> String {
    steps_of(&mut start(kind), answers)
}

fn steps_of(driver: &mut RetryDriver, answers: Vec<Attempt>) -> String {
    let mut answers = answers.into_iter();
    let mut text = String::new();
    loop {
        match driver.next(START, 0.5) {
            RetryStep::Try { candidate, retry, .. } => {
                text += &format!("{} {candidate}, ", if retry { "retry" } else { "try" });
                if driver.record(answers.next().expect(&text)).is_some() {
                    return text + "done";
                }
            }
            RetryStep::Wait(_) | RetryStep::AwaitOverdue(_) => text += "wait, ",
            RetryStep::Reissue { .. } => text += "reissue, ",
            RetryStep::Restamp { .. } => text += "restamp, ",
            RetryStep::Reroute(_) => {
                text += "reroute, ";
                driver.reroute(ROUTE, START);
            }
            RetryStep::GiveUp(error) => return text + if error.maybe_applied { "unknown" } else { "failed" },
        }
    }
}

/// I-367: a write that a replica has reported as hidden gets no further attempt, from a coordinator, a
/// gateway or the SDK of any release. Also checked by `forwarded_put_that_is_hidden_goes_to_no_other_minter`
/// and `old_clients_get_no_failure_that_they_would_retry_for_a_hidden_write`.
#[test]
fn hidden_put_is_not_retried() {
    let answer = |failure| {
        let reply =
            crate::client::ClientReply { clock: Default::default(), outcome: Outcome::Failed(failure) };
        Attempt::of_reply(crate::Body::ClientReply(reply)).0
    };
    let hidden = answer(Failure::Hidden { acked: 1, needed: 2 });
    assert_eq!(steps(Put, alloc::vec![hidden, DONE]), "try 0, unknown");
    let late = answer(Failure::Unknown { acked: 1, needed: 2 });
    assert_eq!(steps(Put, alloc::vec![late, DONE]), "try 0, retry 1, done");
}

#[test]
fn retried_put_is_not_acknowledged_by_a_node_whose_clock_is_ahead() {
    use crate::client::{PutReceipt, PutReply};
    use anser_model::{Hlc, Level, RingVersion};
    let receipt =
        PutReceipt { replicas: 3, durable: 2, fallbacks: 0, step: RingVersion(1), level: Level::Quorum };
    let done = Attempt::Done(Outcome::Put(PutReply { context: String::new(), receipt }));
    for (node_ms, expected) in [(15_000, "try 0, retry 1, done"), (15_001, "try 0, retry 1, unknown")] {
        let answer = done.clone().of_retried_put(Hlc::from_ms(10_000), ms(3_000), Hlc::from_ms(node_ms));
        assert_eq!(steps(Put, alloc::vec![LOST, answer]), expected);
    }
}

#[test]
fn steps_follow_from_the_kind_and_the_replies() {
    let mismatch = || Attempt::Denied(Failure::RevisionMismatch(Mismatch(None)));
    let malformed = Attempt::Denied(Failure::BadContext("the context is malformed".into()));
    for (kind, answers, expected) in [
        (Read, vec![LOST, DONE], "try 0, retry 1, done"),
        (Read, vec![DOWN, DOWN], "try 0, try 1, failed"),
        (Read, vec![BAD_CLOCK], "try 0, failed"),
        (Page, vec![LOST, DOWN, DOWN, DONE], "try 0, retry 1, retry 2, reroute, try 0, done"),
        (Page, vec![Attempt::Denied(Failure::NotAllowed)], "try 0, failed"),
        (Prefetch, vec![DOWN, DOWN], "try 0, try 1, failed"),
        (Put, vec![NotSent, Overloaded, DISK_FULL], "try 0, try 1, wait, try 2, failed"),
        (Put, vec![LOST, DISK_FULL], "try 0, retry 1, unknown"),
        (Put, vec![LOST, BAD_CLOCK], "try 0, retry 1, unknown"),
        (Put, vec![LOST, mismatch()], "try 0, retry 1, unknown"),
        (Put, vec![NotSent, TOO_OLD, DONE], "try 0, try 1, reissue, reroute, try 0, done"),
        (Put, vec![BAD_CLOCK; 3], "try 0, reissue, reroute, try 0, reissue, reroute, try 0, failed"),
        (Update, vec![NotSent, NotReady, LOST], "try 0, try 1, try 2, unknown"),
        (Update, vec![BAD_CLOCK], "try 0, failed"),
        (Linearizable, vec![LOST, NotReady, DONE], "try 0, retry 1, retry 2, done"),
        (Linearizable, vec![LOST, mismatch()], "try 0, retry 1, failed"),
        (Linearizable, vec![LOST, malformed], "try 0, retry 1, unknown"),
        (Linearizable, vec![LOST, TOO_OLD], "try 0, retry 1, unknown"),
        (Linearizable, vec![NotSent, BAD_CLOCK, DONE], "try 0, try 1, reissue, try 1, done"),
        (Linearizable, vec![BAD_CLOCK; 5], &("try 0, reissue, ".repeat(4) + "try 0, failed")),
    ] {
        assert_eq!(steps(kind, answers.clone()), expected, "{kind:?} after {answers:?}");
    }
}

#[test]
fn slice_follows_from_the_kind_the_latency_and_earlier_timeouts() {
    for (kind, latency_ms, timeouts, slice_ms) in [
        (Read, 0, 0, 800),
        (Put, 1, 0, 150),
        (Page, 0, 0, 2000),
        (Update, 1, 0, 300_000),
        (Linearizable, 0, 0, 200),
        (Linearizable, 1, 0, 100),
        (Linearizable, 1, 1, 200),
        (Linearizable, 80, 0, 480),
        (Linearizable, 300, 0, 800),
        (Linearizable, 1500, 0, 3000),
    ] {
        let mut driver =
            RetryDriver::new(kind, 0, Duration::MAX, RetryRoute { latency: ms(latency_ms), ..ROUTE });
        for _ in 0..timeouts {
            driver.record(Attempt::TIMED_OUT);
        }
        let expected = RetryStep::Try { candidate: timeouts, slice: ms(slice_ms), retry: timeouts > 0 };
        assert_eq!(driver.next(START, 0.5), expected, "{kind:?}");
    }
}

#[test]
fn reissued_write_waits_for_its_timestamp_within_the_timeout() {
    let cause = Cause::Denied(Failure::BadClock { node_ms: 7 });
    for (kind, delay_ms, expected) in [
        (Put, 300, RetryStep::Reroute(ms(300))),
        (Put, 600, RetryStep::GiveUp(OpError { maybe_applied: false, acked: 0, needed: 0, cause })),
        (Linearizable, 300, RetryStep::Wait(ms(300))),
        (Linearizable, 600, RetryStep::Wait(ms(500))),
    ] {
        let mut driver = start(kind);
        driver.record(BAD_CLOCK);
        assert_eq!(driver.next(ms(1500), 0.5), RetryStep::Reissue { node_ms: Some(7) });
        driver.delay_reissue(ms(delay_ms));
        assert_eq!(driver.next(ms(1500), 0.5), expected);
    }
}

#[test]
fn last_pass_of_a_page_gets_its_reserve_however_late_it_starts() {
    for (elapsed_ms, left_ms, is_last) in [(0, 1500, false), (1400, 100, false), (9000, 500, true)] {
        let mut driver = start(Page);
        driver.reroute(ROUTE, ms(elapsed_ms));
        assert_eq!(driver.left(ms(elapsed_ms)), ms(left_ms));
        assert_eq!(matches!(driver.next(ms(elapsed_ms + left_ms), 0.5), RetryStep::GiveUp(_)), is_last);
    }
}

#[test]
fn overdue_attempts_are_awaited_once_before_the_request_ends() {
    let mut driver = start(Linearizable);
    driver.record_overdue();
    driver.record(TOO_OLD);
    assert_eq!(driver.next(START, 0.5), RetryStep::AwaitOverdue(ms(502)));
    assert!(matches!(driver.next(ms(502), 0.5), RetryStep::GiveUp(OpError { maybe_applied: true, .. })));
}

#[test]
fn silent_probe_has_no_effect_and_lengthens_the_next() {
    let mut driver = start(Update);
    for (probe, expected, timeout_ms) in
        [(DONE, Ok(()), 101), (NotReady, Err(NotReady), 101), (LOST, Err(NotSent), 201)]
    {
        assert_eq!(driver.check_probe(probe), expected);
        assert_eq!(driver.probe_timeout(ms(1)), ms(timeout_ms));
    }
}

fn any_failure() -> impl Strategy<Value = Attempt> {
    prop::sample::select(vec![NotSent, Overloaded, NotReady, DOWN, LOST, BAD_CLOCK, TOO_OLD, DISK_FULL])
}

proptest! {
    #[test]
    fn possibly_applied_write_is_only_retried_and_never_fails(
        kind in prop::sample::select(vec![Put, Update, Linearizable]),
        mut answers in prop::collection::vec(any_failure(), 0..12),
    ) {
        let mut driver = start(kind);
        let mut maybe_applied = false;
        let mut refused = 0;
        let error = loop {
            match driver.next(if answers.is_empty() { TIMEOUT } else { START }, 0.5) {
                RetryStep::Try { retry, .. } => {
                    prop_assert_eq!(retry, maybe_applied);
                    prop_assert!(!retry || kind != Update);
                    let answer = answers.pop().unwrap();
                    maybe_applied |= answer == LOST;
                    refused += u64::from(matches!(answer, Overloaded | NotReady));
                    driver.record(answer);
                }
                RetryStep::Wait(_) | RetryStep::AwaitOverdue(_) => {}
                RetryStep::Reissue { .. } => prop_assert!(!maybe_applied),
                RetryStep::Restamp { .. } => prop_assert!(false, "no reply is kept"),
                RetryStep::Reroute(_) => driver.reroute(ROUTE, START),
                RetryStep::GiveUp(error) => break error,
            }
        };
        prop_assert_eq!(error.maybe_applied, maybe_applied);
        prop_assert_eq!(driver.refused(), refused);
    }
}

#[test]
fn only_a_linearizable_write_that_can_still_learn_its_outcome_is_prolonged() {
    for (kind, answers, is_prolonged) in [
        (Linearizable, vec![LOST], true),
        (Linearizable, vec![LOST, DOWN, DOWN], true),
        (Linearizable, vec![DOWN, DOWN], false),
        (Linearizable, vec![LOST, TOO_OLD], false),
        (Update, vec![LOST], false),
    ] {
        let mut driver = start(kind);
        answers.iter().for_each(|answer| _ = driver.record(answer.clone()));
        assert!(matches!(driver.next(TIMEOUT, 0.5), RetryStep::GiveUp(_)));
        assert!(!driver.prolong(ms(1), TIMEOUT));
        assert_eq!(driver.prolong(ms(500), TIMEOUT), is_prolonged, "{kind:?} {answers:?}");
        let is_retry = |step| matches!(step, RetryStep::Try { retry: true, .. });
        assert_eq!((0..2).any(|_| is_retry(driver.next(TIMEOUT, 0.5))), is_prolonged);
    }
}
