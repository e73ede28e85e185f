//! The state machine of one quorum read.
//!
//! A slow replica triggers a hedged read, and one that refuses is replaced. If too few replicas remain, a
//! sloppy quorum asks fallback nodes ([`sloppy`]).
//!
//! Invariant: [`Answers`] ensures I-8, and the receipt counts only replicas that answered (I-11).

mod answers;
mod finish;
mod repair;
mod requests;
mod selection;
mod sloppy;

use crate::config::{HEDGE_FREE_PARTS, HEDGE_US_MIN, RESTARTS_MAX, pause_us};
use crate::failure::{CopyAnswer, of_copy, small, unmeetable};
use crate::fallbacks::Fallbacks;
use crate::route::{Plan, Served};
use crate::timers::{OpNumber, earlier, take_due};
use crate::view::{Asking, Generation, Turn, Verdict, View};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::Count;
use anser_model::{Need, NodeId, PartitionId};
use anser_proto::client::{Failure, GetRequest};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest, Want};
use anser_proto::{Address, Body, Refusal, Role, Tick};
use answers::{Answers, ReadChoice};
use repair::Repair;
use requests::Asks;
use selection::{arrange, beside, candidates};

/// A get in flight.
#[derive(Debug)]
pub(crate) struct Get {
    op: OpNumber,
    answer_by: Tick,
    generation: Generation,
    served: Served,
    request: GetRequest,
    plan: Plan,
    candidates: Vec<NodeId>,
    /// Index of the next candidate to ask.
    next: usize,
    asks: Asks,
    answers: Answers,
    hedge_at: Option<Tick>,
    /// From this time on, hedged reads ignore the budget.
    hedge_free_at: Tick,
    /// When fallback nodes are asked in place of silent replicas.
    patient_until: Option<Tick>,
    fallbacks: Fallbacks,
    restart_at: Option<Tick>,
    restarts: u8,
    /// The blocking read repair of a strict read.
    repair: Option<Repair>,
}

impl Get {
    pub fn new(
        op: OpNumber,
        answer_by: Tick,
        served: Served,
        request: GetRequest,
        plan: Plan,
        now: Tick,
    ) -> Get {
        Get {
            op,
            answer_by,
            generation: Generation::default(),
            served,
            request,
            plan,
            candidates: Vec::new(),
            next: 0,
            asks: Asks::default(),
            answers: Answers::default(),
            hedge_at: None,
            hedge_free_at: now.plus_us(answer_by.since_us(now) / HEDGE_FREE_PARTS),
            patient_until: None,
            fallbacks: Fallbacks::default(),
            restart_at: None,
            restarts: 0,
            repair: None,
        }
    }

    /// Sends the first requests: as many as the consistency level needs.
    pub fn begin(&mut self, turn: &mut Turn<'_>) -> Verdict {
        turn.view.hedges.earn();
        self.ask_first(turn)
    }

    pub fn wakes_at(&self) -> Tick {
        let repair = self.repair.as_ref().and_then(|repair| repair.copying.wakes_at());
        let asked = earlier(earlier(self.asks.wakes_at(), self.hedge_at), self.patient_until);
        let at = earlier(earlier(asked, repair), self.restart_at);
        at.map_or(self.answer_by, |at| at.min(self.answer_by))
    }

    /// Handles a reply. Replies to requests from before a restart are ignored.
    pub fn on_answer(
        &mut self,
        from: Address,
        generation: Generation,
        body: Body,
        turn: &mut Turn<'_>,
    ) -> Verdict {
        if generation != self.generation || from.role != Role::Replica {
            return Verdict::Wait;
        }
        match body {
            Body::Replicated(reply) => self.on_reply(from.node, reply, turn),
            Body::Refused(refusal) => self.on_refused(from.node, refusal, turn),
            Body::Gossip(_)
            | Body::Replicate(_)
            | Body::ForwardPut(_)
            | Body::ForwardPutReply(_)
            | Body::Client(_)
            | Body::ClientReply(_)
            | Body::Admin(_)
            | Body::AdminReply(_)
            | Body::Sync(_)
            | Body::Synced(_) => Verdict::Wait,
        }
    }

    pub fn on_time(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let now = turn.now.tick;
        if now >= self.answer_by {
            return Verdict::failed(self.failure(turn.view));
        }
        if take_due(&mut self.restart_at, now) {
            return self.restart(turn);
        }
        self.store_again(turn);
        for (node, want) in self.asks.due(now) {
            self.ask(node, want, turn);
        }
        if take_due(&mut self.hedge_at, now) {
            self.hedge(turn);
        }
        if take_due(&mut self.patient_until, now) {
            self.replace_silent(turn);
        }
        Verdict::Wait
    }

    /// Immediately replaces the replicas that are now considered dead.
    pub fn on_deaths(&mut self, turn: &mut Turn<'_>) -> Verdict {
        if self.repair.is_some() {
            return self.judge_repair(turn);
        }
        for node in self.asks.bury(|node| turn.view.is_dead(node)) {
            self.answers.remove(&node);
            self.replace(turn);
        }
        self.judge(turn)
    }

    /// Restarts the read if the new ring record changed the key's epoch.
    pub fn on_ring(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let epoch = self.served.epoch(&self.plan);
        match self.route(turn.view) {
            Some((served, plan)) if served.epoch(&plan) == epoch => Verdict::Wait,
            Some(_) | None => self.restart(turn),
        }
    }

    /// The key's current route, or `None` if its keyspace was dropped.
    fn route(&self, view: &mut View) -> Option<(Served, Plan)> {
        let ring = view.ring.as_mut()?;
        let served = ring.keyspace(&self.request.keyspace).filter(|served| served.id == self.served.id)?;
        Some((served, ring.plan(&served, &self.request.key, self.plan.level)))
    }

    /// Restarts the read if the local replica lost its data: the state that it returned may exist nowhere
    /// else.
    pub fn on_loss(&mut self, lost: &BTreeSet<PartitionId>, turn: &mut Turn<'_>) -> Verdict {
        if lost.contains(&self.plan.partition) { self.restart(turn) } else { Verdict::Wait }
    }

    fn ask_first(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let plan = self.plan.clone();
        let need = match &plan.need {
            Ok(need) => need,
            Err(why) => return Verdict::failed(unmeetable(*why)),
        };
        self.candidates = candidates(turn.view, &plan);
        if !need.met_by(&self.candidates) && !self.add_fallbacks(need, turn.view) {
            return Verdict::failed(self.unavailable(turn.view));
        }
        let mut count = arrange(need, &self.fallbacks, &mut self.candidates);
        if self.is_strict() {
            // A strict read needs these replicas in any case, so asking them now saves a round trip.
            count = count.max(plan.durable.as_ref().map_or(0, Need::total)).min(self.candidates.len());
        }
        self.next = count;
        for at in 0..count {
            let Some(node) = self.candidates.get(at) else { break };
            self.ask(*node, if at == 0 { Want::Full } else { Want::Digest }, turn);
        }
        if let Some(node) = beside(count, &self.candidates, turn.now.tick, turn.view) {
            self.ask_beside(node, turn);
        }
        self.expect(turn);
        self.patient_until = self.is_sloppy(turn.view).then(|| self.patience_ends(turn.now.tick));
        Verdict::Wait
    }

    fn restart(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let Some(route) = self.route(turn.view) else { return Verdict::failed(Failure::UnknownKeyspace) };
        if self.restarts >= RESTARTS_MAX {
            return Verdict::failed(self.failure(turn.view));
        }
        (self.served, self.plan) = route;
        self.restarts += 1;
        self.generation = self.generation.next();
        self.asks = Asks::default();
        self.answers = Answers::default();
        self.fallbacks = Fallbacks::default();
        (self.hedge_at, self.restart_at, self.repair) = (None, None, None);
        self.ask_first(turn)
    }

    fn ask(&mut self, node: NodeId, want: Want, turn: &mut Turn<'_>) {
        self.asks.asked(node, want, turn.now.tick);
        let place = turn.view.place(self.served.id, &self.plan);
        let request = ReplicaRequest::ReadState { place, key: self.request.key.clone(), want };
        turn.view.ask(node, self.asking(), request, turn.out);
    }

    /// Sends a latency probe. The get does not use or await the reply.
    fn ask_beside(&self, node: NodeId, turn: &mut Turn<'_>) {
        if let Some(us) = turn.view.paces.ask(node, self.op, turn.now.tick) {
            turn.view.latency.sample(node, us);
        }
        let place = turn.view.place(self.served.id, &self.plan);
        let request = ReplicaRequest::ReadState { place, key: self.request.key.clone(), want: Want::Digest };
        turn.view.ask(node, Asking { generation: Generation::BESIDE, ..self.asking() }, request, turn.out);
        turn.out.count(Count::ExtraRequest { hedge: false });
    }

    fn on_reply(&mut self, node: NodeId, reply: ReplicaReply, turn: &mut Turn<'_>) -> Verdict {
        let now = turn.now.tick;
        let (want, gc_generation) = match &reply {
            ReplicaReply::State { gc_generation, .. } => (Want::Full, *gc_generation),
            ReplicaReply::Digest { gc_generation, .. } => (Want::Digest, *gc_generation),
            ReplicaReply::Durable => return self.on_durable(node, turn),
            // Only strict keyspaces await read repair, and they never acknowledge from memory.
            ReplicaReply::Held
            | ReplicaReply::DurableAll { .. }
            | ReplicaReply::Minted { .. }
            | ReplicaReply::Page { .. }
            | ReplicaReply::Nodes { .. }
            | ReplicaReply::Range { .. } => {
                return Verdict::Wait;
            }
        };
        turn.view.learn_round(gc_generation);
        let Some(sent) = self.asks.answered(node, want) else { return Verdict::Wait };
        turn.view.latency.sample(node, now.since_us(sent));
        match reply {
            ReplicaReply::State { state, .. } => {
                if self.answers.add_full(node, &state, gc_generation).is_err() {
                    self.asks.spoilt(node);
                    self.answers.remove(&node);
                    self.replace(turn);
                    return self.judge(turn);
                }
            }
            ReplicaReply::Digest { digest, .. } => self.answers.add_digest(node, digest, gc_generation),
            ReplicaReply::Durable
            | ReplicaReply::DurableAll { .. }
            | ReplicaReply::Held
            | ReplicaReply::Minted { .. }
            | ReplicaReply::Page { .. }
            | ReplicaReply::Nodes { .. }
            | ReplicaReply::Range { .. } => {}
        }
        self.decide(turn)
    }

    fn decide(&mut self, turn: &mut Turn<'_>) -> Verdict {
        if self.repair.is_some() {
            return Verdict::Wait;
        }
        let plan = self.plan.clone();
        let Ok(need) = &plan.need else { return Verdict::Wait };
        match self.answers.choose(need, &self.fallbacks) {
            ReadChoice::Wait => Verdict::Wait,
            ReadChoice::FetchFull(mut nodes) => {
                nodes.retain(|node| !self.asks.wants_full(node));
                for node in &nodes {
                    self.ask(*node, Want::Full, turn);
                }
                if !nodes.is_empty() {
                    self.expect(turn);
                }
                Verdict::Wait
            }
            ReadChoice::Finish => self.finish(turn),
        }
    }

    fn on_refused(&mut self, node: NodeId, refusal: Refusal, turn: &mut Turn<'_>) -> Verdict {
        let now = turn.now.tick;
        match of_copy(refusal) {
            CopyAnswer::RingVersion => {
                // A restart needs the newer ring record, which gossip should deliver soon.
                let pause = now.plus_us(pause_us(self.restarts));
                self.restart_at = earlier(self.restart_at, Some(pause));
                return Verdict::Wait;
            }
            CopyAnswer::GcGeneration(gc_generation) => {
                turn.view.learn_round(gc_generation);
                if let Some(want) = self.asks.once_more(node).filter(|_| self.repair.is_none()) {
                    self.ask(node, want, turn);
                    return Verdict::Wait;
                }
            }
            CopyAnswer::Later | CopyAnswer::Never => {}
        }
        if self.repair.is_some() {
            return self.on_store_refused(node, refusal, turn);
        }
        // Ask another replica. If there is none, `judge` schedules a retry.
        if !self.asks.refused(node, refusal) {
            return Verdict::Wait;
        }
        self.answers.remove(&node);
        self.replace(turn);
        self.judge(turn)
    }

    /// Asks the next live candidate, if any.
    fn replace(&mut self, turn: &mut Turn<'_>) {
        let rest = self.candidates.get(self.next..).unwrap_or(&[]);
        let Some(at) = rest.iter().position(|node| !turn.view.is_dead(node)) else {
            self.next = self.candidates.len();
            return;
        };
        let Some(node) = rest.get(at).copied() else { return };
        self.next += at + 1;
        let now = turn.now.tick;
        // A replica that is late with the full state may never send it.
        let late = |node: &NodeId, sent: Tick| {
            now.since_us(sent) >= turn.view.latency.p95_us(node).max(HEDGE_US_MIN)
        };
        let full = self.answers.has_full() || self.asks.full_comes(late);
        self.ask(node, if full { Want::Digest } else { Want::Full }, turn);
        self.expect(turn);
    }

    /// Sends a hedged read, if the budget allows it or the deadline is near.
    fn hedge(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.tick;
        if self.next >= self.candidates.len() || self.repair.is_some() {
            return;
        }
        if now < self.hedge_free_at && !turn.view.hedges.spend() {
            self.hedge_at = Some(self.hedge_free_at);
            return;
        }
        let silent: Vec<(NodeId, Tick)> = self.asks.waiting().collect();
        self.replace(turn);
        turn.out.count(Count::ExtraRequest { hedge: true });
        for (node, sent) in silent {
            turn.view.latency.sample(node, now.since_us(sent));
        }
    }

    /// Schedules the hedged read for the pending replicas' p95 latency, or `hedge_free_at` if that is
    /// earlier.
    fn expect(&mut self, turn: &Turn<'_>) {
        let now = turn.now.tick;
        let more = self.next < self.candidates.len();
        let wait_us = self.asks.p95_us(&turn.view.latency).max(HEDGE_US_MIN);
        let latest = self.hedge_free_at.max(now.plus_us(HEDGE_US_MIN));
        self.hedge_at = more.then(|| now.plus_us(wait_us).min(latest));
    }

    /// Fails the get if the consistency level cannot be met, even with retries and fallback nodes.
    fn judge(&mut self, turn: &mut Turn<'_>) -> Verdict {
        if self.is_possible(turn.view) {
            return Verdict::Wait;
        }
        self.asks.revive(turn.now.tick);
        if self.is_possible(turn.view) || self.replace_lost(turn) {
            Verdict::Wait
        } else {
            Verdict::failed(self.failure(turn.view))
        }
    }

    fn is_possible(&self, view: &View) -> bool {
        let unasked = self.candidates.get(self.next..).unwrap_or(&[]);
        let hoped = |node: &NodeId| {
            let asked = self.asks.hopes_for(node);
            asked.unwrap_or_else(|| unasked.contains(node) && !view.is_dead(node))
        };
        self.plan.need.as_ref().is_ok_and(|need| self.fallbacks.meet(need, hoped))
    }

    fn failure(&self, view: &View) -> Failure {
        if self.answers.len() == 0 && self.asks.reached_nobody() {
            return self.unavailable(view);
        }
        let counted = (self.answers.len(), self.needed());
        // For a strict read that awaits read repair, report the progress of the repair.
        let (acked, needed) = self.repair.as_ref().map_or(counted, Repair::progress);
        Failure::Unknown { acked: small(acked), needed }
    }

    fn unavailable(&self, view: &View) -> Failure {
        let alive = self.plan.row().filter(|node| !view.is_dead(node)).count();
        Failure::Unavailable { needed: self.needed(), alive: small(alive) }
    }

    fn needed(&self) -> u32 {
        small(self.plan.need.as_ref().map_or(0, Need::total))
    }

    fn is_strict(&self) -> bool {
        !self.served.is_sloppy()
    }

    fn asking(&self) -> Asking {
        let epoch = self.served.epoch(&self.plan);
        Asking { op: self.op, generation: self.generation, epoch, deadline: self.answer_by }
    }
}
