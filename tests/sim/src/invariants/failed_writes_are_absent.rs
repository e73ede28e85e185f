//! I-7: a write that any replica holds or will hold is never reported as failed.

use super::short_id;
use crate::oracle::{Oracle, WriteOutcome};

/// Checks a write when it is reported as failed, and whenever it is minted.
pub(crate) fn check(oracle: &Oracle, write: usize) -> Result<(), String> {
    let written = &oracle.writes[write];
    if written.outcome == WriteOutcome::Failed && !written.dots.is_empty() {
        return Err(format!(
            "write {} was reported as failed, but was minted as {}",
            short_id(&written.rid),
            written.dots[0]
        ));
    }
    Ok(())
}
