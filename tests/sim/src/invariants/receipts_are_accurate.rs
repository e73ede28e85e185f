//! I-11: a receipt counts only replicas that acknowledged, counts as durable only those that are, and states
//! the requested level. It is checked against the key's replica sets at the ring version that it names.

use crate::oracle::{Truth, least};
use anser_model::Level;
use anser_model::level::Site;
use anser_proto::client::{GetReceipt, PutReceipt};

/// Checks the receipt of a put.
pub(crate) fn check_put(
    truth: &Truth,
    write: usize,
    asked: Level,
    receipt: &PutReceipt,
) -> Result<(), String> {
    let slot = truth.writes[write].slot;
    let rows = truth.rows_at(slot, receipt.step);
    let row = rows.first().map_or(&[][..], Vec::as_slice);
    let fits = usize::from(receipt.replicas) == row.len()
        && receipt.level == asked
        && (receipt.fallbacks == 0 || !truth.slots[slot].strict)
        && truth.has_step(receipt.step);
    if !fits {
        return Err(format!("invalid {receipt:?} for a put at level {asked} with {} replicas", row.len()));
    }
    let (durable, fallbacks) = (usize::from(receipt.durable), usize::from(receipt.fallbacks));
    let is_durable = |node: usize| truth.copies[node].held(slot).any(|state| truth.knows(state, write));
    let held = row.iter().filter(|site| is_durable(truth.node(&site.node))).count();
    let has_had = |node: &usize| truth.has_had(*node, slot, write) || is_durable(*node);
    let has_seat = |node: &usize| rows.iter().flatten().any(|site| site.node == truth.ids[*node]);
    let aside = (0..truth.ids.len()).filter(|node| !has_seat(node) && has_had(node)).count();
    if durable > held || fallbacks > aside {
        return Err(format!(
            "{receipt:?}, but only {held} replicas and {aside} fallback nodes hold the write"
        ));
    }
    // With durability `interval`, replicas count towards the level without being durable.
    let acked = match truth.slots[slot].interval {
        true => row.iter().filter(|site| has_had(&truth.node(&site.node))).count(),
        false => durable,
    };
    enough(row, asked, acked + fallbacks)
}

/// Checks the receipt of a get.
pub(crate) fn check_get(
    truth: &Truth,
    slot: usize,
    asked: Level,
    receipt: &GetReceipt,
) -> Result<(), String> {
    let rows = truth.rows_at(slot, receipt.step);
    let row = rows.first().map_or(&[][..], Vec::as_slice);
    let fits = usize::from(receipt.replicas) == row.len()
        && receipt.level == asked
        && receipt.answered <= receipt.replicas
        && (receipt.fallbacks == 0 || !truth.slots[slot].strict)
        && truth.has_step(receipt.step);
    if !fits {
        return Err(format!("invalid {receipt:?} for a get at level {asked} with {} replicas", row.len()));
    }
    enough(row, asked, usize::from(receipt.answered) + usize::from(receipt.fallbacks))
}

fn enough(row: &[Site], asked: Level, told: usize) -> Result<(), String> {
    match least(asked, row) {
        Some(needed) if told < needed => {
            Err(format!("a receipt counts {told} replicas for a level that requires {needed}"))
        }
        _ => Ok(()),
    }
}
