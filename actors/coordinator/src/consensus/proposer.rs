//! The proposer of one key: decides one batch of calls at a time.
//!
//! ```text
//! Propose -> Preparing -> Prepare round -> Propose -> Proposed -> Accept round -> Confirm -> results
//!         \------------- the local replica owns the key --------/
//! ```
//!
//! `Propose` and `Confirm` go to the local replica, and each round runs during its sync. After a setback, the
//! proposer starts again with `Propose`, usually after a backoff, or returns its calls (`setbacks.rs`).
//!
//! Invariant (I-35): a round counts only once the local replica's part is durable, and a later epoch or GC
//! generation discards it. Results leave only after `Confirm`: a replica that lost its proposal may have been
//! rebuilt from a peer just before that peer voted.

mod deferring;
mod faults;
mod large_proposals;
mod setbacks;
mod superseding;
mod verdicts;
mod votes;

use super::answer::Answer;
use super::call::RegisterCall;
use super::pages::upkeep::{DueUpkeep, Upkeep};
use super::preference::Preference;
use super::round::{RESEND_US_MIN, Round};
use super::target::Target;
use super::transactions::cleanup::Cleanups;
use super::transactions::commits::RecentCommits;
use super::transactions::parking::Parking;
use crate::quorum::failure::Setback;
use crate::quorum::operation::Cx;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader};
use crate::types::commands::COSTLY_PER_BATCH_MAX;
use crate::types::dispatcher::{KeyId, Worker};
use crate::types::queue::KeyQueue;
use crate::types::table::NEVER;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{Count, RegisterCount};
use anser_model::state::register::{Ballot, ProposalId, Register, Verdict};
use anser_model::types::operation::Reply;
use anser_model::{GcGeneration, KeyState, NodeId};
use anser_proto::Tick;
use anser_proto::client::Failure;
use anser_proto::consensus::register::{RegisterAction, RegisterReply};
use bytes::Bytes;
use faults::BatchFaults;
use large_proposals::Notices;

/// Most requests in a batch. A register remembers twice as many, so that a repeated batch finds its results.
const BATCH_MAX: usize = 64;
/// After this attempt, the proposer continues under a new operation number.
const ATTEMPT_LAST: Attempt = Attempt(200);

#[derive(Debug)]
enum Stage {
    /// There are no calls.
    Idle,
    /// All calls wait for the transaction that holds the key, for a flush, or for confirmations.
    Parked,
    /// The calls that are not parked wait until this time for another to share their round.
    Deferring(Tick),
    /// `Propose` is unanswered, so the batch may have been applied.
    Proposing(Basis),
    /// `Propose` lacks pages of a large collection, and has applied nothing.
    Loading(Basis),
    Preparing(Round),
    Accepting(Round, Vec<Verdict>),
    Confirming(Vec<Verdict>),
    /// Waits for `restart_at`.
    BackingOff,
}

/// The results of earlier rounds that a `Propose` relies on. They are valid only together.
#[derive(Clone, Debug)]
struct Basis {
    /// The ballot that a quorum has just promised.
    prepared: Option<Ballot>,
    /// The merged promises and proposals that other replicas have reported.
    learned: Option<Bytes>,
    gc_generation: GcGeneration,
    /// Whether the proposer has just won a round, so that it should need no new ballot.
    expects_ownership: bool,
    /// See [`Round::refusers`].
    refusers: Vec<NodeId>,
}

#[derive(Debug)]
pub(super) struct Proposer {
    /// Numbers each `Propose` and its round, and each `Confirm`. Answers to earlier ones are ignored.
    header: RequestHeader,
    target: Target,
    queue: KeyQueue<RegisterCall>,
    stage: Stage,
    parking: Parking,
    faults: BatchFaults,
    notices: Notices,
    /// The flush and the sweep in the proposal that is being decided, and in the one that was just decided.
    proposed_upkeep: Option<Box<DueUpkeep>>,
    decided_upkeep: Option<Box<DueUpkeep>>,
    /// Whether the local replica has synced the result of the last `Propose`.
    is_durable: bool,
    /// Whether the last `Propose` has said that no quorum has room.
    has_lacked_room: bool,
    /// Whether it supersedes a refused proposal.
    is_superseding: bool,
    /// The state to merge with the next `Propose`, and the GC generation in which it was learned.
    learned: Option<(Register, GcGeneration)>,
    /// The end of a backoff. A rejected round continues until then, since it may still get a quorum.
    restart_at: Tick,
    /// The number of backoffs since the last decided batch.
    setbacks: u8,
    /// The duration of the last round that ended.
    round_us: u64,
    /// When the local replica counts as lagging, unless it makes progress before.
    lags_at: Tick,
    decided_at: Tick,
}

impl Worker<RegisterCall> for Proposer {
    fn new(op: OpNumber, call: &RegisterCall) -> Proposer {
        let target = call.target.clone();
        Proposer {
            header: RequestHeader { op, attempt: Attempt::default(), epoch: target.epoch, deadline: Tick(0) },
            target,
            queue: KeyQueue::new(),
            stage: Stage::Idle,
            parking: Parking::new(),
            faults: BatchFaults::default(),
            notices: Notices::default(),
            proposed_upkeep: None,
            decided_upkeep: None,
            is_durable: false,
            has_lacked_room: false,
            is_superseding: false,
            learned: None,
            restart_at: NEVER,
            setbacks: 0,
            round_us: 0,
            lags_at: NEVER,
            decided_at: Tick(0),
        }
    }

    fn number(&self) -> OpNumber {
        self.faults.working_set.awaited().unwrap_or(self.header.op)
    }

    fn key_id(&self) -> KeyId {
        self.target.id()
    }

    fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }

    fn wakes_at(&self, now: Tick) -> Tick {
        let stage = match &self.stage {
            Stage::Preparing(round) | Stage::Accepting(round, _) => round.wakes_at(),
            // A round follows. A spurious wake-up is cheaper than moving the timer then.
            Stage::Proposing(_) => now.plus_us(RESEND_US_MIN),
            Stage::Parked => self.parking.retry_at(now),
            Stage::Deferring(until) => *until,
            Stage::Idle | Stage::Loading(_) | Stage::Confirming(_) | Stage::BackingOff => NEVER,
        };
        stage
            .min(self.restart_at)
            .min(self.lags_at)
            .min(self.queue.expires_at())
            .min(self.transfer_wakes_at())
            .min(self.parking.review_at())
    }

    fn queue(&mut self) -> &mut KeyQueue<RegisterCall> {
        &mut self.queue
    }

    fn resume(&mut self, cx: &mut Cx<'_>) {
        self.parking.on_arrival(cx.now.tick);
        // In any other stage, the call joins the batch at the next `Propose`.
        if matches!(self.stage, Stage::Idle | Stage::Parked | Stage::Deferring(_)) {
            self.propose(None, false, cx);
        }
    }

    fn report_lag(&mut self, preference: &mut Preference, cx: &mut Cx<'_>) {
        if cx.now.tick < self.lags_at {
            return;
        }
        self.lags_at = NEVER;
        // Every quorum includes the local replica, so only another proposer can avoid its slow disk.
        preference.tracker.slow.insert(cx.view.config.me, cx.now.tick);
        if preference.steps_aside(&self.target, cx.view, cx.now.tick) {
            self.hand_over(cx);
        }
    }
}

impl Proposer {
    /// Whether the key is about to change.
    pub fn has_writes(&self) -> bool {
        match self.stage {
            // A commit record does not hinder a fast read.
            Stage::Deferring(_) => {
                self.queue.waiting().any(|call| call.deferred_until.is_none() || call.request.is_release())
            }
            _ => self.queue.has_writes(),
        }
    }

    /// Finishes the key's committed transactions, and resolves its intent if a call may no longer wait.
    pub fn start_cleanups(&mut self, cleanups: &mut Cleanups, commits: &mut RecentCommits, cx: &mut Cx<'_>) {
        let installs = |id| commits.installs(self.target.keyspace, id, cx.now.tick);
        for work in self.parking.review(&self.queue, self.round_us, installs, cx) {
            work.start(self.target.id(), self.round_us, cleanups, cx);
        }
    }

    /// Starts the flush and the sweep of a proposal that was just decided.
    pub fn start_upkeep(&mut self, upkeep: &mut Upkeep, cx: &mut Cx<'_>) {
        if let Some(due) = self.decided_upkeep.take() {
            due.start(&self.target, self.round_us, upkeep, cx);
        }
    }

    /// Ends a call that another proposer has decided meanwhile.
    pub fn complete(&mut self, op: OpNumber, replies: Vec<Reply>, cx: &mut Cx<'_>) {
        self.queue.complete(|call| call.op == op, replies);
        self.restart_if_empty(cx);
    }

    pub fn on_answer(&mut self, node: NodeId, attempt: Attempt, answer: Answer, cx: &mut Cx<'_>) {
        // Page loads have their own operation number, so their attempts are not those of the header.
        if matches!(self.stage, Stage::Loading(_)) {
            let load = self.faults.working_set.on_answer(attempt, answer, &self.target, cx);
            return self.after_load(load, cx);
        }
        if attempt != self.header.attempt {
            return;
        }
        let is_local = node == cx.view.config.me;
        match answer {
            Answer::Register(reply) if is_local => self.on_local(reply, cx),
            Answer::Register(RegisterReply::Voted { promised, newer }) => {
                self.on_vote(node, promised, newer, cx)
            }
            Answer::Durable if is_local => {
                self.is_durable = true;
                self.lags_at = NEVER;
            }
            Answer::Refused(refusal) if is_local => self.on_local_refusal(refusal, cx),
            Answer::Refused(refusal) => self.on_remote_refusal(node, refusal, cx),
            _ => {}
        }
        // The local sync and the remote votes run in parallel, so either can complete the round.
        self.end_round_if_won(cx);
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        if self.queue.expires_at() <= now {
            self.expire(now);
        }
        self.send_due_notices(cx);
        // The batch is empty if its calls have expired, or if all calls are parked and may be due now.
        if self.restart_at <= now || (self.queue.batched().next().is_none() && !self.outlives_calls(now)) {
            self.restart(cx);
        } else if let Stage::Preparing(round) | Stage::Accepting(round, _) = &mut self.stage {
            round.send_due(&self.target, self.header, cx);
            // It may have been waiting only for reports of space.
            self.end_round_if_won(cx);
        }
    }

    /// Starts again if the key's epoch has changed, and gives up if no quorum is left.
    pub fn on_cluster_change(&mut self, cx: &mut Cx<'_>) {
        match self.target.refresh(cx.view) {
            Err(failure) => self.give_up(Setback::Final(failure)),
            // Quorums of different epochs need not intersect, so the votes so far no longer count.
            Ok(true) => {
                self.learned = None;
                self.restart(cx);
            }
            // The quorum has voted, and only the local replica is still needed.
            Ok(false) if matches!(self.stage, Stage::Confirming(_)) => {}
            Ok(false) => {
                if let Err(failure) = self.target.check_available(cx.view) {
                    self.give_up(Setback::Final(failure));
                }
            }
        }
    }

    /// Sends the batch, filled from the queue, to the local replica.
    fn propose(&mut self, prepared: Option<Ballot>, expects_ownership: bool, cx: &mut Cx<'_>) {
        let basis = self.basis(prepared, expects_ownership, cx);
        self.propose_on(basis, cx);
    }

    fn basis(&mut self, prepared: Option<Ballot>, expects_ownership: bool, cx: &Cx<'_>) -> Basis {
        // A learned state keeps the GC generation of its round, so that the replica refuses it after a later
        // one. It could otherwise bring back a value whose tombstone was collected meanwhile.
        let (learned, gc_generation) = match self.learned.take() {
            Some((learned, gc_generation)) => {
                ((!learned.is_empty()).then(|| KeyState::from(learned).encode()), gc_generation)
            }
            None => (None, cx.view.gc_generation()),
        };
        Basis { prepared, learned, gc_generation, expects_ownership, refusers: Vec::new() }
    }

    fn propose_on(&mut self, basis: Basis, cx: &mut Cx<'_>) {
        self.stage = Stage::Idle;
        self.restart_at = NEVER;
        self.is_durable = false;
        self.refuse_growth(cx);
        let requests_max = if self.faults.is_isolating { 1 } else { BATCH_MAX };
        self.parking.fill(&mut self.queue, cx.now.tick, |size, _| {
            size.requests < requests_max && size.costly < COSTLY_PER_BATCH_MAX
        });
        // Only an empty batch has no deadline. Calls that still wait were held back by `Parking::fill`.
        let Some(deadline) = self.queue.answer_by() else {
            if self.queue.waiting().next().is_some() {
                self.stage = Stage::Parked;
            }
            return;
        };
        // The key may have moved since the calls were queued, and a proposer needs a replica of its own.
        if !self.target.plan.is_current_replica(&cx.view.config.me) {
            return self.give_up(Setback::Elsewhere(Failure::NotReady));
        }
        self.header.epoch = self.target.epoch;
        self.header.deadline = deadline;
        // A quorum's promise is used at once, before a rival voids it.
        if basis.prepared.is_none() && self.defer(cx) {
            return;
        }
        self.is_superseding = basis.supersedes();
        // Pages may be missing only because the local root is outdated. A proposal without requests reads no
        // page, and decides the current root (I-70).
        let requests = if self.faults.needs_root {
            Vec::new()
        } else {
            self.queue.batched().map(|call| self.check_move(call.next_attempt(), cx)).collect()
        };
        let pages = self.faults.working_set.pages(&self.target, cx.view);
        self.has_lacked_room = self.is_superseding
            || self.target.lacks_room(cx.view)
            || self.target.full_keyspace(cx.view).is_some();
        let action = RegisterAction::Propose {
            requests,
            learned: basis.learned.clone(),
            prepared: basis.prepared,
            pages,
            lacks_room: self.has_lacked_room,
            supersedes: self.is_superseding,
        };
        self.ask_local(basis.gc_generation, action, cx);
        self.stage = Stage::Proposing(basis);
    }

    fn ask_local(&mut self, gc_generation: GcGeneration, action: RegisterAction, cx: &mut Cx<'_>) {
        // A busy key would exhaust the attempt numbers, and a late answer could then match a new request.
        if self.header.attempt >= ATTEMPT_LAST {
            self.header.op = cx.view.next_number();
            self.header.attempt = Attempt::default();
        }
        self.header.attempt = self.header.attempt.next();
        cx.view.ask(cx.view.config.me, self.header, self.target.request(gc_generation, action), cx.out);
    }

    fn on_local(&mut self, reply: RegisterReply, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        match (reply, &mut self.stage) {
            // The replica does not own the key, and has applied nothing. A quorum must first promise its new
            // ballot, and report any proposal that the replica has missed.
            (RegisterReply::Preparing { ballot, known, gc_generation }, Stage::Proposing(basis)) => {
                let refusers = core::mem::take(&mut basis.refusers);
                // The refusing replicas must return their state, although it is older.
                let known = if refusers.is_empty() { known } else { ProposalId::default() };
                // A rival has prepared since this proposer's last round, and needs time to finish.
                let send_at = if basis.expects_ownership { self.on_rejected(cx) } else { now };
                cx.out.count(Count::Register(RegisterCount::Prepare));
                let action = RegisterAction::Prepare { ballot, known };
                self.stage =
                    Stage::Preparing(self.begin_round(ballot, gc_generation, action, refusers, send_at, cx));
            }
            // The replica has applied the batch. The verdicts are held back until a quorum has the new state.
            (RegisterReply::Proposed { id, state, verdicts, gc_generation }, Stage::Proposing(basis)) => {
                let refusers = core::mem::take(&mut basis.refusers);
                let has_reached_quorum = basis.expects_ownership;
                self.allow_transfer(state.len(), has_reached_quorum, now);
                // Even if this round fails, another proposer may find the state and decide it. The applied
                // writes can thus no longer be reported as failed (I-33).
                self.mark_proposed(|at| matches!(verdicts.get(at), Some(Verdict::Replied(_))));
                self.parking.on_proposed(&state);
                // A flush or a sweep must wait for the decision, since a rival may replace this proposal.
                self.proposed_upkeep = DueUpkeep::of(&state, cx.now.wall_ms);
                let action = RegisterAction::Accept { state };
                let round = self.begin_round(id.ballot, gc_generation, action, refusers, now, cx);
                self.stage = Stage::Accepting(round, verdicts);
            }
            // The local replica has kept the proposal until the last vote, so the batch is decided.
            (RegisterReply::Confirmed, Stage::Confirming(verdicts)) => {
                let verdicts = core::mem::take(verdicts);
                self.finish_batch(verdicts, cx);
                self.faults.on_decided();
                self.decided_upkeep = self.proposed_upkeep.take();
                self.setbacks = 0;
                self.decided_at = now;
                // The replica now owns the key, so the next batch needs no `Prepare` unless a rival appears.
                self.propose(None, true, cx);
            }
            (RegisterReply::Faulted(pages), Stage::Proposing(basis)) => {
                let basis = basis.clone();
                self.on_faulted(pages, basis, cx);
            }
            // The replica may have lost its vote. If the proposal has survived, the repeated batch finds the
            // results of its writes in the register.
            (RegisterReply::OwnerChanged, Stage::Confirming(_)) => self.back_off(cx),
            (RegisterReply::Waiters { exist: true }, Stage::Deferring(_)) => self.end_deferral(cx),
            _ => {}
        }
    }

    fn begin_round(
        &mut self,
        ballot: Ballot,
        gc_generation: GcGeneration,
        action: RegisterAction,
        refusers: Vec<NodeId>,
        send_at: Tick,
        cx: &mut Cx<'_>,
    ) -> Round {
        self.lags_at = NEVER;
        cx.view.learn_gc_generation(gc_generation);
        let mut round =
            Round::new(ballot, gc_generation, self.target.request(gc_generation, action), send_at);
        round.refusers = refusers;
        round.send_due(&self.target, self.header, cx);
        round
    }
}
