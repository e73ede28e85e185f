//! The concurrent workers that store or verify rows.

use super::reader::QueuedRow;
use super::record::Position;
use super::tally::Tally;
use crate::data::bulk::row::{Content, Row};
use crate::data::bulk::verify;
use crate::data::collections;
use crate::data::preflight::{definitions, require_current_release};
use crate::data::siblings::{self, KeyModel};
use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_client::{Client, Key, KeyspaceHandle, KeyspaceName, Revision};
use indicatif::ProgressBar;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, OnceCell, mpsc, watch};
use tokio::task::JoinSet;

/// The operation applied to each row.
pub(super) enum Task {
    /// Writes the row.
    Store,
    /// Reads the key and compares its value with the row.
    Verify,
}

/// The state shared by all workers.
pub(super) struct Import {
    pub client: Client,
    /// The target, with the level, timeout and TTL of the command.
    pub keyspace: KeyspaceHandle,
    pub name: KeyspaceName,
    /// The timeout per row.
    pub timeout: Duration,
    /// How the keyspace stores keys. Set once the cluster is known to support rows with `versions`.
    pub model: OnceCell<KeyModel>,
    pub task: Task,
    pub tally: Mutex<Tally>,
    pub rows: tokio::sync::Mutex<mpsc::Receiver<QueuedRow>>,
    pub in_flight: Mutex<BTreeSet<Key>>,
    pub released: Notify,
    pub stop: watch::Sender<bool>,
    pub bar: ProgressBar,
    pub started: Instant,
}

/// The reason why the workers stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopReason {
    /// All rows were processed, and the reader has finished.
    Finished,
    /// Too many consecutive rows failed.
    TooManyFailures,
    /// The user pressed Ctrl-C.
    Interrupted,
    /// A worker panicked, so the outcome of its row is unknown.
    Bug,
}

impl Import {
    /// Processes all rows with `workers_max` concurrent workers.
    pub async fn run(self: &Arc<Self>, workers_max: u16) -> StopReason {
        let mut workers = JoinSet::new();
        for _ in 0..workers_max {
            workers.spawn(Arc::clone(self).work());
        }
        let interrupted = tokio::select! {
            () = self.join(&mut workers) => false,
            _ = tokio::signal::ctrl_c() => true,
        };
        let stopped = self.stop.send_replace(true);
        self.join(&mut workers).await;
        match (self.tally(|tally| tally.bugs), interrupted, stopped) {
            (1.., _, _) => StopReason::Bug,
            (0, true, _) => StopReason::Interrupted,
            (0, false, true) => StopReason::TooManyFailures,
            (0, false, false) => StopReason::Finished,
        }
    }

    /// Waits for all workers. A panic in one stops the rest, which could otherwise wait for ever for its key.
    async fn join(&self, workers: &mut JoinSet<()>) {
        while let Some(result) = workers.join_next().await {
            if let Err(error) = result {
                output::note(&format!("anser: internal error: {error}"));
                self.tally(|tally| tally.bugs += 1);
                self.stop.send_replace(true);
            }
        }
    }

    /// Processes rows until none are left or the import is stopped.
    async fn work(self: Arc<Self>) {
        let mut stop = self.stop.subscribe();
        loop {
            let next = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => None,
                next = self.take() => next,
            };
            let Some(QueuedRow { position, row, repeated }) = next else { return };
            self.tally(|tally| tally.take(position, repeated));
            match row {
                Ok(row) => {
                    if !(repeated && matches!(self.task, Task::Verify)) {
                        let done =
                            self.process(&row).await.map_err(|failure| failure.at(output::key(&row.key)));
                        self.count(position, done);
                    }
                    self.release(&row.key);
                }
                Err(reason) => self.count(position, Err(Failure::usage(reason))),
            }
        }
    }

    /// Records a row's outcome, and stops the import after too many consecutive failures.
    fn count(&self, position: Position, done: Result<(), Failure>) {
        let abort = self.tally(|tally| {
            match done {
                Ok(()) => tally.done(),
                Err(failure) => tally.failed(position, failure),
            }
            let rate = tally.done as f64 / self.started.elapsed().as_secs_f64().max(f64::EPSILON);
            if !self.bar.is_hidden() {
                self.bar.set_message(format!("{} rows, {rate:.0} rows/s", tally.done));
            }
            tally.should_abort()
        });
        if abort {
            self.stop.send_replace(true);
        }
    }

    async fn process(&self, row: &Row) -> Result<(), Failure> {
        match (&self.task, &row.content) {
            (Task::Store, Content::Value(value)) => {
                self.keyspace.put(&row.key, value.clone()).send().await?;
            }
            (Task::Store, Content::Versions(versions, revision)) => {
                match (self.prepare_for_versions().await?, versions.as_slice()) {
                    (KeyModel::Register, [only]) => {
                        self.keyspace.restore(&row.key, only, revision.unwrap_or(Revision::new(0))).await?;
                    }
                    (KeyModel::Register, _) => return Err(siblings::in_register(versions.len())),
                    (KeyModel::Siblings, _) => self.keyspace.replace(&row.key, versions).await?,
                    (KeyModel::LastWriteWins, _) => {
                        self.keyspace.replace(&row.key, versions).await?;
                        self.tally(|tally| tally.resolved += u64::from(versions.len() > 1));
                    }
                }
            }
            (Task::Store, Content::Collection { collection, hidden, revision, piece }) => {
                let model = self.prepare_for_versions().await?;
                if piece.is_some() && model != KeyModel::Register {
                    return Err(collections::needs_linearizable());
                }
                collections::replace(&self.keyspace, model, &row.key, collection, *revision, *piece).await?;
                if *hidden > 0 {
                    return Err(collections::hidden_left_out(*hidden));
                }
            }
            (Task::Verify, content) => verify::check(&self.keyspace, &row.key, content).await?,
        }
        Ok(())
    }

    /// Checks that the cluster supports rows with `versions`, and returns how the keyspace stores keys.
    /// After a failure the next row checks again. The workers take turns, so the wait is bounded.
    async fn prepare_for_versions(&self) -> Result<KeyModel, Failure> {
        let check = self.model.get_or_try_init(|| async {
            require_current_release(&self.client).await?;
            let target = definitions(&self.client).await?.into_iter().find(|known| known.name == self.name);
            Ok::<_, Failure>(target.as_ref().map_or(KeyModel::Siblings, KeyModel::of))
        });
        let late = "the members' releases could not be checked in time; nothing was written; try again later";
        let checked = tokio::time::timeout(self.timeout, check).await;
        checked.map_err(|_| Failure::new(FailureKind::Unavailable, late))?.copied()
    }

    /// Takes the next row, waiting while another row with its key is in flight. Thus the last row of a key
    /// wins, and duplicates never become siblings.
    async fn take(&self) -> Option<QueuedRow> {
        let mut rows = self.rows.lock().await;
        let next = rows.recv().await?;
        if let Ok(row) = &next.row {
            while !self.in_flight().insert(row.key.clone()) {
                self.released.notified().await;
            }
        }
        Some(next)
    }

    fn release(&self, key: &Key) {
        self.in_flight().remove(key);
        self.released.notify_one();
    }

    fn in_flight(&self) -> MutexGuard<'_, BTreeSet<Key>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn tally<R>(&self, change: impl FnOnce(&mut Tally) -> R) -> R {
        change(&mut self.tally.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
