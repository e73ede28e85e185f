//! Version negotiation: each connection uses the newest protocol version that both sides support.

use super::harness::{Authority, Node, PATIENCE, Settings, put, value_of};
use crate::{ClientEndpoint, Kind, Rejection};
use anser_proto::{Role, Version};

/// The protocol versions of release 0.1.0.
const FIRST: &[Version] = &[Version::ONE];
/// The protocol versions of release 0.2.0.
const SECOND: &[Version] = &[Version::TWO, Version::ONE];
const ALL: &[Version] = &Version::ALL;

#[tokio::test]
async fn nodes_negotiate_the_newest_common_version_in_either_direction() {
    let authority = Authority::new("prod");
    for (ours, theirs, expected) in [
        (ALL, ALL, Version::NEWEST),
        (ALL, SECOND, Version::TWO),
        (SECOND, ALL, Version::TWO),
        (ALL, FIRST, Version::ONE),
        (FIRST, ALL, Version::ONE),
        (FIRST, FIRST, Version::ONE),
    ] {
        let node = |name, versions| {
            Node::start(Settings::patient(authority.credentials(Kind::Node, name).speaking(versions)))
        };
        let (a, b) = (node("a", ours), node("b", theirs));
        a.knows(&b);
        a.ask(b.id, 10).await;
        a.told.until(|seen| seen.spoke.contains(&(b.id, expected))).await;
        b.told.until(|seen| seen.spoke.contains(&(a.id, expected))).await;
        for node in [&a, &b] {
            node.told.see(|seen| assert!(seen.spoke.iter().all(|(_, version)| *version == expected)));
        }
    }
}

#[tokio::test]
async fn clients_and_nodes_of_different_releases_interoperate() {
    let authority = Authority::new("prod");
    for (client, node, expected) in [
        (ALL, ALL, Version::NEWEST),
        (ALL, SECOND, Version::TWO),
        (SECOND, ALL, Version::TWO),
        (ALL, FIRST, Version::ONE),
        (FIRST, ALL, Version::ONE),
    ] {
        let credentials = authority.credentials(Kind::Node, "a").speaking(node);
        let node = Node::start(Settings::new(credentials));
        let client = ClientEndpoint::new(authority.credentials(Kind::Client, "someone").speaking(client));
        let connection = client.connect(node.address(), PATIENCE).await.unwrap();
        assert_eq!(connection.version(), expected);
        let answer = connection.call(Role::Coordinator, put(vec![7]), PATIENCE).await.unwrap();
        assert_eq!(value_of(answer)[..], [7]);
    }
}

#[tokio::test]
async fn cluster_protocol_version_excludes_older_nodes_but_not_older_clients() {
    let authority = Authority::new("prod");
    let settings = Settings::new(authority.credentials(Kind::Node, "a"));
    settings.cluster.set_speaks(Version::TWO);
    let a = Node::start(settings);
    let old = Node::start(Settings::new(authority.credentials(Kind::Node, "b").speaking(FIRST)));
    let words = Rejection::OtherProtocol.words();
    old.knows(&a);
    old.handle.send(vec![old.request(a.id, 1, 10)]);
    old.told.until(|seen| seen.rejected.contains(&words)).await;
    a.told.see(|seen| assert!(seen.rejected.contains(&words) && seen.up.is_empty()));
    a.knows(&old);
    a.handle.send(vec![a.request(old.id, 1, 10)]);
    a.told.until(|seen| seen.answers.len() == 1).await;
    assert_eq!(old.told.see(|seen| seen.requests), 0, "the old node receives no requests either");
    let client = ClientEndpoint::new(authority.credentials(Kind::Client, "someone").speaking(FIRST));
    assert_eq!(client.connect(a.address(), PATIENCE).await.unwrap().version(), Version::ONE);
}
