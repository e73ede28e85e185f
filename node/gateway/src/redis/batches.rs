//! The queues of the calls that are combined into batches, and the tasks that perform their effects.
//!
//! A task serves one queue, or runs one call alone. It is no part of a connection, so a client that leaves
//! or stalls holds up no other call. A queue's task runs on the thread of its first call, and serves the
//! calls of all threads.
//!
//! Invariant: a task that waits for memory holds no admission. The tasks that have the memory may be waiting
//! for admission, and so may plain commands.

mod evaluated;

use super::commit_hold::CommitHold;
use super::copy_budget::{CopyBudget, Reservation};
use crate::auth::Caller;
use crate::cause::Cause;
use crate::store::{
    Admission, GiveWaySignal, Keyspace, PERSISTENCE, PartDelivery, Persistence, Store, StoreError,
};
use anser_evaluator::batch::{
    self, BatchCall, BatchHost, CallFailure, CallOutcome, ErrorScope, Evaluated, HoldOrder,
};
use anser_evaluator::{Workspace, WorkspaceLimits};
use anser_model::types::operation::{Command, Environment, PieceCommand, Reply};
use anser_model::{Hlc, Key, KeyspaceId};
use anser_proto::consensus::limits::KEYS_MAX;
use anser_proto::drivers::transaction::{Part, PartError, TransactionDriver};
use anser_proto::{Tick, Version};
use evaluated::EvaluatedCalls;
use futures_util::future::join_all;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// A batch advances while its waves of requests succeed at shorter intervals than this.
const ADVANCE_GAP_MAX: Duration = Duration::from_secs(4);
/// A call waits for locks, and restarts, until this long after the latest start of its command.
pub(super) const LOCK_WAIT: Duration = Duration::from_secs(2);
/// The further time for which a call may run in a shared batch, for each key after its first, and in all.
const SHARED_RUN_PER_KEY: Duration = Duration::from_millis(10);
const SHARED_RUN_EXTENSION_MAX: Duration = Duration::from_secs(1);
/// This many declared keys count before their use, since a script may need time to find its further keys.
const CREDITED_KEYS_MAX: usize = 12;

/// The calls of a node that wait for a batch.
pub(crate) struct CallBatches {
    /// By keyspace and client name.
    queues: batch::Queues<(KeyspaceId, Arc<str>), Ticket>,
    budget: CopyBudget,
}

/// A batch's message to one of its calls.
pub(super) enum BatchMessage {
    Evaluate {
        fork: Box<Workspace>,
        reply: oneshot::Sender<Evaluated>,
    },
    Finish {
        outcome: CallOutcome<StoreError>,
        /// The number of replicas that confirmed the last request.
        durable: u8,
    },
}

/// A batch's handle of one of its calls.
struct Ticket {
    caller: Caller,
    ending: CancellationToken,
    parted: CancellationToken,
    is_move: bool,
    is_repeated: bool,
    is_final: bool,
    give_way: Option<GiveWaySignal>,
    hold: Option<CommitHold>,
    is_brief: bool,
    declared_keys: usize,
    /// The time from which the call is overdue. A large batch postpones only its own copy of it.
    deadline: Instant,
    /// It holds at most two messages, since a batch awaits each evaluation unless it gives the call up.
    messages: mpsc::UnboundedSender<BatchMessage>,
}

impl Ticket {
    /// The signal of a final transaction. Any other call may be a clean-up, which must not give way.
    fn final_give_way(&self) -> Option<&GiveWaySignal> {
        self.give_way.as_ref().filter(|_| self.is_final)
    }
}

/// A call, without its commands.
pub(super) struct Submission {
    pub caller: Caller,
    /// Cancelled once the client's connection ends.
    pub ending: CancellationToken,
    /// Cancelled once the client can no longer get a reply.
    pub parted: CancellationToken,
    /// Whether the call only moves an element, and so runs while disk space is low.
    pub is_move: bool,
    /// Whether the call has a later deadline than at first, so that its client may give up before it.
    pub is_repeated: bool,
    /// Whether it is a block's final transaction, which continues without its client while it advances.
    pub is_final: bool,
    /// If this is raised, the call ends without effect, unless its commit has been sent.
    pub give_way: Option<GiveWaySignal>,
    /// If set, the call runs alone, and commits only once this is released.
    pub hold: Option<CommitHold>,
    pub keyspace: Keyspace,
    pub limits: WorkspaceLimits,
    /// A longer evaluation makes a call on one key run alone.
    pub shared_run_max: Duration,
    /// See [`BatchCall::keys`].
    pub keys: Vec<Key>,
    pub source: Option<Key>,
    /// See [`BatchCall::written_keys`].
    pub written_keys: Vec<Key>,
    pub only_reads: bool,
    /// See [`BatchCall::began`].
    pub began: Hlc,
    pub deadline: Instant,
    /// Whether it has only a few simple commands. A late evaluation then suggests a busy thread, and running
    /// alone would add to the load.
    pub is_brief: bool,
}

impl CallBatches {
    pub(crate) fn new(copied_bytes_max: usize) -> CallBatches {
        CallBatches { queues: batch::Queues::default(), budget: CopyBudget::new(copied_bytes_max) }
    }

    /// Queues a call, and returns the receiver of its messages.
    pub(super) fn submit(
        &self,
        store: &Store,
        submission: Submission,
    ) -> mpsc::UnboundedReceiver<BatchMessage> {
        let Submission {
            caller,
            ending,
            parted,
            is_move,
            is_repeated,
            is_final,
            give_way,
            hold,
            keyspace,
            limits,
            shared_run_max,
            keys,
            source,
            written_keys,
            only_reads,
            began,
            deadline,
            is_brief,
        } = submission;
        // The calls on a hot key share their requests, so those alone would hide it.
        store.sampler().on_call(caller.name(), &keyspace.name, &keys);
        let scope = (keyspace.id, Arc::from(caller.name()));
        let budget = self.budget.clone();
        let context = TaskContext { store: store.clone(), keyspace, limits, shared_run_max, budget };
        let (messages, inbox) = mpsc::unbounded_channel();
        let left = deadline.saturating_duration_since(Instant::now());
        let call = BatchCall {
            ticket: Ticket {
                caller: caller.clone(),
                ending,
                parted,
                is_move,
                is_repeated,
                is_final,
                give_way,
                hold,
                is_brief,
                declared_keys: keys.len(),
                deadline,
                messages,
            },
            keys,
            source,
            written_keys,
            only_reads,
            began,
            deadline: store.tick().plus_us(left.as_micros() as u64),
        };
        // A held call would stop its queue, in which the next call of its block could wait.
        let queued = match call.ticket.hold {
            Some(_) => Err(call),
            None => self.queues.add(scope, call, |ticket| ticket.messages.is_closed()),
        };
        match queued {
            Ok(None) => {}
            Ok(Some(turn)) => drop(spawn_local(async move {
                let runner = Runner::new(&context, caller);
                if runner.admit(deadline).await.is_ok() {
                    turn.serve(&runner).await;
                }
            })),
            Err(call) => drop(spawn_local(context.run_alone(call, 0))),
        }
        inbox
    }
}

/// The resources and limits of a task.
#[derive(Clone)]
struct TaskContext {
    store: Store,
    keyspace: Keyspace,
    limits: WorkspaceLimits,
    shared_run_max: Duration,
    budget: CopyBudget,
}

impl TaskContext {
    async fn run_alone(self, call: BatchCall<Ticket>, expected_bytes: usize) {
        let hold = call.ticket.hold.clone();
        let runner = Runner { hold, ..Runner::new(&self, call.ticket.caller.clone()) };
        let time_left = Duration::from_micros(call.deadline.since_us(runner.now()));
        match runner.reserve_and_admit(expected_bytes, time_left).await {
            Ok(()) => batch::run_alone(&runner, call).await,
            Err(failure) => runner.finish(call.ticket, CallOutcome::Failed(failure)),
        }
    }
}

struct Runner<'a> {
    context: &'a TaskContext,
    /// The login of the last evaluated call. All calls have the same name, but a login can expire.
    caller: RefCell<Caller>,
    durable: Cell<u8>,
    evaluated: RefCell<EvaluatedCalls>,
    /// The extension that the slow calls of the current batch have left.
    extension_left: Cell<Duration>,
    /// The current batch counts as advancing until then. Once that time has passed, it never does again.
    advances_until: Cell<Instant>,
    memory: Reservation,
    admission: RefCell<Option<Admission>>,
    hold: Option<CommitHold>,
}

impl<'a> Runner<'a> {
    fn new(context: &'a TaskContext, caller: Caller) -> Runner<'a> {
        Runner {
            context,
            caller: RefCell::new(caller),
            durable: Cell::new(0),
            evaluated: RefCell::default(),
            extension_left: Cell::new(SHARED_RUN_EXTENSION_MAX),
            advances_until: Cell::new(Instant::now()),
            memory: context.budget.empty_reservation(),
            admission: RefCell::new(None),
            hold: None,
        }
    }

    /// Waits for admission, unless the task has it.
    async fn admit(&self, start_by: Instant) -> Result<(), StoreError> {
        if self.admission.borrow().is_none() {
            let admitted = self.context.store.admit_transaction(&self.context.keyspace, start_by).await?;
            self.admission.replace(Some(admitted));
        }
        Ok(())
    }

    /// Releases the task's memory and admission, and waits for them in that order.
    async fn reserve_and_admit(&self, bytes: usize, within: Duration) -> Result<(), CallFailure<StoreError>> {
        let start_by = Instant::now() + within;
        self.admission.take();
        if !self.memory.renew(bytes, within).await {
            return Err(CallFailure::NoMemory);
        }
        self.admit(start_by).await.map_err(CallFailure::Request)
    }

    /// Ends once an evaluation has run for too long to share a batch, given its number of keys so far.
    ///
    /// Not a fixed time. If a thousand delayed jobs are due, each worker's script would promote them. In a
    /// batch only the first one does. Alone, all would lock the same keys, and none would finish in time.
    async fn until_slow(&self, declared_keys: usize, used_keys: impl Fn() -> usize) {
        sleep(self.context.shared_run_max).await;
        let left = self.extension_left.get();
        let mut granted = Duration::ZERO;
        loop {
            let keys = used_keys().max(declared_keys.min(CREDITED_KEYS_MAX));
            let extension = left.min(SHARED_RUN_PER_KEY * keys.saturating_sub(1) as u32);
            if extension <= granted {
                break;
            }
            sleep(extension - granted).await;
            granted = extension;
        }
        self.extension_left.set(left - granted);
    }

    async fn send_part(&self, part: Part, timeout: Duration) -> Result<Vec<Reply>, PartError<StoreError>> {
        // A large batch notices only after its peeks that it must give way. A failed peek is harmless.
        if self.evaluated.borrow().must_give_way() && part.commands == [Command::Piece(PieceCommand::Peek)] {
            return Err(PartError { error: StoreError::WaitedTooLong, maybe_applied: false });
        }
        let timeout = self.context.store.step_timeout(&part, timeout);
        let caller = self.caller.borrow().clone();
        let until = Instant::now() + timeout + PERSISTENCE.saturating_sub(LOCK_WAIT);
        let has_client = || self.evaluated.borrow().has_client();
        let persistence = Persistence { has_client: Some(&has_client), ..Persistence::until(until) };
        let delivery = PartDelivery { timeout, persistence, is_move: !self.evaluated.borrow().may_add_data };
        let sent = self.context.store.send_part(&caller, &self.context.keyspace, part, delivery);
        let executed = persistence.release_in_overtime(|| drop(self.admission.take()), sent).await?;
        self.durable.set(executed.durable);
        if matches!(executed.replies.first(), Some(Reply::ConditionFailed { .. })) {
            self.context.store.metrics().script_retry();
        }
        Ok(executed.replies)
    }
}

impl BatchHost for Runner<'_> {
    type Ticket = Ticket;
    type Error = StoreError;

    fn now(&self) -> Tick {
        self.context.store.tick()
    }

    fn protocol(&self) -> Version {
        self.context.store.cluster_version()
    }

    fn environment(&self) -> Environment {
        self.context.store.environment(Some(&self.context.keyspace))
    }

    fn limits(&self) -> WorkspaceLimits {
        self.context.limits
    }

    fn begin(&self, began: Hlc) -> TransactionDriver<StoreError> {
        // Each batch begins once, however often it restarts.
        self.extension_left.set(SHARED_RUN_EXTENSION_MAX);
        self.advances_until.set(Instant::now() + ADVANCE_GAP_MAX);
        self.evaluated.take();
        self.context.store.driver(began)
    }

    fn classify(&self, error: &StoreError) -> ErrorScope {
        match error.cause() {
            Cause::Overloaded | Cause::TimedOut | Cause::UnknownOutcome => ErrorScope::Timeout,
            // A coordinator says so too if a request has no time left for another proposer.
            _ if *error == StoreError::ReplicasNotReady => ErrorScope::Timeout,
            Cause::TooFewReplicas => ErrorScope::OfOneKey,
            // A call that only deletes may free the space that the others lack.
            Cause::DiskFull | Cause::Limit | Cause::ValueTooLarge | Cause::LoginRequired => {
                ErrorScope::OfOneCall
            }
            _ => ErrorScope::OfCluster,
        }
    }

    async fn evaluate(&self, ticket: &Ticket, fork: Workspace, is_alone: bool) -> Evaluated {
        let used_keys = fork.key_counter();
        // A brief call gets the whole extension. Not more, since its connection may have stalled.
        let credited_keys = || if ticket.is_brief { KEYS_MAX } else { used_keys() };
        let slow = self.until_slow(ticket.declared_keys, credited_keys);
        let (reply, evaluated) = oneshot::channel();
        if ticket.messages.send(BatchMessage::Evaluate { fork: Box::new(fork), reply }).is_err() {
            return Evaluated::Gone;
        }
        self.caller.replace(ticket.caller.clone());
        self.evaluated.borrow_mut().add(ticket);
        tokio::select! {
            biased;
            evaluated = evaluated => evaluated.unwrap_or(Evaluated::Gone),
            // If another thread drops the receiver during the send, `reply` can stay in the channel.
            () = ticket.messages.closed() => Evaluated::Gone,
            () = slow, if !is_alone => Evaluated::Slow,
        }
    }

    async fn send(
        &self,
        parts: Vec<Part>,
        timeout: Duration,
    ) -> Vec<Result<Vec<Reply>, PartError<StoreError>>> {
        // The requests that wait for the keys of a held run may have taken all admission. They also wait for
        // the release of a cancelled one.
        let is_held = self.hold.as_ref().is_some_and(|hold| hold.has_locked() || hold.has_ended());
        // The queue's previous batch may have lost the admission in a failed wait for memory.
        if !is_held && let Err(error) = self.admit(Instant::now() + timeout).await {
            return parts
                .iter()
                .map(|_| Err(PartError { error: error.clone(), maybe_applied: false }))
                .collect();
        }
        let results = join_all(parts.into_iter().map(|part| self.send_part(part, timeout))).await;
        // The next transaction of its block may need the admission.
        if self.hold.is_some() {
            self.admission.take();
        }
        let now = Instant::now();
        if now < self.advances_until.get() && results.iter().all(Result::is_ok) {
            self.advances_until.set(now + ADVANCE_GAP_MAX);
        }
        results
    }

    async fn pause(&self, longest: Duration) {
        sleep(longest.mul_f64(self.context.store.jitter())).await;
    }

    fn try_reserve_memory(&self, bytes: usize) -> bool {
        self.memory.try_raise(bytes)
    }

    async fn await_memory(&self, bytes: usize, timeout: Duration) -> bool {
        self.reserve_and_admit(bytes, timeout).await.is_ok()
    }

    fn try_take_turn(&self) -> bool {
        self.memory.try_take_turn()
    }

    async fn await_turn(&self, timeout: Duration) -> bool {
        self.admission.take();
        self.memory.await_turn(timeout).await
    }

    fn release_memory(&self) {
        self.memory.release();
    }

    fn is_abandoned(&self, BatchCall { ticket, .. }: &BatchCall<Ticket>) -> bool {
        match &ticket.hold {
            Some(hold) if hold.has_locked() => return false,
            Some(hold) if hold.has_ended() => return true,
            _ => {}
        }
        if ticket.give_way.as_ref().is_some_and(GiveWaySignal::is_raised) {
            return true;
        }
        // A client may also close only its sending side, and so a call that is in time still runs.
        let has_left = ticket.ending.is_cancelled() || ticket.messages.is_closed();
        let is_advancing = || ticket.is_final && Instant::now() < self.advances_until.get();
        has_left && (ticket.is_repeated || (ticket.deadline <= Instant::now() && !is_advancing()))
    }

    fn must_give_way(&self, call: &BatchCall<Ticket>) -> bool {
        call.ticket.final_give_way().is_some_and(GiveWaySignal::is_raised)
    }

    fn holds_commit(&self) -> bool {
        self.hold.is_some()
    }

    async fn await_order(&self, is_checked: bool) -> HoldOrder {
        let Some(hold) = &self.hold else { return HoldOrder::Commit };
        hold.await_order(is_checked).await
    }

    fn finish(&self, ticket: Ticket, outcome: CallOutcome<StoreError>) {
        self.evaluated.borrow_mut().remove(&ticket);
        let _gone = ticket.messages.send(BatchMessage::Finish { outcome, durable: self.durable.get() });
    }

    fn separate(&self, call: BatchCall<Ticket>, expected_bytes: usize) {
        self.evaluated.borrow_mut().remove(&call.ticket);
        spawn_local(self.context.clone().run_alone(call, expected_bytes));
    }
}

#[cfg(test)]
mod tests;
