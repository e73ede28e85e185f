//! The handle through which actors submit disk requests. Requests become jobs for the disk threads.
//! Blocks in the OS page cache can also be read on the calling thread.

use super::commit_times::CommitSpan;
use super::jobs::{CommitJob, CompactionRequest, FetchJob, FetchSubject, Origin, TableJob};
use super::port::JobPort;
use anser_machine::{DiskClient, DiskRequest, Feedback};
use anser_storage::store::TablePins;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

/// A thread-safe handle to an open data directory.
#[derive(Clone, Debug)]
pub struct DiskHandle {
    pub(super) port: Arc<JobPort>,
}

impl DiskHandle {
    /// Adds `delay_ms` to every subsequent read, write and sync.
    #[cfg(feature = "faults")]
    pub fn slow_down(&self, delay_ms: u64) {
        self.port.probes.set_delay(delay_ms);
    }

    /// The age of the oldest disk call that has not returned.
    pub fn oldest_call_age(&self) -> Duration {
        self.port.probes.oldest_call_age()
    }

    /// The last group commit that had begun by `time`, unless that is long ago.
    pub fn commit_begun_by(&self, time: Instant) -> Option<CommitSpan> {
        self.port.commit_times.begun_by(time)
    }

    /// The last group commit that had ended by `time`, unless that is long ago.
    pub fn commit_ended_by(&self, time: Instant) -> Option<CommitSpan> {
        self.port.commit_times.ended_by(time)
    }

    /// Whether writes have stopped. They resume only after the directory is reopened.
    pub fn is_read_only(&self) -> bool {
        self.port.is_read_only()
    }

    /// Whether the store has met damage that reopening it repairs.
    pub fn awaits_repair(&self) -> bool {
        self.port.awaits_repair.load(Ordering::Acquire)
    }

    /// Stops a read-only store, so that it can be reopened for writing.
    pub fn stop_for_reopen(&self) {
        self.port.fail(&"the disk is writable again");
    }

    /// Completes when the store has stopped; supports one waiter. A stopped store must be reopened.
    pub async fn failed(&self) {
        self.port.failure.notified().await;
    }

    /// Starts to release disk space that holds no live data. Only while writes are refused for lack of it:
    /// otherwise the store releases large amounts by itself, and reuses the rest.
    pub fn reclaim_space(&self) {
        self.port.commit.push([CommitJob::Reclaim]);
    }

    /// Completes a request on the calling thread, if it fetches one small block that is in the OS page cache.
    /// Never blocks.
    pub fn fetch_inline(&self, request: &DiskRequest) -> Option<Feedback> {
        let DiskRequest::Fetch { ticket, table, block, count: 1, chunks } = *request else { return None };
        let blocks = self.port.read_cached(table, block, chunks)?;
        self.port.foreground_requests.fetch_add(1, Ordering::Relaxed);
        Some(Feedback::Fetched { ticket, blocks })
    }

    /// Submits requests without blocking. An actor's appends and saves are executed in order, and a recovery
    /// runs after them.
    pub fn submit(&self, client: DiskClient, generation: u32, requests: Vec<DiskRequest>) {
        let origin = Origin { client, generation };
        self.port.generations.lock().unwrap_or_else(PoisonError::into_inner).insert(client, generation);
        let appends = requests.iter().filter(|request| matches!(request, DiskRequest::Append(_))).count();
        let mut commits = Vec::with_capacity(appends);
        let mut flushes = Vec::new();
        let mut fetches = Vec::new();
        for request in requests {
            match request {
                DiskRequest::Recover => {
                    self.change_pins(client, TablePins::unpin_shard);
                    commits.push(CommitJob::Request(origin, request));
                }
                DiskRequest::PinTables { ticket, tables } => {
                    if self.change_pins(client, |pins, shard| pins.pin(shard, ticket, tables)) != Some(true) {
                        self.port.feed(origin, vec![Feedback::TableGone { ticket }]);
                    }
                }
                DiskRequest::UnpinTables { ticket, memtables } => {
                    self.change_pins(client, |pins, shard| pins.unpin(shard, ticket));
                    self.port.tables.push([TableJob::FreeMemtables(memtables)]);
                }
                DiskRequest::Append(_)
                | DiskRequest::Save { .. }
                | DiskRequest::Load { .. }
                | DiskRequest::DropTrees { .. }
                | DiskRequest::UpgradeFormat(_) => commits.push(CommitJob::Request(origin, request)),
                DiskRequest::Flush { frozen, through } => {
                    flushes.push(TableJob::Flush { origin, frozen, through });
                }
                DiskRequest::Scrub { table } => flushes.push(TableJob::Scrub { origin, table }),
                DiskRequest::Wipe { group } => flushes.push(TableJob::Wipe { origin, group }),
                DiskRequest::Compaction { shard, inputs, plain, horizons, duty } => {
                    let request = CompactionRequest { shard, inputs, plain, horizons, duty };
                    flushes.push(TableJob::Compaction { origin, request });
                }
                DiskRequest::Fetch { ticket, table, block, count, chunks } => {
                    let subject = FetchSubject::Blocks { first: block, count, chunks };
                    fetches.push(FetchJob { origin, ticket, table, subject });
                }
                DiskRequest::FetchKeyHashes { ticket, table, blocks } => {
                    fetches.push(FetchJob {
                        origin,
                        ticket,
                        table,
                        subject: FetchSubject::KeyHashes(blocks),
                    });
                }
            }
        }
        self.port.foreground_requests.fetch_add((appends + fetches.len()) as u64, Ordering::Relaxed);
        // Queue flushes first: those of one actor generation must precede the recovery of the next.
        let written = (flushes.is_empty() || self.port.tables.push(flushes))
            && (commits.is_empty() || self.port.commit.push(commits));
        if !fetches.is_empty() && !self.port.fetch.push(fetches) {
            // The directory is closed.
            self.port.feed(origin, vec![Feedback::DiskFailed]);
        } else if !written || self.port.has_failed() {
            self.port.refuse(origin);
        }
    }

    /// Changes the pins of a shard, and has the tables dropped that this releases. Other actors have no pins.
    fn change_pins<T>(&self, client: DiskClient, change: impl FnOnce(&mut TablePins, u32) -> T) -> Option<T> {
        let DiskClient::Shard(shard) = client else { return None };
        let (result, has_deferred) =
            self.port.pins.with(|pins| (change(pins, shard), !pins.deferred().is_empty()));
        if has_deferred {
            // If writes have stopped, the next start drops the tables.
            self.port.tables.push([TableJob::DropReleased]);
        }
        Some(result)
    }
}
