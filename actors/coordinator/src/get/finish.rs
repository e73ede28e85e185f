//! The last phase of a get: merges the answers, sends read repairs and builds the reply.

use super::Get;
use super::repair::Repair;
use crate::failure::{count_u8, count_u32};
use crate::operation::{Cx, Progress};
use alloc::vec::Vec;
use anser_machine::Count;
use anser_model::{Body, KeyState, NodeId, Token, Version};
use anser_proto::Refusal;
use anser_proto::client::{Failure, GetReceipt, GetReply, Outcome, ShownVersion};
use anser_proto::replicate::{KeyLocation, ReplicaRequest};

impl Get {
    /// Merges the answers and repairs stale replicas. A strict read replies only once the result is durable.
    pub(super) fn finish(&mut self, cx: &mut Cx<'_>) -> Progress {
        let Some(merged) = self.answers.merge() else { return Progress::Wait };
        let is_current_replica = |node: NodeId| self.plan.is_current_replica(&node);
        if !self.answers.nodes().any(is_current_replica)
            && merged.state.visible(cx.now.wall_ms).next().is_none()
        {
            // Fallback nodes hold only recent writes, so they cannot prove that the key does not exist.
            return Progress::failed(cx.view.unavailable(&self.plan));
        }
        let stale: Vec<NodeId> = self.answers.with_digest(merged.digest, false).collect();
        let never_written = merged.state.context().is_empty();
        if stale.is_empty() && (!self.is_strict() || never_written) {
            return self.reply(&merged.state, cx);
        }
        let plan = self.plan.clone();
        let Some(durable) = plan.durable.clone() else { return Progress::Wait };
        let holders: Vec<NodeId> = self.answers.with_digest(merged.digest, true).collect();
        let repair = Repair::new(merged, holders, durable);
        let waits = self.is_strict() && !repair.is_durable();
        let to = plan.replicas.iter().map(|replica| &replica.node).filter(|node| {
            let waited_for = waits && !repair.is_held_by(node) && !cx.view.is_dead(node);
            stale.contains(node) || waited_for
        });
        let to: Vec<NodeId> = to.copied().collect();
        for node in to {
            cx.out.count(Count::ReadRepair);
            self.store(&repair, node, cx);
        }
        if !waits {
            return self.reply(&repair.state, cx);
        }
        self.repair = Some(repair);
        self.hedge_at = None;
        self.judge_repair(cx)
    }

    fn store(&self, repair: &Repair, node: NodeId, cx: &mut Cx<'_>) {
        let place = KeyLocation {
            gc_generation: repair.replication.gc_generation(),
            ..cx.view.place(self.served.id, &self.plan)
        };
        let state = repair.replication.state().clone();
        let request = ReplicaRequest::StoreState { place, key: self.request.key.clone(), state };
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

    pub(super) fn on_durable(&mut self, node: NodeId, cx: &mut Cx<'_>) -> Progress {
        let Some(repair) = &mut self.repair else { return Progress::Wait };
        repair.acked(node);
        self.judge_repair(cx)
    }

    pub(super) fn on_store_refused(&mut self, node: NodeId, refusal: Refusal, cx: &mut Cx<'_>) -> Progress {
        let Some(repair) = &mut self.repair else { return Progress::Wait };
        match repair.replication.refused(node, refusal, cx.now.tick) {
            // Tombstone GC may have run since the read, so its result must not be written back.
            Some(_) => self.restart(cx),
            None => self.judge_repair(cx),
        }
    }

    pub(super) fn judge_repair(&mut self, cx: &mut Cx<'_>) -> Progress {
        let Some(repair) = &self.repair else { return Progress::Wait };
        if repair.is_durable() {
            return self.reply(&repair.state, cx);
        }
        let replicas = self.plan.replicas.iter().map(|replica| replica.node);
        let dead: Vec<NodeId> = replicas.filter(|node| cx.view.is_dead(node)).collect();
        if repair.is_possible(&dead) { Progress::Wait } else { Progress::failed(self.failure(cx.view)) }
    }

    fn reply(&self, state: &KeyState, cx: &mut Cx<'_>) -> Progress {
        cx.view.learn_stamp(state.newest());
        let mac_key = cx.view.ring.as_ref().and_then(|ring| ring.record().mac_keys.first());
        let Some(mac_key) = mac_key else { return Progress::failed(Failure::NotReady) };
        let shown_now = state.visible(cx.now.wall_ms);
        let versions: Vec<ShownVersion> = shown_now.filter_map(|(_, version)| shown(version)).collect();
        if !versions.is_empty() {
            cx.out.count(Count::Siblings(count_u32(versions.len())));
        }
        Progress::Done(Outcome::Get(GetReply {
            versions,
            context: cx.view.token(Token::of(state), state).seal(mac_key, self.served.id, &self.request.key),
            receipt: GetReceipt {
                replicas: count_u8(self.plan.current_replicas().count()),
                answered: count_u8(
                    self.answers.nodes().filter(|node| self.plan.is_current_replica(node)).count(),
                ),
                fallbacks: count_u8(self.answers.nodes().filter(|node| !self.plan.is_replica(node)).count()),
                step: self.plan.step,
                level: self.plan.level,
            },
        }))
    }
}

/// A version as a read returns it; `None` for a tombstone.
pub(crate) fn shown(version: &Version) -> Option<ShownVersion> {
    let value = match &version.body {
        Body::Value(value) => value.clone(),
        Body::Tombstone => return None,
    };
    Some(ShownVersion {
        value,
        dot: *version.dots.last()?,
        written_at_ms: version.issued.ms(),
        expires_at_ms: version.expires,
    })
}
