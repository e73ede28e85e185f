//! Between the disk's handles and its threads: the threads' queues, and where answers go. It holds no part of the store, so whoever
//! keeps a handle doesn't keep the folder.

use super::affinity_queue::AffinityQueue;
use super::injected_delay::InjectedDelay;
use super::jobs::{CommitJob, FetchJob, Origin, TableJob};
use super::pending_calls::PendingCalls;
use super::queue::Queue;
use super::sled_trees::block_reader::{BlockReader, Wait};
use anser_machine::{Asker, Feedback};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use tokio::sync::Notify;

/// Takes the disk's answers, many at once for one asker. Called from the disk's threads, or, when the store has stopped,
/// from within `submit`: it must not block, and not submit.
pub trait FeedbackSink: Send + Sync {
    /// Hands answers over; `life` is that of the requests.
    fn feed(&self, asker: Asker, generation: u32, feedback: Vec<Feedback>);
}

/// The queues of the threads, and what is known of the askers.
pub(super) struct Port {
    pub commit: Queue<CommitJob>,
    pub tables: Queue<TableJob>,
    pub fetch: AffinityQueue<FetchJob>,
    /// What the disk refused to read.
    pub again: Queue<FetchJob>,
    pub injected_delay: InjectedDelay,
    pub pending_calls: PendingCalls,
    /// Bytes of the tables' file that can be written to again.
    pub vacant_bytes: AtomicU64,
    /// Whether there are nearly as many tables as the store can have.
    pub is_crowded: AtomicBool,
    /// Where blocks can be read without the disk's threads, while the folder is open.
    block_reader: RwLock<Option<Arc<BlockReader>>>,
    sink: Arc<dyn FeedbackSink>,
    /// Nothing is written any more; blocks are still read.
    read_only: AtomicBool,
    failed: AtomicBool,
    /// Woken when the store has failed.
    pub failure: Notify,
    /// The newest life of each asker.
    pub lives: Mutex<BTreeMap<Asker, u32>>,
}

impl Port {
    pub fn new(sink: Arc<dyn FeedbackSink>) -> Port {
        Port {
            commit: Queue::new(),
            tables: Queue::new(),
            fetch: AffinityQueue::new(),
            again: Queue::new(),
            injected_delay: InjectedDelay::default(),
            pending_calls: PendingCalls::default(),
            vacant_bytes: AtomicU64::new(0),
            is_crowded: AtomicBool::new(false),
            block_reader: RwLock::new(None),
            sink,
            read_only: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            failure: Notify::new(),
            lives: Mutex::new(BTreeMap::new()),
        }
    }

    /// Tells a shard something that it did not ask for; nobody, while it has asked for nothing yet.
    pub fn tell_shard(&self, shard: u32, feedback: Feedback) {
        let asker = Asker::Shard(shard);
        let generation = self.lives.lock().unwrap_or_else(PoisonError::into_inner).get(&asker).copied();
        if let Some(generation) = generation {
            self.feed((asker, generation), vec![feedback]);
        }
    }

    /// From now on blocks may be read there, or nowhere any more.
    pub fn set_block_reader(&self, block_reader: Option<Arc<BlockReader>>) {
        *self.block_reader.write().unwrap_or_else(PoisonError::into_inner) = block_reader;
    }

    /// What a request comes to, if it is for one block and the system has that in memory.
    pub fn fetch_at_once(&self, job: &FetchJob) -> Option<Feedback> {
        if job.count != 1 || self.injected_delay.is_set() || self.has_failed() {
            return None;
        }
        let block_reader = self.block_reader.try_read().ok()?;
        let blocks = block_reader.as_ref()?.blocks(job.table, job.block, 1, Wait::Never)?;
        Some(Feedback::Fetched { ticket: job.ticket, blocks })
    }

    pub fn feed(&self, (asker, generation): Origin, feedback: Vec<Feedback>) {
        self.sink.feed(asker, generation, feedback);
    }

    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    pub fn is_read_only(&self) -> bool {
        self.read_only.load(Ordering::Acquire)
    }

    /// Whether what is to be written may still be.
    pub fn takes_writes(&self) -> bool {
        !self.is_read_only() && !self.has_failed()
    }

    /// Stops the store, for ever, and tells everybody once.
    pub fn fail(&self, error: &dyn fmt::Display) {
        if !self.failed.swap(true, Ordering::AcqRel) {
            tracing::error!("the store has stopped, and must be opened anew: {error}");
            self.tell_all();
            self.failure.notify_one();
        }
    }

    /// Stops all writing, for ever, and tells everybody once. Shards go on with what they can read.
    pub fn end_writes(&self, error: &dyn fmt::Display) {
        if !self.read_only.swap(true, Ordering::AcqRel) {
            tracing::error!("the disk takes no writes ({error}): only reads until it does");
            self.commit.close();
            self.tables.close();
            // Last: whoever was in time for the queues is told here, and others by their push.
            self.tell_all();
        }
    }

    fn tell_all(&self) {
        let lives = self.lives.lock().unwrap_or_else(PoisonError::into_inner).clone();
        lives.into_iter().for_each(|origin| self.refuse(origin));
    }

    /// Says why nothing is written for an asker any more.
    pub fn refuse(&self, origin: Origin) {
        let can_go_on = matches!(origin.0, Asker::Shard(_)) && self.is_read_only() && !self.has_failed();
        self.feed(origin, vec![if can_go_on { Feedback::ReadOnly } else { Feedback::DiskFailed }]);
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Port")
    }
}
