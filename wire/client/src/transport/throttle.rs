//! Holds a client's requests back while a node's [throttle](anser_proto::drivers::overload::AdaptiveThrottle)
//! is closed.
//!
//! Invariant: requests that wait are sent in order. Without recent refusals, a request takes no lock.

use crate::transport::slots::{RequestSlots, micros};
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::drivers::overload::{self, RefusedAttempt};
use anser_proto::{Body, Refusal, Tick};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The throttle of one node's reads or writes, and the requests that wait for it.
pub(crate) struct NodeThrottle {
    /// The limit that applies even without refusals. A request passes it first.
    pub slots: RequestSlots,
    /// The origin of the ticks.
    created: Instant,
    /// The tick at which the last request was sent.
    last_sent: AtomicU64,
    in_flight: AtomicU64,
    /// Whether `limits` may be in force; read without the lock.
    is_active: AtomicBool,
    limits: Mutex<overload::AdaptiveThrottle>,
    /// A fair lock, held by the first waiting request.
    queue: tokio::sync::Mutex<()>,
    finished: Notify,
}

/// Counts a request as in flight until it is dropped.
pub(crate) struct ThrottlePermit<'a> {
    throttle: &'a NodeThrottle,
    sent: Tick,
    /// The time since the previous request, or since the node became known.
    interval_us: u64,
    left_us: u64,
}

impl NodeThrottle {
    pub fn new() -> NodeThrottle {
        NodeThrottle {
            slots: RequestSlots::new(),
            created: Instant::now(),
            last_sent: AtomicU64::new(0),
            in_flight: AtomicU64::new(0),
            is_active: AtomicBool::new(false),
            limits: Mutex::default(),
            queue: tokio::sync::Mutex::new(()),
            finished: Notify::new(),
        }
    }

    /// Whether the node has refused a request recently.
    pub fn is_active(&self) -> bool {
        self.is_active.load(SeqCst)
    }

    /// Like [`NodeThrottle::is_active`], but also ends on time if no request follows.
    pub fn is_in_force(&self) -> bool {
        self.is_active() && self.lock().is_in_force(self.now())
    }

    /// Whether no request is sent to the node at present.
    pub fn is_paused(&self) -> bool {
        self.is_active() && self.lock().is_paused(self.now())
    }

    /// Takes a slot for an attempt whose timeout is `slice`, in an operation that has `left`. Returns `None`
    /// if none becomes free in time, so that other nodes can be tried.
    pub async fn enter(&self, slice: Duration, left: Duration) -> Option<ThrottlePermit<'_>> {
        let left_us = micros(left);
        if !self.is_active() {
            return Some(self.slot(left_us));
        }
        let wait_max = Duration::from_micros(overload::AdaptiveThrottle::wait_us_max(micros(slice), left_us));
        // Boxed, because few operations wait and this future would enlarge all of them.
        Box::pin(tokio::time::timeout(wait_max, self.wait(left_us))).await.ok()
    }

    async fn wait(&self, left_us: u64) -> ThrottlePermit<'_> {
        let _first = self.queue.lock().await;
        while let Some(until) = self.closed_until() {
            let _ = timeout_at(self.created + Duration::from_micros(until.0), self.finished.notified()).await;
        }
        self.slot(left_us)
    }

    fn slot(&self, left_us: u64) -> ThrottlePermit<'_> {
        self.in_flight.fetch_add(1, SeqCst);
        let sent = self.now();
        let interval_us = sent.since_us(Tick(self.last_sent.swap(sent.0, SeqCst)));
        ThrottlePermit { throttle: self, sent, interval_us, left_us }
    }

    fn closed_until(&self) -> Option<Tick> {
        let mut limits = self.lock();
        let now = self.now();
        self.is_active.store(limits.is_in_force(now), SeqCst);
        limits.closed_until(self.in_flight.load(SeqCst), now)
    }

    /// Changes the limits, given the number of requests in flight and the time.
    fn tighten(&self, change: impl FnOnce(&mut overload::AdaptiveThrottle, u64, Tick)) {
        let mut limits = self.lock();
        let now = self.now();
        change(&mut limits, self.in_flight.load(SeqCst), now);
        self.is_active.store(limits.is_in_force(now), SeqCst);
    }

    fn now(&self) -> Tick {
        Tick(micros(self.created.elapsed()))
    }

    fn lock(&self) -> MutexGuard<'_, overload::AdaptiveThrottle> {
        self.limits.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ThrottlePermit<'_> {
    /// Adjusts the throttle according to the node's reply. `all` are the throttles of the request's nodes.
    pub fn finish<'a>(self, reply: &Body, all: impl Iterator<Item = &'a NodeThrottle> + Clone) {
        let throttle = self.throttle;
        if is_overloaded(reply) {
            let refused = self.refused(matches!(reply, Body::Refused(_)));
            if !all.clone().any(NodeThrottle::is_in_force) {
                for other in all.filter(|other| !std::ptr::eq(*other, throttle)) {
                    other.tighten(|limits, in_flight, now| {
                        limits.on_refused_elsewhere(refused, in_flight, now, fastrand::f64())
                    });
                }
            }
            throttle.tighten(|limits, in_flight, now| {
                limits.on_refused(refused, in_flight - 1, now, fastrand::f64())
            });
        } else if throttle.is_active() {
            let has_waiting = throttle.queue.try_lock().is_err();
            let now = throttle.now();
            throttle.lock().on_served(now.since_us(self.sent), has_waiting, now, fastrand::f64());
        }
    }

    /// Adjusts the throttle after the attempt has timed out.
    pub fn time_out(self) {
        let refused = self.refused(false);
        self.throttle.tighten(|limits, in_flight, now| {
            limits.on_timed_out(refused, in_flight - 1, now, fastrand::f64())
        });
    }

    fn refused(&self, is_early: bool) -> RefusedAttempt {
        let latency_us = self.throttle.now().since_us(self.sent);
        RefusedAttempt { latency_us, interval_us: self.interval_us, left_us: self.left_us, is_early }
    }
}

impl Drop for ThrottlePermit<'_> {
    fn drop(&mut self) {
        self.throttle.in_flight.fetch_sub(1, SeqCst);
        if self.throttle.is_active() {
            self.throttle.finished.notify_one();
        }
    }
}

fn is_overloaded(reply: &Body) -> bool {
    matches!(
        reply,
        Body::Refused(Refusal::Busy)
            | Body::ClientReply(ClientReply { outcome: Outcome::Failed(Failure::Overloaded), .. })
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use std::iter::empty;

    const REFUSED: Body = Body::Refused(Refusal::Busy);
    const OTHER: Body = Body::Refused(Refusal::TooOld);
    /// The duration of a throttle after its last refusal.
    const LASTS: Duration = Duration::from_secs(4);
    const MINUTE: Duration = Duration::from_secs(60);

    /// Takes all slots that are free now, up to 100.
    fn free_slots(throttle: &NodeThrottle) -> Vec<ThrottlePermit<'_>> {
        (0..100)
            .map_while(|_| tokio::task::unconstrained(throttle.enter(MINUTE, MINUTE)).now_or_never()?)
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_narrow_the_window_and_other_replies_widen_it() {
        let throttle = NodeThrottle::new();
        let mut slots: Vec<ThrottlePermit<'_>> = (0..10).map(|_| throttle.slot(micros(MINUTE))).collect();
        slots.drain(..6).for_each(|slot| slot.finish(&REFUSED, empty()));
        assert!(free_slots(&throttle).is_empty());
        assert!(throttle.enter(Duration::from_millis(100), MINUTE).await.is_none());
        slots.into_iter().for_each(|slot| slot.finish(&OTHER, empty()));
        assert_eq!(free_slots(&throttle).len(), 4);
        free_slots(&throttle).into_iter().for_each(|slot| slot.finish(&OTHER, empty()));
        assert_eq!(free_slots(&throttle).len(), 7);
        tokio::time::sleep(LASTS).await;
        assert_eq!(free_slots(&throttle).len(), 100);
        assert!(!throttle.is_active());
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_slow_refusal_throttles_the_other_nodes() {
        let throttles = [NodeThrottle::new(), NodeThrottle::new()];
        let [refusing, other] = &throttles;
        for is_first in [true, false] {
            let slot = refusing.slot(0);
            tokio::time::sleep(LASTS * 5 / 8).await;
            slot.finish(&REFUSED, throttles.iter());
            tokio::time::sleep(LASTS / 4).await;
            assert!(refusing.is_in_force());
            assert_eq!(other.is_in_force(), is_first);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_sends_little_pauses_for_up_to_three_times_its_interval() {
        let throttle = NodeThrottle::new();
        tokio::time::sleep(Duration::from_millis(300)).await;
        throttle.slot(micros(MINUTE)).finish(&REFUSED, empty());
        assert!(throttle.enter(MINUTE, Duration::from_millis(1_335)).await.is_none() && throttle.is_paused());
        tokio::time::sleep(Duration::from_millis(460)).await;
        assert!(!throttle.is_paused());
    }

    /// Sends a request that the node serves in 100 ms. Returns how long it waited for the throttle.
    async fn serve_slowly(throttle: &NodeThrottle) -> Duration {
        let started = Instant::now();
        let slot = throttle.enter(MINUTE, 3 * MINUTE).await.unwrap();
        let waited = started.elapsed();
        tokio::time::sleep(Duration::from_millis(100)).await;
        slot.finish(&OTHER, empty());
        waited
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_are_released_gradually_even_long_after_the_refusal() {
        let throttle = NodeThrottle::new();
        tokio::time::sleep(Duration::from_secs(1)).await;
        throttle.slot(micros(MINUTE)).finish(&REFUSED, empty());
        let mut waited = join_all((0..30).map(|_| serve_slowly(&throttle))).await;
        waited.sort_unstable();
        let gaps: Vec<_> = waited.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect();
        assert!(waited[8] > LASTS && gaps[..8].iter().all(|gap| *gap > 500), "{gaps:?}");
        assert!(gaps[24..].iter().all(|gap| *gap <= 100), "{gaps:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_client_can_retry_its_first_refusal_in_time() {
        let throttle = NodeThrottle::new();
        let timeout = Duration::from_millis(300);
        tokio::time::sleep(MINUTE).await;
        throttle.enter(timeout, timeout).await.unwrap().finish(&REFUSED, empty());
        assert!(throttle.enter(timeout, timeout).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_are_sent_in_order_even_if_calls_are_cancelled() {
        let throttle = NodeThrottle::new();
        let order = Mutex::new(Vec::new());
        throttle.slot(micros(MINUTE)).finish(&REFUSED, empty());
        let started = Instant::now();
        join_all((0..10).map(async |number| {
            let _slot = throttle.enter(MINUTE, MINUTE).await.unwrap();
            order.lock().unwrap().push(number);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }))
        .await;
        assert_eq!(*order.lock().unwrap(), Vec::from_iter(0..10));
        assert!((100..200).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    }
}
