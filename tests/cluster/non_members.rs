//! A valid node certificate gives no access to data unless the node is a member.
//!
//! `anser-proto` tests every kind of message against every identity; this checks that a real node applies
//! those rules.

use anser_model::{DirectoryId, Hlc, Member, NodeId, RequestId, RingVersion};
use anser_proto::client::{ContextArg, PutRequest};
use anser_proto::hello::Hello;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick, Version};
use anser_quic::{Credentials, Identity, InboundOrigin, InboundSink, Limits, NetworkConfig, NodeNetwork};
use anser_testkit::ledger::{keyspace, name};
use anser_testkit::{SOON, TestCluster, block_on};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::mpsc;

/// Passes on the first reply to the test's coordinator.
struct Replies(mpsc::Sender<Body>);

impl InboundSink for Replies {
    fn deliver(&self, _from: InboundOrigin, batch: Vec<Envelope>) {
        for envelope in batch.into_iter().filter(|envelope| envelope.to.role == Role::Coordinator) {
            let _ = self.0.try_send(envelope.body);
        }
    }

    fn peer_up(&self, _node: NodeId, _rtt: Duration) {}
    fn peer_down(&self, _node: NodeId) {}
    fn peer_discovered(&self, _node: NodeId, _address: SocketAddr, _version: Version, _hello: &Hello) {}
    fn session_opened(&self, _session: u32, _identity: &Identity) {}
    fn session_closed(&self, _session: u32) {}
    fn rejected(&self, _why: &'static str) {}
}

fn credentials(cluster: &TestCluster, holder: &str) -> Credentials {
    let path = |extension| cluster.certs().join(holder).with_extension(extension);
    Credentials::load(&cluster.profile().ca, &path("pem"), &path("key")).unwrap()
}

/// Forwards a put of key `k` to n1 with a node's certificate, and returns the reply.
async fn forward_put(cluster: &TestCluster, credentials: Credentials, to: NodeId) -> Body {
    let from = credentials.identity().node;
    let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
    let config = NetworkConfig {
        credentials,
        quic: loopback,
        bulk: loopback,
        member: Member { node: from, folder: DirectoryId([1; 16]) },
        cluster: Arc::default(),
        boot: 1,
        clock: Arc::new(|| Tick(0)),
        limits: Limits::default(),
    };
    let (sender, mut replies) = mpsc::channel(1);
    let network = NodeNetwork::start(config, Arc::new(Replies(sender))).unwrap();
    let put = PutRequest {
        keyspace: keyspace(),
        key: name("k"),
        rid: RequestId { writer: 1, seq: 1 },
        issued: Hlc::from_ms(UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()),
        expires: None,
        body: anser_model::VersionBody::Value("v".into()),
        context: ContextArg::Blind,
        level: None,
        retry: false,
    };
    network.handle().set_address(to, cluster.nodes[0].quic);
    let [from, to] = [from, to].map(|node| Address { node, role: Role::Coordinator, slot: 0 });
    let deadline = Tick(0).plus_ms(20_000);
    let body = Body::ForwardPut(Box::new(put));
    network.handle().send(vec![Envelope {
        from,
        to,
        op: OpId::default(),
        ring_version: RingVersion(1),
        deadline,
        body,
    }]);
    tokio::time::timeout(SOON, replies.recv()).await.unwrap().unwrap()
}

#[test]
fn removed_and_never_joined_nodes_cannot_forward_puts() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.certify("node spare");
    let [member, removed, spare] = ["n1", "n3", "spare"].map(|holder| credentials(&cluster, holder));
    cluster.anser(&["keyspace", "create", "logs"]).exits(0);
    cluster.take_down(&[2]);
    cluster.anser(&["cluster", "remove", "n3", "--dead", "--fewer-replicas"]).exits(0);
    for outsider in [removed, spare] {
        let reply = block_on(forward_put(&cluster, outsider, member.identity().node));
        assert_eq!(reply, Body::Refused(Refusal::NotAllowed));
    }
    assert_eq!(cluster.nodes[0].metric("anser_access_denied_total", &[("reason", "not_member")]), 2.0);
    cluster.anser(&["get", "k"]).exits(1);
}
