//! Tracks hints: the trees that this shard stores although the node is not one of their replicas.
//!
//! A *tree* is one keyspace's data in one partition. Hints are ordinary data in the same log and SSTables,
//! and name no recipient: the ring record tells which replicas they are for.
//!
//! 1. Each write to a hinted tree records its log position.
//! 2. The shard reports these positions to the hints actor, which makes the replicas fetch the trees.
//! 3. That actor requests a drop, with the positions that all replicas have fetched. A tree that was written
//!    since stays, and is handed off again.
//!
//! Invariant (I-18): a tree is dropped only if it has not been written since all its replicas read it. A
//! leaving node may skip the replicas of a data centre that is down (I-221).
//!
//! Invariant (I-19): the shard does not claim to be free of hints while it stores any, while their drop is
//! not durable, or for a GC generation in which either was the case.

use crate::requester::Requester;
use crate::shard::Shard;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use anser_machine::{Fact, HintedTrees, Lsn, Now, Outbox};
use anser_model::GcGeneration;
use anser_model::merkle::TreeId;
use anser_proto::quorum::sync::{DROPS_MAX, MerkleTreeName, SyncReply};
use anser_proto::{Body, Refusal, Role, Tick};

/// Minimum interval between two reports to the hints actor.
const REPORT_INTERVAL_MS: u64 = 200;

/// The hinted trees of a shard.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    /// Each tree with the log position of its last write.
    trees: HintedTrees,
    /// The drop in progress, and its requester.
    dropping: BTreeSet<TreeId>,
    requester: Option<Requester>,
    /// Whether the current instance ID may have minted a version in a hinted tree.
    has_minted: bool,
    /// The GC generation in which the last drop completed.
    last_drop: Option<GcGeneration>,
    next_report_at: Tick,
    is_reported: bool,
}

impl Hints {
    /// Determines which stored trees are hints, after startup or a ring change.
    pub fn refresh(&mut self, shard: &Shard) {
        let Ok(ring) = shard.serving() else { return };
        let known = core::mem::take(&mut self.trees);
        let hinted = shard.engine.trees().filter(|tree| ring.is_hinted(tree.keyspace, tree.partition));
        self.trees =
            hinted.map(|tree| (tree, known.get(&tree).copied().unwrap_or(shard.log.last()))).collect();
        // The shard may have minted in a tree while it was still a replica.
        self.has_minted |= self.trees.keys().any(|tree| !known.contains_key(tree));
        // The report includes the ring version, so it changes even if the trees do not.
        self.is_reported = false;
    }

    pub(crate) fn on_write(&mut self, tree: TreeId, lsn: Lsn, is_mint: bool) {
        self.trees.insert(tree, lsn);
        self.has_minted |= is_mint;
        self.is_reported = false;
    }

    /// The number of trees, including those being dropped.
    pub fn len(&self) -> usize {
        self.trees.len() + self.dropping.len()
    }

    pub(crate) fn is_dropping(&self, tree: TreeId) -> bool {
        self.dropping.contains(&tree)
    }

    /// Whether the shard stored any hint in this GC generation or a later one.
    pub fn existed_since(&self, gc_generation: GcGeneration) -> bool {
        self.len() > 0 || self.last_drop >= Some(gc_generation)
    }

    /// Drops the delivered trees that have not been written since the given log positions.
    pub fn on_drop_request(
        &mut self,
        shard: &mut Shard,
        requester: Requester,
        delivered: &[(MerkleTreeName, u64)],
        out: &mut Outbox,
    ) {
        if requester.from.node != shard.node() || requester.from.role != Role::Hints {
            return shard.refuse(&requester, Refusal::NotAllowed, out);
        }
        if !shard.is_serving() || shard.log.is_closed() {
            return shard.refuse(&requester, Refusal::NotServing, out);
        }
        if !self.dropping.is_empty() {
            return shard.refuse(&requester, Refusal::Busy, out);
        }
        let unchanged = delivered.iter().filter_map(|(name, lsn)| {
            let tree = TreeId { partition: name.partition, keyspace: name.keyspace };
            (self.trees.get(&tree) == Some(&Lsn(*lsn))).then_some(tree)
        });
        self.dropping = unchanged.take(DROPS_MAX).collect();
        if self.dropping.is_empty() {
            return requester.respond(Body::Synced(SyncReply::Dropped), out);
        }
        self.trees.retain(|tree, _| !self.dropping.contains(tree));
        self.requester = Some(requester);
        self.is_reported = false;
        // After the drop, a new dot of the same author would cover versions that the shard no longer has. The
        // replicas would then discard those as superseded.
        if core::mem::take(&mut self.has_minted) {
            shard.minter.renew();
        }
        shard.drop_trees(self.dropping.clone(), out);
    }

    /// A drop of trees is durable. Acknowledges it if the trees were hints.
    pub fn on_dropped(&mut self, shard: &Shard, trees: &BTreeSet<TreeId>, out: &mut Outbox) {
        if let Some(requester) = self.requester.take_if(|_| self.dropping == *trees) {
            self.dropping.clear();
            self.last_drop = Some(shard.gc_generation());
            requester.respond(Body::Synced(SyncReply::Dropped), out);
        }
    }

    pub fn report_due_at(&self, shard: &Shard) -> Option<Tick> {
        let is_due = !self.is_reported && shard.assignment.is_some();
        is_due.then_some(self.next_report_at)
    }

    pub fn report_if_due(&mut self, shard: &Shard, now: Now, out: &mut Outbox) {
        if self.report_due_at(shard).is_some_and(|at| at <= now.tick) {
            self.next_report_at = now.tick.plus_ms(REPORT_INTERVAL_MS);
            self.is_reported = true;
            let trees = Arc::new(self.trees.clone());
            out.publish(Fact::HintsChanged {
                shard: shard.config.shard,
                trees,
                ring_version: shard.ring_version(),
            });
        }
    }

    pub(crate) fn abort(&mut self) -> Option<Requester> {
        self.requester.take()
    }
}
