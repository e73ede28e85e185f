//! The intervals between keep-alives. They are here, and not with the transport, so that the simulator can
//! count that traffic.
//!
//! Every node is connected to every other, so a fixed interval between nodes would cost each node traffic in
//! proportion to the cluster's size.

/// The interval on a client's connection. Each keep-alive costs a node about as much CPU time as a get,
/// and a node may have thousands of idle clients.
pub const CLIENT_KEEP_ALIVE_MS: u64 = 5_000;

/// The interval between nodes in a cluster of up to 11 nodes.
pub const KEEP_ALIVE_MS_MIN: u64 = 500;
/// Below the acceptor's idle timeout, and the 30 s after which firewalls commonly forget a UDP flow.
pub const KEEP_ALIVE_MS_MAX: u64 = 25_000;
const KEEP_ALIVE_MS_PER_PEER: u64 = 50;

/// The keep-alive interval of a connection that is dialled by a node with this number of peers.
pub fn keep_alive_ms(peers: usize) -> u64 {
    (peers as u64).saturating_mul(KEEP_ALIVE_MS_PER_PEER).clamp(KEEP_ALIVE_MS_MIN, KEEP_ALIVE_MS_MAX)
}
