//! What the shard holds of keyspaces that the ring's record does not list is dropped: with a record that lacks one, and after a start
//! too. Ids of keyspaces are never used again, so that also cures a node that slept through the change.
//!
//! Keeps: nothing is dropped by an old copy of the folder, nor before the whole cluster speaks the version whose folders may note it.
//! Nobody writes to what is being dropped, or mints there ever again, since no request for it is admitted. Deliberately absent: the room,
//! which comes back as the compactor has tables written anew.

use super::Replica;
use crate::shard::Phase;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use anser_machine::Outbox;
use anser_model::merkle::TreeId;
use anser_proto::sync::SyncReply;
use anser_proto::{Body, Version};

/// Most hash trees that are dropped at once: the shard answers nobody meanwhile.
const TREES_AT_ONCE_MAX: usize = 512;

impl Replica {
    /// Has the disk drop what the record does not list, or some of it.
    pub(super) fn drop_unlisted(&mut self, out: &mut Outbox) {
        let is_ready = self.shard.phase == Phase::Serving && !self.shard.tail.is_over();
        let Some(holdings) = self.holdings.as_ref().filter(|_| is_ready) else { return };
        if self.cluster_speaks < Version::TWO {
            return;
        }
        let unlisted = self.shard.engine.trees().filter(|tree| !holdings.lists(tree.keyspace));
        let trees: BTreeSet<TreeId> = unlisted.take(TREES_AT_ONCE_MAX).collect();
        if !trees.is_empty() {
            self.drop_trees(trees, out);
        }
    }

    /// Has the disk drop some trees. Nothing may be taken for them until it has.
    pub(super) fn drop_trees(&mut self, trees: BTreeSet<TreeId>, out: &mut Outbox) {
        self.shard.graves.forget_trees(&trees);
        out.disk(self.shard.engine.drop_trees(Arc::new(trees), self.shard.tail.last()));
        self.reports.levels(&self.shard.engine, out);
    }

    /// Some of it is gone for good.
    pub(super) fn on_trees_dropped(&mut self, trees: &BTreeSet<TreeId>, out: &mut Outbox) {
        // A predecessor's, which was carried out before this machine's tables were read back.
        if !self.shard.has_tables() {
            return;
        }
        self.shard.engine.trees_dropped();
        if let Some(asker) = self.hinted.dropped(trees, self.gc_generation()) {
            asker.answer(Body::Synced(SyncReply::Dropped), out);
        }
        self.shard.flush_if_due(out);
        self.drop_unlisted(out);
    }
}
