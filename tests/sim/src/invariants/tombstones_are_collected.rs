//! I-25: once all members are up and writes have stopped, tombstones are collected in bounded time: no
//! replica holds a key that has only tombstones. Writes with future timestamps, accepted by a node with a
//! skewed clock, are exempt. Keys with cells are checked by `metadata_is_bounded`.

use crate::oracle::Oracle;
use anser_model::{Hlc, KeyState, VersionBody};

/// Checks one key at the true time `now`.
pub(crate) fn check(oracle: &Oracle, slot: usize, now: Hlc) -> Result<(), String> {
    let only_tombstones = |state: &KeyState| {
        state.newest() <= now
            && !state.live().is_empty()
            && !state.has_cells()
            && state.live().iter().all(|(_, version)| version.body == VersionBody::Tombstone)
    };
    match oracle.intact_replicas(slot).find(|node| only_tombstones(oracle.stores[*node].durable(slot))) {
        None => Ok(()),
        Some(node) => Err(format!(
            "node {node} still holds the tombstone of key {} in keyspace {}",
            oracle.slots[slot].key, oracle.slots[slot].keyspace_name
        )),
    }
}
