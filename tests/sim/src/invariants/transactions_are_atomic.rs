//! I-61: a transaction's intents are all installed if it committed, and otherwise none is. A failed or
//! repeated run never commits.

use crate::oracle::RunHistory;

/// Checks a run after any change of its history.
pub(crate) fn check(run: &RunHistory) -> Result<(), String> {
    let contrary = if run.is_committed { &run.discarded } else { &run.installed };
    let fate = if run.is_committed { "committed" } else { "has not committed" };
    if run.is_taken_as_committed == Some(!run.is_committed) {
        Err(format!("a transaction {fate}, and its client believes the opposite: {run:?}"))
    } else if !contrary.is_empty() {
        Err(format!("a transaction {fate}, unlike its intents on the keys {contrary:?}: {run:?}"))
    } else {
        Ok(())
    }
}
