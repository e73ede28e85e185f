//! A read returns nothing that a power loss could undo: each returned version is durable on a replica, or
//! with durability `interval` has been in a replica's memory. In a strict keyspace it is on max(R, N - R + 1)
//! replicas, so that every later read finds it (I-9).

use super::{Read, short_id};
use crate::oracle::Oracle;

/// The fewest replicas that must hold the result of a strict read, whichever data centre coordinated it.
fn strict_holders(oracle: &Oracle, read: &Read<'_>) -> usize {
    let receipt = &read.reply.receipt;
    let set = oracle.replica_sets_at(read.start.slot, receipt.step).into_iter().next().unwrap_or_default();
    let quorums = set.iter().filter_map(|site| receipt.level.need(&set, &site.dc).ok());
    let holders = quorums.map(|need| need.total().max(set.len() + 1 - need.total())).min().unwrap_or(1);
    // Holders may have left the replica set since.
    holders.saturating_sub(set.len().saturating_sub(oracle.slots[read.start.slot].sites.len())).max(1)
}

/// Checks one returned write, which `holders` nodes hold.
pub(crate) fn check(oracle: &Oracle, read: &Read<'_>, write: usize, holders: usize) -> Result<(), String> {
    // `needed` is 0 if a replaced replica may have served the read, which then has no quorum guarantee.
    let is_strict = oracle.slots[read.start.slot].strict && read.start.needed > 0;
    let needed = if is_strict { strict_holders(oracle, read) } else { 1 };
    if holders >= needed {
        return Ok(());
    }
    let rid = short_id(&oracle.writes[write].rid);
    Err(format!(
        "a read returned write {rid} (number {write}), which {holders} replicas hold instead of {needed}"
    ))
}
