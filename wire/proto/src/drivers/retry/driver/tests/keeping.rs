//! Tests of requests whose replies are kept.

use super::*;
use anser_model::state::register::{ASKING_MS_MAX, Keeping};
use anser_model::{Hlc, RequestId};

const UNSUPPORTED: Attempt = Attempt::Denied(Failure::Declined(Objection::ExtensionUnsupported));
const NO_ROOM: Attempt = Attempt::Denied(Failure::Declined(Objection::NoRoomForAnyAttempt));
const NO_KEYSPACE: Attempt = Attempt::Denied(Failure::UnknownKeyspace);
const NO_GRANT: Attempt = Attempt::Denied(Failure::NotAllowed);
const EARLIER: ReplyConfirmation = ReplyConfirmation { hash: 1, latest: Hlc(1) };
const HOUR: Duration = Duration::from_secs(3600);

fn keeping() -> RetryDriver {
    let mut driver = start(Linearizable);
    driver.keep_reply(HOUR, vec![EARLIER]);
    driver
}

fn attempt(driver: &mut RetryDriver, seq: u64, issued_ms: u64) -> Request {
    let rid = RequestId { writer: 1, seq };
    let issued = Hlc::from_ms(issued_ms);
    let mut request = Request { rid, issued, retry: false, commands: Vec::new(), extension: None };
    driver.extend(&mut request);
    request
}

#[test]
fn write_in_doubt_continues_until_its_reply_is_known_or_forgotten() {
    for (answers, expected) in [
        (vec![DOWN, DOWN], "try 0, try 1, failed"),
        (vec![DISK_FULL], "try 0, failed"),
        (vec![BAD_CLOCK, DONE], "try 0, reissue, try 0, done"),
        (vec![LOST, DOWN, DOWN, DONE], "try 0, retry 1, retry 2, wait, retry 0, done"),
        (vec![LOST, DISK_FULL, DONE], "try 0, retry 1, wait, retry 1, done"),
        (vec![LOST, BAD_CLOCK, DONE], "try 0, retry 1, wait, restamp, retry 1, done"),
        (vec![LOST, NO_ROOM], "try 0, retry 1, failed"),
        (vec![LOST, TOO_OLD], "try 0, retry 1, unknown"),
        (vec![NO_KEYSPACE], "try 0, failed"),
        (vec![LOST, NO_KEYSPACE, DONE], "try 0, retry 1, retry 2, done"),
        (vec![NO_GRANT], "try 0, failed"),
        (vec![LOST, NO_GRANT, DONE], "try 0, retry 1, retry 2, done"),
        (vec![UNSUPPORTED, DONE], "try 0, try 0, done"),
        (vec![LOST, UNSUPPORTED, DONE], "try 0, retry 1, retry 2, done"),
    ] {
        assert_eq!(steps_of(&mut keeping(), answers), expected);
    }
}

#[test]
fn extension_is_given_up_only_if_the_cluster_seems_not_to_support_it() {
    let refusals = vec![UNSUPPORTED; usize::from(EXTENSION_REFUSALS_MAX) + 1];
    for (answers, is_extended) in [
        (vec![UNSUPPORTED, DONE], false),
        (vec![LOST, UNSUPPORTED, DONE], true),
        ([&[LOST][..], &refusals, &[DONE]].concat(), false),
        ([&[LOST, BAD_CLOCK][..], &refusals, &[DONE]].concat(), true),
    ] {
        let mut driver = keeping();
        steps_of(&mut driver, answers);
        assert_eq!(attempt(&mut driver, 1, 5).extension.is_some(), is_extended);
    }
}

#[test]
fn attempts_share_their_period_until_the_request_is_reissued() {
    let mut driver = keeping();
    let first = attempt(&mut driver, 1, 5);
    assert_eq!(first.confirmations(), [EARLIER]);
    assert_eq!(attempt(&mut driver, 1, 9).keeping(), first.keeping());
    assert_eq!(attempt(&mut driver, 2, 9).keeping().unwrap().first, Hlc::from_ms(9));
}

#[test]
fn period_moves_back_only_to_its_limit_after_a_clock_that_was_ahead() {
    let asking_ms = HOUR.as_millis() as u64 + 1_000;
    let limit_ms = 5 + ASKING_MS_MAX;
    for (ahead_ms, first_ms, until_ms) in
        [(1_200_000, 1_200_000, 1_200_000 + asking_ms), (2 * ASKING_MS_MAX, limit_ms, limit_ms)]
    {
        let mut driver = keeping();
        attempt(&mut driver, 1, ahead_ms);
        let period = Keeping { first: Hlc::from_ms(first_ms), until: Hlc::from_ms(until_ms) };
        assert_eq!(attempt(&mut driver, 1, 5).keeping(), Some(period));
        assert_eq!(attempt(&mut driver, 1, 9).keeping(), Some(period));
        assert_eq!(driver.take_confirmations()[1].latest, Hlc::from_ms(ahead_ms));
    }
}

#[test]
fn confirmation_is_owed_unless_the_request_has_failed() {
    let own = ReplyConfirmation {
        hash: RequestId { writer: 1, seq: 1 }.sequential_hash(),
        latest: Hlc::from_ms(9),
    };
    for (result, expected) in [
        (Some(DONE), vec![own]),
        (Some(NO_ROOM), vec![own]),
        (Some(LOST), vec![EARLIER, own]),
        (None, vec![EARLIER, own]),
        (Some(Overloaded), vec![EARLIER]),
    ] {
        let mut driver = keeping();
        for issued_ms in [5, 9, 7] {
            attempt(&mut driver, 1, issued_ms);
        }
        result.and_then(|result| driver.record(result));
        assert_eq!(driver.take_confirmations(), expected);
        assert_eq!(driver.take_confirmations(), []);
    }
}

#[test]
fn kept_reply_is_asked_for_beyond_the_retry_window() {
    for (mut driver, is_prolonged) in [(start(Linearizable), false), (keeping(), true)] {
        driver.record(LOST);
        assert_eq!(driver.prolong(TIMEOUT, 2 * TIMEOUT_MAX), is_prolonged);
        assert!(!driver.prolong(TIMEOUT, HOUR));
    }
}

#[test]
fn repeated_new_timestamps_get_ahead_of_a_busy_horizon() {
    let mut driver = keeping();
    driver.record(LOST);
    let mut leads_ms = Vec::new();
    while leads_ms.len() < 7 {
        match driver.next(START, 0.5) {
            RetryStep::Try { .. } => _ = driver.record(BAD_CLOCK),
            RetryStep::Restamp { node_ms } => leads_ms.push(node_ms - 7),
            step => assert!(matches!(step, RetryStep::Wait(_)), "{step:?}"),
        }
    }
    assert_eq!(leads_ms, [0, 50, 100, 200, 400, 800, 800]);
}
