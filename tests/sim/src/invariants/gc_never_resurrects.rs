//! I-22 and I-23: when a replica collects a tombstone, no replica holds a version that it superseded, and no
//! message, page or late retry brings such a version back.

use super::short_id;
use crate::oracle::Oracle;
use anser_model::KeyState;

/// Checks a state that a replica stores.
pub(crate) fn check(oracle: &Oracle, after: &KeyState) -> Result<(), String> {
    match oracle.resurrected(after) {
        None => Ok(()),
        Some(write) => Err(format!(
            "write {} (number {write}) was resurrected after its tombstone was collected",
            short_id(&oracle.writes[write].rid)
        )),
    }
}

/// Checks all replicas of a key after one of them has collected its tombstone.
pub(crate) fn check_all(oracle: &Oracle, slot: usize) -> Result<(), String> {
    match oracle.resurrected_anywhere(slot) {
        None => Ok(()),
        Some((node, write)) => Err(format!(
            "a tombstone was collected while node {node} still holds the superseded write {} (number {write})",
            short_id(&oracle.writes[write].rid)
        )),
    }
}
