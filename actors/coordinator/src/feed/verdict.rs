//! Merges the replicas' entries of one key, and decides whether the consumer already has the result.
//!
//! Invariant (I-296): a changed key is skipped only if it is live, and a continuous replica has the merged
//! state in an unchanged entry.

use alloc::vec::Vec;
use anser_model::{KeyState, NodeId};

/// One replica's entry of a key.
pub(super) struct ReplicaEntry<'a> {
    pub node: NodeId,
    /// Empty for a purge marker and for an absent key.
    pub state: &'a KeyState,
    /// `Some(false)` only on a continuous replica. `None` if the entry is no evidence either way.
    pub is_changed: Option<bool>,
}

#[derive(Debug)]
pub(super) struct KeyVerdict {
    pub merged: KeyState,
    /// The replicas on which the merged state is durable.
    pub holders: Vec<NodeId>,
    /// Whether an earlier round has covered the merged state. Only a continuous majority can prove that.
    pub is_covered: bool,
}

impl KeyVerdict {
    pub fn of(entries: &[ReplicaEntry<'_>], now_ms: u64) -> KeyVerdict {
        let first = entries.first().map(|entry| entry.state);
        let mut merged = first.cloned().unwrap_or_default();
        // Replicas that agree share one decoded state.
        for entry in
            entries.iter().filter(|entry| first.is_none_or(|first| !core::ptr::eq(first, entry.state)))
        {
            merged.merge(entry.state);
        }
        let digest = merged.digest();
        let holders: Vec<NodeId> =
            entries.iter().filter(|entry| entry.state.digest() == digest).map(|entry| entry.node).collect();
        let has_change = entries.iter().any(|entry| entry.is_changed == Some(true));
        // A late watermark removes a sibling without adding a version, which can restore an earlier digest.
        let is_up_to_date = |entry: &ReplicaEntry<'_>| {
            holders.contains(&entry.node) && entry.state.watermark() == merged.watermark()
        };
        let is_old = entries.iter().any(|entry| entry.is_changed == Some(false) && is_up_to_date(entry));
        // An old entry may have been reported before it expired, or before its transaction was decided. A
        // replica without the key may have missed both its write and its delete.
        let is_covered = !has_change || (is_old && is_live(&merged, now_ms));
        KeyVerdict { merged, holders, is_covered }
    }
}

fn is_live(state: &KeyState, now_ms: u64) -> bool {
    match state.register() {
        Some(register) => register.entry().is_some() && register.allows_fast_read(now_ms),
        None => state.is_visible(now_ms),
    }
}
