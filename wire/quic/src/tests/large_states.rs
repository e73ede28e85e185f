//! Frames over 64 MiB reach nodes. A client before 0.3.0 gets a refusal instead of a timeout.

use super::harness::{Node, Settings, TIMEOUT, TestCa, put, reply_with};
use crate::{ClientEndpoint, Kind};
use anser_proto::frame::FRAME_BYTES_MAX;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Refusal, Role, Version};

#[tokio::test]
async fn an_oversized_request_reaches_a_peer_with_a_smaller_receive_budget() {
    let ca = TestCa::new("prod");
    let mut settings = Settings::patient(ca.credentials(Kind::Node, "b"));
    settings.limits.bulk_receive_bytes_max = FRAME_BYTES_MAX;
    let sender = ca.node("a");
    let peer = Node::start(settings);
    sender.add_peer(&peer);
    sender.handle.send(vec![sender.request(peer.id, 1, FRAME_BYTES_MAX)]);
    sender.sink.until(|events| !events.answers.is_empty()).await;
    let reply = sender.sink.inspect(|events| events.answers.remove(0).1.body);
    assert_eq!(reply, Body::Replicated(ReplicaReply::Durable));
}

#[tokio::test]
async fn an_oversized_reply_reaches_an_old_client_as_a_refusal() {
    let ca = TestCa::new("prod");
    let node = ca.node("a");
    let oversized = Body::ClientReply(reply_with(vec![0; FRAME_BYTES_MAX].into()));
    node.sink.inspect(|events| events.next_reply = Some(oversized));
    let client = ClientEndpoint::new(ca.credentials(Kind::Client, "someone").with_versions(&[Version::TWO]));
    let connection = client.connect(node.address(), TIMEOUT).await.unwrap();
    let reply = connection.call(Role::Coordinator, put(vec![7]), TIMEOUT).await.unwrap();
    assert!(reply == Body::Refused(Refusal::TooManySiblings));
}
