//! Updates: typed commands that write to a key of an available keyspace.
//!
//! A [`request`] becomes a [`call`], which goes to the key's [`executor`]: on this node, or on another one
//! that has shown its [`presence`]. The quorum read runs during that probe: as the executor's [`prefetch`]
//! within a data centre, and as the sender's [`overlap`] between data centres.
//! The executor runs one batch at a time. A lone unconditional `Set` joins no batch, and becomes a
//! [blind put](set) that the executor mints. An executor that times out or lags counts as
//! [slow](crate::types::tracker::slow) until it has recovered.
//!
//! Invariants I-41, I-43, I-47 and I-49. Deliberately absent: a lease or an election. Two executors of a key
//! lose no update, since their states merge; one executor makes the replies agree, and batches a busy key.

mod call;
mod executor;
mod overlap;
mod prefetch;
mod presence;
mod request;
mod set;
mod slow_notice;

use crate::quorum::operation::{Cx, Input};
use crate::quorum::requester::Requester;
use crate::quorum::timers::{OpNumber, earlier};
use crate::quorum::view::Attempt;
use crate::types::dispatcher::{CallDispatcher, KeyId, Routed};
use alloc::boxed::Box;
use anser_model::NodeId;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::{Address, Body, Tick};
use call::UpdateCall;
use executor::KeyExecutor;
use prefetch::Prefetches;
pub(crate) use request::RoutedUpdate;
pub(crate) use slow_notice::is_slow_notice;

/// The updates in flight.
#[derive(Debug, Default)]
pub(crate) struct Updates {
    dispatcher: CallDispatcher<UpdateCall, KeyExecutor>,
    prefetches: Prefetches,
}

impl Updates {
    /// The number of unanswered requests.
    pub fn inflight(&self) -> usize {
        self.dispatcher.inflight()
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        earlier(self.dispatcher.next_timeout(), self.prefetches.next_timeout())
    }

    /// Whether the executor of this node, `me`, has recently timed out or lagged.
    pub fn is_slow(&self, me: &NodeId, now: Tick) -> bool {
        self.dispatcher.router.tracker.slow.is_recent(me, now)
    }

    /// Records that another coordinator of this node, `me`, has found its executor slow.
    pub fn on_slow_notice(&mut self, me: NodeId, now: Tick) {
        self.dispatcher.router.tracker.slow.insert(me, now);
    }

    /// Begins the read of the update that follows another coordinator's probe, if the probe asks for that.
    pub fn on_probe(&mut self, prober: &Requester, probe: ExecuteRequest, cx: &mut Cx<'_>) {
        let Some(level) = probe.read_level else { return };
        let Ok(keyspace_info) = cx.view.keyspace(&probe.keyspace) else { return };
        // The answer of a slow node sends the update elsewhere.
        if keyspace_info.is_linearizable || self.is_slow(&cx.view.config.me, cx.now.tick) {
            return;
        }
        let key_id = KeyId { keyspace: keyspace_info.id, key: probe.key };
        // The updates of a busy key share one read per batch.
        let is_key_idle = self.dispatcher.worker_of(&key_id).is_none();
        if is_key_idle {
            self.prefetches.begin(prober, keyspace_info, key_id, level, cx);
        }
    }

    /// Begins a request that must be answered by `answer_by`.
    pub fn start(&mut self, requester: Requester, answer_by: Tick, update: RoutedUpdate, cx: &mut Cx<'_>) {
        let mut call = Box::new(UpdateCall::new(requester, answer_by, update));
        if !self.prefetches.is_empty() && requester.is_peer(cx.view) {
            let key_id = call.key_id();
            let is_busy = self.dispatcher.worker_of(&key_id).is_some();
            call.prefetched = self.prefetches.claim(&requester, &key_id, is_busy);
        }
        let next = call.route(&mut self.dispatcher.router, cx);
        self.dispatcher.start(call, next, cx);
    }

    /// Whether an answer belongs to an update.
    #[inline]
    pub fn awaits(&self, op: OpNumber, attempt: Attempt) -> bool {
        attempt == Attempt::PRESENCE
            || self.dispatcher.calls.get(op).is_some()
            || self.dispatcher.workers.get(op).is_some()
            || self.prefetches.contains(op)
    }

    #[inline]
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
        self.prefetches.on_timeout(cx);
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
        self.prefetches.on_change(input, cx);
        for op in [self.dispatcher.calls.numbers(), self.dispatcher.workers.numbers()].concat() {
            self.step(op, input.clone(), cx);
        }
    }

    #[inline]
    fn step(&mut self, op: OpNumber, input: Input<'_>, cx: &mut Cx<'_>) {
        if self.dispatcher.calls.get(op).is_some() {
            self.dispatcher.step_call(op, cx, |call, presence, cx| call.on(input, presence, cx));
        } else if self.prefetches.contains(op) {
            self.prefetches.step(op, input, cx);
        } else {
            self.dispatcher.step_worker(op, cx, |executor, cx| executor.on(input, cx));
        }
        self.dispatcher.resume_returned(cx);
    }
}
