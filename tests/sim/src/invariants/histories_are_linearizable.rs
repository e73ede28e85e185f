//! I-30: the history of each key in a linearizable keyspace is linearizable, including failed conditions,
//! expiry, and the values that scans return.
//!
//! Unlike the other register invariants, this uses only the clients' view.

use crate::linearizability::{self, Event, Verdict};

/// Checks all operations of a run.
pub(crate) fn check(history: &[Event]) -> Result<(), String> {
    match linearizability::check(history) {
        Verdict::Linearizable => Ok(()),
        verdict @ (Verdict::NotLinearizable(_) | Verdict::Undecided(_)) => Err(verdict.to_string()),
    }
}
