//! I-6: a request has the visible effect of at most one write, however often it is retried.

use super::shown;
use crate::oracle::Truth;

/// Checks the writes returned by one read.
pub(crate) fn check(truth: &Truth, writes: &[usize]) -> Result<(), String> {
    for (at, write) in writes.iter().enumerate() {
        if writes[..at].contains(write) {
            let written = &truth.writes[*write];
            return Err(format!(
                "write {}, attempted {} times, was returned twice",
                shown(&written.rid),
                written.attempts
            ));
        }
    }
    Ok(())
}
