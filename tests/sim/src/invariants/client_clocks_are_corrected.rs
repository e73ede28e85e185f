//! I-166: no correction outlasts its cause: a client in use returns to the nodes' time after a step of its
//! clock, and after a reply from a node with a wrong clock. Also checked by
//! `wire/proto/src/drivers/client_clock/tests.rs`.

/// The largest allowed error: that of a right node, the client's tolerance, and a round trip.
const OFF_MS: u64 = 100 + 100 + 10;

/// Compares a client's corrected clock with the true time.
pub(crate) fn check(client: usize, time_ms: u64, right_ms: u64) -> Result<(), String> {
    let off_ms = time_ms.abs_diff(right_ms);
    if off_ms <= OFF_MS { Ok(()) } else { Err(format!("the clock of client {client} is off by {off_ms} ms")) }
}
