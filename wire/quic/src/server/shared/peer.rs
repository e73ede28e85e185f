//! The state kept for each peer: its address, and its control, data, bulk and backlog links.

use crate::server::backlog::Backlog;
use crate::server::config::Limits;
use crate::server::shared::link::Link;
use anser_model::NodeId;
use anser_proto::hello::Purpose;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Another node, and the four links to it.
pub(crate) struct Peer {
    pub node: NodeId,
    address: Mutex<Option<SocketAddr>>,
    bulk_port: AtomicU16,
    pub control: Arc<Link>,
    pub data: Arc<Link>,
    pub bulk: Arc<Link>,
    /// Used only between data centres.
    pub backlog: Arc<Link>,
    backlog_dropped: AtomicU64,
    is_remote: AtomicBool,
}

impl Peer {
    pub fn new(node: NodeId, limits: &Limits) -> Peer {
        let lane = |purpose| Arc::new(Link::new(purpose, limits.lane_messages_max, limits.lane_bytes_max));
        Peer {
            node,
            address: Mutex::new(None),
            bulk_port: AtomicU16::new(0),
            control: lane(Purpose::Control),
            data: lane(Purpose::Data),
            bulk: Arc::new(Link::new(Purpose::Bulk, limits.bulk_messages_max, limits.bulk_bytes_max)),
            // Bounded by bytes alone, which include a fixed amount per message.
            backlog: Arc::new(Link::new(
                Purpose::Backlog,
                limits.backlog_bytes_max,
                limits.backlog_bytes_max,
            )),
            backlog_dropped: AtomicU64::new(0),
            is_remote: AtomicBool::new(false),
        }
    }

    pub fn links(&self) -> [&Arc<Link>; 4] {
        [&self.control, &self.data, &self.bulk, &self.backlog]
    }

    /// Whether the peer is in another data centre.
    pub fn is_remote(&self) -> bool {
        self.is_remote.load(Ordering::Relaxed)
    }

    pub fn set_remote(&self, is_remote: bool) {
        self.is_remote.store(is_remote, Ordering::Relaxed);
    }

    /// Whether dials show that a backlog cannot reach the peer. Gossip may still report it alive: only its
    /// bulk port may be blocked, or only the path from this node.
    pub fn is_backlog_blocked(&self) -> bool {
        !self.backlog.is_connected() && (self.backlog.is_failing() || self.control.is_failing())
    }

    pub fn count_backlog_drop(&self) {
        self.backlog_dropped.fetch_add(1, Ordering::Relaxed);
    }

    pub fn backlog_status(&self) -> Backlog {
        let dropped = self.backlog_dropped.load(Ordering::Relaxed);
        Backlog { node: self.node, bytes: self.backlog.queue.bytes(), dropped }
    }

    /// The address to dial for `purpose`, if known.
    pub fn address(&self, purpose: Purpose) -> Option<SocketAddr> {
        let address = (*self.address.lock().unwrap_or_else(PoisonError::into_inner))?;
        match (purpose, self.bulk_port.load(Ordering::Relaxed)) {
            (Purpose::Bulk | Purpose::Backlog, 0) => None,
            (Purpose::Bulk | Purpose::Backlog, port) => Some(SocketAddr::new(address.ip(), port)),
            (Purpose::Control | Purpose::Data | Purpose::Session, _) => Some(address),
        }
    }

    /// Sets the peer's address. Returns whether it changed.
    pub fn set_address(&self, address: SocketAddr) -> bool {
        self.address.lock().unwrap_or_else(PoisonError::into_inner).replace(address) != Some(address)
    }

    /// Uses the remote address of a connection as the peer's address, unless one is already known.
    pub fn suggest_address(&self, address: SocketAddr) {
        self.address.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(address);
    }

    pub fn set_bulk_port(&self, port: u16) {
        self.bulk_port.store(port, Ordering::Relaxed);
    }
}
