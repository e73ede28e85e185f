//! The state shared by disk handles and disk threads: job queues, the reply sink and failure flags. It does
//! not own the store, so a leftover handle does not keep the directory open.

use super::affinity_queue::AffinityQueue;
use super::commit_times::CommitTimes;
use super::jobs::{ActiveCompaction, CommitJob, FetchJob, Origin, SyncedGroup, TableJob, TailJob};
use super::pins::SharedPins;
use super::probes::DiskProbes;
use super::queue::JobQueue;
use super::volumes::Volumes;
use anser_machine::{DiskClient, Feedback, TableId};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use tokio::sync::Notify;

const LOG_TARGET: &str = "anser_node::disk::port";

/// Receives the disk's replies, in batches per actor. It is called from the disk threads and from within
/// `submit`, so it must neither block nor submit.
pub trait FeedbackSink: Send + Sync {
    /// Delivers replies. `generation` is the one given with the requests.
    fn feed(&self, client: DiskClient, generation: u32, feedback: Vec<Feedback>);
}

/// The job queues and the disk's status.
pub(super) struct JobPort {
    pub commit: JobQueue<CommitJob>,
    pub witness: JobQueue<SyncedGroup>,
    /// The number of groups that the witness thread was given and has not answered.
    pub unanswered_groups: AtomicUsize,
    pub tables: JobQueue<TableJob>,
    pub tail: JobQueue<TailJob>,
    /// Compactions that have begun, for the compaction threads.
    pub compactions: JobQueue<Box<ActiveCompaction>>,
    pub fetch: AffinityQueue<FetchJob>,
    /// Reads to retry after an I/O error.
    pub retry: JobQueue<FetchJob>,
    pub probes: DiskProbes,
    pub commit_times: CommitTimes,
    /// The number of appends and block reads that the shards have requested.
    pub foreground_requests: AtomicU64,
    pub pins: SharedPins,
    /// Reads blocks on the calling thread. `None` once the directory is closed.
    volumes: RwLock<Option<Arc<Volumes>>>,
    sink: Arc<dyn FeedbackSink>,
    /// Writes have stopped, but blocks are still read.
    read_only: AtomicBool,
    failed: AtomicBool,
    /// Whether the failure is due to damage that a start repairs.
    pub awaits_repair: AtomicBool,
    /// Notified when the store fails.
    pub failure: Notify,
    /// The latest generation of each actor.
    pub generations: Mutex<BTreeMap<DiskClient, u32>>,
}

impl JobPort {
    pub fn new(sink: Arc<dyn FeedbackSink>) -> JobPort {
        JobPort {
            commit: JobQueue::new(),
            witness: JobQueue::new(),
            unanswered_groups: AtomicUsize::new(0),
            tables: JobQueue::new(),
            tail: JobQueue::new(),
            compactions: JobQueue::new(),
            fetch: AffinityQueue::new(),
            retry: JobQueue::new(),
            probes: DiskProbes::default(),
            commit_times: CommitTimes::default(),
            foreground_requests: AtomicU64::new(0),
            pins: SharedPins::default(),
            volumes: RwLock::new(None),
            sink,
            read_only: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            awaits_repair: AtomicBool::new(false),
            failure: Notify::new(),
            generations: Mutex::new(BTreeMap::new()),
        }
    }

    /// Sends unsolicited feedback to a shard, unless it has not submitted anything yet.
    pub fn notify_shard(&self, shard: u32, feedback: Feedback) {
        let client = DiskClient::Shard(shard);
        let generation =
            self.generations.lock().unwrap_or_else(PoisonError::into_inner).get(&client).copied();
        if let Some(generation) = generation {
            self.feed(Origin { client, generation }, vec![feedback]);
        }
    }

    pub fn set_volumes(&self, volumes: Option<Arc<Volumes>>) {
        *self.volumes.write().unwrap_or_else(PoisonError::into_inner) = volumes;
    }

    /// Reads one block on the calling thread, if it is in the OS page cache.
    pub fn read_cached(&self, table: TableId, block: u32, chunks: u32) -> Option<Vec<Bytes>> {
        if self.probes.is_delayed() || self.has_failed() {
            return None;
        }
        self.volumes.try_read().ok()?.as_ref()?.cached_block(table, block, chunks)
    }

    pub fn feed(&self, origin: Origin, feedback: Vec<Feedback>) {
        self.sink.feed(origin.client, origin.generation, feedback);
    }

    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    pub fn is_read_only(&self) -> bool {
        self.read_only.load(Ordering::Acquire)
    }

    pub fn accepts_writes(&self) -> bool {
        !self.is_read_only() && !self.has_failed()
    }

    /// Stops the store permanently, and notifies every actor once.
    pub fn fail(&self, error: &dyn fmt::Display) {
        if !self.failed.swap(true, Ordering::AcqRel) {
            tracing::error!(target: LOG_TARGET, "the store has stopped and must be reopened: {error}");
            self.notify_all_actors();
            self.failure.notify_one();
        }
    }

    /// Stops writes permanently, and notifies every actor once. Shards continue to serve reads.
    pub fn stop_writes(&self, error: &dyn fmt::Display) {
        if !self.read_only.swap(true, Ordering::AcqRel) {
            tracing::error!(target: LOG_TARGET, "the disk is not writable ({error}); serving only reads until it is");
            self.commit.close();
            self.tables.close();
            // Notify last: this covers actors whose jobs are already queued, and later ones see their push
            // fail.
            self.notify_all_actors();
        }
    }

    fn notify_all_actors(&self) {
        let generations = self.generations.lock().unwrap_or_else(PoisonError::into_inner).clone();
        generations.into_iter().for_each(|(client, generation)| self.refuse(Origin { client, generation }));
    }

    /// Tells an actor that its writes will not be executed, and whether it can still read.
    pub fn refuse(&self, origin: Origin) {
        let can_read =
            matches!(origin.client, DiskClient::Shard(_)) && self.is_read_only() && !self.has_failed();
        self.feed(origin, vec![if can_read { Feedback::ReadOnly } else { Feedback::DiskFailed }]);
    }
}

impl fmt::Debug for JobPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Port")
    }
}
