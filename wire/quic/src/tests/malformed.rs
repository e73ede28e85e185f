//! Malformed input: random packets from unauthenticated senders, and invalid frames from authenticated
//! clients.

use super::harness::{LOOPBACK, TIMEOUT, TestCa, put, value_of};
use super::rejections::dial_with;
use crate::Kind;
use crate::rejection::CLOSE_MALFORMED;
use anser_proto::Role;
use quinn::ConnectionError;

fn noise(length: usize) -> Vec<u8> {
    std::iter::repeat_with(|| fastrand::u8(..)).take(length).collect()
}

#[tokio::test]
async fn random_packets_do_not_disturb_sessions() {
    let ca = TestCa::new("prod");
    let node = ca.node("a");
    let connection = ca.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();
    let stranger = std::net::UdpSocket::bind(LOOPBACK).unwrap();
    for round in 0..2000 {
        let mut bytes = noise(round % 1400);
        if let (Some(first), true) = (bytes.first_mut(), round % 2 == 0) {
            // Imitates a long header, as in the first packet of a connection.
            *first |= 0xc0;
        }
        for address in [node.address(), node.network.bulk_address()] {
            let _ = stranger.send_to(&bytes, address);
        }
        if round % 100 == 0 {
            let answer = connection.call(Role::Coordinator, put(vec![7]), TIMEOUT).await.unwrap();
            assert_eq!(value_of(answer), vec![7]);
        }
    }
    assert_eq!(node.handle.sessions(), 1);
    node.sink.inspect(|events| assert!(events.rejected.is_empty() && events.closed.is_empty()));
}

#[tokio::test]
async fn malformed_frame_closes_only_its_own_connection() {
    let ca = TestCa::new("prod");
    let node = ca.node("a");
    let credentials = ca.credentials(Kind::Client, "c");
    let good = ca.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();
    let hostile: [&[u8]; 5] = [
        &[0xff, 0xff, 0xff, 0xff],
        &[0, 0, 0, 0],
        &[3, 0, 0, 0, 99, 1, 2],
        &[3, 0, 0, 0, 1, 0xff, 0xff],
        &[0, 0, 1, 0],
    ];
    for bytes in hostile {
        let mut session = dial_with(&credentials, node.address(), |_| {}).await.unwrap();
        session.streams.send.write_all(bytes).await.unwrap();
        let reason = tokio::time::timeout(TIMEOUT, session.connection.closed()).await.unwrap();
        let ConnectionError::ApplicationClosed(close) = &reason else { panic!("{reason}") };
        assert_eq!(close.error_code, CLOSE_MALFORMED, "{reason}");
        assert!(String::from_utf8_lossy(&close.reason).contains("frame"), "{reason}");
    }
    let session = dial_with(&credentials, node.address(), |_| {}).await.unwrap();
    let mut large = session.connection.open_uni().await.unwrap();
    large.write_all(&u32::MAX.to_le_bytes()).await.unwrap();
    let reason = tokio::time::timeout(TIMEOUT, session.connection.closed()).await.unwrap();
    assert!(matches!(reason, ConnectionError::ApplicationClosed(_)), "{reason}");
    good.call(Role::Coordinator, put(vec![1]), TIMEOUT).await.unwrap();
    node.sink.until(|events| events.opened.len() == 7 && events.closed.len() == 6).await;
}
