//! I-13: a node's ring version never decreases, even across crashes.

use anser_model::RingVersion;

/// Checks the ring version in a node's message against the previous one.
pub(crate) fn check(before: RingVersion, said: RingVersion) -> Result<(), String> {
    if said >= before {
        Ok(())
    } else {
        Err(format!("a node sent ring version {} after {}", said.0, before.0))
    }
}
