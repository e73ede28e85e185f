//! A semaphore with one FIFO queue for each keyspace. The queues are served in turn.
//!
//! Invariant (I-613): the first waiter of a keyspace waits for at most one waiter of each other keyspace. A
//! lone keyspace can use all permits. While nobody waits, no operation takes a lock.

use crate::lock::lock;
use anser_model::KeyspaceId;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use tokio::sync::oneshot;

/// A waiter's keyspace, and its number in the order of arrival.
type Place = (KeyspaceId, u64);

/// A fixed number of permits. The deadlines and the connections of its callers bound the queues.
pub(super) struct FairSemaphore {
    free: AtomicUsize,
    /// The number of waiters. A new waiter writes it and then reads `free`, and a release does the reverse,
    /// so at least one of them serves the queues.
    waiting: AtomicUsize,
    queues: Mutex<Queues>,
}

#[derive(Default)]
struct Queues {
    waiters: BTreeMap<Place, Waiter>,
    arrivals: u64,
    last_served: Option<KeyspaceId>,
}

struct Waiter {
    permits: usize,
    granted: oneshot::Sender<()>,
}

/// Permits that return when this is dropped.
pub(super) struct FairPermit<'a> {
    semaphore: &'a FairSemaphore,
    permits: usize,
    /// Set until its waiter has learned that it has the permits.
    place: Option<Place>,
}

impl FairSemaphore {
    pub(super) fn new(permits: usize) -> FairSemaphore {
        FairSemaphore {
            free: AtomicUsize::new(permits),
            waiting: AtomicUsize::new(0),
            queues: Mutex::default(),
        }
    }

    /// The permits that can be taken without a wait.
    pub(super) fn available(&self) -> usize {
        if self.has_waiters() { 0 } else { self.free.load(SeqCst) }
    }

    /// Takes permits, if that needs no wait. The caller must [release](FairSemaphore::release) them.
    pub(super) fn try_take(&self, permits: usize) -> bool {
        !self.has_waiters() && self.take_free(permits)
    }

    /// Waits for permits, which must not be more than the semaphore has. Dropping the future ends the wait.
    pub(super) async fn acquire(&self, keyspace: KeyspaceId, permits: usize) -> FairPermit<'_> {
        if self.try_take(permits) {
            return FairPermit { semaphore: self, permits, place: None };
        }
        let (granted, grant) = oneshot::channel();
        let place = self.enqueue(keyspace, Waiter { permits, granted });
        let mut permit = FairPermit { semaphore: self, permits, place: Some(place) };
        assert!(grant.await.is_ok(), "only a grant removes a waiter that still waits");
        permit.place = None;
        permit
    }

    pub(super) fn release(&self, permits: usize) {
        self.free.fetch_add(permits, SeqCst);
        if self.has_waiters() {
            self.serve(&mut lock(&self.queues));
        }
    }

    fn has_waiters(&self) -> bool {
        self.waiting.load(SeqCst) > 0
    }

    fn take_free(&self, permits: usize) -> bool {
        let mut free = self.free.load(SeqCst);
        while let Some(left) = free.checked_sub(permits) {
            match self.free.compare_exchange(free, left, SeqCst, SeqCst) {
                Ok(_) => return true,
                Err(current) => free = current,
            }
        }
        false
    }

    fn enqueue(&self, keyspace: KeyspaceId, waiter: Waiter) -> Place {
        let mut queues = lock(&self.queues);
        queues.arrivals += 1;
        let place = (keyspace, queues.arrivals);
        queues.waiters.insert(place, waiter);
        self.waiting.fetch_add(1, SeqCst);
        self.serve(&mut queues);
        place
    }

    /// Removes a waiter. Returns false if it has already got its permits.
    fn cancel(&self, place: Place) -> bool {
        let mut queues = lock(&self.queues);
        if queues.waiters.remove(&place).is_none() {
            return false;
        }
        self.waiting.fetch_sub(1, SeqCst);
        self.serve(&mut queues);
        true
    }

    /// Grants the free permits. A large request keeps its turn, since small ones would otherwise starve it.
    fn serve(&self, queues: &mut Queues) {
        while let Some((place, permits)) = queues.next_in_turn()
            && self.take_free(permits)
            && let Some(waiter) = queues.waiters.remove(&place)
        {
            queues.last_served = Some(place.0);
            self.waiting.fetch_sub(1, SeqCst);
            // A waiter that is just being dropped returns the permits itself.
            let _ = waiter.granted.send(());
        }
    }
}

impl Queues {
    /// The place and the permits of the first waiter of the next keyspace.
    fn next_in_turn(&self) -> Option<(Place, usize)> {
        let start = self.last_served.map_or(Unbounded, |keyspace| Excluded((keyspace, u64::MAX)));
        let next = self.waiters.range((start, Unbounded)).next().or_else(|| self.waiters.first_key_value());
        next.map(|(place, waiter)| (*place, waiter.permits))
    }
}

impl FairPermit<'_> {
    /// Leaves it to the caller to [release](FairSemaphore::release) the permits.
    pub(super) fn forget(self) {
        std::mem::forget(self);
    }
}

impl Drop for FairPermit<'_> {
    fn drop(&mut self) {
        if !self.place.is_some_and(|place| self.semaphore.cancel(place)) {
            self.semaphore.release(self.permits);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use futures_util::future::LocalBoxFuture;

    type Acquiring<'a> = LocalBoxFuture<'a, FairPermit<'a>>;

    fn queue(semaphore: &FairSemaphore, keyspace: u32, permits: usize) -> Acquiring<'_> {
        let mut acquiring = semaphore.acquire(KeyspaceId(keyspace), permits).boxed_local();
        assert!((&mut acquiring).now_or_never().is_none());
        acquiring
    }

    #[test]
    fn keyspaces_are_served_in_turn_and_each_in_its_order_of_arrival() {
        let semaphore = FairSemaphore::new(1);
        assert!(semaphore.try_take(1));
        let keyspaces = [1, 1, 1, 1, 3, 2, 3];
        let mut waiters =
            Vec::from_iter(keyspaces.map(|keyspace| queue(&semaphore, keyspace, 1)).into_iter().enumerate());
        semaphore.release(1);
        let mut order = Vec::new();
        while let Some(index) = waiters.iter_mut().position(|(_, waiter)| waiter.now_or_never().is_some()) {
            order.push(waiters.remove(index).0);
        }
        assert_eq!(order, [0, 5, 4, 1, 6, 2, 3]);
        assert_eq!(semaphore.available(), 1);
    }

    #[test]
    fn small_requests_do_not_overtake_a_large_one_until_it_leaves() {
        let semaphore = FairSemaphore::new(4);
        assert!(semaphore.try_take(2));
        let large = queue(&semaphore, 1, 3);
        assert!(!semaphore.try_take(1));
        assert_eq!(semaphore.available(), 0);
        let small = queue(&semaphore, 2, 1);
        drop(large);
        assert!(small.now_or_never().is_some());
        assert_eq!(semaphore.available(), 2);
    }

    #[test]
    fn waiter_that_is_dropped_after_its_grant_passes_the_permits_on() {
        let semaphore = FairSemaphore::new(2);
        assert!(semaphore.try_take(2));
        let [first, second] = [1, 2].map(|keyspace| queue(&semaphore, keyspace, 2));
        semaphore.release(2);
        drop(first);
        assert!(second.now_or_never().is_some());
        assert_eq!(semaphore.available(), 2);
    }

    #[test]
    fn requests_take_no_lock_while_nobody_waits() {
        let semaphore = FairSemaphore::new(2);
        let (finished, has_finished) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            let _locked = lock(&semaphore.queues);
            scope.spawn(|| finished.send(semaphore.acquire(KeyspaceId(1), 2).now_or_never().map(drop)));
            assert_eq!(has_finished.recv_timeout(std::time::Duration::from_secs(60)), Ok(Some(())));
        });
    }

    #[test]
    fn threads_that_wait_and_cancel_neither_exceed_nor_lose_permits() {
        let semaphore = FairSemaphore::new(3);
        let held = AtomicUsize::new(0);
        let work = async |keyspace| {
            for round in 0..5000 {
                drop(semaphore.acquire(keyspace, 2).now_or_never());
                let permits = 1 + round % 3;
                let _permit = semaphore.acquire(keyspace, permits).await;
                assert!(held.fetch_add(permits, SeqCst) + permits <= 3);
                held.fetch_sub(permits, SeqCst);
            }
        };
        let runtime = || tokio::runtime::Builder::new_current_thread().build().unwrap();
        std::thread::scope(|scope| {
            for keyspace in [1, 1, 2, 3].map(KeyspaceId) {
                scope.spawn(move || runtime().block_on(work(keyspace)));
            }
        });
        assert_eq!(semaphore.available(), 3);
    }
}
