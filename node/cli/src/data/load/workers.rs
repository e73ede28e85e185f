//! The rows under way: each is stored, or compared, by one of many workers.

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

/// What is done with each row.
pub(super) enum Task {
    /// It is stored.
    Store(PutOptions),
    /// It is read and compared.
    Verify(GetOptions),
}

/// What all rows under way share.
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

/// How the work ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// There are no more rows: the reader has come to its end, too.
    Whole,
    /// Going on was of no use.
    GivenUp,
    /// The user ended it.
    Interrupted,
    /// A worker panicked, and nobody knows about its row.
    Bug,
}

impl Loading {
    /// Treats all rows.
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

    /// Waits for all workers. One that panicked ends the others: a row that waits for its key would wait for ever.
    async fn join(&self, workers: &mut JoinSet<()>) {
        while let Some(ended) = workers.join_next().await {
            if let Err(error) = ended {
                output::note(&format!("anser: a bug: {error}"));
                self.tally(|tally| tally.bugs += 1);
                self.stop.send_replace(true);
            }
        }
    }

    /// Stores, or compares, row after row until there are no more, or it is of no use.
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

    /// Counts a row, and ends the work if it is of no use.
    fn count(&self, place: Place, done: Result<(), Failure>) {
        let hopeless = self.tally(|tally| {
            match done {
                Ok(()) => tally.done(),
                Err(failure) => tally.failed(place, failure),
            }
            let rate = tally.done as f64 / self.begun.elapsed().as_secs_f64().max(f64::EPSILON);
            if !self.bar.is_hidden() {
                self.bar.set_message(format!("{} rows, {rate:.0} a second", tally.done));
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

    /// The next row, once no row of the same key is under way: the last one in the file is the one that stays, and no
    /// two become siblings.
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
