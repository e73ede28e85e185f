//! One request on its way to a result: a fast read if possible, then one proposer after another.
//!
//! Invariant (I-33): an attempt is marked as a retry if an earlier one may have been proposed, and a write is
//! *failed* only if none of this coordinator's attempts was or will be proposed.

mod evaluation;
mod forwarding;
mod outcome;

use super::answer::Answer;
use super::preference::{Preference, ProposerRoute};
use super::read::{FastRead, ReadStep};
use super::request::{RequestForm, Validated};
use super::target::Target;
use crate::config::{MARGIN_US_MAX, RESTARTS_MAX};
use crate::quorum::failure::Setback;
use crate::quorum::operation::Cx;
use crate::quorum::requester::Requester;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader};
use crate::types::dispatcher::{self, KeyId, Routed};
use crate::types::queue::QueuedCall;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::state::register::Request;
use anser_model::types::operation::Reply;
use anser_proto::client::Failure;
use anser_proto::objection::Objection;
use anser_proto::{Address, Role, Tick};
use evaluation::ReadEvaluation;
use forwarding::{Forward, ForwardWait};

/// Most fast reads and proposals that one call asks for.
const ATTEMPTS_MAX: Attempt = Attempt(64);

type Next = dispatcher::CallStep<Vec<Reply>>;

#[derive(Debug)]
pub(super) struct RegisterCall {
    pub op: OpNumber,
    pub requester: Requester,
    pub answer_by: Tick,
    pub form: RequestForm,
    pub target: Target,
    /// The request as it arrived.
    pub request: Request,
    attempt: Attempt,
    read: Option<FastRead>,
    /// Set while a fast read loads pages.
    evaluation: Option<Box<ReadEvaluation>>,
    /// The routes that were taken in the key's current epoch.
    tried: Vec<ProposerRoute>,
    forwards: Vec<Forward>,
    patience: Option<ForwardWait>,
    /// Whether an attempt that is not in `forwards` may have been proposed.
    is_proposed: bool,
    /// Whether a proposal of this node that may still be decided has the request.
    is_proposed_here: bool,
    /// Whether its last proposal has withheld it, until replies are confirmed.
    pub is_withheld: bool,
    /// Until when it may wait for another call to share its round.
    pub deferred_until: Option<Tick>,
    /// When the requester last learned that the call is blocked, or else when the call arrived.
    reported_at: Tick,
    /// The reason for which the last attempt failed.
    failure: Option<Failure>,
}

impl QueuedCall for RegisterCall {
    type Reply = Vec<Reply>;
    const WAITING_MAX: usize = 1024;

    fn request(&self) -> &Request {
        &self.request
    }

    fn answer_by(&self) -> Tick {
        self.answer_by
    }
}

impl Routed for RegisterCall {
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
                self.is_proposed |= self.awaits_forwards();
                self.forwards.clear();
                self.tried.push(ProposerRoute::direct(cx.view.config.me));
                self.on_undecided(setback, preference, cx)
            }
        }
    }

    fn answer(self, result: Result<Vec<Reply>, Failure>, _: &mut Preference, cx: &mut Cx<'_>) {
        outcome::answer(self, result, cx);
    }
}

impl RegisterCall {
    pub fn new(op: OpNumber, requester: Requester, answer_by: Tick, validated: Validated) -> RegisterCall {
        let Validated { form, target, request } = validated;
        RegisterCall {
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
            is_proposed_here: false,
            is_withheld: false,
            deferred_until: None,
            reported_at: requester.since,
            failure: None,
        }
    }

    /// The request as the next attempt must carry it.
    pub fn next_attempt(&self) -> Request {
        Request { retry: self.is_in_doubt(), ..self.request.clone() }
    }

    /// Whether an earlier attempt may have been proposed, by any coordinator.
    pub fn is_in_doubt(&self) -> bool {
        self.request.retry || self.may_be_proposed()
    }

    /// Records that the local proposer may have applied the request.
    pub fn mark_proposed(&mut self) {
        self.is_proposed_here = true;
        self.deferred_until = None;
    }

    /// Records that a later proposal of this node was decided without the request.
    pub fn mark_superseded(&mut self) {
        self.is_proposed_here = false;
    }

    /// Lets the call wait for another, if most of its time would still remain.
    pub fn defer(&mut self, until: Tick, now: Tick) {
        let has_time = until.since_us(now) < self.answer_by.since_us(until);
        self.deferred_until = has_time.then_some(until);
    }

    /// Keeps every proposer from deferring the call.
    pub fn forbid_deferral(&mut self) {
        if let Some(extension) = &mut self.request.extension {
            extension.is_deferrable = false;
        }
    }

    /// Starts a fast read, or looks for a proposer if this node cannot make one.
    pub fn read(&mut self, preference: &Preference, cx: &mut Cx<'_>) -> Next {
        let is_possible = self.target.plan.is_current_replica(&cx.view.config.me)
            && self.form != RequestForm::GcRead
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
        // One detour and one forward at most, so that coordinators cannot pass a request in a circle.
        let may_detour = !self.requester.is_peer(cx.view);
        let is_forwarded = !may_detour && !self.requester.is_detour;
        // Another proposer might find a quorum without the replica whose state GC needs decided.
        let may_forward = !is_forwarded && self.form != RequestForm::GcRead;
        // A proposer that runs out of time says so within the margin. A rival could then only disrupt it.
        let margin_us = if self.tried.is_empty() { 0 } else { MARGIN_US_MAX };
        let has_attempts = self.attempt < ATTEMPTS_MAX && now.plus_us(margin_us) < self.answer_by;
        // The sender of a declined request turns to the next proposer.
        let declines = is_forwarded && preference.steps_aside(&self.target, cx.view, now);
        let is_eligible = |route: &ProposerRoute| {
            let may_ask = if route.proposer == me { !declines } else { may_forward };
            may_ask && !self.tried.contains(route)
        };
        let best = preference.choose(&self.target, cx.view, now, may_detour, is_eligible);
        if has_attempts && let Some(route) = best {
            self.attempt = self.attempt.next();
            return if route.proposer == me { Next::Enqueue } else { self.forward(route, preference, cx) };
        }
        let failure = self.failure.clone().unwrap_or(Failure::NotReady);
        if self.forwards.is_empty() { self.fail(failure) } else { Next::Wait }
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
        if matches!(answer, Answer::Blocked) {
            return self.on_blocked(from.node, preference, cx);
        }
        if from.role == Role::Coordinator {
            return self.on_forwarded(from.node, attempt, answer, preference, cx);
        }
        if attempt != self.attempt {
            return Next::Wait;
        }
        let Some(read) = &mut self.read else { return Next::Wait };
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
        self.check_proposer(preference, cx)
    }

    /// Starts again if the key's epoch has changed, and stops waiting for a dead proposer.
    pub fn on_cluster_change(&mut self, preference: &mut Preference, cx: &mut Cx<'_>) -> Next {
        let is_new_epoch = match self.refresh(cx) {
            Ok(is_new_epoch) => is_new_epoch,
            Err(failure) => return self.fail(failure),
        };
        let awaits_dead = self.patience.is_some_and(|patience| cx.view.is_dead(&patience.receiver()));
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
            ReadStep::Decided(register, gc_generation) => {
                self.evaluate(ReadEvaluation::new(register, gc_generation, cx), preference, cx)
            }
            ReadStep::Restart => self.read(preference, cx),
            ReadStep::Slow => self.route(preference, cx),
            ReadStep::Overloaded => self.fail(Failure::Overloaded),
        }
    }

    /// Continues after an attempt that brought no result.
    fn on_undecided(&mut self, setback: Setback, preference: &Preference, cx: &mut Cx<'_>) -> Next {
        self.failure = Some(match setback {
            Setback::Final(failure) => return self.fail(failure),
            // The proposers whose disks are nearly full decline, which must not hide the cause.
            Setback::Elsewhere(Failure::NotReady) if self.failure == Some(Failure::DiskFull) => {
                Failure::DiskFull
            }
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
        self.is_proposed || self.is_proposed_here || self.awaits_forwards()
    }

    /// Ends the call. Every failure passes through here, which enforces the invariant.
    fn fail(&self, failure: Failure) -> Next {
        // The register has decided it, for all attempts.
        if failure == Objection::NoRoomForAnyAttempt.into() {
            return Next::Done(Err(failure));
        }
        // A read needs no space of its own. It has lacked the quorum that completes an unfinished proposal.
        if failure == Failure::DiskFull && self.request.is_read() {
            let needed = self.target.plan.needed();
            return Next::Done(Err(Failure::Unavailable { needed, alive: needed.saturating_sub(1) }));
        }
        // The retry of a request whose reply is kept stays in doubt at its sender, who must still learn why
        // its timestamp was refused.
        let concerns_timestamp = matches!(failure, Failure::BadClock { .. } | Failure::TooOld);
        if concerns_timestamp && self.request.retry && self.request.keeping().is_some() {
            return Next::Done(Err(failure));
        }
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
