//! Moves calls to and from the worker of their key: its proposer in a linearizable keyspace, and its executor
//! in an available one.
//!
//! Invariant: a key has at most one worker, and only while it has calls. Every call is answered once.

use crate::quorum::failure::Setback;
use crate::quorum::operation::Cx;
use crate::quorum::timers::{OpNumber, earlier};
use crate::types::queue::{KeyQueue, QueuedCall, Returned};
use crate::types::table::{NEVER, OpTable};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::{Key, KeyspaceId};
use anser_proto::Tick;
use anser_proto::client::Failure;
use core::fmt::Debug;

/// Identifies a key among all keyspaces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyId {
    pub keyspace: KeyspaceId,
    pub key: Key,
}

/// The result of one step of a call.
#[derive(Debug)]
pub(crate) enum CallStep<R> {
    /// The call awaits replies or a timer.
    Wait,
    /// The call goes to the local worker.
    Enqueue,
    Done(Result<R, Failure>),
}

/// A call: one request on its way to a worker on this node or another.
pub(crate) trait Routed: QueuedCall {
    /// Chooses the node whose worker gets a call.
    type Router: Debug + Default;

    /// The operation number of the awaited answers. Any step may change it.
    fn number(&self) -> OpNumber;
    fn key_id(&self) -> KeyId;
    fn wakes_at(&self) -> Tick;
    /// Whether another node's worker may still deliver the result.
    fn awaits_forwards(&self) -> bool;
    /// Continues with the local worker's result.
    fn on_returned(
        &mut self,
        result: Result<Self::Reply, Setback>,
        router: &mut Self::Router,
        cx: &mut Cx<'_>,
    ) -> CallStep<Self::Reply>;
    /// Sends the result to the requester.
    fn answer(self, result: Result<Self::Reply, Failure>, router: &mut Self::Router, cx: &mut Cx<'_>);
}

/// Runs the calls of one key, one batch at a time.
pub(crate) trait Worker<C: Routed> {
    /// An idle worker for the key of `call`.
    fn new(op: OpNumber, call: &C) -> Self;
    /// The operation number of the awaited answers. Any step may change it.
    fn number(&self) -> OpNumber;
    fn key_id(&self) -> KeyId;
    /// Whether no batch is running. After a step, such a worker has no calls.
    fn is_idle(&self) -> bool;
    fn wakes_at(&self, now: Tick) -> Tick;
    fn queue(&mut self) -> &mut KeyQueue<C>;
    /// Starts the next batch if none is running.
    fn resume(&mut self, cx: &mut Cx<'_>);
    /// Tells the router if the local replica has held up a batch, while the other replicas were quick.
    fn report_lag(&mut self, router: &mut C::Router, cx: &mut Cx<'_>);
}

/// The calls in flight, and their workers. [`CallDispatcher::resume_returned`] must follow any series of
/// steps.
#[derive(Debug)]
pub(crate) struct CallDispatcher<C: Routed, W> {
    /// The calls that are not at a local worker.
    pub calls: OpTable<C>,
    pub workers: OpTable<W>,
    pub router: C::Router,
    by_key: BTreeMap<KeyId, OpNumber>,
    /// The keys of the calls that a local worker has taken over from a remote one, which may still answer.
    taken_over: BTreeMap<OpNumber, KeyId>,
    /// The calls that have left a worker in this step.
    returned: Vec<Returned<C>>,
    inflight: usize,
}

impl<C: Routed, W> Default for CallDispatcher<C, W> {
    fn default() -> CallDispatcher<C, W> {
        CallDispatcher {
            calls: OpTable::default(),
            workers: OpTable::default(),
            router: C::Router::default(),
            by_key: BTreeMap::new(),
            taken_over: BTreeMap::new(),
            returned: Vec::new(),
            inflight: 0,
        }
    }
}

impl<C: Routed, W: Worker<C>> CallDispatcher<C, W> {
    /// The number of unanswered requests.
    pub fn inflight(&self) -> usize {
        self.inflight
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        earlier(self.calls.next_timeout(), self.workers.next_timeout())
    }

    pub fn worker_of(&self, key_id: &KeyId) -> Option<&W> {
        self.workers.get(*self.by_key.get(key_id)?)
    }

    /// The number of the local worker that has taken over call `op` from a remote one.
    pub fn taken_over_by(&self, op: OpNumber) -> Option<OpNumber> {
        self.by_key.get(self.taken_over.get(&op)?).copied()
    }

    /// Adds a call, with the result of its first step.
    pub fn start(&mut self, call: Box<C>, next: CallStep<C::Reply>, cx: &mut Cx<'_>) {
        self.inflight += 1;
        self.advance(call, next, cx);
        self.resume_returned(cx);
    }

    #[inline]
    pub fn step_call(
        &mut self,
        op: OpNumber,
        cx: &mut Cx<'_>,
        step: impl FnOnce(&mut C, &mut C::Router, &mut Cx<'_>) -> CallStep<C::Reply>,
    ) {
        let Some((call, timer)) = self.calls.get_with_timer(op) else { return };
        let next = step(call, &mut self.router, cx);
        if matches!(next, CallStep::Wait) && call.number() == op {
            timer.wake_by(call.wakes_at(), cx.now.tick);
        } else if let Some(call) = self.calls.remove(op) {
            self.advance(call, next, cx);
        }
    }

    pub fn step_worker(&mut self, op: OpNumber, cx: &mut Cx<'_>, step: impl FnOnce(&mut W, &mut Cx<'_>)) {
        let Some((worker, timer)) = self.workers.get_with_timer(op) else { return };
        step(worker, cx);
        worker.report_lag(&mut self.router, cx);
        worker.queue().take_returned(&mut self.returned);
        let wakes_at = worker.wakes_at(cx.now.tick);
        if worker.number() == op && !worker.is_idle() {
            return timer.wake_by(wakes_at, cx.now.tick);
        }
        let Some(worker) = self.workers.remove(op) else { return };
        if worker.is_idle() {
            self.by_key.remove(&worker.key_id());
        } else {
            self.by_key.insert(worker.key_id(), worker.number());
            self.workers.insert(worker.number(), wakes_at, cx.now.tick, worker);
        }
    }

    /// Answers or reroutes the returned calls. This ends, because the attempts of a call are bounded.
    #[inline]
    pub fn resume_returned(&mut self, cx: &mut Cx<'_>) {
        self.returned.reverse();
        while let Some((mut call, result)) = self.returned.pop() {
            self.taken_over.remove(&call.number());
            let next = call.on_returned(result, &mut self.router, cx);
            self.advance(call, next, cx);
        }
    }

    /// Gives a call that is in no table to its next owner, or answers it.
    fn advance(&mut self, call: Box<C>, next: CallStep<C::Reply>, cx: &mut Cx<'_>) {
        match next {
            CallStep::Wait => self.calls.insert(call.number(), call.wakes_at(), cx.now.tick, call),
            CallStep::Enqueue => {
                if call.awaits_forwards() {
                    self.taken_over.insert(call.number(), call.key_id());
                }
                let op = *self.by_key.entry(call.key_id()).or_insert_with(|| {
                    let op = cx.view.next_number();
                    self.workers.insert(op, NEVER, cx.now.tick, Box::new(W::new(op, &call)));
                    op
                });
                self.step_worker(op, cx, |worker, cx| {
                    worker.queue().enqueue(call);
                    worker.resume(cx);
                });
            }
            CallStep::Done(result) => {
                self.inflight -= 1;
                call.answer(result, &mut self.router, cx);
            }
        }
    }
}
