//! The bytes exchanged with each peer, as the network carries them: whole IP packets, with acknowledgements
//! and retransmissions.
//!
//! The figures come from quinn's statistics on demand, so sending a message costs nothing extra. Invariant:
//! they never decrease, even when connections close. Deliberately absent: dials that fail.

use anser_model::NodeId;
use quinn::Connection;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The size of the IP and UDP headers of one datagram.
const IPV4_HEADER_BYTES: u64 = 20 + 8;
const IPV6_HEADER_BYTES: u64 = 40 + 8;

/// Byte counts in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByteCounts {
    /// From this node.
    pub sent: u64,
    /// To this node.
    pub received: u64,
}

impl ByteCounts {
    fn add(&mut self, connection: &Connection) {
        let is_ipv4 = connection.remote_address().ip().to_canonical().is_ipv4();
        let header_bytes = if is_ipv4 { IPV4_HEADER_BYTES } else { IPV6_HEADER_BYTES };
        let stats = connection.stats();
        self.sent += stats.udp_tx.bytes + stats.udp_tx.datagrams * header_bytes;
        self.received += stats.udp_rx.bytes + stats.udp_rx.datagrams * header_bytes;
    }
}

/// The counts of every peer that has connected, until it is forgotten.
#[derive(Debug, Default)]
pub struct PeerBytes(Mutex<BTreeMap<NodeId, Connections>>);

#[derive(Debug, Default)]
struct Connections {
    open: Vec<Connection>,
    closed: ByteCounts,
}

/// Counts a connection's traffic until it is dropped.
pub(crate) struct Tracked<'a> {
    peers: &'a PeerBytes,
    node: NodeId,
    stable_id: usize,
}

impl PeerBytes {
    /// Each peer's counts since the network started.
    pub fn totals(&self) -> BTreeMap<NodeId, ByteCounts> {
        let total = |connections: &Connections| {
            let mut total = connections.closed;
            connections.open.iter().for_each(|connection| total.add(connection));
            total
        };
        self.lock().iter().map(|(node, connections)| (*node, total(connections))).collect()
    }

    pub(crate) fn track(&self, node: NodeId, connection: &Connection) -> Tracked<'_> {
        self.lock().entry(node).or_default().open.push(connection.clone());
        Tracked { peers: self, node, stable_id: connection.stable_id() }
    }

    pub(crate) fn forget(&self, node: &NodeId) {
        self.lock().remove(node);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Connections>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Tracked<'_> {
    fn drop(&mut self) {
        if let Some(Connections { open, closed }) = self.peers.lock().get_mut(&self.node) {
            let ended = open.extract_if(.., |connection| connection.stable_id() == self.stable_id);
            ended.for_each(|connection| closed.add(&connection));
        }
    }
}
