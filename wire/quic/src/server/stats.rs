//! Traffic counters by kind and direction. The node exports them as metrics.

use crate::server::peer_bytes::PeerBytes;
use std::sync::atomic::{AtomicU64, Ordering};

/// A kind of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// Gossip in datagrams.
    Datagram,
    /// Control lanes.
    Control,
    /// Data lanes.
    Data,
    /// Large messages between nodes.
    Bulk,
    /// Clients and operators.
    Session,
    /// Asynchronous replication between data centres.
    Backlog,
}

impl Traffic {
    /// Every kind.
    pub const ALL: [Traffic; 6] = [
        Traffic::Datagram,
        Traffic::Control,
        Traffic::Data,
        Traffic::Bulk,
        Traffic::Session,
        Traffic::Backlog,
    ];

    /// The metric label value.
    pub fn name(self) -> &'static str {
        match self {
            Traffic::Datagram => "datagram",
            Traffic::Control => "control",
            Traffic::Data => "data",
            Traffic::Bulk => "bulk",
            Traffic::Session => "session",
            Traffic::Backlog => "backlog",
        }
    }
}

/// The direction of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// To this node.
    Received,
    /// From this node.
    Sent,
}

impl Direction {
    /// Both directions.
    pub const ALL: [Direction; 2] = [Direction::Received, Direction::Sent];

    /// The metric label value.
    pub fn name(self) -> &'static str {
        match self {
            Direction::Received => "received",
            Direction::Sent => "sent",
        }
    }
}

/// The monotonic counters of one network.
#[derive(Debug, Default)]
pub struct NetworkStats {
    cells: [[Cell; 2]; Traffic::ALL.len()],
    dropped: AtomicU64,
    refused: AtomicU64,
    shed: AtomicU64,
    /// The bytes exchanged with each peer.
    pub peers: PeerBytes,
}

#[derive(Debug, Default)]
struct Cell {
    bytes: AtomicU64,
    messages: AtomicU64,
}

impl NetworkStats {
    fn cell(&self, traffic: Traffic, direction: Direction) -> &Cell {
        let [datagram, control, data, bulk, session, backlog] = &self.cells;
        let [received, sent] = match traffic {
            Traffic::Datagram => datagram,
            Traffic::Control => control,
            Traffic::Data => data,
            Traffic::Bulk => bulk,
            Traffic::Session => session,
            Traffic::Backlog => backlog,
        };
        match direction {
            Direction::Received => received,
            Direction::Sent => sent,
        }
    }

    /// The number of frame bytes.
    pub fn bytes(&self, traffic: Traffic, direction: Direction) -> u64 {
        self.cell(traffic, direction).bytes.load(Ordering::Relaxed)
    }

    /// The number of messages.
    pub fn messages(&self, traffic: Traffic, direction: Direction) -> u64 {
        self.cell(traffic, direction).messages.load(Ordering::Relaxed)
    }

    /// The number of dropped messages: replies and gossip that could not be sent in time, and malformed
    /// datagrams.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// The number of requests that this network refused as busy, not sent or not allowed.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    pub(crate) fn count(&self, traffic: Traffic, direction: Direction, messages: usize, bytes: usize) {
        let cell = self.cell(traffic, direction);
        cell.messages.fetch_add(messages as u64, Ordering::Relaxed);
        cell.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_dropped(&self, messages: usize) {
        self.dropped.fetch_add(messages as u64, Ordering::Relaxed);
    }

    /// The number of client requests that were refused undecoded, because the node lagged behind its packets.
    pub fn shed(&self) -> u64 {
        self.shed.load(Ordering::Relaxed)
    }

    pub(crate) fn count_shed(&self) {
        self.shed.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_refused(&self, messages: usize) {
        self.refused.fetch_add(messages as u64, Ordering::Relaxed);
    }
}
