//! The replicas of a key durably hold byte-identical live versions and cells. This holds within a bounded
//! time after faults and writes have stopped, without any reads (I-20), and after a read at level all.
//! Replicas may differ in how long they remember superseded request IDs. The simulator reports a violation as
//! `replicas_converge`.

use super::merges_are_lawful::have_equal_cells;
use crate::oracle::Oracle;
use anser_model::KeyState;

/// Checks one key.
pub(crate) fn check(oracle: &Oracle, slot: usize) -> Result<(), String> {
    let mut replicas = oracle.intact_replicas(slot).map(|node| (node, oracle.stores[node].durable(slot)));
    let Some((first, state)) = replicas.next() else { return Ok(()) };
    let is_equal = |other: &KeyState| {
        other.live() == state.live() && other.digest() == state.digest() && have_equal_cells(other, state)
    };
    match replicas.find(|(_, other)| !is_equal(other)) {
        None => Ok(()),
        Some((other, _)) => Err(format!(
            "key {} in keyspace {} differs on nodes {first} and {other}: {:?}",
            oracle.slots[slot].key,
            oracle.slots[slot].keyspace_name,
            [first, other].map(|node| oracle.stores[node].durable(slot).context())
        )),
    }
}
