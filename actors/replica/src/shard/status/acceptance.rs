//! An operator's acceptance of a loss, as the status slot keeps it.
//!
//! Invariant (I-401): the summary names an acceptance only once all saves that it has caused are durable.

use super::ReplicaStatus;
use crate::shard::assignment::ShardAssignment;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{AcceptedLoss, Outbox};
use anser_model::merkle::TreeId;
use anser_model::{NodeId, PartitionId};

/// The latest acceptance that the shard has applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct AppliedAcceptance {
    number: u64,
    /// The number of the save that makes it durable, or 0 if it needs none.
    save: u64,
}

impl ReplicaStatus {
    /// Accepts the loss of some sole replicas, on an operator's command.
    pub fn accept_loss(&mut self, trees: &BTreeSet<TreeId>, ring: &ShardAssignment) {
        for tree in trees {
            if !self.serves_tree(*tree) {
                self.writers.discard(tree.partition);
            }
        }
        self.lost_sole.accept(trees);
        // A partition without any other replica has no rebuild that could finish.
        let kept = ring.sole_replicas().filter(|tree| !trees.contains(tree));
        let kept: BTreeSet<PartitionId> = kept.map(|tree| tree.partition).collect();
        self.cancel_rebuilds(|at| ring.is_unreplicated(at) && !kept.contains(&at));
    }

    /// Records the sources that an operator has accepted for the unfinished rebuilds. The caller must save
    /// the change.
    pub fn limit_sources(&mut self, accepted: &BTreeMap<PartitionId, BTreeSet<NodeId>>) {
        let sources = |partition| Some((partition, accepted.get(&partition)?.clone()));
        let sources: Vec<_> = self.needing_rebuild().filter_map(sources).collect();
        self.intact_sources.extend(sources);
    }

    /// The only sources that the rebuild of a partition needs, if an operator has accepted its loss.
    pub fn intact_sources(&self, partition: PartitionId) -> Option<&BTreeSet<NodeId>> {
        self.intact_sources.get(&partition)
    }

    /// Whether a loss concerns no replica of the shard, so that it has nothing to store.
    pub fn is_unaffected_by(&self, loss: &AcceptedLoss) -> bool {
        let is_named = |partition: PartitionId| {
            loss.whole.contains_key(&partition) || loss.gone.iter().any(|tree| tree.partition == partition)
        };
        let holes = self.holes.needing_fetch().map(|(_, span, _)| span.partition);
        !self.lost.iter().copied().chain(holes).any(is_named)
            && !loss.gone.iter().any(|tree| self.lost_sole.contains(*tree))
    }

    /// Stores an acceptance that the shard has applied. A shard that it does not affect writes nothing, so
    /// that a read-only disk there does not fail the operator's request.
    pub fn store_acceptance(&mut self, loss: &AcceptedLoss, out: &mut Outbox) {
        if !self.is_unaffected_by(loss) {
            self.save(out);
        }
        // An earlier save may have the feed numbers that the acceptance has discarded.
        self.acceptance = Some(AppliedAcceptance { number: loss.number, save: self.saves_started });
    }

    /// The number of the latest acceptance, once it is durable.
    pub(super) fn stored_acceptance(&self) -> Option<u64> {
        self.acceptance.filter(|applied| applied.save <= self.saves_done).map(|applied| applied.number)
    }
}
