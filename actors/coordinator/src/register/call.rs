//! One request on its way to a result: a fast read if possible, then one proposer after another.
//!
//! Invariant (I-33): an attempt is marked as a retry if an earlier one may have been proposed, and a write is
//! *failed* only if none of this coordinator's attempts was or will be proposed.

mod evaluation;
mod outcome;

use super::answer::Answer;
use super::preference::{Preference, SILENCE_US_MAX};
use super::read::{FastRead, ReadStep};
use super::request::{Form, Validated};
use super::target::{Target, transfer_us};
use crate::config::{MARGIN_US_MAX, RESTARTS_MAX};
use crate::dispatcher::{self, KeyId, Routed};
use crate::failure::{Setback, classify_forward_failure, classify_mint_refusal};
use crate::operation::Cx;
use crate::queue::Queued;
use crate::requester::Requester;
use crate::timers::OpNumber;
use crate::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{Count, RegisterCount};
use anser_model::NodeId;
use anser_model::operation::Reply;
use anser_model::state::register::Request;
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::register::ExecuteRequest;
use anser_proto::{Address, Body, Refusal, Role, Tick};
use evaluation::Evaluation;

/// Most fast reads and proposals that one call asks for.
const ATTEMPTS_MAX: Attempt = Attempt(64);
/// A call keeps its remaining time divided by this number for another proposer, unless the first is known to
/// be slow. Not more, since a rival helps only if rounds are quick.
const RESERVE_PARTS: u64 = 4;
/// The first wait before a running proposer gets a request again, unless it is known to be slower. The wait
/// then doubles. A request is lost with its connection, while probes succeed on the next one.
const RESEND_US_FIRST: u64 = 2_000_000;

type Next = dispatcher::Next<Vec<Reply>>;

/// An attempt at another node's proposer that has not been answered.
#[derive(Clone, Copy, Debug)]
struct Forward {
    node: NodeId,
    attempt: Attempt,
    sent: Tick,
}

/// When the call stops waiting for its latest forward.
#[derive(Clone, Copy, Debug)]
struct Patience {
    forward: Forward,
    /// The next check that the proposer is running.
    until: Tick,
    /// When a running proposer gets the request again.
    resend_at: Tick,
    /// From this time on, even a running proposer is replaced. It may be cut off from the other replicas.
    limit: Tick,
}

#[derive(Debug)]
pub(super) struct Call {
    pub op: OpNumber,
    pub requester: Requester,
    pub answer_by: Tick,
    pub form: Form,
    pub target: Target,
    /// The request as it arrived.
    pub request: Request,
    attempt: Attempt,
    read: Option<FastRead>,
    /// Set while a fast read loads pages.
    evaluation: Option<Box<Evaluation>>,
    /// The proposers that were asked in the key's current epoch.
    tried: Vec<NodeId>,
    forwards: Vec<Forward>,
    patience: Option<Patience>,
    /// Whether an attempt that is not in `forwards` may have been proposed.
    is_proposed: bool,
    /// The reason for which the last attempt failed.
    failure: Option<Failure>,
}

impl Queued for Call {
    type Reply = Vec<Reply>;
    const WAITING_MAX: usize = 1024;

    fn request(&self) -> &Request {
        &self.request
    }

    fn answer_by(&self) -> Tick {
        self.answer_by
    }
}

impl Routed for Call {
    type Router = Preference;

    fn number(&self) -> OpNumber {
        self.evaluation.as_ref().and_then(|evaluation| evaluation.working_set.awaited()).unwrap_or(self.op)
    }

    fn key_id(&self) -> KeyId {
        self.target.id()
    }

    fn wakes_at(&self) -> Tick {
        let at = self.read.as_ref().map(FastRead::wakes_at).or(self.patience.map(|patience| patience.until));
        at.map_or(self.answer_by, |at| at.min(self.answer_by))
    }

    fn awaits_forwards(&self) -> bool {
        !self.forwards.is_empty()
    }

    fn on_returned(
        &mut self,
        result: Result<Vec<Reply>, Setback>,
        preference: &mut Preference,
        cx: &mut Cx<'_>,
    ) -> Next {
        match result {
            Ok(replies) => Next::Done(Ok(replies)),
            Err(setback) => {
                // The failures of forwards were dropped while the proposer had the call.
                self.is_proposed = self.may_be_proposed();
                self.forwards.clear();
                self.tried.push(cx.view.config.me);
                self.on_undecided(setback, preference, cx)
            }
        }
    }

    fn answer(self, result: Result<Vec<Reply>, Failure>, _: &mut Preference, cx: &mut Cx<'_>) {
        outcome::answer(self, result, cx);
    }
}

impl Call {
    pub fn new(op: OpNumber, requester: Requester, answer_by: Tick, validated: Validated) -> Call {
        let Validated { form, target, request } = validated;
        Call {
            op,
            requester: Requester { keyspace: Some(target.keyspace), ..requester },
            answer_by,
            form,
            target,
            request,
            attempt: Attempt::default(),
            read: None,
            evaluation: None,
            tried: Vec::new(),
            forwards: Vec::new(),
            patience: None,
            is_proposed: false,
            failure: None,
        }
    }

    /// The request as the next attempt must carry it.
    pub fn next_attempt(&self) -> Request {
        Request { retry: self.request.retry || self.may_be_proposed(), ..self.request.clone() }
    }

    /// Records that the local proposer may have applied the request.
    pub fn mark_proposed(&mut self) {
        self.is_proposed = true;
    }

    /// Starts a fast read, or looks for a proposer if this node cannot make one.
    pub fn read(&mut self, preference: &Preference, cx: &mut Cx<'_>) -> Next {
        let is_possible = self.target.plan.is_current_replica(&cx.view.config.me)
            && self.form != Form::GcRead
            && self.attempt <= Attempt(RESTARTS_MAX)
            && !preference.steps_aside(&self.target, cx.view, cx.now.tick)
            && self.target.check_available(cx.view).is_ok();
        if !is_possible {
            return self.route(preference, cx);
        }
        self.attempt = self.attempt.next();
        self.read = Some(FastRead::start(&self.target, self.header(), cx));
        Next::Wait
    }

    /// Asks the best proposer that has not been asked, or waits or fails if there is none.
    pub fn route(&mut self, preference: &Preference, cx: &mut Cx<'_>) -> Next {
        self.read = None;
        self.evaluation = None;
        self.patience = None;
        if let Err(failure) = self.refresh(cx).and_then(|_| self.target.check_available(cx.view)) {
            return self.fail(failure);
        }
        let me = cx.view.config.me;
        let now = cx.now.tick;
        // One hop at most, so that coordinators with different views cannot pass a request in a circle.
        let is_forwarded = !self.requester.is_client() && self.requester.address.node != me;
        // Another proposer might find a quorum without the replica whose state GC needs decided.
        let may_forward = !is_forwarded && self.form != Form::GcRead;
        // A proposer that runs out of time says so within the margin. A rival could then only disrupt it.
        let margin_us = if self.tried.is_empty() { 0 } else { MARGIN_US_MAX };
        let has_attempts = self.attempt < ATTEMPTS_MAX && now.plus_us(margin_us) < self.answer_by;
        // The sender of a declined request turns to the next proposer.
        let declines = is_forwarded && preference.steps_aside(&self.target, cx.view, now);
        let is_eligible = |node: &NodeId| {
            let may_ask = if *node == me { !declines } else { may_forward };
            may_ask && !self.tried.contains(node)
        };
        let Some(node) = preference.choose(&self.target, cx.view, now, is_eligible).filter(|_| has_attempts)
        else {
            let failure = self.failure.clone().unwrap_or(Failure::NotReady);
            return if self.forwards.is_empty() { self.fail(failure) } else { Next::Wait };
        };
        self.attempt = self.attempt.next();
        if node == me { Next::Enqueue } else { self.forward(node, preference, cx) }
    }

    pub fn on_answer(
        &mut self,
        from: Address,
        attempt: Attempt,
        answer: Answer,
        preference: &mut Preference,
        cx: &mut Cx<'_>,
    ) -> Next {
        if let Some(mut evaluation) = self.evaluation.take() {
            let load = evaluation.working_set.on_answer(attempt, answer, &self.target, cx);
            return self.after_load(evaluation, load, preference, cx);
        }
        if from.role == Role::Coordinator {
            return self.on_forwarded(from.node, attempt, answer, preference, cx);
        }
        let Some(read) = self.read.as_mut().filter(|_| attempt == self.attempt) else { return Next::Wait };
        let step = read.on_answer(&self.target, from.node, answer, cx);
        self.after_read(step, preference, cx)
    }

    pub fn on_timeout(&mut self, preference: &mut Preference, cx: &mut Cx<'_>) -> Next {
        let now = cx.now.tick;
        if now >= self.answer_by {
            return self.fail(self.unknown());
        }
        if let Some(read) = &mut self.read {
            let step = read.on_timeout(&self.target, cx);
            return self.after_read(step, preference, cx);
        }
        let Some(patience) = self.patience.as_mut().filter(|patience| patience.until <= now) else {
            return Next::Wait;
        };
        let Forward { node, sent, .. } = patience.forward;
        match preference.check(node, sent, &self.target, cx) {
            Some(check_at) if now < patience.limit => {
                patience.until = check_at.min(patience.limit);
                return self.resend_if_due(cx);
            }
            Some(_) => {}
            None => preference.tracker.avoid(node, now),
        }
        preference.note_overdue(node, self.op, sent);
        cx.out.count(Count::Register(RegisterCount::Failover));
        self.route(preference, cx)
    }

    /// Starts again if the key's epoch has changed, and stops waiting for a dead proposer.
    pub fn on_cluster_change(&mut self, preference: &mut Preference, cx: &mut Cx<'_>) -> Next {
        let is_new_epoch = match self.refresh(cx) {
            Ok(is_new_epoch) => is_new_epoch,
            Err(failure) => return self.fail(failure),
        };
        let awaits_dead = self.patience.is_some_and(|patience| cx.view.is_dead(&patience.forward.node));
        let has_new_proposers = is_new_epoch && self.patience.is_none();
        if is_new_epoch && self.read.is_some() {
            self.read(preference, cx)
        } else if awaits_dead || has_new_proposers || self.target.check_available(cx.view).is_err() {
            self.route(preference, cx)
        } else {
            Next::Wait
        }
    }

    /// Follows the adopted ring record. Returns whether the key's epoch has changed.
    fn refresh(&mut self, cx: &mut Cx<'_>) -> Result<bool, Failure> {
        let is_new_epoch = self.target.refresh(cx.view)?;
        if is_new_epoch {
            self.tried.clear();
        }
        Ok(is_new_epoch)
    }

    fn after_read(&mut self, step: ReadStep, preference: &Preference, cx: &mut Cx<'_>) -> Next {
        match step {
            ReadStep::Wait => Next::Wait,
            ReadStep::Decided(register) => self.evaluate(Evaluation::new(register, cx), preference, cx),
            ReadStep::Restart => self.read(preference, cx),
            ReadStep::Slow => self.route(preference, cx),
        }
    }

    fn forward(&mut self, node: NodeId, preference: &Preference, cx: &mut Cx<'_>) -> Next {
        let Some(forward) = self.send_forward(node, cx) else { return self.fail(Failure::UnknownKeyspace) };
        let now = cx.now.tick;
        let left_us = self.answer_by.since_us(now);
        let share_us = left_us - left_us / RESERVE_PARTS;
        let usual_us = preference.patience_us(&node);
        let limit = now.plus_us(share_us.max(usual_us));
        let sent_by = now.plus_us(transfer_us(self.request.payload_bytes()));
        let until = sent_by.plus_us(SILENCE_US_MAX).min(limit);
        let resend_at = sent_by.plus_us(RESEND_US_FIRST.max(usual_us));
        self.patience = Some(Patience { forward, until, resend_at, limit });
        self.tried.push(node);
        Next::Wait
    }

    /// Repeats the latest forward. Not to the next proposer, since this one may only be waiting for a flush.
    fn resend_if_due(&mut self, cx: &mut Cx<'_>) -> Next {
        let now = cx.now.tick;
        let is_due = |patience: &Patience| patience.resend_at <= now && self.attempt < ATTEMPTS_MAX;
        let Some(patience) = self.patience.filter(is_due) else { return Next::Wait };
        let Forward { node, sent, .. } = patience.forward;
        self.attempt = self.attempt.next();
        let Some(forward) = self.send_forward(node, cx) else { return self.fail(Failure::UnknownKeyspace) };
        let resend_at = now.plus_us(2 * now.since_us(sent));
        self.patience = Some(Patience { forward, resend_at, ..patience });
        Next::Wait
    }

    /// Sends the current attempt to another node's proposer, unless the keyspace was dropped.
    fn send_forward(&mut self, node: NodeId, cx: &mut Cx<'_>) -> Option<Forward> {
        let request = ExecuteRequest {
            keyspace: self.target.keyspace_name(cx.view)?,
            key: self.target.key.clone(),
            request: self.next_attempt(),
            read_level: None,
            write_level: None,
        };
        cx.view.forward(node, self.header(), Body::ForwardExecute(Box::new(request)), cx.out);
        cx.out.count(Count::Register(RegisterCount::Forward));
        let forward = Forward { node, attempt: self.attempt, sent: cx.now.tick };
        self.forwards.push(forward);
        Some(forward)
    }

    fn on_forwarded(
        &mut self,
        node: NodeId,
        attempt: Attempt,
        answer: Answer,
        preference: &mut Preference,
        cx: &mut Cx<'_>,
    ) -> Next {
        let is_answered = |forward: &mut Forward| forward.node == node && forward.attempt == attempt;
        let Some(Forward { sent, .. }) = self.forwards.extract_if(.., is_answered).next() else {
            return Next::Wait;
        };
        let setback = match answer {
            Answer::Forwarded(ClientReply { outcome: Outcome::Executed(executed), clock }) => {
                cx.view.learn_stamp(clock);
                preference.sample(node, cx.now.tick.since_us(sent));
                return Next::Done(Ok(executed.replies));
            }
            // Another proposer would compete with this one, and add to the overload.
            Answer::Forwarded(ClientReply { outcome: Outcome::Failed(Failure::Overloaded), .. })
            | Answer::Refused(Refusal::Busy) => Setback::Final(Failure::Overloaded),
            // The proposer has another keyspace of this name, so one of the two rings is outdated.
            Answer::Forwarded(ClientReply { outcome: Outcome::Failed(Failure::NotLinearizable), .. }) => {
                Setback::Elsewhere(Failure::NotReady)
            }
            Answer::Forwarded(ClientReply { outcome: Outcome::Failed(failure), clock }) => {
                cx.view.learn_stamp(clock);
                classify_forward_failure(failure)
            }
            Answer::Refused(refusal) => {
                if refusal == Refusal::NotSent {
                    preference.tracker.avoid(node, cx.now.tick);
                }
                classify_mint_refusal(refusal, &cx.view.unavailable(&self.target.plan), cx.now.wall_ms)
            }
            Answer::Forwarded(_)
            | Answer::Register(_)
            | Answer::Durable
            | Answer::State(_)
            | Answer::Digest(..) => Setback::Open,
        };
        if self.patience.is_some_and(|patience| patience.forward.attempt != attempt) {
            // A later attempt is in flight.
            self.is_proposed |= setback == Setback::Open;
            return Next::Wait;
        }
        // The proposer has refused a repetition, and may still be working on the original.
        if matches!(setback, Setback::Final(_)) && self.forwards.iter().any(|forward| forward.node == node) {
            return Next::Wait;
        }
        self.on_undecided(setback, preference, cx)
    }

    /// Continues after an attempt that brought no result.
    fn on_undecided(&mut self, setback: Setback, preference: &Preference, cx: &mut Cx<'_>) -> Next {
        self.failure = Some(match setback {
            Setback::Final(failure) => return self.fail(failure),
            Setback::Elsewhere(failure) => failure,
            Setback::Again => Failure::NotReady,
            Setback::Open => {
                self.is_proposed = true;
                self.unknown()
            }
        });
        self.route(preference, cx)
    }

    fn may_be_proposed(&self) -> bool {
        self.is_proposed || self.awaits_forwards()
    }

    /// Ends the call. Every failure passes through here, which enforces the invariant.
    fn fail(&self, failure: Failure) -> Next {
        // A refusal of the timestamp tells the client that it may reissue the request, or that its own
        // earlier attempt may have been applied. Each is true only of the matching kind of attempt.
        let is_misleading = match self.request.retry {
            true => matches!(failure, Failure::BadClock { .. }),
            false => failure == Failure::TooOld,
        };
        let is_open = !self.request.is_read() && (self.may_be_proposed() || is_misleading);
        Next::Done(Err(if is_open { self.unknown() } else { failure }))
    }

    pub fn unknown(&self) -> Failure {
        Failure::Unknown { acked: 0, needed: self.target.plan.needed() }
    }

    fn header(&self) -> RequestHeader {
        RequestHeader {
            op: self.op,
            attempt: self.attempt,
            epoch: self.target.epoch,
            deadline: self.answer_by,
        }
    }
}
