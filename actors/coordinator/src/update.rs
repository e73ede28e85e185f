//! Updates: typed commands that write to a key of an available keyspace.
//!
//! A [`request`] becomes a [`call`], which goes to the key's [`executor`]: on this node, or on another one
//! that has shown its [`presence`]. The executor runs one [`batch`] at a time. A lone unconditional `Set`
//! joins no batch, and becomes a [blind put](set) that the executor mints. An executor that times out or
//! lags counts as [`slow`] until it has recovered.
//!
//! Invariants I-41, I-43, I-47 and I-49. Deliberately absent: a lease or an election. Two executors of a key
//! lose no update, since their states merge; one executor makes the replies agree, and batches a busy key.

mod batch;
mod call;
mod executor;
mod presence;
mod request;
mod set;
mod slow;

use crate::operation::{Cx, Input};
use crate::requester::Requester;
use crate::table::{NEVER, Table};
use crate::timers::{OpNumber, earlier};
use crate::view::Attempt;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::{Key, KeyspaceId, NodeId};
use anser_proto::client::Outcome;
use anser_proto::{Address, Body, Tick};
use batch::Returned;
use call::{Call, Next};
use executor::Executor;
use presence::Presence;
pub(crate) use request::Update;

/// The updates in flight.
#[derive(Debug, Default)]
pub(crate) struct Updates {
    /// The calls that are not at a local executor.
    calls: Table<Call>,
    /// One executor per key that has calls to execute.
    executors: Table<Executor>,
    by_key: BTreeMap<(KeyspaceId, Key), OpNumber>,
    presence: Presence,
    /// The calls that have left an executor in this step.
    returned: Vec<Returned>,
    inflight: usize,
}

impl Updates {
    /// The number of unanswered requests.
    pub fn inflight(&self) -> usize {
        self.inflight
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        earlier(self.calls.next_timeout(), self.executors.next_timeout())
    }

    /// Whether the executor of this node, `me`, has recently timed out or lagged.
    pub fn is_slow(&self, me: &NodeId, now: Tick) -> bool {
        self.presence.slow.is_recent(me, now)
    }

    /// Begins a request that must be answered by `answer_by`.
    pub fn start(&mut self, requester: Requester, answer_by: Tick, update: Update, cx: &mut Cx<'_>) {
        self.inflight += 1;
        let mut call = Box::new(Call::new(requester, answer_by, update));
        let next = call.route(&mut self.presence, cx);
        self.advance(call, next, cx);
        self.resume_returned(cx);
    }

    /// Whether an answer belongs to an update.
    pub fn awaits(&self, op: OpNumber, attempt: Attempt) -> bool {
        attempt == Attempt::PRESENCE || self.calls.get(op).is_some() || self.executors.get(op).is_some()
    }

    pub fn on_answer(&mut self, from: Address, op: OpNumber, attempt: Attempt, body: Body, cx: &mut Cx<'_>) {
        if let (Attempt::PRESENCE, Body::Replicated(reply)) = (attempt, &body) {
            return self.presence.slow.answered(from.node, op, reply, cx.now.tick);
        }
        // A refusal is no sign of life: the local transport may have made it.
        if matches!(body, Body::ForwardPutReply(_)) {
            self.presence.answered(from.node, op, cx.now.tick);
        }
        self.step(op, Input::Answer(from, attempt, body), cx);
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        while let Some(op) = self.calls.pop_due(now).or_else(|| self.executors.pop_due(now)) {
            self.step(op, Input::Timeout, cx);
        }
    }

    /// Passes a change of the ring, the peers or the local replicas to every update.
    pub fn on_change(&mut self, input: &Input<'_>, cx: &mut Cx<'_>) {
        self.presence.retain_members(cx.view);
        for op in [self.calls.numbers(), self.executors.numbers()].concat() {
            self.step(op, input.clone(), cx);
        }
    }

    fn step(&mut self, op: OpNumber, input: Input<'_>, cx: &mut Cx<'_>) {
        match self.calls.get_mut(op) {
            Some(call) => {
                let next = call.on(input, &mut self.presence, cx);
                if matches!(next, Next::Wait) && call.op == op {
                    let wakes_at = call.wakes_at();
                    self.calls.wake_by(op, wakes_at, cx.now.tick);
                } else if let Some(call) = self.calls.remove(op) {
                    self.advance(call, next, cx);
                }
            }
            None => self.step_executor(op, cx, |executor, cx| executor.on(input, cx)),
        }
        self.resume_returned(cx);
    }

    fn step_executor(
        &mut self,
        op: OpNumber,
        cx: &mut Cx<'_>,
        step: impl FnOnce(&mut Executor, &mut Cx<'_>),
    ) {
        let Some(executor) = self.executors.get_mut(op) else { return };
        step(executor, cx);
        if executor.take_lag() {
            self.presence.slow.insert(cx.view.config.me, cx.now.tick);
        }
        executor.take_returned(&mut self.returned);
        let wakes_at = executor.wakes_at().max(cx.now.tick.plus_us(1));
        if executor.number() == op && !executor.is_idle() {
            return self.executors.wake_by(op, wakes_at, cx.now.tick);
        }
        let Some(executor) = self.executors.remove(op) else { return };
        if executor.is_idle() {
            self.by_key.remove(executor.id());
        } else if let Some(number) = self.by_key.get_mut(executor.id()) {
            *number = executor.number();
            self.executors.insert(*number, wakes_at, executor);
        }
    }

    /// Gives a call that is in no table to its next owner, or answers it.
    fn advance(&mut self, call: Box<Call>, next: Next, cx: &mut Cx<'_>) {
        match next {
            Next::Wait => self.calls.insert(call.op, call.wakes_at().max(cx.now.tick.plus_us(1)), call),
            Next::Execute => {
                let id = (call.update.keyspace_info.id, call.update.key.clone());
                let op = *self.by_key.entry(id).or_insert_with_key(|id| {
                    let op = cx.view.next_number();
                    self.executors.insert(op, NEVER, Box::new(Executor::new(op, id.clone())));
                    op
                });
                self.step_executor(op, cx, |executor, cx| executor.enqueue(call, cx));
            }
            Next::Done(result) => {
                self.inflight -= 1;
                if result.is_ok() {
                    self.presence.slow.probe(&call.update, call.requester.since, cx);
                }
                call.requester.answer(result.map_or_else(Outcome::Failed, Outcome::Executed), cx);
            }
        }
    }

    /// Answers or reroutes the returned calls. This ends, because a call tries each executor once.
    fn resume_returned(&mut self, cx: &mut Cx<'_>) {
        self.returned.reverse();
        while let Some((mut call, result)) = self.returned.pop() {
            let next = call.on_result(cx.view.config.me, result, &mut self.presence, cx);
            self.advance(call, next, cx);
        }
    }
}
