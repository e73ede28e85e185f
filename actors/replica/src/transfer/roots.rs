//! Reports the shard's Merkle roots to the syncer, which compares them with its peers' and requests repairs.

use crate::shard::Shard;
use crate::shard::tombstones::TombstoneIndex;
use alloc::sync::Arc;
use anser_machine::{Count, Fact, Now, Outbox};
use anser_model::merkle::short;
use anser_proto::Tick;

/// Minimum interval between two reports.
const INTERVAL_MS: u64 = 1_000;

/// The state of the last report.
#[derive(Debug, Default)]
pub(crate) struct RootsReport {
    sent_at: Tick,
    /// The length of the log at the last report. `None` if the set of serving replicas has changed since.
    log_records: Option<u64>,
    /// The versions of the indexes of tombstone GC, which can change without a write to the log.
    candidates: [(u64, usize); 2],
}

/// The keys that tombstone GC may erase, and those that it may trim.
fn candidates(shard: &Shard) -> [&TombstoneIndex; 2] {
    [&shard.tombstones, &shard.contexts.candidates]
}

impl RootsReport {
    /// Forces a new report, even if nothing is written.
    pub fn invalidate(&mut self) {
        self.log_records = None;
    }

    pub fn due_at(&self, shard: &Shard) -> Option<Tick> {
        let is_stale = self.log_records != Some(shard.log.synced_records())
            || self.candidates != candidates(shard).map(TombstoneIndex::version);
        (is_stale && shard.assignment.is_some()).then(|| self.sent_at.plus_ms(INTERVAL_MS))
    }

    /// Reports the roots of all serving replicas, and the age of the oldest candidate for tombstone GC.
    pub fn send_if_due(&mut self, shard: &Shard, now: Now, out: &mut Outbox) {
        if self.due_at(shard).is_none_or(|at| now.tick < at) {
            return;
        }
        let Some(ring) = &shard.assignment else { return };
        self.sent_at = now.tick;
        self.log_records = Some(shard.log.synced_records());
        let root = |tree| (tree, shard.merkle_tree(tree).map_or(0, |tree| short(tree.root().hash)));
        let roots = Arc::new(ring.trees().filter(|tree| shard.status.serves_tree(*tree)).map(root).collect());
        self.candidates = candidates(shard).map(TombstoneIndex::version);
        let dead_from_ms = candidates(shard).into_iter().filter_map(TombstoneIndex::earliest_dead_ms).min();
        let keys = shard.tombstones.len() as u64;
        let shard = shard.config.shard;
        out.count(Count::Tombstones { shard, keys });
        out.publish(Fact::RootsChanged { shard, roots, dead_from_ms });
    }
}
