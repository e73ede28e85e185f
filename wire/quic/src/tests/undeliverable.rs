//! Requests that cannot be sent are refused to their sender, and queues stay bounded.

use super::harness::{Node, Settings, TestCa, now};
use crate::{InboundOrigin, Kind, Limits};
use anser_model::NodeId;
use anser_proto::{Body, Envelope, Refusal};
use std::time::{Duration, Instant};

fn refused(node: &Node, why: Refusal) -> usize {
    node.sink.inspect(|events| {
        let own = |(source, answer): &&(InboundOrigin, Envelope)| {
            *source == InboundOrigin::Own && answer.body == Body::Refused(why) && answer.to.node == node.id
        };
        events.answers.iter().filter(own).count()
    })
}

#[tokio::test]
async fn request_to_an_unknown_node_is_refused_immediately() {
    let node = TestCa::new("prod").node("a");
    let absent = NodeId([9; 16]);
    node.handle.send(vec![node.request(absent, 7, 10), node.gossip(absent)]);
    assert_eq!(refused(&node, Refusal::NotSent), 1);
    node.sink.inspect(|events| {
        let (_, answer) = &events.answers[0];
        assert_eq!((answer.op.seq, answer.from.node), (7, absent));
    });
    assert_eq!((node.handle.stats().refused(), node.handle.stats().dropped()), (1, 1));
}

#[tokio::test]
async fn request_to_a_silent_node_is_refused_after_the_wait_limit() {
    let ca = TestCa::new("prod");
    let node = ca.impatient_node("a");
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let absent = NodeId([9; 16]);
    node.handle.set_address(absent, silent.local_addr().unwrap());
    let started = Instant::now();
    let short = Envelope { deadline: now().plus_ms(50), ..node.request(absent, 1, 10) };
    node.handle.send(vec![short, node.request(absent, 2, 10), node.request(absent, 3, 1 << 20)]);
    node.sink.until(|events| events.answers.len() == 3).await;
    assert!(started.elapsed() > Duration::from_millis(450));
    assert_eq!(node.sink.inspect(|events| events.answers[0].1.op.seq), 1, "its deadline was sooner");
    assert_eq!(refused(&node, Refusal::NotSent), 3);
}

#[tokio::test]
async fn full_queue_refuses_requests_as_busy() {
    let ca = TestCa::new("prod");
    let node = ca.limited_node("a", Limits { lane_messages_max: 10, ..Limits::default() });
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let absent = NodeId([9; 16]);
    node.handle.set_address(absent, silent.local_addr().unwrap());
    node.handle.send((0..30).map(|seq| node.request(absent, seq, 10)).collect());
    assert_eq!(refused(&node, Refusal::Busy), 20);
    node.handle.send((0..100).map(|_| node.gossip(absent)).collect());
    assert_eq!(node.handle.stats().dropped(), 60);
    node.sink.until(|events| events.answers.len() == 30).await;
    assert_eq!(refused(&node, Refusal::NotSent), 10);
    assert_eq!(node.handle.stats().dropped(), 100);
}

#[tokio::test]
async fn queued_request_is_sent_once_the_node_is_up() {
    let ca = TestCa::new("prod");
    let node = ca.node("a");
    let late = ca.credentials(Kind::Node, "b");
    let address = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let id = late.identity().node;
    node.handle.set_address(id, address);
    node.handle.send(vec![node.request(id, 1, 10)]);
    let late = Node::start(Settings { quic: address, ..Settings::new(late) });
    node.sink.until(|events| events.answers.len() == 1).await;
    node.sink.inspect(|events| assert_eq!(events.answers[0].0, InboundOrigin::Node(late.id)));
}

#[tokio::test]
async fn peer_is_forgotten_once_it_has_disconnected() {
    let ca = TestCa::new("prod");
    let node = ca.node("a");
    let removed = ca.node("b");
    let removed_id = removed.id;
    let member = NodeId([9; 16]);
    node.handle.set_address(member, node.address());
    node.connect_to(&removed).await;
    let is_known_after_forgetting = || {
        node.handle.forget_peers(|peer| *peer == removed_id);
        node.handle.peer(removed_id).is_some()
    };
    assert!(is_known_after_forgetting(), "it must still learn of its removal");

    removed.network.close().await;
    node.sink.until(|_| !is_known_after_forgetting()).await;
    assert!(node.handle.stats().peers.totals().is_empty());
    assert!(node.handle.peer(member).is_some());
}
