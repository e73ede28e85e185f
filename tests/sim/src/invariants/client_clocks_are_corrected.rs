//! I-166: once the faults are over, a client's time is close to the nodes' time, however wrong its own clock
//! is and whatever a wrong node has told it.

/// The largest allowed error: that of a right node, the client's tolerance, and a round trip.
const OFF_MS: u64 = 100 + 100 + 10;

/// Compares a client's corrected clock with the true time.
pub(crate) fn check(client: usize, time_ms: u64, right_ms: u64) -> Result<(), String> {
    let off_ms = time_ms.abs_diff(right_ms);
    if off_ms <= OFF_MS { Ok(()) } else { Err(format!("the clock of client {client} is off by {off_ms} ms")) }
}
