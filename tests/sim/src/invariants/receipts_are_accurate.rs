//! I-11: a receipt counts only replicas that acknowledged, counts as durable only those that are, and states
//! the requested level. It is checked against the key's replica sets at the ring version that it names.

use crate::oracle::{Oracle, min_required};
use anser_model::Level;
use anser_model::level::ReplicaSite;
use anser_proto::client::{GetReceipt, PutReceipt};

/// Checks the receipt of a put.
pub(crate) fn check_put(
    oracle: &Oracle,
    write: usize,
    asked: Level,
    receipt: &PutReceipt,
) -> Result<(), String> {
    let slot = oracle.writes[write].slot;
    let sets = oracle.replica_sets_at(slot, receipt.step);
    let set = sets.first().map_or(&[][..], Vec::as_slice);
    let fits = usize::from(receipt.replicas) == set.len()
        && receipt.level == asked
        && (receipt.fallbacks == 0 || !oracle.slots[slot].strict)
        && oracle.has_ring_version(receipt.step);
    if !fits {
        return Err(format!("invalid {receipt:?} for a put at level {asked} with {} replicas", set.len()));
    }
    let durable = usize::from(receipt.durable);
    let fallbacks = usize::from(receipt.fallbacks);
    let is_durable =
        |node: usize| oracle.stores[node].durable_history(slot).any(|state| oracle.knows(state, write));
    let held = set.iter().filter(|site| is_durable(oracle.node(&site.node))).count();
    let has_had = |node: &usize| oracle.has_had(*node, slot, write) || is_durable(*node);
    let has_seat = |node: &usize| sets.iter().flatten().any(|site| site.node == oracle.ids[*node]);
    let fallback_holders = (0..oracle.ids.len()).filter(|node| !has_seat(node) && has_had(node)).count();
    if durable > held || fallbacks > fallback_holders {
        return Err(format!(
            "{receipt:?}, but only {held} replicas and {fallback_holders} fallback nodes hold the write"
        ));
    }
    // With durability `interval`, replicas count towards the level without being durable.
    let acked = match oracle.slots[slot].interval {
        true => set.iter().filter(|site| has_had(&oracle.node(&site.node))).count(),
        false => durable,
    };
    enough(set, asked, acked + fallbacks)
}

/// Checks the receipt of a get.
pub(crate) fn check_get(
    oracle: &Oracle,
    slot: usize,
    asked: Level,
    receipt: &GetReceipt,
) -> Result<(), String> {
    let sets = oracle.replica_sets_at(slot, receipt.step);
    let set = sets.first().map_or(&[][..], Vec::as_slice);
    let fits = usize::from(receipt.replicas) == set.len()
        && receipt.level == asked
        && receipt.answered <= receipt.replicas
        && (receipt.fallbacks == 0 || !oracle.slots[slot].strict)
        && oracle.has_ring_version(receipt.step);
    if !fits {
        return Err(format!("invalid {receipt:?} for a get at level {asked} with {} replicas", set.len()));
    }
    enough(set, asked, usize::from(receipt.answered) + usize::from(receipt.fallbacks))
}

fn enough(set: &[ReplicaSite], asked: Level, counted: usize) -> Result<(), String> {
    match min_required(asked, set) {
        Some(needed) if counted < needed => {
            Err(format!("a receipt counts {counted} replicas for a level that requires {needed}"))
        }
        _ => Ok(()),
    }
}
