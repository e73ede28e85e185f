//! Performs the steps of a transaction's [`Driver`] at the local coordinator.
//!
//! Invariant: a transaction is admitted once, as a whole. Its requests could otherwise wait for admission
//! behind those that wait for its keys.

use super::request::{DEADLINE_MS, Delivery, transfer_time};
use super::{Keyspace, Persistence, Store, StoreError};
use crate::auth::Caller;
use crate::cause::Cause;
use anser_model::Key;
use anser_model::operation::{Command, Reply, TransactionCommand};
use anser_model::ring::Permission;
use anser_proto::Capability;
use anser_proto::transaction::{Driver, Ending, Part, PartError, Step};
use futures_util::future::join_all;
use std::cell::Cell;
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

/// A transaction is admitted like a request of this size, since its own is not known in advance.
const ADMITTED_BYTES: usize = 64 << 10;

/// An admitted transaction, and the keys that it holds.
pub(crate) struct Locks<'a> {
    store: &'a Store,
    caller: Caller,
    keyspace: Keyspace,
    driver: Driver<StoreError>,
    durable: Cell<u8>,
    start_by: Instant,
    _admitted: SemaphorePermit<'a>,
}

impl Store {
    /// Checks that a caller may run transactions in a keyspace. Even a read locks its key, and so writes.
    pub(crate) fn check_transaction(&self, caller: &Caller, keyspace: &Keyspace) -> Result<(), StoreError> {
        self.authorize(caller, &keyspace.name, Permission::Write)?;
        if keyspace.is_linearizable
            && !self.0.exchange.node.cluster_version().supports(Capability::Transactions)
        {
            return Err(StoreError::Refused(
                Cause::Unsupported,
                "using several keys atomically is not supported until every member runs release 0.4.0; see \
                 `anser cluster status`"
                    .to_owned(),
            ));
        }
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

    /// Begins a transaction. It waits for admission until `start_by`.
    pub(crate) async fn begin(
        &self,
        caller: Caller,
        keyspace: Keyspace,
        start_by: Instant,
    ) -> Result<Locks<'_>, StoreError> {
        self.check_transaction(&caller, &keyspace)?;
        let _admitted = self.admit(ADMITTED_BYTES, start_by).await?;
        let (origin, began) = self.0.identities.issue(self.now_ms());
        let driver = Driver::new(origin, began, self.0.config.value_bytes_max);
        Ok(Locks { store: self, caller, keyspace, driver, durable: Cell::new(0), start_by, _admitted })
    }
}

impl Locks<'_> {
    /// Locks the commands' keys, and returns their provisional replies, unless the run ends.
    pub(crate) async fn stage(
        &mut self,
        commands: Vec<(Key, Command)>,
    ) -> Result<Vec<Reply>, Ending<StoreError>> {
        self.driver.stage(commands);
        self.drive().await
    }

    /// Commits the run, or else returns how it ended.
    pub(crate) async fn commit(&mut self) -> Result<(), Ending<StoreError>> {
        self.driver.commit();
        match self.drive().await {
            Err(Ending::Committed) => Ok(()),
            Err(ending) => Err(ending),
            Ok(_) => unreachable!("a commit ends its run"),
        }
    }

    /// Releases the keys, unless the run has ended.
    pub(crate) async fn cancel(&mut self) {
        self.driver.cancel();
        let _ended = self.drive().await;
    }

    /// Begins another run after a conflict, and returns the pause before it.
    pub(crate) fn restart(&mut self) -> Option<Duration> {
        self.driver.restart(self.store.0.random.borrow_mut().f64())
    }

    /// The number of replicas that confirmed the last request.
    pub(crate) fn durable(&self) -> u8 {
        self.durable.get()
    }

    async fn drive(&mut self) -> Result<Vec<Reply>, Ending<StoreError>> {
        loop {
            let results = match self.driver.step() {
                Step::Send(parts) => join_all(parts.into_iter().map(|part| self.send(part))).await,
                Step::Staged(replies) => return Ok(replies),
                Step::Ended(ending) => return Err(ending),
            };
            self.driver.record(results);
        }
    }

    async fn send(&self, Part { key, commands }: Part) -> Result<Vec<Reply>, PartError<StoreError>> {
        let bytes = commands.iter().map(Command::payload_bytes).sum();
        // Only a commit is worth repeating, since a restart recovers from any other step in doubt.
        let is_commit = matches!(commands.first(), Some(Command::Transaction(step)) if matches!(**step, TransactionCommand::Commit { .. }));
        let delivery = Delivery {
            caller: &self.caller,
            keyspace: &self.keyspace,
            is_write: true,
            bytes,
            start_by: None,
            is_put: false,
            has_shared_id: false,
            persistence: is_commit.then(|| Persistence::after(self.start_by)),
            timeout: Some(self.driver.timeout(Duration::from_millis(DEADLINE_MS) + transfer_time(bytes))),
        };
        let result = self.store.deliver(delivery, key, commands).await;
        let executed = result.map_err(|error| PartError { maybe_applied: error.is_unknown(), error })?;
        self.durable.set(executed.durable);
        Ok(executed.replies)
    }
}
