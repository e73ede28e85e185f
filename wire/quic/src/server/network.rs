//! The public interface of a node's network: start, send and close.
//!
//! The main endpoint runs on the caller's runtime and the bulk endpoint on its own thread, so that large
//! transfers never delay small messages. Stream priorities on one endpoint are not enough: a small message
//! then takes eight times as long during a transfer.
//!
//! Invariant: [`NetworkHandle::send`] never blocks and never grows a queue past its limit. A request that
//! cannot be sent is refused to its sender; any other such message, and asynchronous replication, is dropped.

use crate::server::backlog::Backlog;
use crate::server::config::{BindError, NetworkConfig};
use crate::server::inbound_sink::InboundSink;
use crate::server::shared::NetworkState;
use crate::server::stats::NetworkStats;
use crate::server::workers::Workers;
use crate::tls::credentials::Credentials;
use anser_model::NodeId;
use anser_proto::Envelope;
use anser_proto::hello::Purpose;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// Owns a node's two endpoints. Dropping it closes them without sending the queued messages.
pub struct NodeNetwork(Arc<NetworkState>);

/// A handle for sending and monitoring from any thread. Cheap to clone.
#[derive(Clone)]
pub struct NetworkHandle(Arc<NetworkState>);

impl NodeNetwork {
    /// Binds both endpoints and starts their tasks. Call it inside the runtime or arbiter that should drive
    /// the main endpoint.
    pub fn start(config: NetworkConfig, inbound: Arc<dyn InboundSink>) -> Result<NodeNetwork, BindError> {
        NodeNetwork::start_with_workers(config, inbound, Vec::new())
    }

    /// Like [`NodeNetwork::start`], but spreads the main endpoint's connections over these runtimes. The
    /// caller's runtime still receives all their packets.
    pub fn start_with_workers(
        config: NetworkConfig,
        inbound: Arc<dyn InboundSink>,
        workers: Vec<Handle>,
    ) -> Result<NodeNetwork, BindError> {
        crate::server::lifecycle::start(config, inbound, Workers::new(workers)).map(NodeNetwork)
    }

    /// Starts on endpoints that are already open. The current runtime drives both.
    #[cfg(test)]
    pub(crate) fn start_on(
        config: NetworkConfig,
        inbound: Arc<dyn InboundSink>,
        main: quinn::Endpoint,
        bulk: quinn::Endpoint,
    ) -> Result<NodeNetwork, BindError> {
        let tls = crate::server::shared::tls_context::TlsContext::new(
            config.credentials.clone(),
            config.member.node,
        )?;
        let bound = |endpoint, address| crate::server::shared::BoundEndpoint {
            delay: Arc::new(crate::connection::receive_delay::ReceiveDelay::new([])),
            endpoint,
            address,
            runtime: Handle::current(),
            workers: Workers::default(),
        };
        let main = bound(main, config.quic);
        let bulk = bound(bulk, config.bulk);
        Ok(NodeNetwork(crate::server::lifecycle::run(config, inbound, tls, main, bulk)))
    }

    /// Returns a new handle.
    pub fn handle(&self) -> NetworkHandle {
        NetworkHandle(Arc::clone(&self.0))
    }

    /// The bound address of the main endpoint.
    pub fn quic_address(&self) -> SocketAddr {
        self.0.main.address
    }

    /// The bound address of the bulk endpoint.
    pub fn bulk_address(&self) -> SocketAddr {
        self.0.bulk.address
    }

    /// Shuts down gracefully: stops accepting, sends the queued messages and notifies peers and clients.
    /// Takes at most two seconds.
    pub async fn close(&self) {
        crate::server::lifecycle::close(&self.0).await;
    }
}

impl Drop for NodeNetwork {
    fn drop(&mut self) {
        crate::server::lifecycle::abort(&self.0);
    }
}

impl NetworkHandle {
    /// Sends messages to other nodes and to sessions. A request that cannot be sent is returned as
    /// [`anser_proto::Body::Refused`] through [`InboundSink::deliver`], from [`crate::InboundOrigin::Own`].
    pub fn send(&self, batch: Vec<Envelope>) {
        self.0.send(batch);
    }

    /// The number of data connections to peers that each worker serves. Empty without workers.
    pub fn peer_connections(&self) -> Vec<usize> {
        self.0.endpoint_for(Purpose::Data).workers.peer_connections()
    }

    /// Sets a peer's address. The peer is not dialled until there is a message for it.
    pub fn set_address(&self, node: NodeId, address: SocketAddr) {
        if node != self.0.me && self.0.peer_or_new(node).set_address(address) {
            self.0.address_changed(node);
        }
    }

    /// Forgets the addresses and byte counts of the matching peers. A peer stays for as long as it is
    /// connected or has queued messages, and is known again if it connects.
    pub fn forget_peers(&self, matches: impl Fn(&NodeId) -> bool) {
        for node in self.0.forget_peers(matches) {
            self.0.stats.peers.forget(&node);
        }
    }

    /// Makes one attempt to connect to a node whose ID is unknown. [`InboundSink::peer_discovered`] reports
    /// the ID.
    pub fn dial_seed(&self, address: SocketAddr) {
        let shared = Arc::clone(&self.0);
        self.0.main.runtime.spawn(crate::server::peer::dialler::dial_seed(shared, address));
    }

    /// An explanation for the operator, if a peer refused this process as a duplicate of a running node. It
    /// then connects to no node until it is restarted.
    pub fn fenced(&self) -> Option<String> {
        self.0.fence.reported_by().map(crate::server::peer::duplicates::explanation)
    }

    /// The traffic counters.
    pub fn stats(&self) -> &NetworkStats {
        &self.0.stats
    }

    /// The round-trip times of the connected peers.
    pub fn rtts(&self) -> Vec<(NodeId, Duration)> {
        let peers = self.0.all_peers();
        peers.iter().filter_map(|peer| Some((peer.node, peer.control.active()?.connection.rtt()))).collect()
    }

    /// The peers without a control connection whose last dial has failed.
    pub fn failing_peers(&self) -> Vec<NodeId> {
        self.0.all_peers().iter().filter(|peer| peer.control.is_failing()).map(|peer| peer.node).collect()
    }

    /// The replication backlog of each peer in another data centre.
    pub fn backlogs(&self) -> Vec<Backlog> {
        self.0.all_peers().iter().filter(|peer| peer.is_remote()).map(|peer| peer.backlog_status()).collect()
    }

    /// Whether an endpoint has stopped responding without being closed: its task has ended, or it does not
    /// read its socket. Also whether a worker has stopped running tasks.
    pub fn is_unresponsive(&self) -> bool {
        self.0.watchdog.is_unresponsive() && !self.0.is_closing()
    }

    /// Probes the endpoints and workers, and completes when one has failed so that only a restart helps, or
    /// when the network is closed. Must not run on the network's threads.
    pub async fn failed(&self) {
        let NetworkState { watchdog, main, bulk, .. } = &*self.0;
        tokio::select! {
            () = watchdog.failed([(main.address, &main.delay), (bulk.address, &bulk.delay)]) => {}
            () = watchdog.worker_failed(&main.workers) => {}
        }
    }

    /// The number of open sessions.
    pub fn sessions(&self) -> usize {
        self.0.sessions.len()
    }

    /// The expiry time of this node's certificate, in seconds since the Unix epoch.
    pub fn certificate_expires_at_s(&self) -> i64 {
        self.0.tls().credentials.expires_at_s()
    }

    /// The earliest expiry time among the CAs that this node trusts, in seconds since the Unix epoch.
    pub fn ca_expires_at_s(&self) -> i64 {
        self.0.tls().credentials.ca_expires_at_s()
    }

    /// Whether this node's certificate has expired, so that every new connection fails.
    pub fn is_certificate_expired(&self) -> bool {
        self.0.tls().credentials.is_expired()
    }

    /// The credentials that new connections use.
    pub fn credentials(&self) -> Credentials {
        self.0.tls().credentials.clone()
    }

    /// Switches to new credentials of this node, and replaces the open connections over a few minutes.
    /// Nothing changes on an error.
    pub fn renew(&self, credentials: Credentials) -> Result<(), BindError> {
        crate::server::security::renewal::renew(&self.0, credentials)
    }
}

#[cfg(test)]
impl NetworkHandle {
    pub(crate) fn peer(&self, node: NodeId) -> Option<Arc<crate::server::shared::peer::Peer>> {
        self.0.peer(node)
    }
}
