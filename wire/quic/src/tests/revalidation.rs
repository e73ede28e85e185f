//! Open connections whose certificate loses its CA, expires or is revoked.

use super::harness::{Node, Settings, TIMEOUT, TestCa, put};
use super::renewal::Holder;
use crate::{ClientEndpoint, Credentials, Kind, Rejection, renew_until};
use anser_proto::hello::Purpose;
use anser_proto::{Role, Version};
use std::time::{Duration, SystemTime};

/// Waits until `node` has no connection to `peer`.
async fn until_disconnected(node: &Node, peer: &Node) {
    let purposes = [Purpose::Control, Purpose::Data, Purpose::Bulk];
    node.sink
        .until(|_| purposes.iter().all(|purpose| node.dialled_by_lower_id(peer.id, *purpose).is_none()))
        .await;
}

#[tokio::test]
async fn all_links_from_a_removed_ca_are_closed() {
    let old = TestCa::new("prod");
    let new = TestCa::new("prod");
    let [a, b, c] = ["a", "b", "c"].map(|name| Holder::new(&old, Kind::Node, name));
    let start = |holder: &Holder, by| Node::start(Settings::patient(holder.credentials(by, &[&old, &new])));
    let node = start(&a, &new);
    let stale = start(&b, &old);
    let current = start(&c, &new);
    for peer in [&stale, &current] {
        peer.connect_to(&node).await;
    }
    stale.handle.send(vec![stale.request(node.id, 1, 100_000)]);
    stale.sink.until(|events| events.answers.len() == 1).await;

    node.handle.renew(a.credentials(&new, &[&new])).unwrap();
    until_disconnected(&node, &stale).await;
    current.round_trips(node.id, 1).await;
    node.sink.inspect(|events| assert_eq!(events.down, [stale.id]));
}

#[tokio::test]
async fn a_busy_session_from_a_removed_ca_is_closed() {
    let old = TestCa::new("prod");
    let new = TestCa::new("prod");
    let holder = Holder::new(&old, Kind::Node, "a");
    let node = Node::start(Settings { mute: true, ..Settings::new(holder.credentials(&old, &[&old])) });
    let session = old.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();
    assert!(session.is_trusted_by(&old.credentials(Kind::Client, "web")));
    assert!(!session.is_trusted_by(&new.credentials(Kind::Client, "web")));
    let rotate = async {
        node.sink.until(|events| events.requests == 1).await;
        node.handle.renew(holder.credentials(&new, &[&new])).unwrap();
    };
    let (answer, ()) = tokio::join!(session.call(Role::Coordinator, put(vec![1]), TIMEOUT), rotate);
    assert!(answer.is_err() && session.is_closed());
}

#[tokio::test]
async fn expiry_closes_sessions_and_keeps_links() {
    let authority = TestCa::new("prod");
    let ca = &authority.ca;
    let expires = SystemTime::now() + Duration::from_secs(5);
    let short_lived = |kind| {
        let Holder(leaf) = Holder::new(&authority, kind, "b");
        let certificate = renew_until(&ca.certificate, &ca.key, &leaf, expires).unwrap();
        Credentials::from_pem(&ca.certificate, &certificate, &leaf.key).unwrap()
    };
    let node = authority.node("a");
    let peer = Node::start(Settings::patient(short_lived(Kind::Node)));
    peer.connect_to(&node).await;
    let expiring =
        ClientEndpoint::new(short_lived(Kind::Client)).connect(node.address(), TIMEOUT).await.unwrap();
    let valid = authority.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();
    let to_peer = authority.client(Kind::Client).connect(peer.address(), TIMEOUT).await.unwrap();

    node.sink.until(|_| expiring.is_closed()).await;
    assert!(peer.handle.is_certificate_expired() && !node.handle.is_certificate_expired());
    assert!(to_peer.is_trusted_by(&authority.credentials(Kind::Client, "web")), "expiry is no CA change");
    valid.call(Role::Coordinator, put(vec![1]), TIMEOUT).await.unwrap();
    peer.round_trips(node.id, 1).await;
    node.sink.inspect(|events| assert_eq!(events.rejected, [Rejection::Expired.words()]));
}

#[tokio::test]
async fn revocation_closes_connections_and_rejects_new_ones_with_a_reason_known_to_the_client() {
    let authority = TestCa::new("prod");
    let node = authority.node("a");
    let peer = authority.node("leaked");
    peer.connect_to(&node).await;
    let connect = async |versions| {
        let credentials = authority.credentials(Kind::Operator, "leaked").with_versions(versions);
        ClientEndpoint::new(credentials).connect(node.address(), TIMEOUT).await
    };
    let session = connect(&Version::ALL).await.unwrap();
    let other = authority.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();

    node.sink.inspect(|events| events.revoked.push("leaked"));
    assert_eq!(connect(&Version::ALL).await.err().unwrap().rejection(), Some(Rejection::Revoked));
    assert_eq!(connect(&[Version::TWO]).await.err().unwrap().rejection(), Some(Rejection::BadCertificate));
    node.sink.until(|_| session.is_closed()).await;
    until_disconnected(&node, &peer).await;
    other.call(Role::Coordinator, put(vec![1]), TIMEOUT).await.unwrap();
}
