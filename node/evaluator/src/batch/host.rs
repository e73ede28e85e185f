//! The interface between a batch and the gateway that performs its effects.

use crate::workspace::{Workspace, WorkspaceLimits};
use anser_model::types::operation::{Environment, Rejection, Reply};
use anser_model::{Hlc, Key};
use anser_proto::consensus::limits::TransactionLimit;
use anser_proto::drivers::transaction::{Part, PartError, TransactionDriver};
use anser_proto::{Tick, Version};
use std::time::Duration;

/// A script, a move or an atomic block.
#[derive(Debug)]
pub struct BatchCall<T> {
    /// The host's handle of the call.
    pub ticket: T,
    /// The keys that it declares. It may use others, and need not use these.
    pub keys: Vec<Key>,
    /// The key from which it moves an item, if it is a move.
    pub source: Option<Key>,
    /// The keys that it tries to write, in order, if it is known to use several keys. Its batch then locks
    /// its primary before any evaluation.
    pub written_keys: Vec<Key>,
    /// Whether it is known to write nothing.
    pub only_reads: bool,
    /// The time of its arrival, which is its priority for locks.
    pub began: Hlc,
    /// The end of all its waits for locks, and of its restarts. A large batch postpones it as it advances.
    pub deadline: Tick,
}

impl<T> BatchCall<T> {
    /// Whether its batch is certain to be a transaction.
    pub(super) fn needs_locks(&self) -> bool {
        !self.written_keys.is_empty()
    }
}

/// The end of one evaluation of a call. The host keeps the call's reply or error.
#[derive(Debug)]
pub enum Evaluated {
    /// It has a reply, which may be an error of its own, and these writes.
    Completed(Box<Workspace>),
    /// It has met a limit, and must have no effect.
    Undone,
    /// It takes too long to share a batch.
    Slow,
    /// Its client no longer waits.
    Gone,
}

/// The end of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome<E> {
    /// Its last evaluation has taken effect, and its reply or error may leave.
    Confirmed,
    /// It has had no effect.
    Failed(CallFailure<E>),
    /// Its last evaluation may have taken effect.
    Unknown(E),
}

/// Why a call has had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallFailure<E> {
    /// Other transactions held its keys until its deadline.
    Locked,
    /// Its deadline passed for another reason.
    Expired,
    /// The copies of other batches left no room for its own.
    NoMemory,
    /// It exceeds a limit of transactions.
    TooLarge(TransactionLimit),
    /// A replica rejected one of its writes.
    Rejected(Rejection),
    /// A page of one of its collections exists on no majority.
    LostPage,
    /// A request did not succeed.
    Request(E),
}

/// What the error of a request says about the calls of its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorScope {
    /// The request ran out of time, as it does if it waits for a lock.
    Timeout,
    /// A single call may be the cause, for example by its size or its login.
    OfOneCall,
    /// Too few replicas of one key are up. Calls on other keys may succeed.
    OfOneKey,
    /// Any other call would fail too.
    OfCluster,
}

/// The host's decision about a run whose commit it [holds](BatchHost::holds_commit).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldOrder {
    /// The run verifies that it still has its locks, and asks again.
    Check,
    /// It commits.
    Commit,
    /// It ends without effect.
    Cancel,
}

/// The effects of a batch. All its calls have the same keyspace and the same client name.
#[expect(async_fn_in_trait, reason = "a batch stays on one thread, so its futures need not be `Send`")]
pub trait BatchHost {
    /// Identifies a call.
    type Ticket;
    /// The error of a request.
    type Error: Clone;

    /// The monotonic clock.
    fn now(&self) -> Tick;

    /// The protocol version that all members speak.
    fn protocol(&self) -> Version;

    /// The current time, and a new seed.
    fn environment(&self) -> Environment;

    /// The limits of one call's evaluation.
    fn limits(&self) -> WorkspaceLimits;

    /// The driver of a new transaction with this priority.
    fn begin(&self, began: Hlc) -> TransactionDriver<Self::Error>;

    /// Classifies an error.
    fn classify(&self, error: &Self::Error) -> ErrorScope;

    /// Runs a call in a fork of the batch's workspace. A call that `is_alone` is never [`Evaluated::Slow`].
    async fn evaluate(&self, ticket: &Self::Ticket, fork: Workspace, is_alone: bool) -> Evaluated;

    /// Runs requests concurrently, each with retries under one request ID. Returns their results in order.
    async fn send(
        &self,
        parts: Vec<Part>,
        timeout: Duration,
    ) -> Vec<Result<Vec<Reply>, PartError<Self::Error>>>;

    /// Waits for a random time of at most `longest`.
    async fn pause(&self, longest: Duration);

    /// Raises the batch's reservation of memory to `bytes`, unless it would have to wait.
    fn try_reserve_memory(&self, bytes: usize) -> bool;

    /// Releases the reservation, and waits for one of `bytes`. Returns whether it has succeeded in time.
    async fn await_memory(&self, bytes: usize, timeout: Duration) -> bool;

    /// Takes the gateway's only *turn* for large writes, unless another batch has it.
    fn try_take_turn(&self) -> bool {
        true
    }

    /// Releases the reservation, and waits for the turn. Returns whether it has succeeded in time.
    async fn await_turn(&self, _timeout: Duration) -> bool {
        true
    }

    /// Releases the reservation and the turn.
    fn release_memory(&self);

    /// Whether a call is overdue, and its client has left.
    fn is_abandoned(&self, call: &BatchCall<Self::Ticket>) -> bool;

    /// Whether an abandoned call must end even if it is a clean-up.
    fn must_give_way(&self, _call: &BatchCall<Self::Ticket>) -> bool {
        false
    }

    /// Whether the batch writes only under locks, and commits only at the host's order.
    fn holds_commit(&self) -> bool {
        false
    }

    /// Waits for the next order to a run that has its locks. It `is_checked` if it has passed a check.
    async fn await_order(&self, _is_checked: bool) -> HoldOrder {
        HoldOrder::Commit
    }

    /// Ends a call.
    fn finish(&self, ticket: Self::Ticket, outcome: CallOutcome<Self::Error>);

    /// Starts [`run_alone`](super::run_alone) for a call that has had no effect, once it has a reservation of
    /// `expected_bytes`.
    fn separate(&self, call: BatchCall<Self::Ticket>, expected_bytes: usize);
}
