//! What this shard holds for other nodes: told to the node's hint store, shown to those whom it is for, and dropped when they have it.

use super::Replica;
use crate::request::operation::Asker;
use crate::shard::Phase;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Fact, Lsn, Now, Outbox};
use anser_model::merkle::TreeId;
use anser_proto::sync::{DROPS_MAX, SyncReply, TreeName};
use anser_proto::{Body, Refusal, Role, Tick, Version};

impl Replica {
    /// Finds what is held for others, after a start and with another record.
    pub(super) fn find_hinted(&mut self) {
        let Some(holdings) = self.holdings.as_ref().filter(|_| self.shard.phase == Phase::Serving) else {
            return;
        };
        let held =
            self.shard.engine.trees().filter(|tree| holdings.is_for_others(tree.keyspace, tree.partition));
        self.hinted.find(held, self.shard.tail.last());
    }

    /// Whether a copy answers others: one of this node's own may be on its way here yet.
    pub(super) fn shows(&self, tree: TreeId) -> bool {
        let is_for_others =
            self.holdings.as_ref().is_some_and(|ring| ring.is_for_others(tree.keyspace, tree.partition));
        is_for_others || self.shard.copies.serves_tree(tree)
    }

    /// Whether all members know how to hand such copies over.
    pub(super) fn knows_hints(&self) -> bool {
        self.cluster_speaks >= Version::TWO
    }

    /// When the hint store is to be told of another state of these.
    pub(super) fn hints_due(&self) -> Option<Tick> {
        self.hinted.tells_at().filter(|_| self.knows_hints() && self.holdings.is_some())
    }

    pub(super) fn tell_hints_if_due(&mut self, now: Now, out: &mut Outbox) {
        if self.shard.phase == Phase::Serving
            && self.hints_due().is_some()
            && let Some(trees) = self.hinted.tell(now.tick)
        {
            let (shard, step) = (self.config.shard, self.step());
            out.publish(Fact::HintsChanged { shard, trees: Arc::new(trees), step });
        }
    }

    /// The node's hint store says that these are where they belong.
    pub(super) fn drop_hinted(&mut self, asker: Asker, trees: Vec<(TreeName, u64)>, out: &mut Outbox) {
        if asker.from.node != self.config.member.node || asker.from.role != Role::Hints {
            return asker.refuse(Refusal::NotAllowed, self.step(), out);
        }
        if self.shard.phase != Phase::Serving || self.shard.tail.is_over() {
            return asker.refuse(Refusal::NotServing, self.step(), out);
        }
        if !self.hinted.can_drop() {
            return asker.refuse(Refusal::Busy, self.step(), out);
        }
        let tree = |name: &TreeName| TreeId { partition: name.partition, keyspace: name.keyspace };
        let unchanged =
            trees.iter().filter(|(name, since)| self.hinted.is_unchanged(tree(name), Lsn(*since)));
        let unchanged: BTreeSet<TreeId> = unchanged.map(|(name, _)| tree(name)).take(DROPS_MAX).collect();
        if unchanged.is_empty() {
            return asker.answer(Body::Synced(SyncReply::Dropped), out);
        }
        if self.hinted.drop_all(asker, &unchanged) {
            self.shard.begin_life();
        }
        self.drop_trees(unchanged, out);
    }
}
