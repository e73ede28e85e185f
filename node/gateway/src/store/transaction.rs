//! Performs the requests of transactions and batches at the local coordinator.
//!
//! Invariant: a transaction is admitted once, as a whole. Its requests could otherwise wait for admission
//! behind those that wait for its keys.

use super::admission::Admission;
use super::delivery::{StoreDelivery, transfer_time};
use super::{Executed, Keyspace, Persistence, Store, StoreError};
use crate::auth::Caller;
use crate::cause::Cause;
use anser_model::ring::Permission;
use anser_model::state::register::commits_block;
use anser_model::types::operation::{
    Command, Environment, Image, PieceCommand, Reply, Revision, TransactionCommand,
};
use anser_model::{Hlc, Key};
use anser_proto::Tick;
use anser_proto::consensus::limits::TransactionLimit;
use anser_proto::drivers::transaction::{Part, PartError, RunEnding, Step, TransactionDriver};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::Instant;

/// A transaction is admitted like a request of this size, since its own is not known in advance.
const ADMITTED_BYTES: usize = 64 << 10;
/// The timeout of a peek that explains a failure. The error must still precede the timeouts of libraries.
const LOCK_PEEK_TIMEOUT: Duration = Duration::from_millis(400);

/// An admitted transaction, and the keys that it holds.
pub(crate) struct Locks<'a> {
    store: &'a Store,
    caller: Caller,
    keyspace: Keyspace,
    driver: TransactionDriver<StoreError>,
    start_by: Instant,
    /// The time limit of each request.
    timeout: Duration,
    admitted: Option<Admission>,
}

/// How the request of a transaction is sent.
pub(crate) struct PartDelivery<'a> {
    pub timeout: Duration,
    /// The limits on its repetitions, if it decides the transaction and is in doubt.
    pub persistence: Persistence<'a>,
    /// Whether the transaction only moves data between keys, and so needs no disk space.
    pub is_move: bool,
}

impl StoreError {
    /// Whether a wait for a lock can end with this error.
    pub(crate) fn may_stem_from_lock(&self) -> bool {
        matches!(self.cause(), Cause::Overloaded | Cause::TimedOut)
    }

    /// The refusal of a transaction that exceeds a limit.
    pub(crate) fn transaction_too_large(limit: TransactionLimit) -> StoreError {
        StoreError::Refused(Cause::Limit, format!("{limit}; nothing was changed; split it"))
    }
}

impl Store {
    /// Checks that a caller may run transactions in a keyspace. Even a read may lock its key, and so write.
    pub(crate) fn check_transaction(&self, caller: &Caller, keyspace: &Keyspace) -> Result<(), StoreError> {
        self.authorize(caller, &keyspace.name, Permission::Write)?;
        if keyspace.is_linearizable {
            return Ok(());
        }
        Err(StoreError::Refused(
            Cause::NotLinearizable,
            format!(
                "the available keyspace {} cannot use several keys atomically; create a keyspace with `anser \
             keyspace create NAME --mode linearizable`",
                keyspace.name
            ),
        ))
    }

    /// Whether [`Store::check_transaction`] would succeed. It neither counts nor logs a denial.
    pub(crate) fn may_run_transactions(&self, caller: &Caller, keyspace: &Keyspace) -> bool {
        keyspace.is_linearizable
            && !self.is_revoked(caller)
            && self.permission(caller, &keyspace.name).is_ok_and(|granted| granted >= Permission::Write)
    }

    /// Begins a transaction. It waits for admission until `start_by`.
    pub(crate) async fn begin(
        &self,
        caller: Caller,
        keyspace: Keyspace,
        start_by: Instant,
    ) -> Result<Locks<'_>, StoreError> {
        self.check_transaction(&caller, &keyspace)?;
        let admitted = self.admit_transaction(&keyspace, start_by).await?;
        let driver = self.driver(self.stamp());
        let timeout = self.config().request_timeout;
        Ok(Locks { store: self, caller, keyspace, driver, start_by, timeout, admitted: Some(admitted) })
    }

    /// Waits until `start_by` for the admission of one transaction at a time.
    pub(crate) async fn admit_transaction(
        &self,
        keyspace: &Keyspace,
        start_by: Instant,
    ) -> Result<Admission, StoreError> {
        self.admit(keyspace.id, ADMITTED_BYTES, start_by).await
    }

    /// The node's monotonic clock.
    pub(crate) fn tick(&self) -> Tick {
        self.0.exchange.node.tick()
    }

    /// A timestamp after all earlier ones of this gateway.
    pub(crate) fn stamp(&self) -> Hlc {
        self.node_wide().identities.issue(|| self.now_ms()).1
    }

    /// A random number from 0 to 1.
    pub(crate) fn jitter(&self) -> f64 {
        self.0.random.borrow_mut().f64()
    }

    /// The current time, and a new seed, for an evaluation in a keyspace.
    pub(crate) fn environment(&self, keyspace: Option<&Keyspace>) -> Environment {
        Environment {
            next_revision: Revision(1),
            now_ms: self.now_ms(),
            default_ttl_ms: keyspace.and_then(|keyspace| keyspace.ttl_ms),
            writer: self.random(),
            value_bytes_max: self.config().value_bytes_max,
            can_page: keyspace.is_some_and(|keyspace| keyspace.is_linearizable),
        }
    }

    /// The driver of a new transaction with this priority.
    pub(crate) fn driver(&self, began: Hlc) -> TransactionDriver<StoreError> {
        let (origin, _) = self.node_wide().identities.issue(|| self.now_ms());
        TransactionDriver::new(origin, began, self.config().value_bytes_max)
    }

    /// Whether the nearest replica of a key shows the lock of a transaction that may keep it for seconds.
    pub(crate) async fn has_long_lock(&self, caller: &Caller, keyspace: &Keyspace, key: &Key) -> bool {
        keyspace.is_linearizable
            && self.peek_at(caller, keyspace, key).await.is_some_and(|image| image.is_long_lock)
    }

    /// The image at the nearest replica of a linearizable key, if that answers promptly.
    pub(super) async fn peek_at(
        &self,
        caller: &Caller,
        keyspace: &Keyspace,
        key: &Key,
    ) -> Option<Box<Image>> {
        let delivery =
            StoreDelivery { timeout: Some(LOCK_PEEK_TIMEOUT), ..StoreDelivery::read(caller, keyspace, None) };
        let peeked = self.deliver(delivery, key.clone(), vec![Command::Piece(PieceCommand::Peek)]).await;
        match peeked.ok()?.replies.pop()? {
            Reply::Image(image) => Some(image),
            _ => None,
        }
    }

    /// Runs one request of an admitted transaction.
    pub(crate) async fn send_part(
        &self,
        caller: &Caller,
        keyspace: &Keyspace,
        Part { key, commands }: Part,
        PartDelivery { timeout, persistence, is_move }: PartDelivery<'_>,
    ) -> Result<Executed, PartError<StoreError>> {
        let bytes = commands.iter().map(Command::payload_bytes).sum();
        // A restart recovers from any other step in doubt.
        let is_decisive = commits_block(&commands);
        let is_move = is_move && commands.iter().any(Command::stores_data);
        let may_await_room = is_move && self.may_extend_requests() && !only_overwrites(&commands);
        let delivery = StoreDelivery {
            is_write: !commands.iter().all(Command::is_read),
            bytes,
            persistence: is_decisive.then_some(persistence),
            timeout: Some(timeout + transfer_time(bytes)),
            is_move,
            ..StoreDelivery::read(caller, keyspace, None)
        };
        let started = is_decisive.then(Instant::now);
        let peeked = commands.iter().all(Command::is_peek).then(|| key.clone());
        let result = self.deliver(delivery, key, commands).await;
        if let (Some(key), Ok(executed)) = (peeked, &result) {
            self.record_peek(keyspace, &key, executed);
        }
        // The other steps may have waited for locks.
        if let Some(started) = started.filter(|_| result.is_ok()) {
            self.record_write_time(started.elapsed(), bytes);
        }
        result.map_err(|error| {
            let awaits_room = may_await_room && error.cause() == Cause::DiskFull;
            if awaits_room {
                self.record_refused_move();
            }
            let error = if awaits_room { StoreError::NoRoomForMove } else { error };
            PartError { maybe_applied: error.is_unknown(), error }
        })
    }
}

/// Whether a request is a whole call on one key, and removes nothing. That is no move, although it adds no
/// data. It also takes no lock, whose refusal would reveal a disk that is completely full.
fn only_overwrites(commands: &[Command]) -> bool {
    let [Command::Transaction(step), writes @ ..] = commands else { return false };
    matches!(**step, TransactionCommand::Apply { .. }) && writes.iter().all(Command::stores_data)
}

impl Locks<'_> {
    /// Sets the time limit of each request. `None` keeps the default.
    pub(crate) fn with_timeout(self, timeout: Option<Duration>) -> Self {
        Locks { timeout: timeout.unwrap_or(self.timeout), ..self }
    }

    /// Locks the commands' keys, and returns their provisional replies, unless the run ends.
    pub(crate) async fn stage(
        &mut self,
        commands: Vec<(Key, Command)>,
    ) -> Result<Vec<Reply>, RunEnding<StoreError>> {
        self.driver.stage(commands);
        self.drive(Persistence::after(self.start_by)).await
    }

    /// Commits the run, or else returns how it ended. A commit in doubt is asked for while `is_awaited`.
    pub(crate) async fn commit(
        &mut self,
        is_awaited: &dyn Fn() -> bool,
    ) -> Result<(), RunEnding<StoreError>> {
        self.driver.commit(Vec::new());
        let persistence = Persistence { has_client: Some(is_awaited), ..Persistence::after(self.start_by) };
        let mut admitted = self.admitted.take();
        let ending = persistence.release_in_overtime(|| admitted = None, self.drive(persistence)).await;
        self.admitted = admitted;
        match ending {
            Err(RunEnding::Committed) => Ok(()),
            Err(ending) => Err(ending),
            Ok(_) => unreachable!("a commit ends its run"),
        }
    }

    /// Releases the keys, unless the run has ended.
    pub(crate) async fn cancel(&mut self) {
        self.driver.cancel();
        let _ended = self.drive(Persistence::after(self.start_by)).await;
    }

    /// Begins another run if the last one may be repeated, and returns the pause before it. Otherwise returns
    /// the transaction's error. A request in doubt is a reason to repeat only until `restart_by`.
    pub(crate) fn restart_after(
        &mut self,
        ending: RunEnding<StoreError>,
        restart_by: Instant,
    ) -> Result<Duration, StoreError> {
        let jitter = self.store.jitter();
        match ending {
            RunEnding::Conflict => self.driver.restart(jitter).ok_or(StoreError::WaitedTooLong),
            // The request may have left an intent, which is never committed.
            RunEnding::Failed(StoreError::Unknown(_)) => {
                let pause = if Instant::now() < restart_by { self.driver.restart(jitter) } else { None };
                pause.ok_or(StoreError::TimedOut { needed: 0, answered: 0 })
            }
            RunEnding::TooLarge(limit) => Err(StoreError::transaction_too_large(limit)),
            RunEnding::Rejected(why) => Err(StoreError::rejected(why)),
            RunEnding::Failed(error) | RunEnding::Unknown(error) => Err(error),
            RunEnding::Committed | RunEnding::Cancelled => {
                Err(StoreError::Unknown("the coordinator sent an unexpected reply".to_owned()))
            }
        }
    }

    async fn drive(&mut self, persistence: Persistence<'_>) -> Result<Vec<Reply>, RunEnding<StoreError>> {
        loop {
            let results = match self.driver.step() {
                Step::Send(parts) => {
                    join_all(parts.into_iter().map(|part| self.send(part, persistence))).await
                }
                Step::Staged(replies) => return Ok(replies),
                Step::Ended(ending) => return Err(ending),
            };
            self.driver.record(results);
        }
    }

    async fn send(
        &self,
        part: Part,
        persistence: Persistence<'_>,
    ) -> Result<Vec<Reply>, PartError<StoreError>> {
        let timeout = self.driver.timeout(self.timeout);
        let delivery = PartDelivery { timeout, persistence, is_move: false };
        let executed = self.store.send_part(&self.caller, &self.keyspace, part, delivery).await?;
        Ok(executed.replies)
    }
}
