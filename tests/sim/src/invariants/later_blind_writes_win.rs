//! I-165: a client corrects its clock only by an error that no delay explains. If all clocks are exact, a
//! blind write that begins at least a millisecond after another write was acknowledged replaces it, under any
//! delays. Unlike `blind_writes_supersede_older`, the check compares true times, not timestamps. Also checked
//! by `wire/proto/src/drivers/client_clock/tests.rs`.
//!
//! Timestamps count whole milliseconds, so writes within one of each other are exempt.

use super::{Read, with_timestamp};
use crate::kernel::MS;
use crate::oracle::{Oracle, WriteOutcome};

/// Whether `earlier` was acknowledged before a write that began at the virtual time `began`.
pub(crate) fn precedes(oracle: &Oracle, earlier: usize, began: u64) -> bool {
    matches!(oracle.writes[earlier].outcome, WriteOutcome::Acked { at, .. } if at + MS <= began)
}

/// Checks one read.
pub(crate) fn check(oracle: &Oracle, read: &Read<'_>) -> Result<(), String> {
    for (later, began) in &oracle.slots[read.start.slot].acked_blind_writes {
        if !read.must_see(oracle, *later) {
            continue;
        }
        if let Some(earlier) = read.shown.iter().find(|shown| precedes(oracle, **shown, *began)) {
            return Err(format!(
                "a read returned {}, which was acknowledged before the blind write {} began",
                with_timestamp(&oracle.writes[*earlier]),
                with_timestamp(&oracle.writes[*later])
            ));
        }
    }
    Ok(())
}
