//! The executor of one key: runs one batch of calls at a time.
//!
//! ```text
//! quorum read -> ApplyCommands -> Applied -> quorum write -> results
//!                                        \--- no edits ----/
//! ```
//!
//! The read is skipped if every call [brings one](super::overlap). The first call of an idle key may find it
//! [already begun](super::prefetch).
//!
//! Invariant (I-43): a batch goes to the local replica again only if the replica refused it without effect.
//! Between `ApplyCommands` and that refusal, every failure is *unknown*. The state leaves this node only
//! after `Applied`, so it is durable here first (I-45).

use super::call::UpdateCall;
use super::overlap::take_merged;
use super::prefetch::PrefetchedRead;
use super::presence::Presence;
use crate::config::{LAG_ROUNDS, LAG_US_MIN, RESTARTS_MAX, retry_delay_us};
use crate::quorum::failure::{Setback, count_u32, unexecuted};
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::read::{QuorumRead, ReadResult, Scope};
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, View};
use crate::quorum::write::{QuorumWrite, WriteOrigin};
use crate::types::commands::{COSTLY_PER_BATCH_MAX, Receipt, adds_to_sketch, executed, stores_value};
use crate::types::dispatcher::{KeyId, Routed, Worker};
use crate::types::queue::{BatchSize, KeyQueue};
use crate::types::table::NEVER;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{Count, UpdateCount};
use anser_model::KeyState;
use anser_model::state::register::Request;
use anser_model::types::operation::{COMMANDS_MAX, Reply};
use anser_proto::client::Failure;
use anser_proto::replicate::{KeyLocation, ReplicaReply, ReplicaRequest};
use anser_proto::types::update::{Applied, ApplyCommands, Batch};
use anser_proto::{Body, Refusal, Tick};

#[derive(Debug)]
enum Stage {
    /// There is no batch.
    Idle,
    Reading(Box<QuorumRead>),
    /// `ApplyCommands` is unanswered, so the batch may have been executed.
    Applying(Box<QuorumWrite>, Basis),
    Writing {
        write: Box<QuorumWrite>,
        replies: Vec<Vec<Reply>>,
        is_edited: bool,
    },
    /// The replica refused the batch, which is read again at this time.
    BackingOff(Tick),
}

/// The read on which a batch is executed.
#[derive(Clone, Copy, Debug)]
struct Basis {
    receipt: Receipt,
    /// The digest of the state that was read, if any other state must be written even without edits.
    durable_digest: Option<u64>,
    /// Whether even the state that was read must be written.
    needs_write: bool,
    /// Whether only fallback nodes were read. They hold only recent writes.
    is_partial: bool,
}

#[derive(Debug)]
pub(super) struct KeyExecutor {
    /// Each read and each write has its own, so that an acknowledged read repair never counts for the write.
    op: OpNumber,
    key_id: KeyId,
    queue: KeyQueue<UpdateCall>,
    stage: Stage,
    /// The number of backoffs since the replica last executed a batch.
    setbacks: u8,
    /// When the latest batch went to the local replica, and when that replica had synced it.
    sent_at: Tick,
    applied_at: Tick,
    has_lagged: bool,
}

impl Worker<UpdateCall> for KeyExecutor {
    fn new(op: OpNumber, call: &UpdateCall) -> KeyExecutor {
        KeyExecutor {
            op,
            key_id: call.key_id(),
            queue: KeyQueue::new(),
            stage: Stage::Idle,
            setbacks: 0,
            sent_at: Tick::default(),
            applied_at: Tick::default(),
            has_lagged: false,
        }
    }

    fn number(&self) -> OpNumber {
        self.op
    }

    fn key_id(&self) -> KeyId {
        self.key_id.clone()
    }

    fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }

    fn wakes_at(&self, _: Tick) -> Tick {
        let stage = match &self.stage {
            Stage::Idle => NEVER,
            Stage::Reading(read) => read.wakes_at(),
            Stage::Applying(write, _) | Stage::Writing { write, .. } => write.wakes_at(),
            Stage::BackingOff(until) => *until,
        };
        stage.min(self.queue.expires_at())
    }

    fn queue(&mut self) -> &mut KeyQueue<UpdateCall> {
        &mut self.queue
    }

    /// The loop ends, because a batch that does not start loses a call.
    fn resume(&mut self, cx: &mut Cx<'_>) {
        let me = cx.view.config.me;
        while self.is_idle() {
            let Some(leader) = self.queue.leader() else { return };
            if let Err(failure) = leader.update.refresh(cx.view) {
                self.give_up(&Setback::Final(failure));
                continue;
            }
            if !leader.update.may_execute(&me) {
                self.give_up(&Setback::Elsewhere(Failure::NotReady));
                continue;
            }
            // No other call joins this batch, since it may have arrived after the read began.
            if let Some(prefetched) = leader.prefetched.take() {
                let allows_fallbacks = leader.update.class.allows_fallbacks;
                self.adopt(prefetched, allows_fallbacks, cx);
                continue;
            }
            // A fallback node must know of each request whether it made edits.
            if leader.update.write.is_current_replica(&me) {
                // Not after the read, which has to see every write acknowledged before a call arrived.
                let class = leader.update.class;
                self.queue.fill(|call| call.update.class == class, fits);
                if let Some(read) = take_merged(self.queue.batched_at(|_| true).map(|call| &mut call.update))
                {
                    self.after_read(Progress::Done(read), cx);
                    continue;
                }
            }
            let (Some(leader), Some(answer_by)) = (self.queue.batched().next(), self.queue.answer_by())
            else {
                return;
            };
            self.op = cx.view.next_number();
            let mut read =
                Box::new(leader.update.quorum_read(self.op, answer_by, Scope::Difference, cx.now.tick));
            let progress = read.begin(cx);
            self.stage = Stage::Reading(read);
            self.after_read(progress, cx);
        }
    }

    fn report_lag(&mut self, presence: &mut Presence, cx: &mut Cx<'_>) {
        if core::mem::take(&mut self.has_lagged) {
            presence.note_slow(cx.view.config.me, cx);
        }
    }
}

impl KeyExecutor {
    pub fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        let me = cx.view.config.me;
        let now = cx.now.tick;
        if self.queue.expires_at() <= now {
            self.expire(cx);
        }
        match (&mut self.stage, input) {
            (Stage::Reading(read), input) => {
                let progress = read.on(input, cx);
                self.after_read(progress, cx);
            }
            (Stage::Applying(..), Input::Answer(from, attempt, body)) if from.node == me => {
                if let Body::Replicated(ReplicaReply::Applied(applied)) = body {
                    self.on_applied(attempt, *applied, cx);
                } else if let Body::Refused(refusal) = body {
                    self.on_refused(refusal, cx);
                }
            }
            (Stage::Applying(write, _) | Stage::Writing { write, .. }, input) => {
                let progress = write.on(input, cx);
                self.after_write(progress, cx);
            }
            (Stage::BackingOff(until), _) if *until <= now => self.stage = Stage::Idle,
            (Stage::Idle | Stage::BackingOff(_), _) => {}
        }
        self.resume(cx);
    }

    /// Makes a prefetched read that of the batch.
    fn adopt(&mut self, prefetched: PrefetchedRead, allows_fallbacks: bool, cx: &mut Cx<'_>) {
        match prefetched {
            PrefetchedRead::Running(op, mut read) => {
                if allows_fallbacks {
                    read.allow_fallbacks(cx.now.tick);
                }
                self.op = op;
                self.stage = Stage::Reading(read);
            }
            PrefetchedRead::Done(result) => self.after_read(Progress::Done(*result), cx),
        }
    }

    fn after_read(&mut self, progress: Progress<ReadResult>, cx: &mut Cx<'_>) {
        let result = match progress {
            Progress::Wait => Ok(()),
            // Fallback nodes bridge an outage. If a replica is up without its data, they would restart the
            // key from nothing before an operator has accepted the loss.
            Progress::Done(read) if read.is_declined && read.receipt.answered == 0 => {
                let needed = self.queue.batched().next().map_or(1, |call| call.update.read.needed());
                return self.give_up(&Setback::Final(Failure::Unavailable { needed, alive: 0 }));
            }
            Progress::Done(read) => self.apply(&read, cx),
            Progress::Failed(failure) => Err(unexecuted(failure)),
        };
        if let Err(failure) = result {
            self.give_up(&Setback::Elsewhere(failure));
        }
    }

    /// Sends the batch to the local replica, in the epoch and the lowest GC generation of its read.
    fn apply(&mut self, read: &ReadResult, cx: &mut Cx<'_>) -> Result<(), Failure> {
        let me = cx.view.config.me;
        let answer_by = self.queue.answer_by().ok_or(Failure::NotReady)?;
        let update = &mut self.queue.leader().ok_or(Failure::NotReady)?.update;
        update.refresh(cx.view)?;
        let keyspace_info = update.keyspace_info;
        let class = update.class;
        let is_replica = update.write.is_current_replica(&me);
        self.op = cx.view.next_number();
        let source = WriteOrigin::Update { read: class.read, allows_fallbacks: class.allows_fallbacks };
        let plan = update.write.clone();
        let mut write = Box::new(QuorumWrite::new(
            self.op,
            answer_by,
            source,
            keyspace_info,
            plan,
            update.key.clone(),
            cx.view,
        ));
        if !write.can_begin(cx.view) {
            return Err(cx.view.unavailable(write.plan()));
        }
        if !update.may_execute(&me) || (!is_replica && self.queue.batched().count() > 1) {
            return Err(Failure::NotReady);
        }
        let commands = self.queue.batched().map(|call| call.update.request.commands.clone());
        let request = ApplyCommands {
            place: KeyLocation { gc_generation: read.gc_generation, ..write.place(cx.view) },
            key: self.key_id.key.clone(),
            learned: (!read.is_held_locally).then(|| read.state.encode()),
            clock: cx.view.clock(),
            default_ttl_ms: keyspace_info.ttl_ms,
            value_bytes_max: u64::try_from(cx.view.config.value_bytes_max).unwrap_or(u64::MAX),
            batch: if class.is_purge { Batch::Purge } else { Batch::Requests(commands.collect()) },
        };
        cx.view.ask(me, write.next_header(), ReplicaRequest::ApplyCommands(Box::new(request)), cx.out);
        // A sketch may know an element only from an attempt that has not reached the write level (I-271).
        let is_addition = self.queue.batched().any(|call| adds_to_sketch(&call.update.request));
        let is_replicated = || write.plan().need.as_ref().is_ok_and(|need| need.met_by(&read.holders));
        let is_empty = || read.digest == KeyState::default().digest();
        let basis = Basis {
            receipt: read.receipt.into(),
            durable_digest: (is_addition || !keyspace_info.is_sloppy()).then_some(read.digest),
            needs_write: is_addition && !is_replicated() && !is_empty(),
            is_partial: !is_replica && read.receipt.answered == 0,
        };
        self.sent_at = cx.now.tick;
        self.stage = Stage::Applying(write, basis);
        Ok(())
    }

    fn on_applied(&mut self, attempt: Attempt, applied: Applied, cx: &mut Cx<'_>) {
        let Stage::Applying(mut write, basis) = core::mem::replace(&mut self.stage, Stage::Idle) else {
            return;
        };
        let Applied { state, is_edited, replies, newest, gc_generation } = applied;
        self.setbacks = 0;
        self.applied_at = cx.now.tick;
        cx.view.learn_stamp(newest);
        cx.out.count(Count::Update(match self.queue.batched().any(|call| call.update.class.is_purge) {
            true => UpdateCount::Purge,
            false => UpdateCount::Batch(count_u32(replies.len())),
        }));
        if !write.plan().is_replica(&cx.view.config.me) {
            cx.out.count(Count::Update(UpdateCount::Fallback));
        }
        if !is_edited && basis.is_partial {
            return self.give_up(&Setback::Final(cx.view.unavailable(write.plan())));
        }
        // The replica may have received a write since the read. A strict read must not reveal that write
        // before it is durable on enough replicas.
        let is_read = |digest| KeyState::decode_shared(&state).is_ok_and(|state| state.digest() == digest);
        if !is_edited && !basis.needs_write && basis.durable_digest.is_none_or(is_read) {
            return self.finish(replies, basis.receipt);
        }
        let progress = write.begin_durable(attempt, state, gc_generation, cx);
        self.stage = Stage::Writing { write, replies, is_edited };
        self.after_write(progress, cx);
    }

    fn after_write(&mut self, progress: Progress<()>, cx: &mut Cx<'_>) {
        match (progress, &mut self.stage) {
            (Progress::Done(()), Stage::Writing { write, replies, .. }) => {
                let receipt = write.receipt();
                let local_us = self.applied_at.since_us(self.sent_at);
                let others_us = cx.now.tick.since_us(self.applied_at);
                // A write that needed no other replica says nothing about their disks.
                self.has_lagged = receipt.durable > 1 && local_us >= LAG_US_MIN.max(others_us * LAG_ROUNDS);
                let replies = core::mem::take(replies);
                self.finish(replies, receipt.into());
            }
            (Progress::Done(()) | Progress::Failed(_), _) => {
                self.give_up(&Setback::Final(self.failure(cx.view)))
            }
            (Progress::Wait, _) => {}
        }
    }

    /// Handles the local replica's refusal of `ApplyCommands`.
    fn on_refused(&mut self, refusal: Refusal, cx: &mut Cx<'_>) {
        if let Refusal::StaleGcGeneration(gc_generation) = refusal {
            cx.view.learn_gc_generation(gc_generation);
        }
        let stores = |call: &UpdateCall| stores_value(&call.update.request);
        match refusal {
            Refusal::Crashed | Refusal::DiskFailed => self.give_up(&Setback::Open),
            Refusal::Busy
            | Refusal::StaleStep(_)
            | Refusal::FutureStep(_)
            | Refusal::StaleGcGeneration(_)
                if self.setbacks < RESTARTS_MAX =>
            {
                self.stage = Stage::BackingOff(cx.now.tick.plus_us(retry_delay_us(self.setbacks)));
                self.setbacks += 1;
            }
            Refusal::Busy => self.give_up(&Setback::Final(Failure::Overloaded)),
            // Removals may still be accepted without the other calls.
            Refusal::DiskFull if self.queue.batched().any(stores) => {
                self.queue
                    .give_up_batched(|call| stores(call).then_some(Setback::Elsewhere(Failure::DiskFull)));
                self.stage = Stage::Idle;
            }
            Refusal::DiskFull => self.give_up(&Setback::Elsewhere(Failure::DiskFull)),
            Refusal::StaleStep(_)
            | Refusal::FutureStep(_)
            | Refusal::StaleGcGeneration(_)
            | Refusal::NotServing
            | Refusal::Lost
            | Refusal::NotAllowed
            | Refusal::NotSent
            | Refusal::TooOld
            | Refusal::BadClock
            | Refusal::ClockBehind(_)
            | Refusal::TooManySiblings => self.give_up(&Setback::Elsewhere(Failure::NotReady)),
        }
    }

    /// Returns the calls whose time has ended, and abandons a batch that has lost all of them.
    fn expire(&mut self, cx: &Cx<'_>) {
        let batch_failure = self.failure(cx.view);
        self.queue.give_up(|call, is_batched| {
            let failure = if is_batched { &batch_failure } else { &Failure::Overloaded };
            (call.answer_by <= cx.now.tick).then(|| Setback::Final(failure.clone()))
        });
        if self.queue.batched().next().is_none() {
            self.stage = Stage::Idle;
        }
    }

    /// The failure of a call that leaves the batch now. It is *unknown* if the batch may have made edits.
    fn failure(&self, view: &View) -> Failure {
        match &self.stage {
            Stage::Idle | Stage::BackingOff(_) => Failure::Overloaded,
            Stage::Reading(read) => unexecuted(read.failure(view)),
            Stage::Applying(write, _) | Stage::Writing { write, is_edited: true, .. } => write.unknown(),
            Stage::Writing { write, is_edited: false, .. } => unexecuted(write.unknown()),
        }
    }

    /// Returns the calls of the batch, each with the replies at its position.
    fn finish(&mut self, replies: Vec<Vec<Reply>>, receipt: Receipt) {
        // No call may stay in the batch, where it would be executed again.
        let replies = replies.into_iter().chain(core::iter::repeat_with(Vec::new));
        self.queue.finish(replies, |_, replies| executed(replies, receipt).map_err(|_| Setback::Open));
        self.stage = Stage::Idle;
    }

    /// Returns all calls of the batch.
    fn give_up(&mut self, setback: &Setback) {
        self.queue.give_up_batched(|_| Some(setback.clone()));
        self.stage = Stage::Idle;
    }
}

/// Whether a batch of this size has room for the request.
fn fits(size: BatchSize, request: &Request) -> bool {
    let size = size.with(request);
    size.commands <= COMMANDS_MAX && size.costly <= COSTLY_PER_BATCH_MAX
}
