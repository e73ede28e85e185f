//! Calls from clients and operators: multiplexing, authorization, limits and errors.

use super::harness::{Node, Settings, TIMEOUT, TestCa, put, value_of};
use crate::{CallError, DialError, Kind, Limits, OUTSTANDING_MAX, Rejection};
use anser_proto::admin::AdminRequest;
use anser_proto::{Body, Refusal, Role};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

#[tokio::test]
async fn concurrent_calls_share_one_lane_and_get_their_own_replies() {
    let ca = TestCa::new("prod");
    let node = ca.node("a");
    let connection = ca.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();
    assert_eq!(connection.node(), node.id);
    let mut calls = JoinSet::new();
    for call in 0..5000u32 {
        let connection = connection.clone();
        calls.spawn(async move {
            let value = call.to_le_bytes().to_vec();
            let answer = connection.call(Role::Coordinator, put(value.clone()), TIMEOUT).await.unwrap();
            assert_eq!(value_of(answer), value);
        });
    }
    while let Some(done) = calls.join_next().await {
        done.unwrap();
    }
    assert_eq!(connection.outstanding(), 0);
    assert_eq!(node.handle.sessions(), 1);
    drop(connection);
    node.sink.until(|events| events.closed == events.opened && events.opened.len() == 1).await;
    assert_eq!(node.handle.sessions(), 0);
}

#[tokio::test]
async fn values_of_all_sizes_travel_in_both_directions() {
    let ca = TestCa::new("prod");
    let node = ca.node("a");
    let connection = ca.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();
    for bytes in [0, 1, 32 * 1024 - 200, 32 * 1024, 100_000, 16 << 20] {
        let value: Vec<u8> = (0..bytes).map(|at| (at % 251) as u8).collect();
        let answer = connection.call(Role::Coordinator, put(value.clone()), TIMEOUT).await.unwrap();
        assert!(value_of(answer) == value, "{bytes}");
    }
}

#[tokio::test]
async fn session_requests_are_authorized_by_certificate_kind() {
    let ca = TestCa::new("prod");
    let node = ca.node("a");
    let describe = || Body::Admin(AdminRequest::DescribeNode);
    for (kind, role, body, allowed) in [
        (Kind::Client, Role::Coordinator, put(vec![1]), true),
        (Kind::Client, Role::Membership, put(vec![1]), true),
        (Kind::Client, Role::Replica, put(vec![1]), false),
        (Kind::Client, Role::Membership, describe(), false),
        (Kind::Operator, Role::Membership, describe(), true),
        (Kind::Operator, Role::Coordinator, describe(), false),
        (Kind::Operator, Role::Replica, crate::tests::samples::request(1, 10).body, false),
    ] {
        let connection = ca.client(kind).connect(node.address(), TIMEOUT).await.unwrap();
        let answer = connection.call(role, body, TIMEOUT).await.unwrap();
        assert_eq!(answer != Body::Refused(Refusal::NotAllowed), allowed, "{kind} {role:?}");
    }
}

#[tokio::test]
async fn failed_calls_report_whether_they_were_sent() {
    let ca = TestCa::new("prod");
    let node = Node::start(Settings { mute: true, ..Settings::new(ca.credentials(Kind::Node, "a")) });
    let connection = ca.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();
    let started = Instant::now();
    let late = connection.call(Role::Coordinator, put(vec![1]), Duration::from_millis(100)).await;
    assert_eq!(late, Err(CallError::TimedOut));
    assert!(started.elapsed() < TIMEOUT);
    let lost = {
        let connection = connection.clone();
        tokio::spawn(async move { connection.call(Role::Coordinator, put(vec![1]), TIMEOUT).await })
    };
    node.sink.until(|events| events.requests == 2).await;
    drop(node);
    assert_eq!(lost.await.unwrap(), Err(CallError::Lost));
    assert!(connection.is_closed());
    let after = connection.call(Role::Coordinator, put(vec![1]), TIMEOUT).await;
    assert_eq!(after, Err(CallError::NotSent));
}

/// The deadline of the calls. Admitted calls time out, and all refusals must arrive before then.
const REFUSED_WITHIN: Duration = Duration::from_secs(10);

#[tokio::test]
async fn outstanding_calls_are_bounded() {
    let ca = TestCa::new("prod");
    let limits = Limits { session_requests_max: 100, ..Limits::default() };
    let node = Node::start(Settings { mute: true, limits, ..Settings::new(ca.credentials(Kind::Node, "a")) });
    let connection = ca.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..OUTSTANDING_MAX + 10 {
        let connection = connection.clone();
        calls.spawn(async move { connection.call(Role::Coordinator, put(vec![1]), REFUSED_WITHIN).await });
    }
    let mut refused_here = 0;
    let mut refused_there = 0;
    let mut timed_out = 0;
    while let Some(done) = calls.join_next().await {
        match done.unwrap() {
            Err(CallError::Busy) => refused_here += 1,
            Err(CallError::TimedOut) => timed_out += 1,
            Ok(Body::Refused(Refusal::Busy)) => refused_there += 1,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((refused_here, refused_there, timed_out), (10, OUTSTANDING_MAX - 100, 100));
    assert_eq!(node.sink.inspect(|events| events.requests), 100);
}

#[tokio::test]
async fn sessions_are_bounded() {
    let ca = TestCa::new("prod");
    let node = ca.limited_node("a", Limits { sessions_max: 1, ..Limits::default() });
    let client = ca.client(Kind::Client);
    let first = client.connect(node.address(), TIMEOUT).await.unwrap();
    let second = client.connect(node.address(), TIMEOUT).await.err().unwrap();
    assert_eq!(second.rejection(), Some(Rejection::TooManySessions), "{second}");
    assert!(!second.is_not_allowed());
    first.close();
    node.sink.until(|events| events.closed.len() == 1).await;
    client.connect(node.address(), TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn calls_over_the_session_byte_limit_are_answered_or_refused() {
    let ca = TestCa::new("prod");
    let node = ca.limited_node("a", Limits { session_bytes_max: 1 << 20, ..Limits::default() });
    let connection = ca.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();
    let value = vec![7; 900_000];
    let mut calls = JoinSet::new();
    for _ in 0..20 {
        let connection = connection.clone();
        let value = value.clone();
        calls.spawn(async move { connection.call(Role::Coordinator, put(value), TIMEOUT).await });
    }
    let mut answered = 0;
    let mut refused = 0;
    while let Some(done) = calls.join_next().await {
        match done.unwrap().unwrap() {
            Body::Refused(Refusal::Busy) => refused += 1,
            other => answered += usize::from(value_of(other).len() == value.len()),
        }
    }
    assert_eq!(answered + refused, 20, "each call gets a complete reply or a refusal");
    assert!(answered > 0);
}

#[tokio::test]
async fn connecting_to_a_silent_address_times_out() {
    let ca = TestCa::new("prod");
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let started = Instant::now();
    let timeout = Duration::from_millis(300);
    let error = ca.client(Kind::Client).connect(silent.local_addr().unwrap(), timeout).await.err();
    assert!(matches!(error, Some(DialError::TimedOut { .. })), "{error:?}");
    assert!(started.elapsed() < TIMEOUT);
}
