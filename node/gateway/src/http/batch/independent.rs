//! Runs the operations of a batch that is not atomic, each as a request of its own.
//!
//! Invariant: the operations on one key run one at a time, in their order. After one that its client may
//! repeat, or that may still take effect, the later ones do not run, since they would overtake it. Nor does a
//! write after a get that could not return its value, since it would discard a value that nobody has.

use super::operation::{BatchOperation, WriteEffect};
use super::pace::{KEYS_MAX, Pace};
use super::read_window::{ReadWindow, UNKNOWN_VALUE_BYTES};
use super::results::{BatchResults, ResultJson};
use crate::cause::Cause;
use crate::http::documents::revision_of;
use crate::http::json_writer::value_bytes;
use crate::http::problem::Problem;
use crate::store::Scope;
use anser_model::Key;
use anser_model::types::operation::Revision;
use anser_proto::client::GetReply;
use futures_util::{StreamExt, stream};
use std::collections::BTreeMap;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The failures of a get that leave an existing value unread.
const UNREAD_CAUSES: [Cause; 2] = [Cause::Limit, Cause::DataLost];

/// The state that the keys of a batch share.
struct IndependentBatch<'a> {
    scope: &'a Scope,
    pace: &'a Pace<'a>,
    identity: Option<&'a str>,
    results: &'a BatchResults,
    window: ReadWindow,
    /// One permit for each get that the window allows.
    reads: Semaphore,
    /// Cancelled once the response has no room for further gets.
    full: CancellationToken,
}

/// Gives every operation a result. `identity` is the same for all repeats of a batch with an idempotency key.
pub(super) async fn run(
    scope: &Scope,
    pace: &Pace<'_>,
    operations: &[BatchOperation],
    identity: Option<&str>,
    results: &BatchResults,
) {
    let mut by_key: BTreeMap<&Key, Vec<&BatchOperation>> = BTreeMap::new();
    for operation in operations {
        by_key.entry(&operation.key).or_default().push(operation);
    }
    // If the batch meets a limit, its first operations are those that have run.
    let mut sequences: Vec<Vec<&BatchOperation>> = by_key.into_values().collect();
    sequences.sort_by_key(|sequence| sequence.first().map(|operation| operation.index));
    let window = ReadWindow::default();
    let reads = Semaphore::new(window.size());
    let run =
        IndependentBatch { scope, pace, identity, results, window, reads, full: CancellationToken::new() };
    stream::iter(sequences).for_each_concurrent(KEYS_MAX, |sequence| run.in_order(sequence)).await;
}

impl IndependentBatch<'_> {
    /// Runs the operations on one key. Consecutive gets share one read.
    async fn in_order(&self, sequence: Vec<&BatchOperation>) {
        let mut unfinished = None;
        let mut unread = None;
        let mut last_read = None;
        for operation in sequence {
            let outcome = match (unfinished, unread, &operation.change) {
                (Some(index), ..) => Err(Problem::unavailable(format!(
                    "not attempted, since operation {index} on the same key did not finish; nothing was changed"
                ))),
                // It has the status of the get, so that no client repeats it without that get.
                (None, Some((index, cause)), Some(_)) => Err(Problem::new(
                    cause,
                    format!("not attempted, since operation {index} could not return the key's value"),
                )),
                (None, None, Some(change)) => {
                    last_read = None;
                    self.write(operation, change).await
                }
                (None, _, None) => self.read(operation, &mut last_read).await,
            };
            if let Err(problem) = outcome {
                if problem.is_temporary() || problem.is_unknown() {
                    unfinished.get_or_insert(operation.index);
                } else if operation.change.is_none()
                    && let Some(cause) = UNREAD_CAUSES.into_iter().find(|cause| problem.has_cause(*cause))
                {
                    unread.get_or_insert((operation.index, cause));
                }
                self.results.set(operation.index, problem.into());
            }
        }
    }

    async fn read(
        &self,
        operation: &BatchOperation,
        last_read: &mut Option<GetReply>,
    ) -> Result<(), Problem> {
        self.results.check_room()?;
        let GetReply { versions, context, .. } = match last_read {
            Some(found) => found,
            None => {
                let _turn = self.reads.acquire().await.map_err(Problem::bug)?;
                self.pace.check()?;
                self.results.check_room()?;
                // A get that the coordinator has refused for its size must not keep retrying in vain.
                let Some(found) = self.full.run_until_cancelled(self.get(&operation.key)).await else {
                    return self.results.check_room();
                };
                last_read.insert(found?)
            }
        };
        operation.check_read(revision_of(versions).map(Revision))?;
        self.results.set_read(operation.index, value_bytes(versions), || {
            let result = ResultJson::of_versions(versions);
            if self.scope.keyspace.is_linearizable { result } else { result.with_context(context.clone()) }
        })?;
        if self.results.check_room().is_err() {
            self.full.cancel();
        }
        Ok(())
    }

    /// Reads a key, and widens the window if the values so far are small.
    async fn get(&self, key: &Key) -> Result<GetReply, Problem> {
        let number = self.window.start();
        let result = self.scope.get(key).await;
        let bytes = result.as_ref().map_or(UNKNOWN_VALUE_BYTES, |found| value_bytes(&found.versions));
        let old_size = self.window.size();
        self.window.finish(number, bytes);
        self.reads.add_permits(self.window.size() - old_size);
        Ok(result?)
    }

    async fn write(&self, operation: &BatchOperation, change: &WriteEffect) -> Result<(), Problem> {
        self.pace.check()?;
        let mut write = change.write(&operation.key, self.scope.store.now_ms());
        // Equal operations of one batch are separate writes.
        write.idempotency_key =
            self.identity.map(|identity| format!("{identity} {}", operation.index).into());
        let result = if self.scope.keyspace.is_linearizable {
            ResultJson::of_write(self.scope.put_if(&write, operation.condition).await?.replies.first())?
        } else {
            ResultJson::success(None).with_context(self.scope.put(&write, &change.context).await?.context)
        };
        self.results.set(operation.index, result);
        Ok(())
    }
}
