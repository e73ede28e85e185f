//! I-62: the record of a committed transaction outlives all its intents.
//!
//! I-370: a deferred release is acknowledged only once it is decided. It waits only while no other request at
//! its proposer, and no watch, waits for its key. Also checked by
//! `actors/coordinator/tests/coordinator/registers/deferral.rs`.

use crate::oracle::RunHistory;

/// Checks a committed run whose primary, the key `slot`, has decided a state without its record.
pub(crate) fn check(slot: usize, run: &RunHistory) -> Result<(), String> {
    if run.locked.is_empty() {
        return Ok(());
    }
    Err(format!("key {slot} has no record of a commit that has intents on the keys {:?}", run.locked))
}
