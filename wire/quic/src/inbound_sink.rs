//! What a network needs of its node: somebody who takes what comes in.

use crate::identity::Identity;
use anser_model::NodeId;
use anser_proto::access::{self, Denial};
use anser_proto::hello::Hello;
use anser_proto::{Envelope, Version};
use std::net::SocketAddr;
use std::time::Duration;

/// Where a batch comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Source {
    /// A peer; every `from.node` in the batch is this, by its certificate.
    Node(NodeId),
    /// A session; every `from` in the batch is its address at this node.
    Session(u32),
    /// This network itself: refusals of requests that this node wanted sent.
    Own,
}

/// Takes what comes in from other nodes and from clients: the network calls its node. Called on the network's threads and, for
/// refusals, within `send`: it must not wait.
pub trait InboundSink: Send + Sync + 'static {
    /// Decides whether a message may be delivered. The default considers only the kind of certificate; a node must also apply its
    /// ring record, with [`access::authorize`].
    fn authorize(&self, sender: &Identity, envelope: &Envelope) -> Result<(), Denial> {
        access::check_kind(sender.sender(), envelope)
    }

    /// Whether this identity's connections are refused, and closed if open.
    fn is_revoked(&self, _identity: &Identity) -> bool {
        false
    }

    /// Whether a node is in the ring. Frames are buffered before they are authorized, so other nodes get tighter limits.
    fn is_member(&self, _node: &NodeId) -> bool {
        true
    }

    /// A message or a connection was denied, for a [`Denial::reason`].
    fn denied(&self, _reason: &'static str) {}

    /// Messages came in: all that one wakeup brought.
    fn deliver(&self, from: Source, batch: Vec<Envelope>);

    /// A peer's control connection is up: certificates and hellos were judged on both sides.
    fn peer_up(&self, node: NodeId, rtt: Duration);

    /// A peer's control connection is gone.
    fn peer_down(&self, node: NodeId);

    /// A node showed its certificate on a control connection, at this address. Comes before `learned`.
    fn met(&self, _identity: &Identity, _address: SocketAddr, _hello: &Hello) {}

    /// A node said hello on a control connection, from this address. The connection speaks this version. Comes before `peer_up`.
    fn learned(&self, node: NodeId, address: SocketAddr, version: Version, hello: &Hello);

    /// A client or operator connected.
    fn session_opened(&self, session: u32, identity: &Identity);

    /// It is gone.
    fn session_closed(&self, session: u32);

    /// Somebody was refused, or refused us; the words are of a closed set.
    fn rejected(&self, why: &'static str);
}
