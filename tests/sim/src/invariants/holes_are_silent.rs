//! I-140: a hole never answers, mints or votes, and never counts as a source.

use super::rebuilding_replicas_are_silent::is_silent;
use crate::oracle::Oracle;
use anser_proto::Body;
use anser_proto::replicate::{HolePage, KeySet};
use anser_storage::hash_of_key;
use bytes::Bytes;
use std::ops::Range;

/// Checks a node's reply to a request that depends on its state of a key.
pub(crate) fn check_reply(oracle: &Oracle, node: usize, slot: usize, reply: &Body) -> Result<(), String> {
    if is_silent(reply) || !oracle.holes[node].slots.contains(&slot) {
        return Ok(());
    }
    Err(format!("key {slot} lies in a hole of node {node}, which sent {reply:?}"))
}

/// Checks a page that claims to be complete for a range of store keys.
pub(crate) fn check_page(oracle: &Oracle, node: usize, keys: &Range<Bytes>) -> Result<(), String> {
    match oracle.holes[node].slots.iter().find(|slot| keys.contains(&oracle.slots[**slot].store_key)) {
        None => Ok(()),
        Some(slot) => Err(format!("node {node} sent a complete page, although key {slot} lies in a hole")),
    }
}

/// Checks a page with the `wanted` keys of a range. It must omit those in a hole, and name them as lacking.
pub(crate) fn check_hole_page(
    oracle: &Oracle,
    node: usize,
    keys: &Range<Bytes>,
    wanted: &KeySet,
    page: &HolePage,
) -> Result<(), String> {
    for &slot in &oracle.holes[node].slots {
        let key = &oracle.slots[slot].store_key;
        let hash = hash_of_key(key);
        let is_sent = page
            .entries
            .iter()
            .any(|entry| oracle.find_slot(entry.place.keyspace, &entry.place.key) == Some(slot));
        if is_sent || (keys.contains(key) && wanted.contains(hash) && !page.lacking.contains(hash)) {
            return Err(format!("node {node} is a source of key {slot}, which lies in a hole"));
        }
    }
    Ok(())
}

/// I-191: checks a key that may have lost its last log record, when its shard starts to serve.
pub(crate) fn check_lost_record(
    oracle: &Oracle,
    node: usize,
    slot: usize,
    is_in_hole: bool,
) -> Result<(), String> {
    let key = &oracle.slots[slot];
    // After a move, the shard may not have known that it is a replica.
    let was_always_replica = key.nodes.contains(&node) && key.moved == oracle.initial.ring_version;
    if is_in_hole || !was_always_replica {
        return Ok(());
    }
    Err(format!("node {node} serves key {slot}, whose last log record may be lost"))
}
