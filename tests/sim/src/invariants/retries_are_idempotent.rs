//! I-6: a request has the effect of at most one write, within the retry limits. See "Retries" in the manual.

use super::short_id;
use crate::oracle::Oracle;

/// Checks the writes returned by one read.
pub(crate) fn check(oracle: &Oracle, writes: &[usize]) -> Result<(), String> {
    for (at, write) in writes.iter().enumerate() {
        if writes[..at].contains(write) {
            let written = &oracle.writes[*write];
            return Err(format!(
                "write {}, attempted {} times, was returned twice",
                short_id(&written.rid),
                written.attempts
            ));
        }
    }
    Ok(())
}
