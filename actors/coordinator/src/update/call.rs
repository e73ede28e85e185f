//! One update on its way to an executor.
//!
//! Invariant (I-43): at most one executor has the update at a time, and the next one gets it only after a
//! refusal without effect. Silence after a forward, and every other answer, end the call.

use super::presence::Presence;
use super::request::Update;
use super::set::{BlindSet, SetProgress};
use crate::config::{TRIES_MAX, retry_delay_us};
use crate::failure::{Setback, classify_forward_failure, classify_mint_refusal};
use crate::operation::{Cx, Input, Progress};
use crate::requester::Requester;
use crate::timers::OpNumber;
use crate::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{Count, UpdateCount};
use anser_model::NodeId;
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::register::ExecuteReply;
use anser_proto::{Address, Body, Refusal, Role, Tick};

/// The result of one step of a call.
#[derive(Debug)]
pub(super) enum Next {
    /// The call awaits a reply or a timer.
    Wait,
    /// The call goes to the local executor.
    Execute,
    Done(Result<ExecuteReply, Failure>),
}

#[derive(Debug)]
enum Stage {
    /// The call is new, or at the local executor.
    Local,
    Setting(BlindSet),
    /// The node is skipped unless it answers the probe by this time.
    Probing(NodeId, Tick),
    Forwarded(NodeId),
    /// The executor's ring differs from this node's. It is asked again at this time.
    Paused(Tick),
}

#[derive(Debug)]
pub(super) struct Call {
    /// The operation number of the awaited answer. Each stage has its own, so late answers find no call.
    pub op: OpNumber,
    pub requester: Requester,
    pub answer_by: Tick,
    pub update: Update,
    stage: Stage,
    /// The nodes that refused the update or a probe.
    tried: Vec<NodeId>,
    pauses: u8,
    /// The reason for the last refusal.
    failure: Option<Failure>,
}

impl Call {
    pub fn new(requester: Requester, answer_by: Tick, update: Update) -> Call {
        Call {
            op: 0,
            requester: Requester { keyspace: Some(update.served.id), ..requester },
            answer_by,
            update,
            stage: Stage::Local,
            tried: Vec::new(),
            pauses: 0,
            failure: None,
        }
    }

    pub fn start(&mut self, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        let set = self.requester.is_client().then(|| BlindSet::start(&mut self.update, self.answer_by, cx));
        let Some((set, progress)) = set.flatten() else { return self.route(presence, cx) };
        (self.op, self.stage) = (set.op, Stage::Setting(set));
        self.after_set(progress, presence, cx)
    }

    pub fn wakes_at(&self) -> Tick {
        match &self.stage {
            Stage::Setting(set) => set.wakes_at(),
            Stage::Probing(_, until) | Stage::Paused(until) => self.answer_by.min(*until),
            Stage::Local | Stage::Forwarded(_) => self.answer_by,
        }
    }

    pub fn on(&mut self, input: Input<'_>, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        let is_due = self.wakes_at() <= cx.now.tick;
        match (&mut self.stage, input) {
            (Stage::Setting(set), input) => {
                let progress = set.on(input, &mut self.update, cx);
                self.op = set.op;
                self.after_set(progress, presence, cx)
            }
            (&mut Stage::Probing(node, _), Input::Answer(from, _, body)) if from.node == node => {
                self.on_probed(node, &body, presence, cx)
            }
            (&mut Stage::Probing(node, until), _) if until <= cx.now.tick || cx.view.is_dead(&node) => {
                self.skip(node, presence, cx)
            }
            (&mut Stage::Forwarded(node), Input::Answer(from, _, body)) if from.node == node => {
                presence.end_forward(&node);
                let result = self.result_of(node, body, presence, cx);
                self.on_result(node, result, presence, cx)
            }
            (Stage::Forwarded(node), _) if is_due || cx.view.is_dead(node) => {
                presence.end_forward(node);
                Next::Done(Err(self.update.unknown()))
            }
            (Stage::Probing(..) | Stage::Paused(_), _) if is_due => self.route(presence, cx),
            (Stage::Local | Stage::Probing(..) | Stage::Forwarded(_) | Stage::Paused(_), _) => Next::Wait,
        }
    }

    /// Continues with the answer of the executor on `node`.
    pub fn on_result(
        &mut self,
        node: NodeId,
        result: Result<ExecuteReply, Setback>,
        presence: &mut Presence,
        cx: &mut Cx<'_>,
    ) -> Next {
        let failure = match result {
            Ok(reply) => return Next::Done(Ok(reply)),
            Err(Setback::Open) => return Next::Done(Err(self.update.unknown())),
            // A second executor would not relieve the first, which has to store the state too.
            Err(Setback::Final(failure) | Setback::Elsewhere(failure @ Failure::Overloaded)) => {
                return Next::Done(Err(failure));
            }
            Err(Setback::Again) if self.pauses < TRIES_MAX => {
                let until = cx.now.tick.plus_us(retry_delay_us(self.pauses));
                (self.op, self.stage) = (cx.view.next_number(), Stage::Paused(until));
                self.pauses += 1;
                return Next::Wait;
            }
            Err(Setback::Again) => Failure::NotReady,
            Err(Setback::Elsewhere(failure)) => failure,
        };
        self.failure = Some(failure);
        self.tried.push(node);
        self.route(presence, cx)
    }

    /// Asks the best executor that has not refused, or fails if there is none.
    fn route(&mut self, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        self.stage = Stage::Local;
        if let Err(failure) = self.update.refresh(cx.view) {
            return Next::Done(Err(failure));
        }
        let (me, now) = (cx.view.config.me, cx.now.tick);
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
        let Some(node) = node.filter(|_| now < self.answer_by) else {
            let failure = self.failure.take().unwrap_or_else(|| cx.view.unavailable(&self.update.write));
            return Next::Done(Err(failure));
        };
        if node == me {
            return Next::Execute;
        }
        if !presence.needs_probe(&node, now) {
            return self.forward(node, presence, cx);
        }
        self.op = cx.view.next_number();
        self.stage = Stage::Probing(node, presence.probe(node, self.op, &self.update, cx));
        Next::Wait
    }

    fn after_set(&mut self, progress: SetProgress, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        match progress {
            Progress::Wait => Next::Wait,
            Progress::Done(Some(reply)) => Next::Done(Ok(reply)),
            Progress::Done(None) => self.route(presence, cx),
            Progress::Failed(failure) => Next::Done(Err(failure)),
        }
    }

    fn on_probed(&mut self, node: NodeId, answer: &Body, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        if matches!(answer, Body::Refused(Refusal::Busy)) || cx.now.tick >= self.answer_by {
            Next::Done(Err(Failure::Overloaded))
        } else if matches!(answer, Body::ForwardPutReply(_)) {
            self.forward(node, presence, cx)
        } else {
            self.skip(node, presence, cx)
        }
    }

    /// Leaves a node that has not answered its probe, and so does not have the update.
    fn skip(&mut self, node: NodeId, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        cx.out.count(Count::Update(UpdateCount::Failover));
        presence.avoid(node, cx.now.tick);
        self.tried.push(node);
        self.route(presence, cx)
    }

    fn forward(&mut self, node: NodeId, presence: &mut Presence, cx: &mut Cx<'_>) -> Next {
        (self.op, self.stage) = (cx.view.next_number(), Stage::Forwarded(node));
        presence.begin_forward(node);
        let epoch = self.update.served.epoch(&self.update.write);
        let header =
            RequestHeader { op: self.op, attempt: Attempt::default(), epoch, deadline: self.answer_by };
        let to = Address { node, role: Role::Coordinator, slot: 0 };
        cx.out.send(cx.view.envelope(to, header, Body::ForwardExecute(Box::new(self.update.forwarded()))));
        cx.out.count(Count::Update(UpdateCount::Forward));
        Next::Wait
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
            if refusal == Refusal::NotSent {
                presence.avoid(node, cx.now.tick);
            }
            return Err(classify_mint_refusal(
                refusal,
                &cx.view.unavailable(&self.update.write),
                cx.now.wall_ms,
            ));
        }
        let Body::ForwardPutReply(ClientReply { clock, outcome }) = answer else { return Err(Setback::Open) };
        cx.view.learn_stamp(clock);
        if let Outcome::Executed(reply) = outcome {
            return Ok(reply);
        }
        let Outcome::Failed(failure) = outcome else { return Err(Setback::Open) };
        let is_unknown = matches!(failure, Failure::Unknown { .. });
        Err(if is_unknown { Setback::Final(failure) } else { classify_forward_failure(failure) })
    }
}
