//! Holds back the requests that exceed a [`ConcurrencyLimit`].
//!
//! Invariant: requests get their slots in order, and every slot returns, even if its request is cancelled.
//! While a slot is free, a request needs no timer and no allocation.

use anser_proto::Tick;
use anser_proto::drivers::overload::{
    ConcurrencyLimit, QueuePlace, QueueProgress, ServedAttempt, SlotWait, SlotWaitStep,
};
use anser_proto::drivers::retry::Attempt;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until};

/// The slots of one node's reads or writes.
pub(crate) struct RequestSlots {
    /// The origin of the ticks.
    created: Instant,
    limit: Mutex<ConcurrencyLimit>,
    /// The size and the latency of `limit`; read without the lock.
    size: AtomicU64,
    latency_us: AtomicU64,
    free: Semaphore,
    /// The slots that exist beyond `size`. They disappear when they return.
    excess: AtomicU64,
    /// The ticks at which a slot was last taken, and at which the last reply arrived.
    last_taken: AtomicU64,
    last_reply: AtomicU64,
    /// The tick at which a request last got a slot without a wait.
    last_free: AtomicU64,
    /// The tick at which a wait last ended without a slot, or 0.
    last_expired: AtomicU64,
    /// The number of requests that have waited, and the highest number among them that has got a slot.
    joined: AtomicU64,
    front: AtomicU64,
    /// Held by the one waiting request that watches for stalls.
    stall_watch: tokio::sync::Mutex<()>,
}

/// One slot, which returns when this is dropped.
pub(crate) struct RequestSlot<'a> {
    slots: &'a RequestSlots,
    taken: Tick,
    is_light: bool,
    /// Whether it exceeds the limit as part of a burst.
    is_burst: bool,
    pub has_waited: bool,
}

impl RequestSlots {
    pub fn new() -> RequestSlots {
        RequestSlots {
            created: Instant::now(),
            limit: Mutex::default(),
            size: AtomicU64::new(ConcurrencyLimit::SLOTS_MIN),
            latency_us: AtomicU64::new(0),
            free: Semaphore::new(ConcurrencyLimit::SLOTS_MIN as usize),
            excess: AtomicU64::new(0),
            last_taken: AtomicU64::new(0),
            last_reply: AtomicU64::new(0),
            last_free: AtomicU64::new(0),
            last_expired: AtomicU64::new(0),
            joined: AtomicU64::new(0),
            front: AtomicU64::new(0),
            stall_watch: tokio::sync::Mutex::new(()),
        }
    }

    /// Takes a slot for an attempt whose timeout is `slice`, in an operation that has `left`, at a node with
    /// this usual `latency`. Otherwise returns the result of the attempt, which was not sent.
    pub async fn take(
        &self,
        slice: Duration,
        left: Duration,
        latency: Duration,
        may_have_long_links: impl FnOnce() -> bool,
    ) -> Result<RequestSlot<'_>, Attempt> {
        if let Ok(permit) = self.free.try_acquire() {
            return Ok(self.occupy(permit, false));
        }
        // Boxed, because few operations wait and this future would enlarge all of them.
        Box::pin(self.take_in_turn(slice, left, latency, may_have_long_links)).await
    }

    async fn take_in_turn(
        &self,
        slice: Duration,
        left: Duration,
        latency: Duration,
        may_have_long_links: impl FnOnce() -> bool,
    ) -> Result<RequestSlot<'_>, Attempt> {
        let place = QueuePlace {
            number: self.joined.fetch_add(1, Relaxed) + 1,
            front: self.front.load(Relaxed),
            last_free: Tick(self.last_free.load(Relaxed)),
        };
        let mut wait = SlotWait::new(micros(slice), micros(left), micros(latency), place, self.now());
        let unsent = match self.wait(&mut wait).await {
            Ok(slot) => {
                self.front.fetch_max(place.number, Relaxed);
                return Ok(slot);
            }
            Err(unsent) => unsent,
        };
        // Without a long link, a high latency means a slow node, which a burst would overwhelm.
        if may_have_long_links()
            && let Some(slot) = self.admit_burst(wait)
        {
            return Ok(slot);
        }
        self.last_expired.store(self.now().0, Relaxed);
        Err(unsent)
    }

    /// When a request last waited in vain.
    pub fn last_expired(&self) -> Option<std::time::Instant> {
        let tick = self.last_expired.load(Relaxed);
        (tick > 0).then(|| self.created.into_std() + Duration::from_micros(tick))
    }

    async fn wait(&self, wait: &mut SlotWait) -> Result<RequestSlot<'_>, Attempt> {
        tokio::select! {
            // The time limit comes first: a busy runtime may poll this long after the slot became free.
            biased;
            unsent = self.expire(wait) => Err(unsent),
            Ok(permit) = self.free.acquire() => Ok(self.occupy(permit, true)),
            never = self.relieve_stalls() => match never {},
        }
    }

    /// Returns once the request must stop waiting.
    async fn expire(&self, wait: &mut SlotWait) -> Attempt {
        loop {
            let progress = QueueProgress {
                front: self.front.load(Relaxed),
                last_reply: Tick(self.last_reply.load(Relaxed)),
                latency_us: self.latency_us.load(Relaxed),
            };
            match wait.check(progress, self.now()) {
                SlotWaitStep::Until(until) => {
                    sleep_until(self.created + Duration::from_micros(until.0)).await
                }
                SlotWaitStep::NodeSilent => return Attempt::NotSent,
                SlotWaitStep::NodeOverloaded => return Attempt::Overloaded,
            }
        }
    }

    /// Returns a temporary slot for a request whose wait has ended, if the limit had no time to grow.
    fn admit_burst(&self, wait: SlotWait) -> Option<RequestSlot<'_>> {
        let now = self.now();
        if !wait.is_due(now) || !self.lock().admits_burst(Tick(self.last_free.load(Relaxed)), now) {
            return None;
        }
        self.excess.fetch_add(1, Relaxed);
        Some(RequestSlot { slots: self, taken: now, is_light: false, is_burst: true, has_waited: true })
    }

    /// Adds a temporary slot whenever the queue has stalled, until the caller's wait ends.
    async fn relieve_stalls(&self) -> Infallible {
        let _watch = self.stall_watch.lock().await;
        loop {
            let last_taken = self.last_taken.load(Relaxed);
            sleep(Duration::from_micros(ConcurrencyLimit::STALL_US)).await;
            if self.last_taken.load(Relaxed) == last_taken {
                self.excess.fetch_add(1, Relaxed);
                self.free.add_permits(1);
            }
        }
    }

    fn occupy(&self, permit: SemaphorePermit<'_>, has_waited: bool) -> RequestSlot<'_> {
        // `release` decides whether the permit returns.
        permit.forget();
        let taken = self.now();
        self.last_taken.store(taken.0, Relaxed);
        if !has_waited {
            self.last_free.store(taken.0, Relaxed);
            // The numbers of the requests that have left an earlier queue are not ahead of the next one.
            self.front.store(self.joined.load(Relaxed), Relaxed);
        }
        let is_light = ConcurrencyLimit::is_light(self.size.load(Relaxed), self.in_flight());
        RequestSlot { slots: self, taken, is_light, is_burst: false, has_waited }
    }

    fn release(&self) {
        let mut excess = self.excess.load(Relaxed);
        while excess > 0 {
            match self.excess.compare_exchange(excess, excess - 1, Relaxed, Relaxed) {
                Ok(_) => return,
                Err(current) => excess = current,
            }
        }
        self.free.add_permits(1);
    }

    fn in_flight(&self) -> u64 {
        let existing = self.size.load(Relaxed) + self.excess.load(Relaxed);
        existing.saturating_sub(self.free.available_permits() as u64)
    }

    /// Changes the limit, unless another thread is doing so. One sample is not worth a wait.
    fn adjust(&self, change: impl FnOnce(&mut ConcurrencyLimit)) {
        let Ok(mut limit) = self.limit.try_lock() else { return };
        let old_size = limit.slots();
        change(&mut limit);
        let new_size = limit.slots();
        self.size.store(new_size, Relaxed);
        self.latency_us.store(limit.latency_us(), Relaxed);
        if new_size < old_size {
            self.excess.fetch_add(old_size - new_size, Relaxed);
        }
        for _ in old_size..new_size {
            self.release();
        }
    }

    fn lock(&self) -> MutexGuard<'_, ConcurrencyLimit> {
        self.limit.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Tick {
        Tick(micros(self.created.elapsed()))
    }
}

impl RequestSlot<'_> {
    /// Ends a request that has succeeded. Its operation had `left` when it got the slot.
    pub fn succeed(self, left: Duration) {
        let slots = self.slots;
        let now = slots.now();
        slots.last_reply.store(now.0, Relaxed);
        let latency_us = now.since_us(self.taken);
        let served =
            ServedAttempt { started: self.taken, latency_us, left_us: micros(left), is_light: self.is_light };
        slots.adjust(|limit| limit.on_served(served, slots.in_flight()));
    }

    /// Ends a request with any other reply. A prompt refusal says nothing about the latency.
    pub fn fail(self) {
        self.slots.last_reply.store(self.slots.now().0, Relaxed);
    }

    /// Ends a request without a reply.
    pub fn time_out(self) {
        self.slots.adjust(ConcurrencyLimit::on_late);
        if self.is_burst {
            self.slots.lock().on_burst_timed_out(self.slots.now());
        }
    }
}

impl Drop for RequestSlot<'_> {
    fn drop(&mut self) {
        self.slots.release();
    }
}

/// A time in the unit of the overload decisions.
pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::sync::Arc;

    const SLICE: Duration = Duration::from_millis(800);
    const MINUTE: Duration = Duration::from_secs(60);
    const TIMEOUT: Duration = Duration::from_secs(2);

    /// Sends 4,000 requests at once to a node that needs `service_ms` for each, one after another. Returns
    /// the longest latency, and the total time.
    async fn burst(service_ms: u64, round_trip: Duration) -> (Duration, Duration) {
        let slots = Arc::new(RequestSlots::new());
        let sent = Arc::new(AtomicU64::new(0));
        let started = Instant::now();
        let tasks = (0..4000).map(|_| {
            let slots = Arc::clone(&slots);
            let sent = Arc::clone(&sent);
            tokio::spawn(async move {
                let slot = slots.take(SLICE, MINUTE, round_trip, || true).await.unwrap();
                let taken = Instant::now();
                let position = sent.fetch_add(1, Relaxed) + 1;
                let served = started + Duration::from_millis(service_ms * position);
                sleep_until(served.max(taken) + round_trip).await;
                slot.succeed(MINUTE);
                taken.elapsed()
            })
        });
        let longest = join_all(tasks).await.into_iter().map(Result::unwrap).max().unwrap();
        assert_eq!(slots.in_flight(), 0);
        (longest, started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn thousands_of_tasks_wait_in_the_client_instead_of_timing_out() {
        let (longest, _) = burst(1, Duration::ZERO).await;
        assert!(longest < SLICE / 2, "{longest:?}");
    }

    /// Sends requests at once, with the default timeout, to a node that serves one per millisecond. Returns
    /// the time at which each was served, or else left the queue.
    async fn burst_with_timeout(slots: &Arc<RequestSlots>, requests: u64) -> Vec<Result<Duration, Duration>> {
        let sent = Arc::new(AtomicU64::new(0));
        let started = Instant::now();
        let tasks = (0..requests).map(|_| {
            let slots = Arc::clone(slots);
            let sent = Arc::clone(&sent);
            tokio::spawn(async move {
                let slot = slots.take(SLICE, TIMEOUT, Duration::ZERO, || false).await;
                let slot = slot.map_err(|_| started.elapsed())?;
                let left = TIMEOUT - started.elapsed();
                sleep_until(started + Duration::from_millis(sent.fetch_add(1, Relaxed) + 1)).await;
                slot.succeed(left);
                Ok(started.elapsed())
            })
        });
        join_all(tasks).await.into_iter().map(Result::unwrap).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn burst_that_needs_most_of_its_timeout_succeeds_also_after_a_larger_one() {
        let slots = Arc::new(RequestSlots::new());
        for requests in [1700, 6000, 1700] {
            let ends = burst_with_timeout(&slots, requests).await;
            let served = ends.iter().flatten().count();
            assert!(served >= 1700, "{served} of {requests}");
            assert!(ends.iter().flatten().all(|time| *time < TIMEOUT));
            // Most of the excess leaves early enough to try another node.
            let late = ends.iter().filter(|end| end.is_err_and(|time| time > TIMEOUT * 2 / 3)).count();
            assert!(late <= (ends.len() - served) / 10, "{late} of {requests}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_link_fills_within_a_few_round_trips() {
        let round_trip = Duration::from_millis(300);
        let (_, total) = burst(0, round_trip).await;
        assert!(total < 8 * round_trip, "{total:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn stuck_requests_block_no_others_and_all_slots_return() {
        let slots = RequestSlots::new();
        let mut stuck = Vec::new();
        for _ in 0..ConcurrencyLimit::SLOTS_MIN + 3 {
            stuck.push(slots.take(SLICE, MINUTE, Duration::ZERO, || true).await.unwrap());
        }
        assert_eq!(stuck.iter().filter(|slot| slot.has_waited).count(), 3);
        let impatient = slots.take(Duration::from_millis(5), MINUTE, Duration::ZERO, || true).await;
        assert_eq!(impatient.err(), Some(Attempt::NotSent));
        drop(stuck);
        assert_eq!(slots.free.available_permits() as u64, ConcurrencyLimit::SLOTS_MIN);
    }

    #[tokio::test(start_paused = true)]
    async fn cold_burst_on_a_long_link_ends_within_the_default_timeout() {
        for round_trip in [200, 400, 700].map(Duration::from_millis) {
            let slots = Arc::new(RequestSlots::new());
            let started = Instant::now();
            let tasks = (0..4000).map(|_| {
                let slots = Arc::clone(&slots);
                tokio::spawn(async move {
                    let slot = slots.take(SLICE, TIMEOUT, Duration::ZERO, || true).await.unwrap();
                    let left = TIMEOUT - started.elapsed();
                    sleep(round_trip).await;
                    slot.succeed(left);
                })
            });
            assert!(join_all(tasks).await.iter().all(Result::is_ok), "{round_trip:?}");
            assert!(started.elapsed() < TIMEOUT);
            assert_eq!(slots.in_flight(), 0);
        }
    }
}
