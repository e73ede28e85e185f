//! A read returns nothing that a power loss could undo: each returned version is durable on a replica, or
//! with durability `interval` has been in a replica's memory. In a strict keyspace it is on max(R, N - R + 1)
//! replicas, so that every later read finds it (I-9).

use super::{ReadStart, short_id};
use crate::oracle::Oracle;

/// Checks one returned write, which `holders` nodes hold.
pub(crate) fn check(oracle: &Oracle, start: &ReadStart, write: usize, holders: usize) -> Result<(), String> {
    let slot = &oracle.slots[start.slot];
    let replicas = slot.sites.len();
    // `needed` is 0 if a replaced replica may have served the read, which then has no quorum guarantee.
    let needed =
        if slot.strict && start.needed > 0 { start.needed.max(replicas + 1 - start.needed) } else { 1 };
    if holders >= needed {
        return Ok(());
    }
    let rid = short_id(&oracle.writes[write].rid);
    Err(format!(
        "a read returned write {rid} (number {write}), which {holders} replicas hold instead of {needed}"
    ))
}
