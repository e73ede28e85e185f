//! Version negotiation: each connection uses the newest protocol version that both sides support.

use super::harness::{LOOPBACK, Node, Settings, TIMEOUT, TestCa, put, value_of};
use crate::connection::resets::EndpointRole;
use crate::connection::{handshake, settings};
use crate::server::shared::tls_context::TlsContext;
use crate::tls::verify::SERVER_NAME;
use crate::{ClientEndpoint, Kind, Rejection};
use anser_model::{DirectoryId, Hlc, Member};
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::consensus::mismatch::Mismatch;
use anser_proto::hello::{Hello, Purpose};
use anser_proto::{Body, Role, Version};

/// The protocol versions of release 0.1.0.
const FIRST: &[Version] = &[Version::ONE];
/// The protocol versions of release 0.2.0.
const SECOND: &[Version] = &[Version::TWO, Version::ONE];
/// The protocol versions of release 0.3.0.
const THIRD: &[Version] = &[Version::THREE, Version::TWO, Version::ONE];
/// The versions of release 0.4.0.
const FOURTH: &[Version] = &[Version::FOUR, Version::THREE, Version::TWO, Version::ONE];
/// The versions of release 0.5.0.
const FIFTH: &[Version] = &[Version::FIVE, Version::FOUR, Version::THREE, Version::TWO, Version::ONE];
/// The versions of release 0.6.0.
const SIXTH: &[Version] = Version::ALL.split_at(1).1;
const ALL: &[Version] = &Version::ALL;

#[tokio::test]
async fn nodes_negotiate_the_newest_common_version_in_either_direction() {
    let ca = TestCa::new("prod");
    for (ours, theirs, expected) in
        [(ALL, ALL, Version::NEWEST), (ALL, SIXTH, Version::SIX), (SIXTH, ALL, Version::SIX)]
    {
        let node = |name, versions| {
            Node::start(Settings::patient(ca.credentials(Kind::Node, name).with_versions(versions)))
        };
        let a = node("a", ours);
        let b = node("b", theirs);
        a.add_peer(&b);
        a.round_trips(b.id, 10).await;
        a.sink.until(|events| events.versions.contains(&(b.id, expected))).await;
        b.sink.until(|events| events.versions.contains(&(a.id, expected))).await;
        for node in [&a, &b] {
            node.sink
                .inspect(|events| assert!(events.versions.iter().all(|(_, version)| *version == expected)));
        }
    }
}

#[tokio::test]
async fn clients_and_nodes_of_different_releases_interoperate() {
    let ca = TestCa::new("prod");
    for (client, node, expected) in [
        (ALL, ALL, Version::NEWEST),
        (ALL, SIXTH, Version::SIX),
        (SIXTH, ALL, Version::SIX),
        (FIFTH, ALL, Version::FIVE),
        (FOURTH, ALL, Version::FOUR),
        (THIRD, ALL, Version::THREE),
        (SECOND, ALL, Version::TWO),
        (FIRST, ALL, Version::ONE),
    ] {
        let credentials = ca.credentials(Kind::Node, "a").with_versions(node);
        let node = Node::start(Settings::new(credentials));
        let client = ClientEndpoint::new(ca.credentials(Kind::Client, "someone").with_versions(client));
        let connection = client.connect(node.address(), TIMEOUT).await.unwrap();
        assert_eq!(connection.version(), expected);
        let answer = connection.call(Role::Coordinator, put(vec![7]), TIMEOUT).await.unwrap();
        assert_eq!(value_of(answer)[..], [7]);
    }
}

#[tokio::test]
async fn client_refuses_a_retired_node_and_names_the_release_that_it_needs() {
    let ca = TestCa::new("prod");
    let node = Node::start(Settings::new(ca.credentials(Kind::Node, "a").with_versions(FIFTH)));
    let client = ClientEndpoint::new(ca.credentials(Kind::Client, "someone"));
    let error = client.connect(node.address(), TIMEOUT).await.err().unwrap();
    assert!(error.to_string().contains("needs nodes of 0.6.0 or later, not 0.5.0"), "{error}");
}

#[tokio::test]
async fn cluster_protocol_version_excludes_older_nodes_but_not_older_clients() {
    let ca = TestCa::new("prod");
    let settings = Settings::new(ca.credentials(Kind::Node, "a"));
    settings.cluster.set_protocol_version(Version::SEVEN);
    let a = Node::start(settings);
    let old = Node::start(Settings::new(ca.credentials(Kind::Node, "b").with_versions(SIXTH)));
    let words = Rejection::OtherProtocol.words();
    old.add_peer(&a);
    old.handle.send(vec![old.request(a.id, 1, 10)]);
    old.sink.until(|events| events.rejected.contains(&words)).await;
    a.sink.inspect(|events| assert!(events.rejected.contains(&words) && events.up.is_empty()));
    a.add_peer(&old);
    a.handle.send(vec![a.request(old.id, 1, 10)]);
    a.sink.until(|events| events.answers.len() == 1).await;
    assert_eq!(old.sink.inspect(|events| events.requests), 0, "the old node receives no requests either");
    let client = ClientEndpoint::new(ca.credentials(Kind::Client, "someone").with_versions(FIRST));
    assert_eq!(client.connect(a.address(), TIMEOUT).await.unwrap().version(), Version::ONE);
}

/// Accepts connections as an old node does. Returns the close reason of the first that exchanges hellos.
async fn logged_close_reason(endpoint: &quinn::Endpoint, member: Member) -> String {
    loop {
        let Ok(connection) = endpoint.accept().await.unwrap().await else { continue };
        let Ok((mut send, mut recv)) = connection.accept_bi().await else { continue };
        let hello = handshake::receive_hello(&mut recv).await.ok().unwrap();
        assert_eq!(
            hello.purpose,
            Purpose::Data,
            "a control connection could raise the old cluster's version"
        );
        assert!(handshake::send_hello(&mut send, &Hello { member: Some(member), ..hello }).await.is_ok());
        return connection.closed().await.to_string();
    }
}

#[tokio::test]
async fn retired_node_is_refused_and_told_what_to_install_whichever_side_dials() {
    let ca = TestCa::new("prod");
    for (versions, advice) in [
        (FIRST, "first install 0.2.0"),
        (SECOND, "first install 0.3.0"),
        (THIRD, "first install 0.4.0"),
        (FOURTH, "first install 0.5.0"),
        (FIFTH, "first install 0.6.0"),
    ] {
        for old_node_dials in [false, true] {
            let node = ca.node("a");
            let credentials = ca.credentials(Kind::Node, "b").with_versions(versions);
            let member = Member { node: credentials.identity().node, folder: DirectoryId([1; 16]) };
            let tls = TlsContext::new(credentials.clone(), member.node).unwrap();
            let old = settings::open_endpoint(
                LOOPBACK,
                &credentials,
                EndpointRole::Main,
                1,
                Some(tls.acceptor().unwrap()),
                None,
            )
            .unwrap();
            if old_node_dials {
                let connecting = old.connect_with(tls.dialler.clone(), node.address(), SERVER_NAME).unwrap();
                let refusal = connecting.await.unwrap().closed().await.to_string();
                assert!(refusal.contains("other protocol"), "{refusal}");
            } else {
                node.handle.dial_seed(old.local_addr().unwrap());
            }
            let reason = tokio::time::timeout(TIMEOUT, logged_close_reason(&old, member)).await.unwrap();
            assert!(reason.contains(advice), "{reason}");
            assert_eq!(node.sink.inspect(|events| events.up.len()), 0);
        }
    }
}

#[tokio::test]
async fn revision_mismatch_is_text_only_for_older_clients() {
    let ca = TestCa::new("prod");
    let node = ca.node("a");
    let reply = |failure: &Failure| {
        Body::ClientReply(ClientReply { clock: Hlc(1), outcome: Outcome::Failed(failure.clone()) })
    };
    let typed = Failure::RevisionMismatch(Mismatch(None));
    let text = Failure::BadContext(Mismatch(None).to_string());
    assert_eq!(text.mismatch(), typed.mismatch());
    for (versions, expected) in [(ALL, &typed), (THIRD, &text), (FIRST, &text)] {
        node.sink.inspect(|events| events.next_reply = Some(reply(&typed)));
        let client = ClientEndpoint::new(ca.credentials(Kind::Client, "someone").with_versions(versions));
        let connection = client.connect(node.address(), TIMEOUT).await.unwrap();
        assert_eq!(connection.call(Role::Coordinator, put(vec![7]), TIMEOUT).await.unwrap(), reply(expected));
    }
}
