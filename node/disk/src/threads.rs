//! Starts and stops the disk threads. They share the [`Store`], and each kind has its own job queue.

mod commit;
mod compact;
mod compactions;
mod fetch;
mod flushed_memtables;
mod read_retry;
mod reclaim;
mod recovery;
mod rewrites;
mod scrubs;
mod surveys;
mod tables;
mod tail;
mod witness;

use super::port::JobPort;
use super::store::Store;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;

/// The running disk threads.
#[derive(Debug, Default)]
pub(super) struct Threads {
    commit: Option<JoinHandle<()>>,
    witness: Option<JoinHandle<()>>,
    tables: Option<JoinHandle<()>>,
    tail: Option<JoinHandle<()>>,
    compact: Vec<JoinHandle<()>>,
    fetch: Vec<JoinHandle<()>>,
    retry: Option<JoinHandle<()>>,
}

impl Threads {
    /// Starts all threads. After an error, call [`Threads::end`] to stop those already started.
    pub fn start(&mut self, store: &Arc<Store>) -> std::io::Result<()> {
        self.witness = Some(spawn("anser-witness", store, witness::run)?);
        self.commit = Some(spawn("anser-commit", store, commit::run)?);
        self.tables = Some(spawn("anser-tables", store, tables::run)?);
        self.tail = Some(spawn("anser-tail", store, tail::run)?);
        for number in 0..store.compactions_max() {
            self.compact.push(spawn(&format!("anser-compact-{number}"), store, compact::run)?);
        }
        self.retry = Some(spawn("anser-again", store, read_retry::run)?);
        for reader in 0..store.port.fetch.readers() {
            let body = move |store: &Store| fetch::run(store, reader);
            self.fetch.push(spawn(&format!("anser-fetch-{reader}"), store, body)?);
        }
        Ok(())
    }

    /// Lets the threads finish their queued jobs, and joins them.
    pub fn end(&mut self, port: &JobPort) {
        // The order matters: each of the first threads queues jobs for those after it.
        port.commit.close();
        join(self.commit.take());
        port.witness.close();
        join(self.witness.take());
        port.tables.close();
        join(self.tables.take());
        port.tail.close();
        join(self.tail.take());
        port.compactions.close();
        self.compact.drain(..).for_each(|thread| join(Some(thread)));
        port.fetch.close();
        self.fetch.drain(..).for_each(|thread| join(Some(thread)));
        port.retry.close();
        join(self.retry.take());
    }
}

/// Spawns a disk thread. A panic in it stops the store.
fn spawn(
    name: &str,
    store: &Arc<Store>,
    body: impl FnOnce(&Store) + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    let called = name.to_owned();
    let store = store.clone();
    std::thread::Builder::new().name(called.clone()).spawn(move || {
        if catch_unwind(AssertUnwindSafe(|| body(&store))).is_err() {
            store.port.fail(&format_args!("thread {called} panicked"));
        }
    })
}

fn join(thread: Option<JoinHandle<()>>) {
    // Each thread catches and reports its own panics.
    let _ = thread.map(JoinHandle::join);
}
