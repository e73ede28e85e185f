//! The queues of the calls that are combined into batches, and the tasks that perform their effects.
//!
//! A task serves one queue, or runs one call alone. It is no part of a connection, so a client that leaves
//! or stalls holds up no other call.

use super::copy_budget::{CopyBudget, Reservation};
use crate::auth::Caller;
use crate::cause::Cause;
use crate::store::{Keyspace, PERSISTENCE, Store, StoreError};
use anser_evaluator::batch::{self, BatchCall, BatchHost, CallFailure, CallOutcome, ErrorScope, Evaluated};
use anser_evaluator::{Workspace, WorkspaceLimits};
use anser_model::operation::{Environment, Reply};
use anser_model::{Hlc, Key, KeyspaceId};
use anser_proto::Tick;
use anser_proto::transaction::{Part, PartError, TransactionDriver};
use futures_util::future::join_all;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// A call waits for locks, and restarts, until this long after the latest start of its command.
pub(super) const LOCK_WAIT: Duration = Duration::from_secs(2);

/// The calls of a gateway that wait for a batch.
pub(crate) struct CallBatches {
    /// By keyspace and client name.
    queues: batch::Queues<(KeyspaceId, Rc<str>), Ticket>,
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
    is_repeated: bool,
    /// It holds at most two messages, since a batch awaits each evaluation unless it gives the call up.
    messages: mpsc::UnboundedSender<BatchMessage>,
}

/// A call, without its commands.
pub(super) struct Submission {
    pub caller: Caller,
    /// Cancelled once the client's connection ends.
    pub ending: CancellationToken,
    /// Whether an earlier submission of the call has run out of time.
    pub is_repeated: bool,
    pub keyspace: Keyspace,
    pub limits: WorkspaceLimits,
    /// A longer evaluation makes the call run alone.
    pub shared_run_max: Duration,
    /// See [`BatchCall::keys`].
    pub keys: Vec<Key>,
    pub source: Option<Key>,
    pub needs_locks: bool,
    /// See [`BatchCall::began`].
    pub began: Hlc,
    pub deadline: Instant,
    pub is_alone: bool,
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
            is_repeated,
            keyspace,
            limits,
            shared_run_max,
            keys,
            source,
            needs_locks,
            began,
            deadline,
            is_alone,
        } = submission;
        let scope = (keyspace.id, Rc::from(caller.name()));
        let runner = Runner {
            store: store.clone(),
            keyspace,
            caller: RefCell::new(caller.clone()),
            limits,
            shared_run_max,
            durable: Cell::new(0),
            memory: self.budget.empty_reservation(),
        };
        let (messages, inbox) = mpsc::unbounded_channel();
        let left = deadline.saturating_duration_since(Instant::now());
        let call = BatchCall {
            ticket: Ticket { caller, ending, is_repeated, messages },
            keys,
            source,
            needs_locks,
            began,
            deadline: store.tick().plus_us(left.as_micros() as u64),
        };
        let queued = if is_alone { Err(call) } else { self.queues.add(scope, call) };
        match queued {
            Ok(None) => {}
            Ok(Some(turn)) => drop(spawn_local(async move {
                if let Ok(_admitted) = runner.store.admit_transaction(deadline).await {
                    turn.serve(&runner).await;
                }
            })),
            Err(call) => runner.separate(call, 0),
        }
        inbox
    }
}

struct Runner {
    store: Store,
    keyspace: Keyspace,
    /// The login of the last evaluated call. All calls have the same name, but a login can expire.
    caller: RefCell<Caller>,
    limits: WorkspaceLimits,
    shared_run_max: Duration,
    durable: Cell<u8>,
    memory: Reservation,
}

impl Runner {
    async fn send_part(&self, part: Part, timeout: Duration) -> Result<Vec<Reply>, PartError<StoreError>> {
        let caller = self.caller.borrow().clone();
        let persists_until = Instant::now() + timeout + PERSISTENCE.saturating_sub(LOCK_WAIT);
        let executed = self.store.send_part(&caller, &self.keyspace, part, timeout, persists_until).await?;
        self.durable.set(executed.durable);
        if matches!(executed.replies.first(), Some(Reply::ConditionFailed { .. })) {
            self.store.metrics().script_retry();
        }
        Ok(executed.replies)
    }
}

impl BatchHost for Runner {
    type Ticket = Ticket;
    type Error = StoreError;

    fn now(&self) -> Tick {
        self.store.tick()
    }

    fn environment(&self) -> Environment {
        self.store.environment(Some(&self.keyspace))
    }

    fn limits(&self) -> WorkspaceLimits {
        self.limits
    }

    fn begin(&self, began: Hlc) -> TransactionDriver<StoreError> {
        self.store.driver(began)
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
        let (reply, evaluated) = oneshot::channel();
        if ticket.messages.send(BatchMessage::Evaluate { fork: Box::new(fork), reply }).is_err() {
            return Evaluated::Gone;
        }
        self.caller.replace(ticket.caller.clone());
        let evaluated =
            if is_alone { Ok(evaluated.await) } else { timeout(self.shared_run_max, evaluated).await };
        evaluated.map_or(Evaluated::Slow, |evaluated| evaluated.unwrap_or(Evaluated::Gone))
    }

    async fn send(
        &self,
        parts: Vec<Part>,
        timeout: Duration,
    ) -> Vec<Result<Vec<Reply>, PartError<StoreError>>> {
        join_all(parts.into_iter().map(|part| self.send_part(part, timeout))).await
    }

    async fn pause(&self, longest: Duration) {
        sleep(longest.mul_f64(self.store.jitter())).await;
    }

    fn try_reserve_memory(&self, bytes: usize) -> bool {
        self.memory.try_raise(bytes)
    }

    async fn await_memory(&self, bytes: usize, timeout: Duration) -> bool {
        self.memory.renew(bytes, timeout).await
    }

    fn release_memory(&self) {
        self.memory.release();
    }

    fn is_abandoned(&self, BatchCall { ticket, deadline, .. }: &BatchCall<Ticket>) -> bool {
        // A client may also close only its sending side, and so a call that is in time still runs.
        let has_left = ticket.ending.is_cancelled() || ticket.messages.is_closed();
        has_left && (ticket.is_repeated || *deadline <= self.now())
    }

    fn finish(&self, ticket: Ticket, outcome: CallOutcome<StoreError>) {
        let _gone = ticket.messages.send(BatchMessage::Finish { outcome, durable: self.durable.get() });
    }

    fn separate(&self, call: BatchCall<Ticket>, expected_bytes: usize) {
        let runner = Runner {
            store: self.store.clone(),
            keyspace: self.keyspace.clone(),
            caller: RefCell::new(call.ticket.caller.clone()),
            limits: self.limits,
            shared_run_max: self.shared_run_max,
            durable: Cell::new(0),
            memory: self.memory.budget().empty_reservation(),
        };
        spawn_local(async move {
            let time_left = || Duration::from_micros(call.deadline.since_us(runner.now()));
            // The memory comes first, so that waiting calls take no admission from plain commands.
            if !runner.await_memory(expected_bytes, time_left()).await {
                return runner.finish(call.ticket, CallOutcome::Failed(CallFailure::NoMemory));
            }
            match runner.store.admit_transaction(Instant::now() + time_left()).await {
                Ok(_admitted) => batch::run_alone(&runner, call).await,
                Err(error) => runner.finish(call.ticket, CallOutcome::Failed(CallFailure::Request(error))),
            }
        });
    }
}
