//! A node's network: it accepts connections, dials peers, and routes messages to peers and sessions.
//!
//! Start with `network`, the public interface.

pub(crate) mod accept;
mod attribution;
pub(crate) mod authorization;
pub(crate) mod backlog;
pub(crate) mod cluster_cell;
pub(crate) mod config;
pub(crate) mod inbound_sink;
pub(crate) mod lifecycle;
pub(crate) mod network;
mod old_clients;
pub(crate) mod peer;
pub(crate) mod peer_bytes;
pub(crate) mod placeholder;
pub(crate) mod route;
pub(crate) mod sampler;
pub(crate) mod security;
pub(crate) mod session;
pub(crate) mod shared;
pub(crate) mod stats;
pub(crate) mod watchdog;
pub(crate) mod workers;
