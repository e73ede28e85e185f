//! The replicas of a key durably hold byte-identical live versions. This holds within a bounded time after
//! faults and writes have stopped, without any reads (I-20), and after a read at level all. Replicas may
//! differ in how long they remember superseded request IDs.

use crate::oracle::Truth;

/// Checks one key.
pub(crate) fn check(truth: &Truth, slot: usize) -> Result<(), String> {
    let mut replicas = truth.whole_replicas(slot).map(|node| (node, truth.copies[node].durable(slot)));
    let Some((first, state)) = replicas.next() else { return Ok(()) };
    match replicas.find(|(_, other)| other.live() != state.live() || other.digest() != state.digest()) {
        None => Ok(()),
        Some((other, _)) => Err(format!(
            "key {} in keyspace {} differs on nodes {first} and {other}: {:?}",
            truth.slots[slot].key,
            truth.slots[slot].keyspace_name,
            [first, other].map(|node| truth.copies[node].durable(slot).context())
        )),
    }
}
