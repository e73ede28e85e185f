//! A node's network, as the node sees it: how it is started, sent through and closed.
//!
//! The data endpoint lives on the runtime that `start` is called in, the bulk endpoint on a thread of its own, so that large
//! transfers never stand before small messages. (Priorities on one endpoint are not enough: a small message
//! then takes eight times as long beside them.) Keeps: [`NetworkHandle::send`] never waits and never grows a
//! queue past its bound; what can't be sent is either refused to its sender or, where it is no request,
//! dropped.

use crate::config::{BindError, NetworkConfig};
use crate::credentials::Credentials;
use crate::inbound_sink::InboundSink;
use crate::shared::Shared;
use crate::stats::Stats;
use anser_model::NodeId;
use anser_proto::Envelope;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A node's network; dropping it closes it at once.
pub struct NodeNetwork {
    handle: NetworkHandle,
    quic: SocketAddr,
    bulk: SocketAddr,
}

/// A way to send, for any thread.
#[derive(Clone)]
pub struct NetworkHandle(Arc<Shared>);

impl NodeNetwork {
    /// Binds and starts. Call it inside the runtime (or arbiter) that the data endpoint is to live on.
    pub fn start(config: NetworkConfig, inbound: Arc<dyn InboundSink>) -> Result<NodeNetwork, BindError> {
        let (shared, quic, bulk) = crate::start::start(config, inbound)?;
        Ok(NodeNetwork { handle: NetworkHandle(shared), quic, bulk })
    }

    /// Starts on endpoints that are open already, both driven by the runtime that this is called in.
    #[cfg(test)]
    pub(crate) fn start_on(
        config: NetworkConfig,
        inbound: Arc<dyn InboundSink>,
        main: quinn::Endpoint,
        bulk: quinn::Endpoint,
    ) -> Result<NodeNetwork, BindError> {
        let (quic, bulk_address) = (config.quic, config.bulk);
        let shared = crate::start::start_on(config, inbound, main, bulk)?;
        Ok(NodeNetwork { handle: NetworkHandle(shared), quic, bulk: bulk_address })
    }

    /// A way to send.
    pub fn handle(&self) -> NetworkHandle {
        self.handle.clone()
    }

    /// Where the data endpoint listens.
    pub fn quic_address(&self) -> SocketAddr {
        self.quic
    }

    /// Where the bulk endpoint listens.
    pub fn bulk_address(&self) -> SocketAddr {
        self.bulk
    }

    /// Takes no more connections, sends what is queued, closes everything with a reason. Bounded to a few seconds.
    pub async fn close(&self) {
        crate::start::close(&self.handle.0).await;
    }
}

impl Drop for NodeNetwork {
    fn drop(&mut self) {
        crate::start::close_at_once(&self.handle.0);
    }
}

impl NetworkHandle {
    /// Sends messages to other nodes and to sessions. A request that can't be sent comes back as
    /// [`anser_proto::Body::Refused`] through [`InboundSink::deliver`], from [`crate::Source::Own`].
    pub fn send(&self, batch: Vec<Envelope>) {
        self.0.send(batch);
    }

    /// A peer listens here. Nobody is dialled before there is something to say.
    pub fn set_address(&self, node: NodeId, address: SocketAddr) {
        if node != self.0.me && self.0.peer_or_new(node).set_address(address) {
            self.0.address_changed(node);
        }
    }

    /// Dials a node nobody has named yet; [`InboundSink::learned`] tells who it is. One attempt.
    pub fn dial_seed(&self, address: SocketAddr) {
        let shared = Arc::clone(&self.0);
        self.0.main.runtime.spawn(crate::node_dial::dial_seed(shared, address));
    }

    /// An explanation for the operator, if a peer refused this process as a duplicate of a running node. It then connects to no node
    /// until it is restarted.
    pub fn fenced(&self) -> Option<String> {
        self.0.fence.reported_by().map(crate::duplicates::explanation)
    }

    /// Counters.
    pub fn stats(&self) -> &Stats {
        &self.0.stats
    }

    /// The round trip times of the connected peers.
    pub fn rtts(&self) -> Vec<(NodeId, Duration)> {
        let peers = self.0.all_peers();
        peers.iter().filter_map(|peer| Some((peer.node, peer.control.kept()?.connection.rtt()))).collect()
    }

    /// Whether nothing is heard at an endpoint though nobody closed it: its task has ended, or it does not read its socket.
    pub fn is_deaf(&self) -> bool {
        self.0.hearing.is_lost() && !self.0.is_closing()
    }

    /// Watches for that, on another thread than the network's. Ends when nothing but a new process can mend it, or when the
    /// network is closed.
    pub async fn deaf(&self) {
        let addresses = [&self.0.main, &self.0.bulk].map(|half| half.endpoint.local_addr());
        match addresses {
            [Ok(main), Ok(bulk)] => self.0.hearing.lost([main, bulk]).await,
            [Err(_), _] | [_, Err(_)] => self.0.hearing.ended.cancelled().await,
        }
    }

    /// Sessions now.
    pub fn sessions(&self) -> usize {
        self.0.sessions.len()
    }

    /// Seconds since 1970 from which this node's certificate is no longer valid.
    pub fn certificate_expires_at_s(&self) -> i64 {
        self.0.trust().credentials.expires_at_s()
    }

    /// Whether this node's certificate has expired, so that every new connection fails.
    pub fn is_certificate_expired(&self) -> bool {
        self.0.trust().credentials.is_expired()
    }

    /// Goes by other credentials of this node from now on, and has connections that are up give way to new ones over some minutes. On an
    /// error all is as it was.
    pub fn renew(&self, credentials: Credentials) -> Result<(), BindError> {
        crate::renewal::renew(&self.0, credentials)
    }
}

#[cfg(test)]
impl NetworkHandle {
    pub(crate) fn peer(&self, node: NodeId) -> Option<Arc<crate::peer::Peer>> {
        self.0.peer(node)
    }
}
