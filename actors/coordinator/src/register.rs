//! Linearizable keyspaces: the proposer's side of a CASPaxos register per key.
//!
//! A request is a [`call`]. It is answered by a fast [`read`], forwarded to the proposer that the key
//! [prefers](preference), or queued at the local [`proposer`], which decides a batch of calls in one or two
//! [rounds](round) of votes. [`request`] translates the messages of clients to commands.
//!
//! Invariants I-30, I-33 and I-35. Deliberately absent: a leader or lease. Any replica may propose at any
//! time, and the preference only avoids contention.

mod answer;
mod batch;
mod call;
mod preference;
mod proposer;
mod read;
pub(crate) mod request;
mod round;
mod target;

use crate::operation::Cx;
use crate::requester::Requester;
use crate::table::{NEVER, Table};
use crate::timers::{OpNumber, earlier};
use crate::view::Attempt;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::{Key, KeyspaceId};
use anser_proto::client::{ClientReply, Outcome};
use anser_proto::{Address, Body, Refusal, Tick};
use answer::Answer;
use batch::Returned;
use call::{Call, Next};
use preference::Preference;
use proposer::Proposer;
use request::Validated;

/// The requests in flight in linearizable keyspaces.
#[derive(Debug, Default)]
pub(crate) struct Registers {
    /// The calls that are reading or have been forwarded. The remaining ones belong to a proposer.
    calls: Table<Call>,
    /// One proposer per key that has calls to decide.
    proposers: Table<Proposer>,
    by_key: BTreeMap<(KeyspaceId, Key), OpNumber>,
    /// The keys of the calls that a local proposer has taken over from a remote one, which may still answer.
    taken_over: BTreeMap<OpNumber, (KeyspaceId, Key)>,
    preference: Preference,
    /// The calls that proposers have given up in this step.
    returned: Vec<Returned>,
    inflight: usize,
}

impl Registers {
    /// The number of unanswered requests.
    pub fn inflight(&self) -> usize {
        self.inflight
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        earlier(self.calls.next_timeout(), self.proposers.next_timeout())
    }

    /// Begins a request that must be answered by `answer_by`.
    pub fn start(&mut self, requester: Requester, answer_by: Tick, request: Validated, cx: &mut Cx<'_>) {
        self.inflight += 1;
        let mut call = Box::new(Call::new(cx.view.next_number(), requester, answer_by, request));
        // A fast read would wait for the write in flight, and then find that the replicas differ.
        let is_changing = || {
            let proposer = self.by_key.get(&call.target.id()).and_then(|op| self.proposers.get(*op));
            proposer.is_some_and(Proposer::has_writes)
        };
        let next = match call.request.is_read() && !is_changing() {
            true => call.read(&self.preference, cx),
            false => call.route(&self.preference, cx),
        };
        self.advance(call, next, cx);
        self.resume_returned(cx);
    }

    pub fn on_answer(&mut self, from: Address, op: OpNumber, attempt: Attempt, body: Body, cx: &mut Cx<'_>) {
        let Some(answer) = Answer::of(body) else { return };
        // A refusal is no sign of life: the local transport may have made it.
        if from.node != cx.view.config.me && !matches!(answer, Answer::Refused(_)) {
            self.preference.answered(from.node, op, cx.now.tick);
        }
        if let Answer::Refused(Refusal::StaleGcGeneration(gc_generation)) = answer {
            cx.view.learn_gc_generation(gc_generation);
        }
        if self.calls.get(op).is_some() {
            self.step_call(op, cx, |call, preference, cx| {
                call.on_answer(from, attempt, answer, preference, cx)
            });
        } else if let Some(proposer) = self.taken_over.get(&op).and_then(|id| self.by_key.get(id)).copied() {
            if let Answer::Forwarded(ClientReply { outcome: Outcome::Executed(executed), clock }) = answer {
                cx.view.learn_stamp(clock);
                self.step_proposer(proposer, cx, |proposer, cx| proposer.complete(op, executed.replies, cx));
            }
        } else {
            self.step_proposer(op, cx, |proposer, cx| proposer.on_answer(from.node, attempt, answer, cx));
        }
        self.resume_returned(cx);
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        while let Some(op) = self.calls.pop_due(cx.now.tick) {
            self.step_call(op, cx, Call::on_timeout);
        }
        while let Some(op) = self.proposers.pop_due(cx.now.tick) {
            self.step_proposer(op, cx, Proposer::on_timeout);
        }
        self.resume_returned(cx);
    }

    /// The node has adopted a newer ring record, or gossip has declared more peers dead.
    pub fn on_cluster_change(&mut self, cx: &mut Cx<'_>) {
        self.preference.retain_members(cx.view);
        for op in self.proposers.numbers() {
            self.step_proposer(op, cx, Proposer::on_cluster_change);
        }
        for op in self.calls.numbers() {
            self.step_call(op, cx, Call::on_cluster_change);
        }
        self.resume_returned(cx);
    }

    fn step_call(
        &mut self,
        op: OpNumber,
        cx: &mut Cx<'_>,
        step: impl FnOnce(&mut Call, &mut Preference, &mut Cx<'_>) -> Next,
    ) {
        let Some(call) = self.calls.get_mut(op) else { return };
        let next = step(call, &mut self.preference, cx);
        if matches!(next, Next::Wait) {
            let wakes_at = call.wakes_at();
            self.calls.wake_by(op, wakes_at, cx.now.tick);
        } else if let Some(call) = self.calls.remove(op) {
            self.advance(call, next, cx);
        }
    }

    fn step_proposer(
        &mut self,
        op: OpNumber,
        cx: &mut Cx<'_>,
        step: impl FnOnce(&mut Proposer, &mut Cx<'_>),
    ) {
        let Some(proposer) = self.proposers.get_mut(op) else { return };
        step(proposer, cx);
        if proposer.take_lag(cx.now.tick) {
            self.preference.note_slow_disk(cx.now.tick);
            if self.preference.steps_aside(proposer.target(), cx.view, cx.now.tick) {
                proposer.hand_over(cx);
            }
        }
        proposer.take_returned(&mut self.returned);
        if proposer.number() == op && !proposer.is_idle() {
            let wakes_at = proposer.wakes_at(cx.now.tick);
            return self.proposers.wake_by(op, wakes_at, cx.now.tick);
        }
        let Some(proposer) = self.proposers.remove(op) else { return };
        if proposer.is_idle() {
            self.by_key.remove(&proposer.target().id());
        } else {
            self.by_key.insert(proposer.target().id(), proposer.number());
            self.proposers.insert(proposer.number(), proposer.wakes_at(cx.now.tick), proposer);
        }
    }

    /// Gives a call that is in no table to its next owner, or answers it.
    fn advance(&mut self, call: Box<Call>, next: Next, cx: &mut Cx<'_>) {
        match next {
            Next::Wait => self.calls.insert(call.op, call.wakes_at(), call),
            Next::Propose => {
                if call.awaits_forwards() {
                    self.taken_over.insert(call.op, call.target.id());
                }
                let op = *self.by_key.entry(call.target.id()).or_insert_with(|| {
                    let op = cx.view.next_number();
                    self.proposers.insert(op, NEVER, Box::new(Proposer::new(op, call.target.clone())));
                    op
                });
                self.step_proposer(op, cx, |proposer, cx| proposer.enqueue(call, cx));
            }
            Next::Done(result) => {
                self.inflight -= 1;
                call::outcome::answer(*call, result, cx);
            }
        }
    }

    /// Answers or reroutes the returned calls. This ends, because the attempts of a call are bounded.
    fn resume_returned(&mut self, cx: &mut Cx<'_>) {
        self.returned.reverse();
        while let Some((mut call, result)) = self.returned.pop() {
            self.taken_over.remove(&call.op);
            let next = call.on_returned(result, &self.preference, cx);
            self.advance(call, next, cx);
        }
    }
}
