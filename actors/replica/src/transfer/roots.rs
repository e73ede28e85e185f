//! Reports the shard's Merkle roots to the syncer, which compares them with its peers' and requests repairs.

use crate::shard::Shard;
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
    /// The version of the tombstone index, which a scan changes without writing to the log.
    tombstones: (u64, usize),
}

impl RootsReport {
    /// Forces a new report, even if nothing is written.
    pub fn invalidate(&mut self) {
        self.log_records = None;
    }

    pub fn due_at(&self, shard: &Shard) -> Option<Tick> {
        let is_stale = self.log_records != Some(shard.log.synced_records())
            || self.tombstones != shard.tombstones.version();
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
        self.tombstones = shard.tombstones.version();
        let dead_from_ms = shard.tombstones.earliest_dead_ms();
        let keys = shard.tombstones.len() as u64;
        let shard = shard.config.shard;
        out.count(Count::Tombstones { shard, keys });
        out.publish(Fact::RootsChanged { shard, roots, dead_from_ms });
    }
}
