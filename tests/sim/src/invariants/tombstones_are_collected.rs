//! I-25: once all members are up and writes have stopped, tombstones are collected in bounded time: no
//! replica holds a key that has only tombstones. Writes with future timestamps, accepted by a node with a
//! skewed clock, are exempt.

use crate::oracle::Truth;
use anser_model::{Body, Hlc, KeyState};

/// Checks one key at the true time `now`.
pub(crate) fn check(truth: &Truth, slot: usize, now: Hlc) -> Result<(), String> {
    let is_grave = |state: &KeyState| {
        state.newest() <= now
            && !state.live().is_empty()
            && state.live().iter().all(|(_, version)| version.body == Body::Tombstone)
    };
    match truth.whole_replicas(slot).find(|node| is_grave(truth.copies[*node].durable(slot))) {
        None => Ok(()),
        Some(node) => Err(format!(
            "node {node} still holds the tombstone of key {} in keyspace {}",
            truth.slots[slot].key, truth.slots[slot].keyspace_name
        )),
    }
}
