//! I-167: an automatic removal never takes the last copy of a write that was acknowledged at `quorum`,
//! `local_quorum` or the default level of a keyspace with durability `fsync`: a member stays if it could meet
//! one of them with its partners alone. Also checked by
//! `wire/model/src/ring/autopilot/confirmations/tests.rs`.
//!
//! The check compares what the nodes store, and shares no code with the product's guard. A write is exempt
//! only if faults that no member can see have destroyed its other copies: corruption, a crash with durability
//! `interval`, or the loss of several directories, which may have been a majority of its replicas.

use super::short_id;
use crate::oracle::Oracle;
use anser_model::ring::Record;

/// Checks the removal of node `removed` by `record`.
pub(crate) fn check(oracle: &Oracle, record: &Record, removed: usize) -> Result<(), String> {
    let stays = |n: usize| record.entry(&oracle.ids[n]).is_some();
    match last_copy(oracle, removed, stays) {
        None => Ok(()),
        Some(write) => Err(format!(
            "node {removed} is removed with the last copy of write {} (number {write})",
            short_id(&oracle.writes[write].rid)
        )),
    }
}

/// A write that a quorum acknowledged, and that node `n` has but no node that `stays`.
pub(crate) fn last_copy(oracle: &Oracle, n: usize, stays: impl Fn(usize) -> bool) -> Option<usize> {
    (0..oracle.writes.len()).find(|write| {
        let written = &oracle.writes[*write];
        let slot = written.slot;
        let has = |node: usize| oracle.knows_of(oracle.stores[node].durable(slot), *write);
        let covers = |node: usize| oracle.knows(oracle.stores[node].durable(slot), *write);
        if !written.has_quorum || oracle.slots[slot].interval || !covers(n) {
            return false;
        }
        // The search among a write's successors is slow, so it comes last.
        let nodes = || 0..oracle.stores.len();
        let staying = || nodes().filter(|node| stays(*node));
        if staying().any(covers) || staying().any(has) {
            return false;
        }
        let losers: Vec<usize> =
            nodes().filter(|node| !has(*node) && oracle.has_had(*node, slot, *write)).collect();
        match losers.as_slice() {
            [] => true,
            [only] => written.wiped_from.contains(only),
            _ => false,
        }
    })
}
