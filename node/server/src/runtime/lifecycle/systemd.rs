//! Reports the progress of startup to systemd, by the protocol of `sd_notify(3)`.
//!
//! A node counts as started once it listens. Not once it is ready, since a new node becomes ready only after
//! `anser init`, which the operator runs after `systemctl start` has returned.

use crate::platform;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// The time limit for a message to a systemd whose queue is full.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Sets the line that `systemctl status` shows.
pub(super) fn report_status(status: &str) {
    notify(&format!("STATUS={}", status.replace('\n', " ")));
}

/// Ends the unit's start.
pub(super) fn report_started(status: &str) {
    notify(&format!("READY=1\nSTATUS={status}"));
}

fn notify(message: &str) {
    if let Err(error) = send(message) {
        tracing::warn!("cannot notify systemd at NOTIFY_SOCKET: {error}");
    }
}

fn send(message: &str) -> io::Result<()> {
    let Some(target) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let address = match target.as_bytes().strip_prefix(b"@") {
        Some(name) => platform::abstract_address(name)?,
        None => SocketAddr::from_pathname(&target)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    socket.send_to_addr(message.as_bytes(), &address).map(|_| ())
}
