//! The state machine of one quorum read, which gets and updates share.
//!
//! 1. It asks the R best replicas: the first for the key's state, and the others for a *digest*, its hash.
//! 2. A slow replica triggers a *hedged read* of a further one, and one that refuses is replaced. If too few
//!    replicas remain, a sloppy quorum asks fallback nodes ([`sloppy`]).
//! 3. A replica whose digest differs is asked for its state. [`answers`] decides when R replicas count.
//! 4. [`finish`] merges the states, and sends the result to the stale replicas, which is *read repair*.
//!
//! Invariant: [`ReadAnswers`] ensures I-8, and the receipt counts only replicas that answered (I-11).

mod answers;
mod confirmation;
mod copy;
mod finish;
mod repair;
mod requests;
pub(crate) mod selection;
mod sloppy;
mod spares;

use crate::config::{HEDGE_FREE_PARTS, RESTARTS_MAX, retry_delay_us};
use crate::quorum::failure::{ReplicaRefusal, classify_refusal, count_u32, unmeetable};
use crate::quorum::fallbacks::FallbackNodes;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::route::{KeyspaceInfo, Plan};
use crate::quorum::timers::{OpNumber, earlier, take_due};
use crate::quorum::view::{Attempt, RequestHeader, View};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use anser_model::ring::DcName;
use anser_model::{GcGeneration, Key, KeyspaceId, NodeId, PartitionId, Requirement};
use anser_proto::client::Failure;
use anser_proto::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Refusal, Role, Tick};
use answers::{ReadAnswers, ReadChoice};
pub(crate) use copy::CopyOperation;
pub(crate) use finish::{ReadResult, Stamps};
use repair::ReadRepair;
use requests::ReadRequests;
use selection::{Candidates, arrange_from, candidates, probe_target};

/// The information that a read must obtain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The merged state, as a get needs it.
    State,
    /// The merged state, unless all replicas that answer have the same one as the local replica.
    Difference,
    /// Only the [`Stamps`]. Nothing is repaired.
    Stamp,
}

/// A quorum read in flight.
#[derive(Debug)]
pub(crate) struct QuorumRead {
    op: OpNumber,
    answer_by: Tick,
    attempt: Attempt,
    /// The highest known GC generation when this attempt began.
    gc_generation: GcGeneration,
    keyspace_info: KeyspaceInfo,
    key: Key,
    plan: Plan,
    scope: Scope,
    allows_fallbacks: bool,
    /// Whether a strict keyspace makes the read wait until its result is durable.
    allows_blocking_repair: bool,
    /// A replica that is asked in any case, and before the others.
    first: Option<NodeId>,
    /// Whether a replica has answered that it does not serve the key.
    is_declined: bool,
    stamps: Stamps,
    candidates: Candidates,
    /// Index of the next candidate to ask.
    next: usize,
    requests: ReadRequests,
    answers: ReadAnswers,
    hedge_at: Option<Tick>,
    /// From this time on, hedged reads ignore the budget.
    hedge_free_at: Tick,
    /// When fallback nodes are asked in place of silent replicas.
    fallback_at: Option<Tick>,
    fallbacks: FallbackNodes,
    restart_at: Option<Tick>,
    restarts: u8,
    /// The blocking read repair of a strict read.
    repair: Option<Box<ReadRepair>>,
    /// The source data centre of a [`CopyOperation`].
    copied_from: Option<DcName>,
}

impl QuorumRead {
    pub fn new(
        op: OpNumber,
        answer_by: Tick,
        keyspace_info: KeyspaceInfo,
        plan: Plan,
        key: Key,
        scope: Scope,
        now: Tick,
    ) -> QuorumRead {
        QuorumRead {
            op,
            answer_by,
            attempt: Attempt::default(),
            gc_generation: GcGeneration(0),
            keyspace_info,
            key,
            plan,
            scope,
            allows_fallbacks: true,
            allows_blocking_repair: true,
            first: None,
            is_declined: false,
            stamps: Stamps::default(),
            candidates: Candidates::new(),
            next: 0,
            requests: ReadRequests::default(),
            answers: ReadAnswers::default(),
            hedge_at: None,
            hedge_free_at: now.plus_us(answer_by.since_us(now) / HEDGE_FREE_PARTS),
            fallback_at: None,
            fallbacks: FallbackNodes::default(),
            restart_at: None,
            restarts: 0,
            repair: None,
            copied_from: None,
        }
    }

    /// Counts only replicas, even in a sloppy quorum.
    pub fn without_fallbacks(self) -> QuorumRead {
        QuorumRead { allows_fallbacks: false, ..self }
    }

    /// Awaits no repair, even in a strict keyspace. No client may see the result.
    pub fn without_blocking_repair(self) -> QuorumRead {
        QuorumRead { allows_blocking_repair: false, ..self }
    }

    /// Includes a replica in the first requests.
    pub fn starting_with(self, first: Option<NodeId>) -> QuorumRead {
        QuorumRead { first, ..self }
    }

    pub fn op(&self) -> OpNumber {
        self.op
    }

    pub fn keyspace(&self) -> KeyspaceId {
        self.keyspace_info.id
    }

    pub fn key(&self) -> &Key {
        &self.key
    }

    /// Sends the first requests: as many as the consistency level needs.
    pub fn begin(&mut self, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        cx.view.hedges.earn();
        self.ask_first(cx)
    }
}

impl OpMachine<ReadResult> for QuorumRead {
    fn wakes_at(&self) -> Tick {
        let repair = self.repair.as_ref().and_then(|repair| repair.replication.wakes_at());
        let asked = earlier(earlier(self.requests.wakes_at(), self.hedge_at), self.fallback_at);
        let at = earlier(earlier(asked, repair), self.restart_at);
        at.map_or(self.answer_by, |at| at.min(self.answer_by))
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        match input {
            Input::Answer(from, attempt, body) => self.on_answer(from, attempt, body, cx),
            Input::Timeout => self.on_timeout(cx),
            Input::Deaths => self.on_deaths(cx),
            Input::Loss(lost) => self.on_loss(lost, cx),
            Input::Ring => self.on_ring(cx),
        }
    }
}

impl QuorumRead {
    /// Handles a reply. Replies to requests from before a restart are ignored.
    fn on_answer(
        &mut self,
        from: Address,
        attempt: Attempt,
        body: Body,
        cx: &mut Cx<'_>,
    ) -> Progress<ReadResult> {
        if attempt != self.attempt || from.role != Role::Replica {
            return Progress::Wait;
        }
        match body {
            Body::Replicated(reply) => self.on_reply(from.node, reply, cx),
            Body::Refused(refusal) => self.on_refused(from.node, refusal, cx),
            _ => Progress::Wait,
        }
    }

    fn on_timeout(&mut self, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        let now = cx.now.tick;
        if now >= self.answer_by {
            return Progress::Failed(self.failure(cx.view));
        }
        if take_due(&mut self.restart_at, now) {
            return self.restart(cx);
        }
        self.store_again(cx);
        for (node, want) in self.requests.due(now) {
            self.ask(node, want, cx);
        }
        if take_due(&mut self.hedge_at, now) {
            self.hedge(cx);
        }
        if take_due(&mut self.fallback_at, now) {
            self.replace_silent(cx);
        }
        Progress::Wait
    }

    /// Immediately replaces the replicas that are now considered dead.
    fn on_deaths(&mut self, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        if self.repair.is_some() {
            return self.judge_repair(cx);
        }
        for node in self.requests.give_up_dead(|node| cx.view.is_dead(node)) {
            // It may have sent a digest, whose state can no longer be fetched.
            self.answers.remove(&node);
            self.replace(cx);
        }
        self.judge(cx)
    }

    /// Restarts the read if the new ring record changed the key's epoch.
    fn on_ring(&mut self, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        let epoch = self.keyspace_info.epoch(&self.plan);
        match self.route(cx.view) {
            Some((keyspace_info, plan)) if keyspace_info.epoch(&plan) == epoch => Progress::Wait,
            Some(_) | None => self.restart(cx),
        }
    }

    /// Restarts the read if the local replica lost its data: the state that it returned may exist nowhere
    /// else.
    fn on_loss(&mut self, lost: &BTreeSet<PartitionId>, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        if lost.contains(&self.plan.partition) { self.restart(cx) } else { Progress::Wait }
    }

    fn ask_first(&mut self, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        let plan = self.plan.clone();
        let need = match &plan.need {
            Ok(need) => need,
            Err(why) => return Progress::Failed(unmeetable(*why)),
        };
        self.gc_generation = cx.view.gc_generation();
        self.candidates = candidates(cx.view, &plan);
        if !need.met_by(&self.candidates) && !self.add_fallbacks(need, cx.view) {
            return Progress::Failed(cx.view.unavailable(&self.plan));
        }
        // The first `count` candidates meet the level. The rest are spares, for hedges and replacements.
        let mut count = arrange_from(self.first, need, &self.fallbacks, &mut self.candidates);
        if self.is_strict() && self.scope != Scope::Stamp {
            // A strict read needs these replicas in any case, so asking them now saves a round trip.
            count = count.max(plan.durable.as_ref().map_or(0, Requirement::total)).min(self.candidates.len());
        }
        if self.is_confirming() {
            count = self.candidates.len();
        }
        self.next = count;
        for at in 0..count {
            let Some(node) = self.candidates.get(at) else { break };
            // Replicas usually agree, so one state suffices, and digests confirm it.
            let is_full = at == 0 && self.scope == Scope::State;
            self.ask(*node, if is_full { ReadMode::Full } else { ReadMode::Digest }, cx);
        }
        // A replica that once was slow is not asked, so its latency would otherwise never be measured again.
        if let Some(node) = probe_target(count, &self.candidates, cx.now.tick, cx.view) {
            let place = cx.view.place(self.keyspace_info.id, &self.plan);
            cx.view.probe(node, self.header(), place, &self.key, cx.now.tick, cx.out);
        }
        self.expect(cx);
        self.fallback_at = self.is_sloppy().then(|| self.fallback_time(cx.now.tick));
        Progress::Wait
    }

    fn restart(&mut self, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        let Some(route) = self.route(cx.view) else { return Progress::Failed(Failure::UnknownKeyspace) };
        if self.restarts >= RESTARTS_MAX {
            return Progress::Failed(self.failure(cx.view));
        }
        (self.keyspace_info, self.plan) = route;
        self.restarts += 1;
        // No earlier answer may count, and the new attempt number also excludes those still in flight.
        self.attempt = self.attempt.next();
        self.requests = ReadRequests::default();
        self.answers = ReadAnswers::default();
        self.fallbacks = FallbackNodes::default();
        self.hedge_at = None;
        self.restart_at = None;
        self.repair = None;
        self.ask_first(cx)
    }

    fn ask(&mut self, node: NodeId, want: ReadMode, cx: &mut Cx<'_>) {
        let want = if self.scope == Scope::Stamp { ReadMode::Stamp } else { want };
        self.requests.asked(node, want, cx.now.tick);
        let place = cx.view.place(self.keyspace_info.id, &self.plan);
        let request = ReplicaRequest::ReadState { place, key: self.key.clone(), want };
        cx.view.ask(node, self.header(), request, cx.out);
    }

    fn on_reply(&mut self, node: NodeId, reply: ReplicaReply, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        let now = cx.now.tick;
        let (want, gc_generation) = match &reply {
            ReplicaReply::State { gc_generation, .. } => (ReadMode::Full, *gc_generation),
            ReplicaReply::Digest { gc_generation, .. } => (ReadMode::Digest, *gc_generation),
            ReplicaReply::Stamp { gc_generation, .. } => (ReadMode::Stamp, *gc_generation),
            ReplicaReply::Durable | ReplicaReply::Hidden => return self.on_durable(node, cx),
            // Strict keyspaces never acknowledge from memory. A copy may, like the write that it follows.
            ReplicaReply::InMemory if self.copied_from.is_some() => return self.on_durable(node, cx),
            _ => return Progress::Wait,
        };
        cx.view.learn_gc_generation(gc_generation);
        // A reply that is not awaited, such as a duplicate, is neither an answer nor a latency sample.
        let Some(sent) = self.requests.answered(node, want) else { return Progress::Wait };
        cx.view.latency.sample(node, now.since_us(sent));
        match reply {
            ReplicaReply::State { state, .. } => {
                let added = self.answers.add_full(node, &state, gc_generation);
                // The state does not decode, so the read goes on without this replica.
                if added.is_err() {
                    self.requests.give_up(node);
                    self.answers.remove(&node);
                    self.replace(cx);
                    return self.judge(cx);
                }
            }
            ReplicaReply::Digest { digest, .. } => self.answers.add_digest(node, digest, gc_generation),
            ReplicaReply::Stamp { newest, has_cells, .. } => {
                self.stamps.add(newest, has_cells);
                // Stamps need not agree. With one digest for all, they count as a unanimous answer.
                self.answers.add_digest(node, 0, gc_generation);
            }
            _ => {}
        }
        self.decide(cx)
    }

    fn decide(&mut self, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        // The result is fixed once its repair has begun, since only that state is being made durable.
        if self.repair.is_some() {
            return Progress::Wait;
        }
        let plan = self.plan.clone();
        let Ok(need) = &plan.need else { return Progress::Wait };
        if let Some(read) = self.finish_without_states(need, cx.view) {
            return Progress::Done(read);
        }
        if self.scope == Scope::Stamp {
            return Progress::Wait;
        }
        match self.answers.choose(need, &self.fallbacks) {
            ReadChoice::Wait => Progress::Wait,
            // An unknown digest may stand for a newer write, so it counts only once its state is here.
            ReadChoice::FetchFull(mut nodes) => {
                nodes.retain(|node| !self.requests.wants_full(node));
                for node in &nodes {
                    self.ask(*node, ReadMode::Full, cx);
                }
                if !nodes.is_empty() {
                    self.expect(cx);
                }
                Progress::Wait
            }
            // A merge could return a deleted value, whose tombstone was erased between two answers (I-22).
            ReadChoice::Finish if self.answers.may_span_gc(self.gc_generation) => self.restart(cx),
            ReadChoice::Finish => self.finish(cx),
        }
    }

    fn on_refused(&mut self, node: NodeId, refusal: Refusal, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        let now = cx.now.tick;
        match classify_refusal(refusal) {
            ReplicaRefusal::RingVersion => {
                // A restart needs the newer ring record, which gossip should deliver soon.
                let pause = now.plus_us(retry_delay_us(self.restarts));
                self.restart_at = earlier(self.restart_at, Some(pause));
                return Progress::Wait;
            }
            ReplicaRefusal::GcGeneration(gc_generation) => {
                cx.view.learn_gc_generation(gc_generation);
                // A read can be repeated in the newer generation. A repair cannot, since its state was read
                // in the older one.
                if self.repair.is_none()
                    && let Some(want) = self.requests.retry_of(node)
                {
                    self.ask(node, want, cx);
                    return Progress::Wait;
                }
            }
            ReplicaRefusal::Later | ReplicaRefusal::Never => {}
        }
        if self.repair.is_some() {
            return self.on_store_refused(node, refusal, cx);
        }
        // Ask another replica. If there is none, `judge` schedules a retry.
        if !self.requests.refused(node, refusal) {
            return Progress::Wait;
        }
        self.is_declined |=
            matches!(refusal, Refusal::NotServing | Refusal::Lost) && self.plan.is_current_replica(&node);
        // Fallback nodes may have been asked while this replica was silent.
        if self.is_quorum_lost() {
            self.dismiss_fallbacks();
        }
        self.answers.remove(&node);
        self.replace(cx);
        self.judge(cx)
    }

    /// Fails the read if the consistency level cannot be met, even with retries and fallback nodes.
    fn judge(&mut self, cx: &mut Cx<'_>) -> Progress<ReadResult> {
        if self.is_possible(cx.view) {
            return Progress::Wait;
        }
        // The spares do not suffice, so the replicas that refused are asked again. Fallback nodes come last,
        // because they hold only recent writes.
        self.requests.schedule_retries(cx.now.tick);
        if self.is_possible(cx.view) || self.replace_lost(cx) {
            Progress::Wait
        } else {
            Progress::Failed(self.failure(cx.view))
        }
    }

    fn is_possible(&self, view: &View) -> bool {
        let unasked = self.candidates.get(self.next..).unwrap_or(&[]);
        let expected = |node: &NodeId| {
            let asked = self.requests.expects(node);
            asked.unwrap_or_else(|| unasked.contains(node) && !view.is_dead(node))
        };
        self.plan.need.as_ref().is_ok_and(|need| self.fallbacks.meet(need, expected))
    }

    /// The failure to report if the read ends now.
    pub fn failure(&self, view: &View) -> Failure {
        if self.answers.len() == 0 && self.requests.reached_none() {
            return view.unavailable(&self.plan);
        }
        let counted = (self.answers.len(), self.plan.needed());
        // For a strict read that awaits read repair, report the progress of the repair.
        let (acked, needed) = self.repair.as_deref().map_or(counted, ReadRepair::progress);
        Failure::Unknown { acked: count_u32(acked), needed }
    }

    fn is_strict(&self) -> bool {
        !self.keyspace_info.is_sloppy() && self.allows_blocking_repair
    }

    fn header(&self) -> RequestHeader {
        let epoch = self.keyspace_info.epoch(&self.plan);
        RequestHeader { op: self.op, attempt: self.attempt, epoch, deadline: self.answer_by }
    }
}
