//! I-622: tombstone GC trims a context entry only if no version that the entry covers exists or can arrive.
//!
//! A version counts as long as it has no other dot. With one, a context still supersedes it.

use super::short_id;
use crate::oracle::Oracle;
use anser_model::KeyState;

/// Checks a state that a node holds or appends after a trim of its key has begun.
pub(crate) fn check(oracle: &Oracle, node: usize, slot: usize, state: &KeyState) -> Result<(), String> {
    let extinct = &oracle.slots[slot].extinct;
    let found = state.live().iter().find(|(_, version)| version.dots.iter().all(|dot| extinct.contains(dot)));
    // A removed node keeps its data, but never sends it.
    match found.filter(|_| oracle.is_member(node)) {
        None => Ok(()),
        Some((rid, _)) => Err(format!("node {node} holds {}, whose dots GC has trimmed", short_id(rid))),
    }
}

/// Checks the states of a key on its intact replicas, and the hints.
pub(crate) fn check_all(oracle: &Oracle, slot: usize) -> Result<(), String> {
    oracle.intact_replicas(slot).chain(oracle.others(slot)).try_for_each(|node| {
        check(oracle, node, slot, oracle.stores[node].memory(slot))?;
        check(oracle, node, slot, oracle.stores[node].durable(slot))
    })
}
