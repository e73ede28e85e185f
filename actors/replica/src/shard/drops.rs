//! Drops whole trees: those of deleted keyspaces, and hints that were handed off.

use super::Shard;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use anser_machine::Outbox;
use anser_model::merkle::TreeId;

/// Maximum number of trees of deleted keyspaces dropped in one step, during which no request is served.
const DROP_BATCH_MAX: usize = 512;

impl Shard {
    /// Drops a batch of trees whose keyspaces are not in the ring record. Compaction reclaims the space.
    ///
    /// Keyspace IDs are never reused, so this also works on a node that was down during the deletion. No
    /// request for such a keyspace is admitted. Nothing is dropped from a data directory that may be stale.
    pub fn drop_deleted_keyspaces(&mut self, out: &mut Outbox) {
        let Ok(ring) = self.serving() else { return };
        if !self.log.is_closed() {
            let deleted = self.engine.trees().filter(|tree| !ring.has_keyspace(tree.keyspace));
            let trees: BTreeSet<TreeId> = deleted.take(DROP_BATCH_MAX).collect();
            if !trees.is_empty() {
                self.drop_trees(trees, out);
            }
        }
    }

    /// Deletes all keys of some trees. The caller must refuse writes to them until the drop is durable.
    ///
    /// [`Shard::follow_feeds`] has already discarded their numbers, since they are not current replicas.
    pub fn drop_trees(&mut self, trees: BTreeSet<TreeId>, out: &mut Outbox) {
        self.break_holds_of(&trees, out);
        trees.iter().for_each(|tree| self.status.writers.discard(tree.partition));
        self.status.save_writers(out);
        self.tombstones.remove_trees(&trees);
        self.contexts.candidates.remove_trees(&trees);
        out.disk(self.engine.drop_trees(Arc::new(trees), self.log.last()));
        self.reports.storage(&self.engine, out);
    }

    /// A drop of trees is durable.
    pub fn on_trees_dropped(&mut self, out: &mut Outbox) {
        if self.has_tables() {
            self.engine.trees_dropped();
            self.flush_if_due(out);
            self.drop_deleted_keyspaces(out);
        }
    }
}
