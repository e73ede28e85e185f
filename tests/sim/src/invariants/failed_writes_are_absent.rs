//! I-7: a write that any replica holds or will hold is never reported as failed.

use super::shown;
use crate::oracle::{Fate, Truth};

/// Checks a write when it is reported as failed, and whenever it is minted.
pub(crate) fn check(truth: &Truth, write: usize) -> Result<(), String> {
    let written = &truth.writes[write];
    if written.fate == Fate::Failed && !written.dots.is_empty() {
        return Err(format!(
            "write {} was reported as failed, but was minted as {}",
            shown(&written.rid),
            written.dots[0]
        ));
    }
    Ok(())
}
