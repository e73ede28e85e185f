//! I-8 after data loss: a rebuilt replica holds every write that it had acknowledged as part of a majority,
//! or a write that superseded it.

use super::short_id;
use crate::oracle::Oracle;

/// Checks a replica that has just been rebuilt. `unknown` lists such writes that it lacks.
pub(crate) fn check(oracle: &Oracle, unknown: &[usize]) -> Result<(), String> {
    match unknown.first() {
        None => Ok(()),
        Some(write) => {
            let written = &oracle.writes[*write];
            Err(format!(
                "a rebuilt replica lacks write {} (number {write}), which was acknowledged by nodes {:?}",
                short_id(&written.rid),
                written.held_by
            ))
        }
    }
}
