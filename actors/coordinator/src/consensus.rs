//! Linearizable keyspaces: the proposer's side of a CASPaxos register per key.
//!
//! A request is a [`call`]. It is answered by a fast [`read`], forwarded to the proposer that the key
//! [prefers](preference), or queued at the local [`proposer`], which decides a batch of calls in one or two
//! [rounds](round) of votes. [`request`] translates the messages of clients to commands. [`transactions`] and
//! [`pages`] add locks and paged collections, and each has a [`runner`] of background tasks. A [`peek`] reads
//! a single replica. [`room`] tracks the replicas' disk space.
//!
//! Invariants I-30, I-33 and I-35. Deliberately absent: a leader or lease. Any replica may propose at any
//! time, and the preference only avoids contention.

mod answer;
mod call;
mod damage_checks;
mod detours;
pub(crate) mod pages;
pub(crate) mod peek;
mod preference;
mod proposer;
mod read;
pub(crate) mod request;
mod room;
mod round;
mod runner;
mod target;
mod transactions;

use crate::config::Config;
use crate::indirect::Path;
use crate::quorum::damage::CopyState;
use crate::quorum::failure::Setback;
use crate::quorum::operation::Cx;
use crate::quorum::requester::Requester;
use crate::quorum::timers::{OpNumber, earlier};
use crate::quorum::view::Attempt;
use crate::types::dispatcher::{CallDispatcher, CallStep, KeyId, Worker};
use alloc::boxed::Box;
use anser_model::NodeId;
use anser_model::types::pages::is_page_key;
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::objection::Objection;
use anser_proto::{Address, Body, Refusal, Role, Tick};
use answer::Answer;
use call::RegisterCall;
use damage_checks::DamageChecks;
use pages::upkeep::Upkeep;
use proposer::Proposer;
use request::{RequestForm, Validated};
use transactions::cleanup::Cleanups;
use transactions::commits::RecentCommits;
use transactions::deferral::DeferralPredictor;

/// No call is deferred once the requests in flight have reached this coordinator's share of the node's limit,
/// divided by this number.
const DEFERRAL_INFLIGHT_PARTS: usize = 8;

/// The requests in flight in linearizable keyspaces.
#[derive(Debug, Default)]
pub(crate) struct Registers {
    dispatcher: CallDispatcher<RegisterCall, Proposer>,
    cleanups: Cleanups,
    commits: RecentCommits,
    deferrals: DeferralPredictor,
    upkeep: Upkeep,
    damage: DamageChecks,
}

impl Registers {
    /// The number of unanswered requests.
    pub fn inflight(&self) -> usize {
        self.dispatcher.inflight()
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        earlier(
            self.dispatcher.next_timeout(),
            earlier(self.cleanups.next_timeout(), self.upkeep.next_timeout()),
        )
    }

    /// Begins a request that must be answered by `answer_by`.
    pub fn start(&mut self, requester: Requester, answer_by: Tick, request: Validated, cx: &mut Cx<'_>) {
        let mut call = Box::new(RegisterCall::new(cx.view.next_number(), requester, answer_by, request));
        // Also if the call is forwarded, since it holds this node's capacity while it waits at another.
        if call.request.is_deferrable() && self.is_too_busy_to_defer(&cx.view.config) {
            call.forbid_deferral();
        }
        self.commits.on_request(call.target.keyspace, &call.request, cx.now.tick);
        self.dispatcher.router.review_detours(&call.target, cx);
        // A fast read would wait for the write in flight, and then find that the replicas differ.
        let is_changing = || self.dispatcher.worker_of(&call.target.id()).is_some_and(Proposer::has_writes);
        let next = match call.request.is_read() && !is_changing() {
            true => call.read(&self.dispatcher.router, cx),
            false => call.route(&self.dispatcher.router, cx),
        };
        if matches!(next, CallStep::Enqueue)
            && let Some(until) = self.deferrals.on_request(&call.target, &call.request, cx.now.tick)
        {
            call.defer(until, cx.now.tick);
        }
        self.dispatcher.start(call, next, cx);
    }

    fn is_too_busy_to_defer(&self, config: &Config) -> bool {
        self.inflight() >= config.pool.share(config.inflight_max) / DEFERRAL_INFLIGHT_PARTS
    }

    pub fn on_answer(&mut self, from: Address, op: OpNumber, attempt: Attempt, body: Body, cx: &mut Cx<'_>) {
        let Some(mut answer) = Answer::of(body) else { return };
        // Also for a vote that comes after its round.
        if from.node != cx.view.config.me && from.role == Role::Replica {
            answer = room::take_report(&mut cx.view.space, from.node, answer, cx.now.tick);
        }
        // A refusal is no sign of life: the local transport may have made it.
        if from.node != cx.view.config.me && !matches!(answer, Answer::Refused(_)) {
            self.dispatcher.router.answered(from.node, op, cx.now.tick);
        }
        if let Answer::Refused(Refusal::StaleGcGeneration(gc_generation)) = answer {
            cx.view.learn_gc_generation(gc_generation);
        }
        if may_reveal_damage(&answer) {
            self.suspect_damage(from, op, &answer, cx);
        }
        if self.dispatcher.calls.get(op).is_some() {
            self.dispatcher.step_call(op, cx, |call, preference, cx| {
                call.on_answer(from, attempt, answer, preference, cx)
            });
        } else if let Some(proposer) = self.dispatcher.taken_over_by(op) {
            if let Answer::Forwarded(ClientReply { outcome: Outcome::Executed(executed), clock }) = answer {
                cx.view.learn_stamp(clock);
                self.dispatcher
                    .step_worker(proposer, cx, |proposer, cx| proposer.complete(op, executed.replies, cx));
            }
        } else if self.cleanups.awaits(op) {
            self.cleanups.on_answer(op, attempt, answer, cx);
        } else if self.upkeep.awaits(op) {
            self.upkeep.on_answer(op, attempt, answer, cx);
        } else if self.damage.awaits(op) {
            self.on_damage_answer(from.node, op, &answer, cx);
        } else {
            self.dispatcher.step_worker(op, cx, |proposer, cx| {
                proposer.on_answer(from.node, attempt, answer, cx);
                proposer.start_cleanups(&mut self.cleanups, &mut self.commits, cx);
                proposer.start_upkeep(&mut self.upkeep, cx);
            });
        }
        self.dispatcher.resume_returned(cx);
    }

    /// A proposer has answered a probe through another node.
    pub fn on_indirect_ack(&mut self, path: Path) {
        self.dispatcher.router.detours.found(path.origin, path.relay);
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        while let Some(op) = self.dispatcher.calls.pop_due(cx.now.tick) {
            self.dispatcher.step_call(op, cx, RegisterCall::on_timeout);
        }
        while let Some(op) = self.dispatcher.workers.pop_due(cx.now.tick) {
            self.dispatcher.step_worker(op, cx, |proposer, cx| {
                proposer.on_timeout(cx);
                proposer.start_cleanups(&mut self.cleanups, &mut self.commits, cx);
            });
        }
        self.cleanups.on_timeout(cx);
        self.upkeep.on_timeout(cx);
        self.dispatcher.resume_returned(cx);
    }

    /// The node has adopted a newer ring record, or gossip has declared more peers dead.
    pub fn on_cluster_change(&mut self, cx: &mut Cx<'_>) {
        self.dispatcher.router.retain_members(cx.view);
        for op in self.dispatcher.workers.numbers() {
            self.dispatcher.step_worker(op, cx, Proposer::on_cluster_change);
        }
        for op in self.dispatcher.calls.numbers() {
            self.dispatcher.step_call(op, cx, RegisterCall::on_cluster_change);
        }
        self.dispatcher.resume_returned(cx);
    }
}

/// The reads of damaged keys.
impl Registers {
    /// Checks the key of a call or a proposer that may have met a hole, if a read waits for that key.
    fn suspect_damage(&mut self, from: Address, op: OpNumber, answer: &Answer, cx: &mut Cx<'_>) {
        let Some(key_id) = self.key_of_reads(op, cx) else { return };
        if from.role == Role::Coordinator && matches!(answer, Answer::Refused(_)) {
            // The proposer's node has made the check.
            self.fail_reads(&key_id, cx);
        } else {
            self.damage.start(key_id, cx);
        }
    }

    /// The key of operation `op`, if that is a read, or a proposer with a read in its queue.
    fn key_of_reads(&mut self, op: OpNumber, cx: &Cx<'_>) -> Option<KeyId> {
        if let Some(call) = self.dispatcher.calls.get(op) {
            return is_outside_read(call, cx).then(|| call.target.id());
        }
        let proposer = self.dispatcher.workers.get_mut(op)?;
        let queue = proposer.queue();
        let has_reads = queue.batched().chain(queue.waiting()).any(|call| is_outside_read(call, cx));
        has_reads.then(|| proposer.key_id())
    }

    fn on_damage_answer(&mut self, node: NodeId, op: OpNumber, answer: &Answer, cx: &mut Cx<'_>) {
        let copy = match answer {
            Answer::Refused(refusal) => CopyState::of_refusal(*refusal),
            _ => CopyState::Usable,
        };
        if let Some(key_id) = self.damage.on_answer(op, node, copy, cx.view) {
            self.fail_reads(&key_id, cx);
        }
    }

    /// Ends the reads of a damaged key. Its writes continue, since some may have been proposed.
    fn fail_reads(&mut self, key_id: &KeyId, cx: &mut Cx<'_>) {
        let failure = || Failure::from(Objection::DamagedKey);
        for op in self.dispatcher.calls.numbers() {
            let is_affected = |call: &RegisterCall| is_outside_read(call, cx) && call.target.id() == *key_id;
            if self.dispatcher.calls.get(op).is_some_and(is_affected) {
                self.dispatcher.step_call(op, cx, |_, _, _| CallStep::Done(Err(failure())));
            }
        }
        let Some(op) = self.dispatcher.worker_of(key_id).map(Worker::number) else { return };
        self.dispatcher.step_worker(op, cx, |proposer, cx| {
            proposer.queue().give_up(|call, _| is_outside_read(call, cx).then(|| Setback::Final(failure())));
            // This ends the round if no call is left in its batch.
            proposer.on_timeout(cx);
        });
    }
}

/// Whether a replica or a proposer may have given this answer because of a hole.
fn may_reveal_damage(answer: &Answer) -> bool {
    matches!(
        answer,
        Answer::Refused(Refusal::Lost)
            | Answer::Forwarded(ClientReply { outcome: Outcome::Failed(Failure::NotReady), .. })
    )
}

/// Whether a call is a read for a client or another node, or loads a page. The refusal of a page ends the
/// reads of its collection. This node's other reads, as for scans and tombstone GC, have their own retries.
fn is_outside_read(call: &RegisterCall, cx: &Cx<'_>) -> bool {
    let loads_page = || call.form == RequestForm::Execute && is_page_key(call.target.key.as_bytes());
    call.request.is_read() && (call.requester.is_client() || call.requester.is_peer(cx.view) || loads_page())
}
