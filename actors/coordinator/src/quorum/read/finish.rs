//! The last phase of a quorum read: merges the answers, sends read repairs and builds the result.

use super::answers::Merged;
use super::repair::ReadRepair;
use super::{QuorumRead, Scope};
use crate::quorum::damage;
use crate::quorum::failure::count_u8;
use crate::quorum::operation::{Cx, Progress};
use crate::quorum::view::View;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::Count;
use anser_model::{GcGeneration, Hlc, KeyState, NodeId, Requirement};
use anser_proto::Refusal;
use anser_proto::client::GetReceipt;
use anser_proto::replicate::{KeyLocation, ReplicaRequest};

/// The result of a quorum read.
#[derive(Debug)]
pub(crate) struct ReadResult {
    /// The merged state; empty if the [`Scope`] did not need it.
    pub state: KeyState,
    /// The digest of the merged state, even if that was not fetched.
    pub digest: u64,
    /// The lowest GC generation in which a part of the state was read.
    pub gc_generation: GcGeneration,
    /// Whether the local replica reported that digest.
    pub is_held_locally: bool,
    /// The nodes that reported that digest. Only a read with [`Scope::Difference`] collects them.
    pub holders: Vec<NodeId>,
    /// Whether a replica is up but does not serve the key, as after the loss of its data.
    pub is_declined: bool,
    pub stamps: Stamps,
    pub receipt: GetReceipt,
}

/// The merged answers to a read with [`Scope::Stamp`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stamps {
    pub newest: Hlc,
    pub has_cells: bool,
}

impl Stamps {
    pub(super) fn add(&mut self, newest: Hlc, has_cells: bool) {
        self.newest = self.newest.max(newest);
        self.has_cells |= has_cells;
    }
}

impl QuorumRead {
    /// The result, if the scope needs no state beyond the stamps or digests that have arrived.
    pub(super) fn finish_without_states(&self, need: &Requirement, view: &View) -> Option<ReadResult> {
        let has_answered = |node: &NodeId| self.answers.has(node);
        let is_durable = || self.plan.durable.as_ref().is_some_and(|need| need.met_if(has_answered));
        let is_enough = match self.scope {
            Scope::State => false,
            Scope::Difference => has_answered(&view.config.me) && (!self.is_strict() || is_durable()),
            Scope::Stamp => true,
        };
        if !is_enough || !self.fallbacks.meet(need, has_answered) {
            return None;
        }
        let (digest, gc_generation) = self.answers.unanimous()?;
        Some(self.result(Merged { state: KeyState::default(), digest, gc_generation }, view))
    }

    /// Merges the answers and repairs stale replicas. A strict read replies only once the result is durable.
    pub(super) fn finish(&mut self, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        let Some(merged) = self.answers.merge() else { return Progress::Wait };
        // A replica is stale if its digest differs from that of the merged state.
        let stale: Vec<NodeId> = self.answers.with_digest(merged.digest, false).collect();
        let never_written = merged.state.context().is_empty() && !merged.state.has_cells();
        if stale.is_empty() && (!self.is_strict() || never_written) {
            return Progress::Done(self.result(merged, cx.view));
        }
        let plan = self.plan.clone();
        let Some(durable) = plan.durable.clone() else { return Progress::Wait };
        let holders: Vec<NodeId> = self.answers.with_digest(merged.digest, true).collect();
        let repair = ReadRepair::new(merged, holders, durable);
        let waits = self.is_strict() && !repair.is_durable();
        // A strict read that lacks durable copies also writes to the replicas that it has not heard from.
        let to = plan.replicas.iter().map(|replica| &replica.node).filter(|node| {
            let waited_for = waits && !repair.is_held_by(node) && !cx.view.is_dead(node);
            stale.contains(node) || waited_for
        });
        let to: Vec<NodeId> = to.copied().collect();
        // Read repair: each of them gets the merged state, in the same request as for a write.
        for node in to {
            cx.out.count(Count::ReadRepair);
            self.store(&repair, node, cx);
        }
        // A sloppy read replies at once. If a repair is lost, anti-entropy makes up for it.
        if !waits {
            return Progress::Done(self.result(repair.merged, cx.view));
        }
        self.repair = Some(Box::new(repair));
        self.hedge_at = None;
        self.judge_repair(cx)
    }

    fn store(&self, repair: &ReadRepair, node: NodeId, cx: &mut Cx<'_>) {
        let place = KeyLocation {
            gc_generation: repair.replication.gc_generation(),
            ..cx.view.place(self.keyspace_info.id, &self.plan)
        };
        let state = repair.replication.state().clone();
        let request = ReplicaRequest::StoreState { place, key: self.key.clone(), state };
        cx.view.ask(node, self.header(), request, cx.out);
    }

    /// Sends the read repair retries that are due.
    pub(super) fn store_again(&mut self, cx: &mut Cx<'_>) {
        let Some(mut repair) = self.repair.take() else { return };
        for node in repair.replication.due(cx.now.tick) {
            self.store(&repair, node, cx);
        }
        self.repair = Some(repair);
    }

    pub(super) fn on_durable(&mut self, node: NodeId, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        let Some(repair) = &mut self.repair else { return Progress::Wait };
        repair.acked(node);
        self.judge_repair(cx)
    }

    pub(super) fn on_store_refused(
        &mut self,
        node: NodeId,
        refusal: Refusal,
        cx: &mut Cx<'_>,
    ) -> Progress<ReadResult> {
        let Some(repair) = &mut self.repair else { return Progress::Wait };
        match repair.replication.refused(node, refusal, cx.now.tick) {
            // Tombstone GC may have run since the read, so its result must not be written back.
            Some(_) => self.restart(cx),
            None => self.judge_repair(cx),
        }
    }

    pub(super) fn judge_repair(&mut self, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        if let Some(repair) = self.repair.take_if(|repair| repair.is_durable()) {
            return Progress::Done(self.result(repair.merged, cx.view));
        }
        let Some(repair) = &self.repair else { return Progress::Wait };
        let replicas = self.plan.replicas.iter().map(|replica| replica.node);
        let dead: Vec<NodeId> = replicas.filter(|node| cx.view.is_dead(node)).collect();
        if repair.is_possible(&dead) { Progress::Wait } else { Progress::Failed(self.failure(cx.view)) }
    }

    /// Whether the read cannot succeed because its key is damaged.
    pub fn is_blocked_by_damage(&self, view: &View) -> bool {
        damage::blocks_read(&self.plan, view, |node| self.requests.copy_of(node))
    }

    fn result(&self, Merged { state, digest, gc_generation }: Merged, view: &View) -> ReadResult {
        let mut answered = 0;
        let mut fallbacks = 0;
        for node in self.answers.nodes() {
            match self.plan.replicas.iter().find(|replica| replica.node == node) {
                Some(replica) => answered += usize::from(!replica.is_incoming),
                None => fallbacks += 1,
            }
        }
        let receipt = GetReceipt {
            replicas: count_u8(self.plan.current_replicas().count()),
            answered: count_u8(answered),
            fallbacks: count_u8(fallbacks),
            step: self.plan.ring_version,
            level: self.plan.level,
        };
        let is_held_locally = self.answers.with_digest(digest, true).any(|node| node == view.config.me);
        let holders = match self.scope {
            Scope::Difference => self.answers.with_digest(digest, true).collect(),
            Scope::State | Scope::Stamp => Vec::new(),
        };
        ReadResult {
            state,
            digest,
            gc_generation,
            is_held_locally,
            holders,
            is_declined: self.is_declined,
            stamps: self.stamps,
            receipt,
        }
    }
}
