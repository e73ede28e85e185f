//! Admits requests to the gateway's share of the coordinators, and tells a pipeline how many it may start.
//!
//! Invariant: every admission is released exactly once, also if its request is dropped.

use super::fair_semaphore::{FairPermit, FairSemaphore};
use super::keyspace_limits::{KeyspaceLimits, LatencySample};
use super::large_reads::KeyReads;
use super::{Store, StoreError};
use anser_model::KeyspaceId;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

/// A request counts as one more for each multiple of this size, which bounds the bytes in flight.
const BYTES_PER_PERMIT: usize = 8 << 10;

/// The gateway's share of the coordinators. Every request changes it, so it has its own cache lines.
#[repr(align(128))]
pub(super) struct RequestPermits {
    semaphore: FairSemaphore,
    limits: KeyspaceLimits,
    /// The number of requests that wait for permits. A pipeline that lacks permits counts as one.
    waiting: AtomicUsize,
}

/// A request's part of that share, which returns when this is dropped.
pub(crate) struct Admission {
    store: Store,
    keyspace: KeyspaceId,
    permits: usize,
    sample: Option<LatencySample>,
}

/// A pipeline's equal part of the requests that its keyspace may have in flight.
pub(crate) struct PipelineShare {
    store: Store,
    keyspace: KeyspaceId,
    waiting: Option<Waiting>,
}

/// Counts a request until it is admitted or dropped.
struct Waiting(Store);

impl RequestPermits {
    pub(super) fn new(permits: usize) -> RequestPermits {
        RequestPermits {
            semaphore: FairSemaphore::new(permits),
            limits: KeyspaceLimits::new(),
            waiting: AtomicUsize::new(0),
        }
    }
}

impl Store {
    /// Admits a request of this size, if that needs no wait.
    pub(crate) fn try_admit(&self, keyspace: KeyspaceId, bytes: usize) -> Option<Admission> {
        let permits = self.permits_for(bytes);
        self.permits().semaphore.try_take(permits).then(|| Admission::start(self, keyspace, permits))
    }

    /// Waits until the gateway's share of the coordinator has room, and it is the keyspace's turn.
    pub(super) async fn admit(
        &self,
        keyspace: KeyspaceId,
        bytes: usize,
        start_by: Instant,
    ) -> Result<Admission, StoreError> {
        if let Some(admission) = self.try_admit(keyspace, bytes) {
            return Ok(admission);
        }
        let _waiting = Waiting::count(self);
        let permits = self.permits_for(bytes);
        let acquired = self.permits().semaphore.acquire(keyspace, permits);
        FairPermit::forget(Box::pin(self.wait_to_start(start_by, acquired)).await?);
        Ok(Admission::start(self, keyspace, permits))
    }

    /// Waits, in order of arrival, until the large reads in flight leave room for one more.
    pub(super) async fn admit_read(
        &self,
        read: KeyReads<'_>,
        start_by: Instant,
    ) -> Result<Option<SemaphorePermit<'_>>, StoreError> {
        let large_reads = &self.node_wide().large_reads;
        let Some(cost) = large_reads.cost(read) else { return Ok(None) };
        let _waiting = Waiting::count(self);
        Box::pin(self.wait_to_start(start_by, large_reads.admit(read, cost))).await
    }

    /// Whether any request waits for admission.
    pub(crate) fn has_admission_queue(&self) -> bool {
        self.permits().waiting.load(Relaxed) > 0
    }

    /// The number of small requests that a keyspace can add without a wait, and within its limit.
    pub(crate) fn room_for_requests(&self, keyspace: KeyspaceId) -> usize {
        self.free_permits().min(self.permits().limits.room(keyspace))
    }

    /// The number of small requests that can be admitted without a wait.
    pub(crate) fn free_permits(&self) -> usize {
        self.permits().semaphore.available()
    }

    /// Gives a share to a pipeline that lacks room. That lowers the shares of the keyspace's other pipelines.
    pub(crate) fn claim_share(&self, keyspace: KeyspaceId) -> PipelineShare {
        self.permits().limits.add_pipeline(keyspace);
        PipelineShare { store: self.clone(), keyspace, waiting: None }
    }

    /// The part of the gateway's share that a request of this size takes.
    fn permits_for(&self, bytes: usize) -> usize {
        (1 + bytes / BYTES_PER_PERMIT).min(self.config().requests_max)
    }

    fn permits(&self) -> &RequestPermits {
        &self.node_wide().admission
    }
}

impl Admission {
    /// Counts a request that has taken its permits.
    fn start(store: &Store, keyspace: KeyspaceId, permits: usize) -> Admission {
        let sample = store.permits().limits.start(keyspace, || store.tick());
        Admission { store: store.clone(), keyspace, permits, sample }
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let RequestPermits { semaphore, limits, .. } = self.store.permits();
        limits.finish(self.keyspace, self.sample, || self.store.tick());
        semaphore.release(self.permits);
    }
}

impl PipelineShare {
    /// The requests that the pipeline may have in flight even if its keyspace has no room; at least 1.
    pub(crate) fn requests(&self) -> usize {
        self.store.permits().limits.share(self.keyspace, self.store.config().requests_max)
    }

    /// Counts the pipeline as waiting for admission while the permits do not suffice for the requests that it
    /// holds back. Its keyspace's limit alone is no sign of overload.
    pub(crate) fn report_held(&mut self, requests: usize) {
        if requests <= self.store.free_permits() {
            self.waiting = None;
        } else if self.waiting.is_none() {
            self.waiting = Some(Waiting::count(&self.store));
        }
    }
}

impl Drop for PipelineShare {
    fn drop(&mut self) {
        self.store.permits().limits.remove_pipeline(self.keyspace);
    }
}

impl Waiting {
    fn count(store: &Store) -> Waiting {
        store.metrics().requests_waiting.increment(1);
        store.permits().waiting.fetch_add(1, Relaxed);
        Waiting(store.clone())
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.metrics().requests_waiting.decrement(1);
        self.0.permits().waiting.fetch_sub(1, Relaxed);
    }
}
