//! The concurrent workers that store or verify rows.

use super::reader::Next;
use super::row::Row;
use super::source::Place;
use super::tally::Tally;
use super::verify;
use crate::failure::Failure;
use crate::output;
use anser_client::{Client, GetOptions, Key, KeyspaceName, PutOptions};
use indicatif::ProgressBar;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;

/// The operation applied to each row.
pub(super) enum Task {
    /// Writes the row.
    Store(PutOptions),
    /// Reads the key and compares its value with the row.
    Verify(GetOptions),
}

/// The state shared by all workers.
pub(super) struct Loading {
    pub client: Client,
    pub keyspace: KeyspaceName,
    pub task: Task,
    pub tally: Mutex<Tally>,
    pub rows: tokio::sync::Mutex<mpsc::Receiver<Next>>,
    pub under_way: Mutex<BTreeSet<Key>>,
    pub released: Notify,
    pub stop: watch::Sender<bool>,
    pub bar: ProgressBar,
    pub begun: Instant,
}

/// The reason why the workers stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// All rows were processed, and the reader has finished.
    Whole,
    /// Too many consecutive rows failed.
    GivenUp,
    /// The user pressed Ctrl-C.
    Interrupted,
    /// A worker panicked, so the outcome of its row is unknown.
    Bug,
}

impl Loading {
    /// Processes all rows with `workers_max` concurrent workers.
    pub async fn run(self: &Arc<Self>, workers_max: u16) -> End {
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
            (1.., _, _) => End::Bug,
            (0, true, _) => End::Interrupted,
            (0, false, true) => End::GivenUp,
            (0, false, false) => End::Whole,
        }
    }

    /// Waits for all workers. A panic in one stops the rest, which could otherwise wait for ever for its key.
    async fn join(&self, workers: &mut JoinSet<()>) {
        while let Some(ended) = workers.join_next().await {
            if let Err(error) = ended {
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
            let Some(Next { place, row, repeated }) = next else { return };
            self.tally(|tally| tally.take(place, repeated));
            match row {
                Ok(row) => {
                    if !(repeated && matches!(self.task, Task::Verify(_))) {
                        let done = self.treat(&row).await.map_err(|failure| failure.at(&row.key));
                        self.count(place, done);
                    }
                    self.release(&row.key);
                }
                Err(why) => self.count(place, Err(Failure::usage(why))),
            }
        }
    }

    /// Records a row's outcome, and stops the import after too many consecutive failures.
    fn count(&self, place: Place, done: Result<(), Failure>) {
        let hopeless = self.tally(|tally| {
            match done {
                Ok(()) => tally.done(),
                Err(failure) => tally.failed(place, failure),
            }
            let rate = tally.done as f64 / self.begun.elapsed().as_secs_f64().max(f64::EPSILON);
            if !self.bar.is_hidden() {
                self.bar.set_message(format!("{} rows, {rate:.0} rows/s", tally.done));
            }
            tally.is_hopeless()
        });
        if hopeless {
            self.stop.send_replace(true);
        }
    }

    async fn treat(&self, row: &Row) -> Result<(), Failure> {
        match &self.task {
            Task::Store(options) => {
                let put = self.client.put(&self.keyspace, &row.key, row.value.clone(), options.clone());
                put.await.map(drop).map_err(Failure::from)
            }
            Task::Verify(options) => {
                let found = self.client.get(&self.keyspace, &row.key, options.clone()).await;
                verify::compare(row, &found.map_err(Failure::from)?)
            }
        }
    }

    /// Takes the next row, waiting while another row with its key is in flight. Thus the last row of a key
    /// wins, and duplicates never become siblings.
    async fn take(&self) -> Option<Next> {
        let mut rows = self.rows.lock().await;
        let next = rows.recv().await?;
        if let Ok(row) = &next.row {
            while !self.under_way().insert(row.key.clone()) {
                self.released.notified().await;
            }
        }
        Some(next)
    }

    fn release(&self, key: &Key) {
        self.under_way().remove(key);
        self.released.notify_one();
    }

    fn under_way(&self) -> MutexGuard<'_, BTreeSet<Key>> {
        self.under_way.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn tally<R>(&self, change: impl FnOnce(&mut Tally) -> R) -> R {
        change(&mut self.tally.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
