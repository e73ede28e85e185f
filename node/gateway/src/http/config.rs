//! The settings of the HTTP API. Its TLS and passwords are those of the whole gateway.

use super::hosts::AllowedHosts;
use std::net::SocketAddr;
use std::time::Duration;

/// Watches leave one in this many connections to other requests.
const RESERVED_PARTS: usize = 4;

/// The validated settings of the API.
#[derive(Clone, Debug)]
pub struct ApiConfig {
    /// The TCP listen address.
    pub address: SocketAddr,
    /// Whether that is the address of the console.
    pub shares_console: bool,
    /// The host names under which it answers.
    pub hosts: AllowedHosts,
    /// Most open connections.
    pub connections_max: usize,
    /// The time for the head of a connection's next request.
    pub idle_timeout: Duration,
}

impl ApiConfig {
    /// Most open watches.
    pub fn watches_max(&self) -> usize {
        self.connections_max - self.connections_max / RESERVED_PARTS
    }
}
