//! Separates the data API's connections from the console's, where a development cluster serves both on one
//! address. They have separate limits, so watches cannot lock out health probes, nor probes end watches.

use anser_proto::Tick;
use axum::Router;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;

/// The start of every path of the data API.
pub(super) const API_PATH_PREFIX: &str = "/v1/";
/// Enough for the longest method, a space and that prefix.
const PEEKED_BYTES: usize = 12;
/// The first byte of a TLS handshake. Only the API can have TLS.
const TLS_HANDSHAKE: u8 = 0x16;
/// The pause before an incomplete request line is inspected again.
const PEEK_INTERVAL: Duration = Duration::from_millis(10);

/// A connection whose first request is for the data API. None of its input has been read.
pub struct Handover {
    /// The accepted connection.
    pub socket: std::net::TcpStream,
    /// The client's address.
    pub address: SocketAddr,
    /// See [`Accepted::newer_than`](crate::stalls::Accepted::newer_than).
    pub newer_than: Tick,
    /// The routes for its later requests to the console.
    pub console: Router,
}

/// Waits for the start of a connection's first request. The caller must limit the time.
pub async fn is_for_api(socket: &TcpStream) -> io::Result<bool> {
    let mut start = [0; PEEKED_BYTES];
    while (1..PEEKED_BYTES).contains(&socket.peek(&mut start).await?) {
        tokio::time::sleep(PEEK_INTERVAL).await;
    }
    let path = start.splitn(2, |byte| *byte == b' ').nth(1).unwrap_or_default();
    Ok(path.starts_with(API_PATH_PREFIX.as_bytes()) || start.starts_with(&[TLS_HANDSHAKE]))
}
