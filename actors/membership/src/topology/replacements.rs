//! Finds the replacements of dead members that make no progress, for example because a source has a hole.
//!
//! The cause is irrelevant. A replacement that moves nothing puts no load on the cluster, so it must not hold
//! back the next one.

use alloc::collections::BTreeMap;
use anser_model::NodeId;
use anser_model::ring::Record;
use anser_proto::Tick;

/// A replacement has stalled if no replica has moved for `replace_after`, but at least for this long.
const STALLED_MS_MIN: u64 = 30_000;

/// The progress of the replaced members that still hold replicas.
#[derive(Debug, Default)]
pub(super) struct Replacements {
    members: BTreeMap<NodeId, Progress>,
}

#[derive(Clone, Copy, Debug)]
struct Progress {
    replicas: usize,
    /// When the replacement stalls, unless that number changes.
    stalls_at: Tick,
}

impl Replacements {
    /// Follows a new record.
    pub fn track(&mut self, now: Tick, record: &Record, replace_after_ms: u64) {
        let before = core::mem::take(&mut self.members);
        if record.replaced_members().next().is_none() {
            return;
        }
        let counts = record.placement.replica_counts();
        let stalls_at = now.plus_ms(replace_after_ms.max(STALLED_MS_MIN));
        for node in record.replaced_members() {
            let Some(&replicas) = counts.get(&node) else { continue };
            let unchanged = before.get(&node).filter(|progress| progress.replicas == replicas);
            self.members.insert(node, unchanged.copied().unwrap_or(Progress { replicas, stalls_at }));
        }
    }

    /// The time at which each replacement stalls, or has stalled.
    pub fn stall_times(&self) -> impl Iterator<Item = Tick> + Clone {
        self.members.values().map(|progress| progress.stalls_at)
    }

    pub fn has_stalled(&self, now: Tick, node: &NodeId) -> bool {
        self.members.get(node).is_some_and(|progress| progress.stalls_at <= now)
    }
}
