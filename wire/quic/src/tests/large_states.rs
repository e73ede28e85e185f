//! Frames over 64 MiB reach peers that support them. With older peers, the requester gets a refusal instead
//! of a timeout.

use super::harness::{Node, Settings, TestCa};
use crate::Kind;
use anser_model::GcGeneration;
use anser_proto::frame::FRAME_BYTES_MAX;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Envelope, Refusal, Version};

const OLDER: &[Version] = &[Version::TWO, Version::ONE];
const TOO_LARGE: Body = Body::Refused(Refusal::TooManySiblings);

/// A current node, and a peer with these versions whose receive budget is smaller than the frames sent here.
fn pair(versions: &'static [Version]) -> (Node, Node) {
    let ca = TestCa::new("prod");
    let mut settings = Settings::patient(ca.credentials(Kind::Node, "b").with_versions(versions));
    settings.limits.bulk_receive_bytes_max = FRAME_BYTES_MAX;
    let sender = ca.node("a");
    let peer = Node::start(settings);
    sender.add_peer(&peer);
    (sender, peer)
}

async fn first_reply(node: &Node) -> Body {
    node.sink.until(|events| !events.answers.is_empty()).await;
    node.sink.inspect(|events| events.answers.remove(0).1.body)
}

#[tokio::test]
async fn an_oversized_request_is_delivered_or_refused_by_the_connections_version() {
    for (versions, expected) in
        [(&Version::ALL[..], Body::Replicated(ReplicaReply::Durable)), (OLDER, TOO_LARGE)]
    {
        let (sender, peer) = pair(versions);
        sender.handle.send(vec![sender.request(peer.id, 1, FRAME_BYTES_MAX)]);
        assert_eq!(first_reply(&sender).await, expected);
    }
}

#[tokio::test]
async fn an_oversized_reply_reaches_an_older_peer_as_a_refusal() {
    let (sender, peer) = pair(OLDER);
    let body = Body::Replicated(ReplicaReply::State {
        state: vec![0; FRAME_BYTES_MAX].into(),
        gc_generation: GcGeneration(0),
    });
    sender.handle.send(vec![Envelope { body, ..sender.request(peer.id, 1, 0) }]);
    assert!(first_reply(&peer).await == TOO_LARGE);
}
