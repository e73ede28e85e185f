//! What others hold of the disk: requests become jobs of its threads here, but for blocks that the system has in memory.

use super::jobs::{CommitJob, FetchJob, TableJob};
use super::port::Port;
use anser_machine::{Asker, DiskRequest, Feedback};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

/// Most blocks that are read at once by whoever asks: each takes its thread some microseconds.
const AT_ONCE_MAX: usize = 16;

/// Reaches an open folder from any thread.
#[derive(Clone, Debug)]
pub struct DiskHandle {
    port: Arc<Port>,
}

impl DiskHandle {
    pub(super) fn new(port: Arc<Port>) -> DiskHandle {
        DiskHandle { port }
    }

    /// Makes each read, write and sync of the disk take so much longer, from now on.
    #[cfg(feature = "faults")]
    pub fn slow_down(&self, delay_ms: u64) {
        self.port.injected_delay.set(delay_ms);
    }

    /// For how long the disk owes somebody an answer.
    pub fn silent_for(&self) -> Duration {
        self.port.pending_calls.longest()
    }

    /// Whether it only reads, until it is opened anew.
    pub fn is_read_only(&self) -> bool {
        self.port.is_read_only()
    }

    /// Has a store that only reads stop, so that it is opened anew.
    pub fn end_reads(&self) {
        self.port.fail(&"its disk takes writes again");
    }

    /// Ends when the store has stopped, for one who waits. It does not come back but by being opened.
    pub async fn failed(&self) {
        self.port.failure.notified().await;
    }

    /// How many bytes of tables can be written without a need for more room on the disk.
    pub fn vacant_bytes(&self) -> u64 {
        self.port.vacant_bytes.load(Ordering::Relaxed)
    }

    /// Starts to release disk space that holds no live data. Only for a node that refuses writes: otherwise that space is reused anyway.
    pub fn reclaim_space(&self) {
        self.port.commit.push([CommitJob::Reclaim]);
    }

    /// Whether there are nearly as many tables as the store can have.
    pub fn is_crowded(&self) -> bool {
        self.port.is_crowded.load(Ordering::Relaxed)
    }

    /// Asks the disk, and never waits. One asker's appends and saves are carried out in order, and recovery after them.
    pub fn submit(&self, asker: Asker, generation: u32, requests: Vec<DiskRequest>) {
        let origin = (asker, generation);
        self.port.lives.lock().unwrap_or_else(PoisonError::into_inner).insert(asker, generation);
        let appends = requests.iter().filter(|request| matches!(request, DiskRequest::Append(_))).count();
        let (mut commits, mut flushes, mut fetches) = (Vec::with_capacity(appends), Vec::new(), Vec::new());
        let mut fetched = Vec::new();
        for request in requests {
            match request {
                DiskRequest::Append(_)
                | DiskRequest::Recover
                | DiskRequest::Save { .. }
                | DiskRequest::Load { .. }
                | DiskRequest::DropTrees { .. }
                | DiskRequest::LeaveTo(_) => commits.push(CommitJob::Request(origin, request)),
                DiskRequest::Flush { frozen, through } => {
                    flushes.push(TableJob::Flush { origin, frozen, through });
                }
                DiskRequest::Wipe { group } => flushes.push(TableJob::Wipe { origin, group }),
                DiskRequest::Merge { shard, inputs, plain, duty } => {
                    flushes.push(TableJob::Merge { origin, shard, inputs, plain, duty });
                }
                DiskRequest::Fetch { ticket, table, block, count } => {
                    let job = FetchJob { origin, ticket, table, block, count };
                    let at_once = fetched.len() < AT_ONCE_MAX;
                    match at_once.then(|| self.port.fetch_at_once(&job)).flatten() {
                        Some(answer) => fetched.push(answer),
                        None => fetches.push(job),
                    }
                }
            }
        }
        if !fetched.is_empty() {
            self.port.feed(origin, fetched);
        }
        // The flushes of a life before the recovery of the next: they come by earlier calls, or here before.
        let written = (flushes.is_empty() || self.port.tables.push(flushes))
            && (commits.is_empty() || self.port.commit.push(commits));
        if !fetches.is_empty() && !self.port.fetch.push(fetches) {
            // The folder is closed.
            self.port.feed(origin, vec![Feedback::DiskFailed]);
        } else if !written || self.port.has_failed() {
            self.port.refuse(origin);
        }
    }
}
