//! Recovery finds every synced log record, provided that the data directory is intact.

use anser_machine::Lsn;

/// Checks the end of a recovered log against `synced`, the last position known to be durable.
pub(crate) fn check(next: Lsn, synced: Option<Lsn>) -> Result<(), String> {
    match synced {
        Some(synced) if synced >= next => {
            Err(format!("the recovered log ends before {}, but was synced through {}", next.0, synced.0))
        }
        Some(_) | None => Ok(()),
    }
}
