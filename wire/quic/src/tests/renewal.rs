//! A node that takes up other certificates and another authority while it runs.

use super::harness::{Authority, Node, PATIENCE, Settings, put};
use crate::{BindError, ClientEndpoint, Credentials, Kind, PemPair, Rejection, issue, renew};
use anser_proto::Role;
use anser_proto::hello::Purpose;
use std::time::Duration;

/// A holder whose key stays.
pub(super) struct Holder(pub PemPair);

impl Holder {
    pub fn new(authority: &Authority, kind: Kind, name: &str) -> Holder {
        let Authority { ca, cluster } = authority;
        Holder(issue(&ca.certificate, &ca.key, cluster, kind, name, 10).unwrap())
    }

    /// With a new certificate of `by`, believing these.
    pub fn credentials(&self, by: &Authority, believes: &[&Authority]) -> Credentials {
        let certificate = renew(&by.ca.certificate, &by.ca.key, &self.0, 20).unwrap();
        let roots: String = believes.iter().map(|authority| authority.ca.certificate.as_str()).collect();
        Credentials::from_pem(&roots, &certificate, &self.0.key).unwrap()
    }
}

/// When the connection to a peer was made.
fn since(node: &Node, peer: &Node, purpose: Purpose) -> tokio::time::Instant {
    let peer = node.handle.peer(peer.id).unwrap();
    let link = peer.links().into_iter().find(|link| link.purpose == purpose).unwrap();
    link.kept().unwrap().since
}

#[tokio::test]
async fn an_authority_is_exchanged_while_nodes_talk() {
    let (old, new) = (Authority::new("prod"), Authority::new("prod"));
    let holders = [Holder::new(&old, Kind::Node, "a"), Holder::new(&old, Kind::Node, "b")];
    let [a, b] = holders.each_ref().map(|one| Node::start(Settings::patient(one.credentials(&old, &[&old]))));
    a.knows(&b);
    a.ask(b.id, 10).await;
    let before = [Purpose::Control, Purpose::Data].map(|purpose| since(&a, &b, purpose));
    let client = Holder::new(&old, Kind::Client, "someone");
    let connect = async |by: &Authority| {
        let endpoint = ClientEndpoint::new(client.credentials(by, &[&old, &new]));
        endpoint.connect(a.address(), PATIENCE).await
    };
    let session = connect(&old).await.unwrap();

    // First all believe both, then show the new one's certificates, and then believe that one alone.
    for (by, believes) in [(&old, vec![&old, &new]), (&new, vec![&old, &new]), (&new, vec![&new])] {
        for (node, holder) in [&a, &b].into_iter().zip(&holders) {
            node.handle.renew(holder.credentials(by, &believes)).unwrap();
            a.ask(b.id, 10).await;
        }
    }
    let replaced = async {
        while [Purpose::Control, Purpose::Data]
            .map(|purpose| since(&a, &b, purpose))
            .iter()
            .zip(&before)
            .any(|(now, before)| now == before)
        {
            a.ask(b.id, 10).await;
            b.ask(a.id, 10).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, replaced).await.unwrap();
    for node in [&a, &b] {
        node.told.see(|seen| assert!(seen.down.is_empty(), "nobody was ever away"));
    }

    a.told.until(|seen| seen.closed.len() == 1).await;
    assert!(session.call(Role::Coordinator, put(vec![1]), PATIENCE).await.is_err(), "it is to connect again");
    let refused = connect(&old).await.err().unwrap();
    assert_eq!(refused.rejection(), Some(Rejection::OtherAuthority));
    connect(&new).await.unwrap().call(Role::Coordinator, put(vec![1]), PATIENCE).await.unwrap();
}

#[tokio::test]
async fn only_credentials_of_the_same_node_and_cluster_are_taken_up() {
    let (authority, elsewhere) = (Authority::new("prod"), Authority::new("test"));
    let holder = Holder::new(&authority, Kind::Node, "a");
    let a = Node::start(Settings::patient(holder.credentials(&authority, &[&authority])));
    let expires = a.handle.certificate_expires_at_s();
    let others = [
        authority.credentials(Kind::Node, "a"),
        authority.credentials(Kind::Operator, "a"),
        elsewhere.credentials(Kind::Node, "a"),
    ];
    for other in others {
        assert!(matches!(a.handle.renew(other), Err(BindError::NotThisNode(_))));
    }
    assert_eq!(a.handle.certificate_expires_at_s(), expires);
    let b = authority.node("b");
    a.knows(&b);
    a.ask(b.id, 1).await;
}
