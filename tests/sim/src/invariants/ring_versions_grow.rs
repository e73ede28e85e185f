//! I-13: a node's ring version never decreases, even across crashes.

use anser_model::RingVersion;

/// Checks the ring version in a node's message against the previous one.
pub(crate) fn check(before: RingVersion, sent: RingVersion) -> Result<(), String> {
    if sent >= before {
        Ok(())
    } else {
        Err(format!("a node sent ring version {} after {}", sent.0, before.0))
    }
}
