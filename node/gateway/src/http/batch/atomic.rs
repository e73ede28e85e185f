//! Runs the operations of a batch as one transaction.
//!
//! The operations are staged under locks, where the replicas evaluate them in order, and are then committed.
//!
//! Invariant (I-60, I-61): no result leaves before the commit, and only a run without effect is repeated. A
//! failed condition needs no commit: it depends on one key, which had that content when it was locked.

use super::operation::BatchOperation;
use super::pace::Pace;
use super::read_window::ReadWindow;
use super::results::{BatchResults, ResultJson};
use crate::http::problem::Problem;
use crate::store::{Locks, Scope, StoreError};
use crate::time_slice::TimeSlice;
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_proto::drivers::transaction::RunEnding;
use std::collections::BTreeSet;
use tokio::time::{Instant, sleep};

/// Why a run has not committed.
enum Interruption {
    /// The driver has ended the run.
    Ended(RunEnding<StoreError>),
    /// The run must be cancelled.
    Failed(Problem),
}

struct Transaction<'a> {
    scope: &'a Scope,
    pace: &'a Pace<'a>,
    operations: &'a [BatchOperation],
    results: &'a BatchResults,
}

/// Commits the operations, and gives each a result. Only status 504 means that an error may have had an
/// effect.
pub(super) async fn run(
    scope: &Scope,
    pace: &Pace<'_>,
    operations: &[BatchOperation],
    results: &BatchResults,
) -> Result<(), Problem> {
    let writes = operations.iter().filter(|operation| operation.is_write());
    scope.outwait_abandoned(writes.map(|operation| &operation.key)).await?;
    let restart_by = Instant::now() + scope.timeout.unwrap_or(scope.store.config().wait_max);
    let locks = scope.store.begin(scope.caller.clone(), scope.keyspace.clone(), scope.start_by()).await?;
    let mut locks = locks.with_timeout(scope.timeout);
    let transaction = Transaction { scope, pace, operations, results };
    // The driver limits the number of restarts.
    loop {
        let outcome = transaction.commit(&mut locks).await;
        locks.cancel().await;
        let pause = match outcome {
            Ok(()) => return Ok(()),
            Err(Interruption::Failed(problem)) => return Err(problem),
            Err(Interruption::Ended(ending)) => locks.restart_after(ending, restart_by)?,
        };
        if Instant::now() + pause >= restart_by {
            return Err(StoreError::Locked.into());
        }
        results.clear();
        sleep(pause).await;
    }
}

impl Transaction<'_> {
    /// One run.
    async fn commit(&self, locks: &mut Locks<'_>) -> Result<(), Interruption> {
        let window = ReadWindow::default();
        let mut remaining = self.operations;
        while !remaining.is_empty() {
            let (step, later) = remaining.split_at(step_length(remaining, window.size()));
            remaining = later;
            self.pace.check().map_err(Interruption::Failed)?;
            let commands = step.iter().map(|operation| self.command(operation)).collect();
            let replies = locks.stage(commands).await.map_err(Interruption::Ended)?;
            let mut slice = TimeSlice::start();
            for (operation, reply) in step.iter().zip(replies) {
                slice.yield_if_spent().await;
                if !operation.is_write() {
                    window.finish(window.start(), reply.payload_bytes());
                }
                let recorded = self.record(operation, reply);
                recorded.map_err(|problem| Interruption::Failed(self.explain(operation, problem)))?;
            }
        }
        self.pace.check().map_err(Interruption::Failed)?;
        // Its results may hold the only copy of a value. The request is dropped if its client leaves.
        let is_patient = self.scope.timeout.is_none() && replaces_read_value(self.operations);
        locks.commit(&|| is_patient && !self.pace.is_stopping()).await.map_err(Interruption::Ended)
    }

    fn command(&self, operation: &BatchOperation) -> (Key, Command) {
        let command = match &operation.change {
            Some(change) => {
                change.write(&operation.key, self.scope.store.now_ms()).command(operation.condition)
            }
            None => Command::Get,
        };
        (operation.key.clone(), command)
    }

    /// Records the provisional result of an operation, unless that fails the whole batch.
    fn record(&self, operation: &BatchOperation, reply: Reply) -> Result<(), Problem> {
        let data_bytes = reply.payload_bytes();
        let Reply::Value(entry) = reply else {
            self.results.set(operation.index, ResultJson::of_write(Some(&reply))?);
            return Ok(());
        };
        operation.check_read(entry.as_ref().map(|entry| entry.revision))?;
        self.results.set_read(operation.index, data_bytes, || match entry {
            Some(entry) => {
                ResultJson::of_value(&entry.value.render(), Some(entry.revision), entry.expires_at_ms)
            }
            None => ResultJson::absent(),
        })
    }

    /// The error of the batch, given that of an operation.
    fn explain(&self, failed: &BatchOperation, problem: Problem) -> Problem {
        let mut earlier = self.operations.iter().take(failed.index);
        let follows_write = earlier.any(|operation| operation.is_write() && operation.key == failed.key);
        // The revision of a discarded write must not be shown, since a later write may get the same one.
        let problem = if follows_write { problem.after_discarded_write() } else { problem };
        problem.at(failed.index)
    }
}

/// Whether an operation writes a key that an earlier one has read.
fn replaces_read_value(operations: &[BatchOperation]) -> bool {
    let mut read = BTreeSet::new();
    for operation in operations {
        if !operation.is_write() {
            read.insert(&operation.key);
        } else if read.contains(&operation.key) {
            return true;
        }
    }
    false
}

/// The number of operations that are staged together: as many as have at most `reads_max` gets.
fn step_length(operations: &[BatchOperation], reads_max: usize) -> usize {
    let mut reads = operations.iter().enumerate().filter(|(_, operation)| !operation.is_write());
    reads.nth(reads_max).map_or(operations.len(), |(position, _)| position)
}
