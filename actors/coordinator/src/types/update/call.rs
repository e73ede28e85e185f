//! One update on its way to an executor.
//!
//! Invariant (I-43): at most one executor has the update at a time, and the next one gets it only after a
//! refusal without effect. Silence after a forward, and every other answer, end the call. A
//! [blind set](super::set) has its own retries.

use super::overlap::Overlap;
use super::prefetch::PrefetchedRead;
use super::presence::Presence;
use super::request::RoutedUpdate;
use super::set::{BlindSet, SetEnd, SetProgress, is_lone_set};
use crate::config::{TRIES_MAX, retry_delay_us};
use crate::quorum::failure::{Setback, classify_forward_failure, classify_mint_refusal};
use crate::quorum::operation::{Cx, Input, Progress};
use crate::quorum::requester::Requester;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader};
use crate::types::dispatcher::{self, KeyId, Routed};
use crate::types::queue::QueuedCall;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{Count, UpdateCount};
use anser_model::NodeId;
use anser_model::ring::SetOrder;
use anser_model::state::register::Request;
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::consensus::register::ExecuteReply;
use anser_proto::types::update::ForwardUpdate;
use anser_proto::{Body, Refusal, Tick};

type Next = dispatcher::CallStep<ExecuteReply>;

#[derive(Debug)]
enum Stage {
    /// The call is new, or at the local executor.
    Local,
    Setting(BlindSet),
    /// The node is skipped unless it answers the probe by this time.
    Probing(NodeId, Tick),
    /// The node has answered the probe. It gets the update once the read has ended, or at this time.
    AwaitingRead(NodeId, Tick),
    Forwarded(NodeId),
    /// The executor's ring differs from this node's. It is asked again at this time.
    Paused(Tick),
}

#[derive(Debug)]
pub(super) struct UpdateCall {
    /// The operation number of the awaited answer. Each stage has its own, so late answers find no call.
    /// Only a forward that claims a prefetch keeps the number of its probe.
    op: OpNumber,
    requester: Requester,
    pub answer_by: Tick,
    pub update: RoutedUpdate,
    /// The read that the sender's probe began. The executor takes it in the step in which the call arrives.
    pub prefetched: Option<PrefetchedRead>,
    stage: Stage,
    overlap: Overlap,
    /// Whether the update runs as a [`BlindSet`], and not in a batch.
    is_blind: bool,
    /// When the latest executor got the update.
    handed_at: Tick,
    /// The nodes that refused the update or a probe.
    tried: Vec<NodeId>,
    /// The nodes whose answer to a probe said that they are slow. One that is chosen again gets the update.
    reported_slow: Vec<NodeId>,
    pauses: u8,
    /// The reason for the last refusal.
    failure: Option<Failure>,
}

impl QueuedCall for UpdateCall {
    type Reply = ExecuteReply;
    const WAITING_MAX: usize = 4096;

    fn request(&self) -> &Request {
        &self.update.request
    }

    fn answer_by(&self) -> Tick {
        self.answer_by
    }
}

impl Routed for UpdateCall {
    type Router = Presence;

    fn number(&self) -> OpNumber {
        self.op
    }

    fn key_id(&self) -> KeyId {
        KeyId { keyspace: self.update.keyspace_info.id, key: self.update.key.clone() }
    }

    fn wakes_at(&self) -> Tick {
        self.stage_ends_at().min(self.overlap.wakes_at())
    }

    fn awaits_forwards(&self) -> bool {
        matches!(self.stage, Stage::Forwarded(_))
    }

    fn on_returned(
        &mut self,
        result: Result<ExecuteReply, Setback>,
        presence: &mut Presence,
        cx: &mut Cx<'_>,
    ) -> Next {
        self.on_result(cx.view.config.me, result, presence, cx)
    }

    fn answer(self, result: Result<ExecuteReply, Failure>, presence: &mut Presence, cx: &mut Cx<'_>) {
        if result.is_ok() {
            presence.tracker.slow.probe(&self.update.written(), self.requester.since, cx);
        }
        let write = match &self.stage {
            Stage::Setting(set) => set.write_times(),
            _ => None,
        };
        self.requester.answer_write(result.map_or_else(Outcome::Failed, Outcome::Executed), write, cx);
    }
}

impl UpdateCall {
    pub fn new(requester: Requester, answer_by: Tick, update: RoutedUpdate) -> UpdateCall {
        UpdateCall {
            op: 0,
            requester: Requester { keyspace: Some(update.keyspace_info.id), ..requester },
            answer_by,
            is_blind: requester.is_client() && is_lone_set(&update),
            handed_at: requester.since,
            update,
            prefetched: None,
            stage: Stage::Local,
            overlap: Overlap::Nothing,
            tried: Vec::new(),
            reported_slow: Vec::new(),
            pauses: 0,
            failure: None,
        }
    }

    pub fn on(&mut self, input: Input<'_>, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        if let Stage::Setting(set) = &mut self.stage {
            let progress = set.on(input, &mut self.update, presence, cx);
            self.op = set.op;
            return self.after_set(progress, presence, cx);
        }
        let is_due = self.stage_ends_at() <= cx.now.tick;
        // The read shares its operation number with the probe. It goes first, so that the stage below sees
        // whether this input has ended it.
        if !matches!(input, Input::Answer(_, Attempt::PRESENCE, _)) {
            self.overlap.on(&input, &self.update, cx);
        }
        match (&mut self.stage, input) {
            (&mut Stage::Probing(node, _), Input::Answer(from, Attempt::PRESENCE, body))
                if from.node == node =>
            {
                self.on_probed(node, &body, presence, cx)
            }
            (&mut Stage::Probing(node, until), _) if until <= cx.now.tick || cx.view.is_dead(&node) => {
                self.skip(node, presence, cx)
            }
            // No executor has the update yet, so the call fails without effect.
            (Stage::AwaitingRead(..), _) if self.answer_by <= cx.now.tick => {
                Next::Done(Err(Failure::Overloaded))
            }
            // The read only saves time. Without its result, the executor reads the quorum itself.
            (&mut Stage::AwaitingRead(node, _), _) if is_due || !self.overlap.is_reading() => {
                self.forward(node, presence, cx)
            }
            // A late answer to the probe says nothing about the update.
            (&mut Stage::Forwarded(node), Input::Answer(from, attempt, body))
                if from.node == node && attempt != Attempt::PRESENCE =>
            {
                presence.end_forward(&node);
                let result = self.result_of(node, body, presence, cx);
                self.on_result(node, result, presence, cx)
            }
            // The executor may have applied the update. Another one would apply it twice, so the outcome is
            // unknown.
            (&mut Stage::Forwarded(node), _) if is_due || cx.view.is_dead(&node) => {
                presence.end_forward(&node);
                self.on_result(node, Err(Setback::Open), presence, cx)
            }
            // A pause has ended, or else the call's time has, in which case `route` fails it.
            (Stage::Probing(..) | Stage::Paused(_), _) if is_due => self.route(presence, cx),
            _ => Next::Wait,
        }
    }

    fn stage_ends_at(&self) -> Tick {
        match &self.stage {
            Stage::Setting(set) => set.wakes_at(),
            Stage::Probing(_, until) | Stage::AwaitingRead(_, until) | Stage::Paused(until) => {
                self.answer_by.min(*until)
            }
            Stage::Local | Stage::Forwarded(_) => self.answer_by,
        }
    }

    /// Continues with the answer of the executor on `node`.
    fn on_result(
        &mut self,
        node: NodeId,
        result: Result<ExecuteReply, Setback>,
        presence: &mut Presence,
        cx: &mut Cx<'_>,
    ) -> Next {
        if matches!(result, Err(Setback::Open | Setback::Final(Failure::Unknown { .. }))) {
            self.note_timeout(node, presence, cx);
        }
        let failure = match result {
            Ok(reply) => return Next::Done(Ok(reply)),
            Err(Setback::Open) => return Next::Done(Err(self.update.unknown())),
            // A second executor would not relieve the first, which has to store the state too.
            Err(Setback::Final(failure) | Setback::Elsewhere(failure @ Failure::Overloaded)) => {
                return Next::Done(Err(failure));
            }
            // The ring version or GC generation should catch up soon. The executor stays eligible, since a
            // key's updates have one order only while all coordinators choose the same one (I-49).
            Err(Setback::Again) if self.pauses < TRIES_MAX => {
                let until = cx.now.tick.plus_us(retry_delay_us(self.pauses));
                self.op = cx.view.next_number();
                self.stage = Stage::Paused(until);
                self.pauses += 1;
                return Next::Wait;
            }
            Err(Setback::Again) => Failure::NotReady,
            Err(Setback::Elsewhere(failure)) => failure,
        };
        // Only refusals without effect get here, so another executor may have the update.
        self.failure = Some(failure);
        self.tried.push(node);
        self.route(presence, cx)
    }

    /// Asks the best executor that has not refused, or fails if there is none.
    pub fn route(&mut self, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        self.stage = Stage::Local;
        self.overlap = Overlap::Nothing;
        if let Err(failure) = self.update.refresh(cx.view) {
            return Next::Done(Err(failure));
        }
        let me = cx.view.config.me;
        let now = cx.now.tick;
        let may_be_put = self.is_blind && now < self.answer_by;
        if may_be_put && self.update.keyspace_info.set_order == SetOrder::Timestamp {
            let started = BlindSet::start_by_timestamp(&mut self.update, self.answer_by, cx);
            return self.follow_set(started, presence, cx);
        }
        let node = if self.requester.is_client() {
            presence.reprobe(&self.update, cx);
            // Fallback nodes substitute for replicas that are down, not for full ones.
            let is_full = self.failure == Some(Failure::DiskFull);
            let is_eligible = |node: &NodeId| {
                !self.tried.contains(node) && (!is_full || self.update.write.is_replica(node))
            };
            presence.choose(&self.update, cx.view, now, is_eligible)
        } else {
            // One hop at most, so that coordinators with different views cannot pass an update in a circle.
            self.failure.get_or_insert(Failure::NotReady);
            Some(me).filter(|me| !self.tried.contains(me) && self.update.may_execute(me))
        };
        if may_be_put {
            // Without an executor it is still written, but in no order with other commands.
            let executor = node.filter(|node| self.update.write.is_current_replica(node));
            let started = BlindSet::start(&mut self.update, executor, self.answer_by, presence, cx);
            return self.follow_set(started, presence, cx);
        }
        // A call whose time has ended gets no executor, which would turn a failure into an unknown outcome.
        let node = if now < self.answer_by { node } else { None };
        let Some(node) = node else {
            let failure = self.failure.take().unwrap_or_else(|| cx.view.unavailable(&self.update.write));
            return Next::Done(Err(failure));
        };
        if node == me {
            self.handed_at = now;
            return Next::Enqueue;
        }
        // A forward cannot be repeated elsewhere, so a node that may have crashed must first answer a probe.
        if !presence.needs_probe(&node, now) {
            return self.forward(node, presence, cx);
        }
        self.op = cx.view.next_number();
        let asks_prefetch = self.update.read.is_local(&node);
        let read_by = asks_prefetch.then_some(self.answer_by);
        self.stage = Stage::Probing(node, presence.probe(node, self.op, &self.update, read_by, cx));
        self.overlap = if asks_prefetch {
            Overlap::AtExecutor
        } else {
            Overlap::begin(&self.update, &node, self.op, self.answer_by, cx)
        };
        Next::Wait
    }

    /// Marks an executor that has given no result as slow, unless it is dead or had very little time.
    fn note_timeout(&self, node: NodeId, presence: &mut Presence, cx: &mut Cx<'_>) {
        let is_late = cx.now.tick.since_us(self.handed_at) >= presence.patience_us(&node);
        if is_late && !cx.view.is_dead(&node) {
            presence.note_slow(node, cx);
        }
    }

    /// Continues with a blind set that has just started.
    fn follow_set(
        &mut self,
        (set, progress): (BlindSet, SetProgress),
        presence: &mut Presence,
        cx: &mut Cx<'_>,
    ) -> Next {
        self.op = set.op;
        self.handed_at = cx.now.tick;
        self.stage = Stage::Setting(set);
        self.after_set(progress, presence, cx)
    }

    #[inline]
    fn after_set(&mut self, progress: SetProgress, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        let end = match progress {
            Progress::Wait => return Next::Wait,
            Progress::Failed(failure) => return Next::Done(Err(failure)),
            Progress::Done(end) => end,
        };
        match end {
            SetEnd::Written(reply) => Next::Done(Ok(reply)),
            // The set has written nothing, so the update starts again with all executors.
            SetEnd::NeedsBatch => {
                self.is_blind = false;
                self.tried.clear();
                self.route(presence, cx)
            }
            SetEnd::Silent(node) => self.skip(node, presence, cx),
            SetEnd::Slow(node) => {
                cx.out.count(Count::Update(UpdateCount::Failover));
                self.note_timeout(node, presence, cx);
                self.tried.push(node);
                self.route(presence, cx)
            }
            SetEnd::Refused(node, refusal) => {
                // Nothing was written, and a put prefers another minter to a failure.
                let setback = match self.classify(node, refusal, presence, cx) {
                    Setback::Again => Setback::Again,
                    _ => Setback::Elsewhere(Failure::NotReady),
                };
                self.on_result(node, Err(setback), presence, cx)
            }
        }
    }

    fn on_probed(&mut self, node: NodeId, answer: &Body, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        // A busy executor is not skipped, since it would have to store the next executor's state too.
        if matches!(answer, Body::Refused(Refusal::Busy)) || cx.now.tick >= self.answer_by {
            Next::Done(Err(Failure::Overloaded))
        } else if let Body::ForwardPutReply(reply) = answer {
            // A failure means that the node finds itself slow. It stays eligible, in case no other is better.
            if matches!(reply.outcome, Outcome::Failed(_)) && !self.reported_slow.contains(&node) {
                self.reported_slow.push(node);
                presence.tracker.slow.insert(node, cx.now.tick);
                return self.route(presence, cx);
            }
            let Some(until) = self.overlap.grace_end(cx.now.tick) else {
                return self.forward(node, presence, cx);
            };
            self.stage = Stage::AwaitingRead(node, until);
            Next::Wait
        } else {
            self.skip(node, presence, cx)
        }
    }

    /// Leaves a node that has not answered its probe, and so does not have the update.
    fn skip(&mut self, node: NodeId, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        cx.out.count(Count::Update(UpdateCount::Failover));
        presence.tracker.avoid(node, cx.now.tick);
        self.tried.push(node);
        self.route(presence, cx)
    }

    fn forward(&mut self, node: NodeId, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        // The executor recognizes the update of a prefetch by the number of its probe.
        if !matches!(self.overlap, Overlap::AtExecutor) {
            self.op = cx.view.next_number();
        }
        self.stage = Stage::Forwarded(node);
        self.handed_at = cx.now.tick;
        presence.begin_forward(node);
        let epoch = self.update.keyspace_info.epoch(&self.update.write);
        let header =
            RequestHeader { op: self.op, attempt: Attempt::default(), epoch, deadline: self.answer_by };
        let execute = self.update.forwarded();
        let body = match self.overlap.take() {
            Some(read) => Body::ForwardUpdate(Box::new(ForwardUpdate { execute, read })),
            None => Body::ForwardExecute(Box::new(execute)),
        };
        cx.view.forward(node, header, body, cx.out);
        cx.out.count(Count::Update(UpdateCount::Forward));
        Next::Wait
    }

    /// Classifies an executor's refusal, and avoids the executor if it is unreachable.
    fn classify(&self, node: NodeId, refusal: Refusal, presence: &mut Presence, cx: &Cx<'_>) -> Setback {
        if refusal == Refusal::NotSent {
            presence.tracker.avoid(node, cx.now.tick);
        }
        classify_mint_refusal(refusal, &cx.view.unavailable(&self.update.write), cx.now.wall_ms)
    }

    /// Classifies the answer to a forward.
    fn result_of(
        &self,
        node: NodeId,
        answer: Body,
        presence: &mut Presence,
        cx: &mut Cx<'_>,
    ) -> Result<ExecuteReply, Setback> {
        if let Body::Refused(refusal) = answer {
            return Err(self.classify(node, refusal, presence, cx));
        }
        // An unexpected answer does not prove that the update had no effect.
        let Body::ForwardPutReply(ClientReply { clock, outcome }) = answer else { return Err(Setback::Open) };
        cx.view.learn_stamp(clock);
        if let Outcome::Executed(reply) = outcome {
            return Ok(reply);
        }
        let Outcome::Failed(failure) = outcome else { return Err(Setback::Open) };
        // The executor's own report of an unknown outcome is passed on, with its count of acknowledgements.
        Err(if failure.is_unknown() { Setback::Final(failure) } else { classify_forward_failure(failure) })
    }
}
