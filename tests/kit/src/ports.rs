//! Finds free local ports.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};

/// The search range lies below the ports of `anser demo` and the kernel's ephemeral ports. It also lies
/// below 17400, where the saved clusters in `tests/releases` ran. Their nodes dial the saved addresses, and
/// would be refused as duplicates if another test ran a copy of the same cluster there.
const FIRST: u16 = 10_000;
const SEARCH_RANGE: u16 = 7_000;

/// Returns the first of `count` consecutive free ports. The search starts at an offset derived from the
/// process ID, to avoid other test processes.
pub fn free_port(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = u16::try_from(std::process::id() % 100).expect("small") * (SEARCH_RANGE / 100);
    let free =
        |port| UdpSocket::bind(("127.0.0.1", port)).is_ok() && TcpListener::bind(("127.0.0.1", port)).is_ok();
    for _ in 0..300 {
        let offset = NEXT.fetch_add(count, Ordering::Relaxed);
        let port = FIRST + (start + offset) % SEARCH_RANGE;
        if (port..port + count).all(free) {
            return port;
        }
    }
    panic!("no free ports");
}
