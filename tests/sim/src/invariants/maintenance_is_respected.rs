//! I-231: during a maintenance window, no member is replaced, and no dead member is removed without a
//! request.
//!
//! I-232: a maintenance window never ends early, whatever the wall clocks say, unless an operator ends it.
//! Also checked by `actors/membership/src/tests/events.rs`.
//!
//! Checks that until the time that the operator has asked for, the ring has a maintenance window, and neither
//! replaces a member nor removes a replaced one by itself.

use crate::kernel::MS;
use crate::oracle::Oracle;
use anser_model::ring::Record;

/// The most that a fast monotonic clock gains during a window.
const DRIFT_US: u64 = 5 * MS;

/// Checks the successor of the oracle's newest record, which is first adopted at virtual time `now`.
pub(crate) fn check(oracle: &Oracle, record: &Record, now: u64) -> Result<(), String> {
    let requested_end = record.changes.iter().rev().find_map(|id| oracle.rings.maintenance_ends.get(id));
    let left_us = requested_end.map_or(0, |end| end.saturating_sub(now));
    if left_us <= DRIFT_US {
        return Ok(());
    }
    if record.maintenance.is_none() {
        return Err(format!("the maintenance window ended {} ms early", left_us / MS));
    }
    let before = &oracle.newest;
    if record.replaced_members().any(|node| before.replaced_members().all(|known| known != node)) {
        return Err("a member was replaced during maintenance".to_owned());
    }
    let is_automatic = record.changes == before.changes;
    if is_automatic && before.replaced_members().any(|node| record.entry(&node).is_none()) {
        return Err("a member was removed during maintenance".to_owned());
    }
    Ok(())
}
