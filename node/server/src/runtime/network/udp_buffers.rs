//! Warns when the kernel limits UDP socket buffers. Linux caps the requested size without an error, and then
//! drops packets in bursts.

use crate::platform;
use anser_quic::SOCKET_BUFFER_BYTES;
use socket2::{Domain, Socket, Type};
use std::io;

/// Logs one warning with the settings to raise, if there are any.
pub(crate) fn warn_if_capped() {
    if let Some(warning) = granted_bytes().ok().and_then(warning) {
        tracing::warn!("{warning}");
    }
}

/// The receive and send buffer sizes that a socket is granted. Containers often cannot read the limits from
/// `/proc`.
fn granted_bytes() -> io::Result<[usize; 2]> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    socket.set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
    platform::granted_buffer_bytes(&socket)
}

fn warning(granted_bytes: [usize; 2]) -> Option<String> {
    let limits = ["net.core.rmem_max", "net.core.wmem_max"].into_iter().zip(granted_bytes);
    let capped: Vec<_> = limits.filter(|(_, bytes)| *bytes < SOCKET_BUFFER_BYTES).collect();
    let smallest = capped.iter().map(|(_, bytes)| bytes).min()?;
    let settings: Vec<_> = capped.iter().map(|(name, _)| format!("{name}={SOCKET_BUFFER_BYTES}")).collect();
    Some(format!(
        "the kernel limits UDP buffers to {smallest} bytes, which causes packet loss under load; run `sysctl -w {}` on the host \
         and restart the node",
        settings.join(" ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_names_only_the_limits_that_are_too_low() {
        assert_eq!(warning([SOCKET_BUFFER_BYTES; 2]), None);
        let text = warning([212_992, SOCKET_BUFFER_BYTES]).unwrap();
        assert!(
            text.contains("212992 bytes") && text.contains("`sysctl -w net.core.rmem_max=4194304`"),
            "{text}"
        );
    }
}
