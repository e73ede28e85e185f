//! The callbacks through which the network passes messages and connection events to its node.

use crate::server::sampler::RequestSampler;
use crate::tls::client_certificates::ClientCertificates;
use crate::tls::identity::Identity;
use anser_model::NodeId;
use anser_proto::access::{self, Denial};
use anser_proto::hello::Hello;
use anser_proto::{Envelope, Version};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The origin of a batch of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum InboundOrigin {
    /// A peer. Every `from.node` in the batch is this ID, taken from the peer's certificate.
    Node(NodeId),
    /// A session. Every `from` in the batch is the session's address at this node.
    Session(u32),
    /// The local network, refusing requests that it could not send.
    Own,
}

/// Receives messages and connection events from the network.
///
/// Methods must not block: they run on the network's threads and, for refusals, inside
/// [`NetworkHandle::send`](crate::NetworkHandle::send).
pub trait InboundSink: Send + Sync + 'static {
    /// Decides whether a message may be delivered. The default considers only the kind of certificate; a node
    /// must also apply its ring record, with [`access::authorize`].
    fn authorize(&self, sender: &Identity, envelope: &Envelope) -> Result<(), Denial> {
        access::check_kind(sender.sender(), envelope)
    }

    /// Whether [`InboundSink::authorize`] allows every message of a batch.
    fn authorizes_all(&self, sender: &Identity, batch: &[Envelope]) -> bool {
        batch.iter().all(|envelope| self.authorize(sender, envelope).is_ok())
    }

    /// Whether this identity's connections are refused, and closed if open.
    fn is_revoked(&self, _identity: &Identity) -> bool {
        false
    }

    /// Whether a node is in the ring. Frames are buffered before they are authorized, so other nodes get
    /// tighter limits.
    fn is_member(&self, _node: &NodeId) -> bool {
        true
    }

    /// Whether a node is a member in another data centre. Traffic to it is compressed.
    fn is_remote(&self, _node: &NodeId) -> bool {
        false
    }

    /// A peer's replication backlog has started or stopped arriving. Anti-entropy would meanwhile fetch the
    /// same writes again.
    fn backlog_arriving(&self, _is_arriving: bool) {}

    /// A message or a connection was denied, for a [`Denial::reason`].
    fn denied(&self, _reason: &'static str) {}

    /// Delivers the messages that were read in one wakeup.
    fn deliver(&self, from: InboundOrigin, batch: Vec<Envelope>);

    /// A peer's control connection is up: both sides have accepted each other's certificate and hello.
    fn peer_up(&self, node: NodeId, rtt: Duration);

    /// A peer's control connection has closed.
    fn peer_down(&self, node: NodeId);

    /// Reports the certificate of a node on a new control connection. Called before
    /// [`InboundSink::peer_discovered`].
    fn peer_authenticated(&self, _identity: &Identity, _address: SocketAddr, _hello: &Hello) {}

    /// Reports the address and negotiated version of a node on a new control connection. Called before
    /// [`InboundSink::peer_up`].
    fn peer_discovered(&self, node: NodeId, address: SocketAddr, version: Version, hello: &Hello);

    /// A client or operator connected.
    fn session_opened(&self, session: u32, identity: &Identity);

    /// Where the certificates of clients and operators are recorded, if anywhere.
    fn client_certificates(&self) -> Option<&ClientCertificates> {
        None
    }

    /// The sampler to which a new session reports its requests, if any.
    fn sampler(&self) -> Option<Arc<RequestSampler>> {
        None
    }

    /// A session has closed.
    fn session_closed(&self, session: u32);

    /// One side rejected a connection. `why` is a [`Rejection::words`](crate::Rejection::words) or
    /// `"handshake failed"`.
    fn rejected(&self, why: &'static str);
}
