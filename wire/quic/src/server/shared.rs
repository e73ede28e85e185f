//! The state shared by all tasks of a node's network: identity, peers, sessions and endpoints.
//!
//! Invariant: no lock is held across an await or a call to the [`InboundSink`].

pub(crate) mod fence;
pub(crate) mod handshake_timeouts;
pub(crate) mod in_flight;
pub(crate) mod link;
pub(crate) mod peer;
pub(crate) mod sessions;
pub(crate) mod tls_context;

use crate::connection::handshake::HelloValidator;
use crate::connection::receive_delay::ReceiveDelay;
use crate::log_limiter::LogLimiter;
use crate::server::backlog::Arrivals;
use crate::server::cluster_cell::ClusterCell;
use crate::server::config::{Limits, TickSource};
use crate::server::inbound_sink::InboundSink;
use crate::server::stats::NetworkStats;
use crate::server::watchdog::NetworkWatchdog;
use crate::server::workers::Workers;
use anser_model::{Member, NodeId};
use anser_proto::Tick;
use anser_proto::hello::{Hello, Purpose};
use fence::DuplicateFence;
use handshake_timeouts::HandshakeTimeouts;
use link::Link;
use peer::Peer;
use quinn::Endpoint;
use sessions::Sessions;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use tls_context::TlsContext;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// An endpoint, its bound address, the runtime that drives it, and those that serve its connections.
pub(crate) struct BoundEndpoint {
    pub endpoint: Endpoint,
    pub address: SocketAddr,
    pub runtime: Handle,
    pub workers: Workers,
    pub delay: Arc<ReceiveDelay>,
}

/// The state of a node's network.
pub(crate) struct NetworkState {
    pub me: NodeId,
    pub member: Member,
    pub cluster_name: String,
    /// Replaced when the credentials are renewed.
    pub tls: RwLock<Arc<TlsContext>>,
    pub cluster: Arc<ClusterCell>,
    pub boot: u64,
    pub clock: TickSource,
    pub limits: Limits,
    pub inbound: Arc<dyn InboundSink>,
    pub stats: NetworkStats,
    pub arrivals: Arrivals,
    pub handshake_timeouts: HandshakeTimeouts,
    /// Limits the log of rejected connections, per address and reason.
    pub rejection_log: LogLimiter<(IpAddr, &'static str)>,
    /// Limits the log of denials, per certificate key.
    pub denial_log: LogLimiter<(NodeId, &'static str)>,
    /// Limits the reports of nodes that run a retired release.
    pub retired_log: LogLimiter<SocketAddr>,
    pub fence: DuplicateFence,
    /// For control, data and session connections.
    pub main: BoundEndpoint,
    /// For large messages and backlogs between nodes; runs on its own thread.
    pub bulk: BoundEndpoint,
    pub sessions: Sessions,
    /// Budgets for the large frames being received from nodes, and from sessions.
    pub node_budget: Arc<Semaphore>,
    pub session_budget: Arc<Semaphore>,
    /// The writer tasks, which a graceful shutdown waits for.
    pub writers: TaskTracker,
    /// Ends the bulk thread.
    pub stop_bulk: CancellationToken,
    pub closing: AtomicBool,
    pub watchdog: NetworkWatchdog,
    /// Spawns a link's dial task. A function pointer breaks the module cycle: sending needs dialling, and a
    /// dialled connection sends.
    pub connect: fn(&Arc<NetworkState>, &Arc<Peer>, &Arc<Link>),
    pub peers: RwLock<HashMap<NodeId, Arc<Peer>>>,
}

impl NetworkState {
    pub fn now(&self) -> Tick {
        (self.clock)()
    }

    pub fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// The endpoint that serves `purpose`.
    pub fn endpoint_for(&self, purpose: Purpose) -> &BoundEndpoint {
        match purpose {
            Purpose::Control | Purpose::Data | Purpose::Session => &self.main,
            Purpose::Bulk | Purpose::Backlog => &self.bulk,
        }
    }

    /// This node's hello.
    pub fn hello(&self, purpose: Purpose) -> Hello {
        Hello {
            cluster_name: self.cluster_name.clone(),
            cluster: self.cluster.get(),
            member: Some(self.member),
            boot: self.boot,
            purpose,
            bulk_port: Some(self.bulk.address.port()),
        }
    }

    /// A validator with the current cluster ID and protocol version.
    pub fn validator(&self) -> HelloValidator<'_> {
        HelloValidator {
            cluster_name: &self.cluster_name,
            cluster: self.cluster.get(),
            me: self.me,
            min_version: self.cluster.protocol_version(),
        }
    }

    pub fn tls(&self) -> Arc<TlsContext> {
        Arc::clone(&self.tls.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn set_tls(&self, tls: Arc<TlsContext>) {
        *self.tls.write().unwrap_or_else(PoisonError::into_inner) = tls;
    }

    pub fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.peers.read().unwrap_or_else(PoisonError::into_inner).get(&node).cloned()
    }

    pub fn peer_count(&self) -> usize {
        self.peers.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    pub fn all_peers(&self) -> Vec<Arc<Peer>> {
        self.peers.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// Forgets the matching peers that are idle, and returns them.
    pub fn forget_peers(&self, matches: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
        // Every connection and every dial holds its peer. The lock keeps a new one from getting it.
        let is_idle = |peer: &Arc<Peer>| {
            Arc::strong_count(peer) == 1 && peer.links().into_iter().all(|link| link.queue.is_empty())
        };
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        peers.extract_if(|node, peer| matches(node) && is_idle(peer)).map(|(node, _)| node).collect()
    }

    /// Returns the peer, and creates it if it is unknown.
    pub fn peer_or_new(&self, node: NodeId) -> Arc<Peer> {
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(peers.entry(node).or_insert_with(|| Arc::new(Peer::new(node, &self.limits))))
    }
}
