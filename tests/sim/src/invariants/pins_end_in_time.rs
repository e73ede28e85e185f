//! I-151 and I-153: no hold outlasts its timer, no write waits without a hold, and no pin outlives its lease.

use anser_proto::Tick;
use anser_proto::queries::pin::{HOLD_US_MAX, PIN_LEASE_US};

/// The times of a pin, on its node's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PinTimes {
    pub created: Tick,
    pub renewed: Tick,
}

/// Checks a pin after a step of its shard, which has handled all timers that were due.
pub(crate) fn check_pin(times: PinTimes, is_holding: bool, now: Tick) -> Result<(), String> {
    if is_holding && now.since_us(times.created) > HOLD_US_MAX {
        return Err(format!("a hold still lasts after {} µs", now.since_us(times.created)));
    }
    if now.since_us(times.renewed) > PIN_LEASE_US {
        return Err(format!("a pin still exists {} µs after its renewal", now.since_us(times.renewed)));
    }
    Ok(())
}

/// Checks the number of operations that wait for a hold.
pub(crate) fn check_waiting(waiting: usize, has_hold: bool) -> Result<(), String> {
    if has_hold || waiting == 0 { Ok(()) } else { Err(format!("{waiting} operations wait without a hold")) }
}

/// Checks a node after all leases have ended. Its disk has `pins` and keeps `tables` only for them.
pub(crate) fn check_end(n: usize, (pins, tables): (usize, usize)) -> Result<(), String> {
    if pins + tables == 0 { Ok(()) } else { Err(format!("node {n} keeps {tables} tables for {pins} pins")) }
}
