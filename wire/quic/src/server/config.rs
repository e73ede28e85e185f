//! The configuration of a node's network, its limits, and its startup errors.

use crate::server::cluster_cell::ClusterCell;
use crate::tls::credentials::Credentials;
use anser_model::Member;
use anser_proto::Tick;
use std::net::SocketAddr;
use std::sync::Arc;

/// The process's monotonic clock.
pub type TickSource = Arc<dyn Fn() -> Tick + Send + Sync>;

/// The configuration of a [`NodeNetwork`](crate::NodeNetwork).
#[derive(Clone)]
pub struct NetworkConfig {
    /// The node's certificate, key and trusted CAs.
    pub credentials: Credentials,
    /// Address of the main endpoint, for nodes, clients and operators. Port 0 picks a free port.
    pub quic: SocketAddr,
    /// Address of the bulk endpoint. Peers learn its port from the hello, and use the host of the main
    /// endpoint.
    pub bulk: SocketAddr,
    /// The IDs of the node and its data directory.
    pub member: Member,
    /// The cluster's ID and protocol version, once known.
    pub cluster: Arc<ClusterCell>,
    /// A random ID of this process, by which peers detect a restart.
    pub boot: u64,
    /// The clock that deadlines refer to.
    pub clock: TickSource,
    /// Limits on sessions and queues.
    pub limits: Limits,
}

/// Limits on the sessions and queues of a node's network.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Most concurrent sessions.
    pub sessions_max: usize,
    /// Most in-flight requests per session. Further requests are refused as busy.
    pub session_requests_max: usize,
    /// Most bytes of a session's in-flight requests, and of its unsent replies. Further requests are refused
    /// as busy.
    pub session_bytes_max: usize,
    /// Most messages in a peer's control or data queue, or in a session's queue. Further requests are refused
    /// as busy.
    pub lane_messages_max: usize,
    /// Most bytes in a peer's control or data queue.
    pub lane_bytes_max: usize,
    /// Most messages in a peer's bulk queue.
    pub bulk_messages_max: usize,
    /// Most bytes in a peer's bulk queue.
    pub bulk_bytes_max: usize,
    /// Most bytes of large messages being received from all peers. Sessions share a second budget of this
    /// size.
    pub bulk_receive_bytes_max: usize,
    /// Most bytes of asynchronous replication in the queues of all peers. Further writes are dropped.
    pub backlog_bytes_max: usize,
    /// How long messages stay queued for a peer that is not connected, in milliseconds.
    pub unconnected_wait_ms: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        const MIB: usize = 1024 * 1024;
        Limits {
            sessions_max: 4096,
            session_requests_max: 8192,
            session_bytes_max: 64 * MIB,
            lane_messages_max: 8192,
            lane_bytes_max: 32 * MIB,
            bulk_messages_max: 256,
            bulk_bytes_max: 256 * MIB,
            bulk_receive_bytes_max: 256 * MIB,
            backlog_bytes_max: 64 * MIB,
            unconnected_wait_ms: 500,
        }
    }
}

/// Why a network could not start, or could not switch to new credentials.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address could not be bound.
    #[error("cannot listen on {address}/udp ({purpose}): {why}")]
    Socket {
        /// The configured address.
        address: SocketAddr,
        /// The endpoint: `"data"` or `"bulk"`.
        purpose: &'static str,
        /// The operating system's error.
        why: std::io::Error,
    },
    /// TLS cannot be configured with the credentials.
    #[error("cannot use the credentials: {0}")]
    Credentials(String),
    /// The certificate is not a node's, or belongs to another node or cluster.
    #[error("the certificate does not belong to this node: {0}")]
    NotThisNode(&'static str),
}
