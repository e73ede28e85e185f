//! Accepts connections, and tells which of them may have waited in the listen queue through a stall.
//!
//! Invariant: after a stall, connections count as older than it until the queue has been seen empty.

use super::detector::StallDetector;
use anser_proto::Tick;
use anser_quic::LogLimiter;
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Log filters name this target.
const LOG_TARGET: &str = "anser_gateway::listener";
/// The pause after a failed `accept`, which usually means that the process has no free file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A new connection.
pub struct Accepted {
    /// Its socket.
    pub socket: TcpStream,
    /// The client's address.
    pub address: SocketAddr,
    /// The end of the last stall that is certainly older than the connection.
    pub newer_than: Tick,
}

/// The state of one listener's queue.
pub struct ListenQueue {
    detector: Arc<StallDetector>,
    stalls: watch::Receiver<()>,
    /// The end of the last stall after which the queue was empty.
    emptied_after: Tick,
    warnings: LogLimiter<()>,
}

impl ListenQueue {
    /// Starts to follow a listener. Connections that it already has count as older than every stall.
    pub fn new(detector: Arc<StallDetector>) -> ListenQueue {
        let stalls = detector.subscribe();
        ListenQueue { detector, stalls, emptied_after: Tick(0), warnings: LogLimiter::default() }
    }

    /// Waits for the next connection, and pauses after errors. Cancelling it loses no connection.
    pub async fn accept(&mut self, listener: &TcpListener) -> Accepted {
        loop {
            match self.try_accept(listener).await {
                Ok(Some((socket, address))) => {
                    return Accepted { socket, address, newer_than: self.emptied_after };
                }
                Ok(None) => {}
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    if let Some(suppressed) = self.warnings.admit(()) {
                        tracing::warn!(target: LOG_TARGET, suppressed, "cannot accept a client: {error}");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Returns `None` if a stall has ended, or the queue has become empty after one.
    async fn try_accept(&mut self, listener: &TcpListener) -> io::Result<Option<(TcpStream, SocketAddr)>> {
        let stall_end = self.detector.last_end();
        if stall_end == self.emptied_after {
            return tokio::select! {
                biased;
                _ = self.stalls.changed() => Ok(None),
                accepted = listener.accept() => accepted.map(Some),
            };
        }
        // The runtime may not have heard of the waiting connections yet, so this asks the kernel.
        match SockRef::from(listener).accept() {
            Ok((socket, address)) => {
                socket.set_nonblocking(true)?;
                let address = address.as_socket().ok_or(io::ErrorKind::InvalidData)?;
                Ok(Some((TcpStream::from_std(socket.into())?, address)))
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.emptied_after = stall_end;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
