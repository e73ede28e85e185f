//! Messages between two nodes: lanes, bulk streams and datagrams.

use super::harness::{Node, TestCa};
use crate::server::stats::{Direction, Traffic};
use anser_proto::{Body, Refusal, Role};

async fn pair() -> (Node, Node) {
    let ca = TestCa::new("prod");
    let a = ca.node("a");
    let b = ca.node("b");
    a.add_peer(&b);
    (a, b)
}

#[tokio::test]
async fn ten_thousand_pipelined_requests_are_each_answered_once() {
    let (a, b) = pair().await;
    a.round_trips(b.id, 1).await;
    for _ in 0..5 {
        a.round_trips(b.id, 2000).await;
    }
    let batches = b.sink.inspect(|events| (events.requests, events.batches));
    assert_eq!(batches.0, 10_001);
    assert!(batches.1 < 2000, "the messages of one wakeup are delivered together: {batches:?}");
    assert_eq!(a.handle.stats().messages(Traffic::Data, Direction::Sent), 10_001);
    assert_eq!(a.handle.stats().messages(Traffic::Data, Direction::Received), 10_001);
    assert!(!a.handle.rtts().is_empty());
}

#[tokio::test]
async fn large_messages_use_the_bulk_connection() {
    let (a, b) = pair().await;
    let sizes = [31 * 1024, 32 * 1024, 33 * 1024, 1 << 20, 16 << 20];
    let batch = sizes.iter().zip(0..).map(|(bytes, seq)| a.request(b.id, seq, *bytes)).collect();
    a.handle.send(batch);
    a.sink.until(|events| events.answers.len() == sizes.len()).await;
    assert!(b.handle.stats().messages(Traffic::Bulk, Direction::Received) >= 3);
    assert!(b.handle.stats().bytes(Traffic::Bulk, Direction::Received) > 17 << 20);
    assert!(b.handle.stats().messages(Traffic::Data, Direction::Received) >= 1);
}

#[tokio::test]
async fn gossip_uses_datagrams_once_connected() {
    let (a, b) = pair().await;
    a.handle.send(vec![a.gossip(b.id)]);
    b.sink.until(|events| events.gossip == 1).await;
    a.sink.until(|events| events.up == [b.id]).await;
    for _ in 0..20 {
        a.handle.send(vec![a.gossip(b.id)]);
    }
    b.sink.until(|events| events.gossip == 21).await;
    assert_eq!(b.handle.stats().messages(Traffic::Datagram, Direction::Received), 20);
    assert_eq!(b.sink.inspect(|events| events.peer_discovered[0]), (a.id, a.address()));
    b.handle.send(vec![b.gossip(a.id)]);
    a.sink.until(|events| events.gossip == 1).await;
}

#[tokio::test]
async fn node_may_not_send_client_requests_or_address_sessions() {
    let (a, b) = pair().await;
    let client = super::harness::put(b"v".to_vec());
    let mut to_session = a.request(b.id, 2, 10);
    to_session.to.role = Role::Session;
    a.handle.send(vec![crate::tests::samples::with(a.request(b.id, 1, 10), client), to_session]);
    a.sink.until(|events| events.answers.len() == 2).await;
    a.sink.inspect(|events| {
        assert!(events.answers.iter().all(|(_, answer)| answer.body == Body::Refused(Refusal::NotAllowed)));
    });
    assert_eq!(b.sink.inspect(|events| events.requests), 0);
}

#[tokio::test]
async fn denied_request_affects_no_other_of_its_batch() {
    let (a, b) = pair().await;
    let denied = crate::tests::samples::with(a.request(b.id, 2, 10), super::harness::put(b"v".to_vec()));
    a.handle.send(vec![a.request(b.id, 1, 10), denied, a.request(b.id, 3, 10)]);
    a.sink.until(|events| events.answers.len() == 3).await;
    a.sink.inspect(|events| {
        for (_, answer) in &events.answers {
            assert_eq!(answer.body == Body::Refused(Refusal::NotAllowed), answer.op.seq == 2);
        }
    });
    assert_eq!(b.sink.inspect(|events| events.requests), 2);
}

#[tokio::test]
async fn sender_is_taken_from_the_certificate_not_the_frame() {
    let (a, b) = pair().await;
    let mut forged = a.request(b.id, 1, 10);
    forged.from.node = b.id;
    a.handle.send(vec![forged]);
    a.sink.until(|events| events.answers.len() == 1).await;
    assert_eq!(
        a.sink.inspect(|events| events.answers[0].1.to.node),
        a.id,
        "the reply goes to the authenticated sender"
    );
}
