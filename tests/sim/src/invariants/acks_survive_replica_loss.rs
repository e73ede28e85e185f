//! I-8 when replicas are lost during a write: after a majority acknowledgement, the serving replicas that
//! lack the write are too few to form a read quorum.
//!
//! A replica that acknowledged the write and then lost it must not serve until it has the write again.
//! Keyspaces with durability `interval` are exempt, since a crash may already have lost the write.

use super::short_id;
use crate::oracle::Oracle;

/// Checks a write whose consistency level required `needed` replicas.
pub(crate) fn check(oracle: &Oracle, write: usize, needed: usize) -> Result<(), String> {
    let slot = &oracle.slots[oracle.writes[write].slot];
    let replicas = slot.nodes.len();
    // The replica set may have shrunk since.
    let needed = needed.min(replicas);
    if 2 * needed <= replicas || slot.interval {
        return Ok(());
    }
    let lacking = || slot.nodes.iter().copied().filter(|node| oracle.serves_without(*node, write));
    if lacking().count() + needed <= replicas {
        return Ok(());
    }
    Err(format!(
        "write {} was acknowledged by {needed} of {replicas} replicas, but nodes {:?} serve without it",
        short_id(&oracle.writes[write].rid),
        lacking().collect::<Vec<_>>()
    ))
}
