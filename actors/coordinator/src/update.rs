//! Updates: typed commands that write to a key of an available keyspace.
//!
//! A [`request`] becomes a [`call`], which goes to the key's [`executor`]: on this node, or on another one
//! that has shown its [`presence`]. Across data centres, the quorum read may [`overlap`] with that probe.
//! The executor runs one batch at a time. A lone unconditional `Set` joins no batch, and becomes a
//! [blind put](set) that the executor mints. An executor that times out or lags counts as
//! [slow](crate::tracker::slow) until it has recovered.
//!
//! Invariants I-41, I-43, I-47 and I-49. Deliberately absent: a lease or an election. Two executors of a key
//! lose no update, since their states merge; one executor makes the replies agree, and batches a busy key.

mod call;
mod executor;
mod overlap;
mod presence;
mod request;
mod set;

use crate::dispatcher::CallDispatcher;
use crate::operation::{Cx, Input};
use crate::requester::Requester;
use crate::timers::OpNumber;
use crate::view::Attempt;
use alloc::boxed::Box;
use anser_model::NodeId;
use anser_proto::{Address, Body, Tick};
use call::UpdateCall;
use executor::KeyExecutor;
pub(crate) use request::RoutedUpdate;

/// The updates in flight.
#[derive(Debug, Default)]
pub(crate) struct Updates {
    dispatcher: CallDispatcher<UpdateCall, KeyExecutor>,
}

impl Updates {
    /// The number of unanswered requests.
    pub fn inflight(&self) -> usize {
        self.dispatcher.inflight()
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        self.dispatcher.next_timeout()
    }

    /// Whether the executor of this node, `me`, has recently timed out or lagged.
    pub fn is_slow(&self, me: &NodeId, now: Tick) -> bool {
        self.dispatcher.router.tracker.slow.is_recent(me, now)
    }

    /// Begins a request that must be answered by `answer_by`.
    pub fn start(&mut self, requester: Requester, answer_by: Tick, update: RoutedUpdate, cx: &mut Cx<'_>) {
        let mut call = Box::new(UpdateCall::new(requester, answer_by, update));
        let next = call.route(&mut self.dispatcher.router, cx);
        self.dispatcher.start(call, next, cx);
    }

    /// Whether an answer belongs to an update.
    pub fn awaits(&self, op: OpNumber, attempt: Attempt) -> bool {
        attempt == Attempt::PRESENCE
            || self.dispatcher.calls.get(op).is_some()
            || self.dispatcher.workers.get(op).is_some()
    }

    pub fn on_answer(&mut self, from: Address, op: OpNumber, attempt: Attempt, body: Body, cx: &mut Cx<'_>) {
        if let (Attempt::PRESENCE, Body::Replicated(reply)) = (attempt, &body) {
            return self.dispatcher.router.tracker.slow.answered(from.node, op, reply, cx.now.tick);
        }
        // A refusal is no sign of life: the local transport may have made it.
        if matches!(body, Body::ForwardPutReply(_)) {
            self.dispatcher.router.answered(from.node, op, cx.now.tick);
        }
        self.step(op, Input::Answer(from, attempt, body), cx);
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        while let Some(op) =
            self.dispatcher.calls.pop_due(now).or_else(|| self.dispatcher.workers.pop_due(now))
        {
            self.step(op, Input::Timeout, cx);
        }
    }

    /// Passes a change of the ring, the peers or the local replicas to every update.
    pub fn on_change(&mut self, input: &Input<'_>, cx: &mut Cx<'_>) {
        self.dispatcher.router.retain_members(cx.view);
        for op in [self.dispatcher.calls.numbers(), self.dispatcher.workers.numbers()].concat() {
            self.step(op, input.clone(), cx);
        }
    }

    fn step(&mut self, op: OpNumber, input: Input<'_>, cx: &mut Cx<'_>) {
        if self.dispatcher.calls.get(op).is_some() {
            self.dispatcher.step_call(op, cx, |call, presence, cx| call.on(input, presence, cx));
        } else {
            self.dispatcher.step_worker(op, cx, |executor, cx| executor.on(input, cx));
        }
        self.dispatcher.resume_returned(cx);
    }
}
