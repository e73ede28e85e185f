//! The last phase of a get: merges the answers, sends read repairs and builds the reply.

use super::Get;
use super::repair::Repair;
use crate::failure::{small, tiny};
use crate::view::{Turn, Verdict};
use alloc::vec::Vec;
use anser_machine::Count;
use anser_model::{Body, KeyState, NodeId, Token, Version};
use anser_proto::Refusal;
use anser_proto::client::{Failure, GetReceipt, GetReply, Outcome, ShownVersion};
use anser_proto::replicate::{Place, ReplicaRequest};

impl Get {
    /// Merges the answers and repairs stale replicas. A strict read replies only once the result is durable.
    pub(super) fn finish(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let Some(merged) = self.answers.merge() else { return Verdict::Wait };
        let is_in_row = |node: NodeId| self.plan.is_in_row(&node);
        if !self.answers.nodes().any(is_in_row) && merged.state.shown(turn.now.wall_ms).next().is_none() {
            // Fallback nodes hold only recent writes, so they cannot prove that the key does not exist.
            return Verdict::failed(self.unavailable(turn.view));
        }
        let lacking: Vec<NodeId> = self.answers.with_digest(merged.digest, false).collect();
        let never_written = merged.state.context().is_empty();
        if lacking.is_empty() && (!self.is_strict() || never_written) {
            return self.reply(&merged.state, turn);
        }
        let plan = self.plan.clone();
        let Some(durable) = plan.durable.clone() else { return Verdict::Wait };
        let holders: Vec<NodeId> = self.answers.with_digest(merged.digest, true).collect();
        let repair = Repair::new(merged, holders, durable);
        let waits = self.is_strict() && !repair.is_durable();
        let to = plan.seats.iter().map(|seat| &seat.node).filter(|node| {
            let waited_for = waits && !repair.is_held_by(node) && !turn.view.is_dead(node);
            lacking.contains(node) || waited_for
        });
        let to: Vec<NodeId> = to.copied().collect();
        for node in to {
            turn.out.count(Count::ReadRepair);
            self.store(&repair, node, turn);
        }
        if !waits {
            return self.reply(&repair.state, turn);
        }
        self.repair = Some(repair);
        self.hedge_at = None;
        self.judge_repair(turn)
    }

    fn store(&self, repair: &Repair, node: NodeId, turn: &mut Turn<'_>) {
        let place = Place {
            gc_generation: repair.copying.gc_generation(),
            ..turn.view.place(self.served.id, &self.plan)
        };
        let state = repair.copying.state().clone();
        let request = ReplicaRequest::StoreState { place, key: self.request.key.clone(), state };
        turn.view.ask(node, self.asking(), request, turn.out);
    }

    /// Sends the read repair retries that are due.
    pub(super) fn store_again(&mut self, turn: &mut Turn<'_>) {
        let Some(mut repair) = self.repair.take() else { return };
        for node in repair.copying.due(turn.now.tick) {
            self.store(&repair, node, turn);
        }
        self.repair = Some(repair);
    }

    pub(super) fn on_durable(&mut self, node: NodeId, turn: &mut Turn<'_>) -> Verdict {
        let Some(repair) = &mut self.repair else { return Verdict::Wait };
        repair.acked(node);
        self.judge_repair(turn)
    }

    pub(super) fn on_store_refused(
        &mut self,
        node: NodeId,
        refusal: Refusal,
        turn: &mut Turn<'_>,
    ) -> Verdict {
        let Some(repair) = &mut self.repair else { return Verdict::Wait };
        match repair.copying.refused(node, refusal, turn.now.tick) {
            // Tombstone GC may have run since the read, so its result must not be written back.
            Some(_) => self.restart(turn),
            None => self.judge_repair(turn),
        }
    }

    pub(super) fn judge_repair(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let Some(repair) = &self.repair else { return Verdict::Wait };
        if repair.is_durable() {
            return self.reply(&repair.state, turn);
        }
        let seats = self.plan.seats.iter().map(|seat| seat.node);
        let dead: Vec<NodeId> = seats.filter(|node| turn.view.is_dead(node)).collect();
        if repair.is_possible(&dead) { Verdict::Wait } else { Verdict::failed(self.failure(turn.view)) }
    }

    fn reply(&self, state: &KeyState, turn: &mut Turn<'_>) -> Verdict {
        turn.view.learn_stamp(state.newest());
        let mac_key = turn.view.ring.as_ref().and_then(|ring| ring.record().mac_keys.first());
        let Some(mac_key) = mac_key else { return Verdict::failed(Failure::NotReady) };
        let shown_now = state.shown(turn.now.wall_ms);
        let versions: Vec<ShownVersion> = shown_now.filter_map(|(_, version)| shown(version)).collect();
        if !versions.is_empty() {
            turn.out.count(Count::Siblings(small(versions.len())));
        }
        Verdict::Done(Outcome::Get(GetReply {
            versions,
            context: turn.view.token(Token::of(state)).seal(mac_key, self.served.id, &self.request.key),
            receipt: GetReceipt {
                replicas: tiny(self.plan.row().count()),
                answered: tiny(self.answers.nodes().filter(|node| self.plan.is_in_row(node)).count()),
                fallbacks: tiny(self.answers.nodes().filter(|node| !self.plan.has_seat(node)).count()),
                step: self.plan.step,
                level: self.plan.level,
            },
        }))
    }
}

fn shown(version: &Version) -> Option<ShownVersion> {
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
