//! The interval between keep-alives on the connections between nodes.
//!
//! Every node is connected to every other, so a fixed interval would cost each node traffic in proportion to
//! the cluster's size. The rule is here, and not with the transport, so that the simulator can count that
//! traffic.

/// The interval in a cluster of up to 11 nodes.
pub const KEEP_ALIVE_MS_MIN: u64 = 500;
/// Below the acceptor's idle timeout, and the 30 s after which firewalls commonly forget a UDP flow.
pub const KEEP_ALIVE_MS_MAX: u64 = 25_000;
const KEEP_ALIVE_MS_PER_PEER: u64 = 50;

/// The keep-alive interval of a connection that is dialled by a node with this number of peers.
pub fn keep_alive_ms(peers: usize) -> u64 {
    (peers as u64).saturating_mul(KEEP_ALIVE_MS_PER_PEER).clamp(KEEP_ALIVE_MS_MIN, KEEP_ALIVE_MS_MAX)
}
