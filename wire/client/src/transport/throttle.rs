//! Client-side throttling of the requests to a node that has refused some as overloaded.
//!
//! A node spends CPU time on receiving a request even if it then refuses it. If every refusal led to a prompt
//! retry, the retries would use up its capacity. So each refusal takes one from a window of concurrent
//! requests, and only a series of other replies widens it again.
//!
//! An overload can also consist of thousands of clients that each send little. So if the window is down to
//! one request, a refusal halves the rate: a pause follows each reply, and shrinks as requests are served.
//!
//! Invariant: requests that wait for the window are sent in order. Deliberately absent: throttling after
//! mere timeouts, which would prolong every short outage by a pause.

use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::{Body, Refusal};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The bounds of a pause, before jitter shortens it by up to half.
const PAUSE_MIN: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// An attempt waits for at most its operation's remaining time divided by this number.
const WAIT_PARTS: u32 = 3;
/// A pause is at most this multiple of the last served request's latency. A prompt reply shows that the node
/// has no queue.
const PAUSE_LATENCIES_MAX: u32 = 32;
/// The nth request served since the last refusal shortens the pause by n of this many parts. That halves it
/// after eight requests, and ends any pause after about twenty.
const PAUSE_PARTS: u32 = 48;
/// The window grows from this many served requests since the last refusal.
const GROWTH_SERVED_MIN: u32 = 6;
/// A refused operation waits for this multiple of the refusal's latency before it tries another node.
const BACKOFF_LATENCIES: u32 = 4;
/// Throttling ends this long after the last refusal, or after requests last waited for a node that replies.
/// Otherwise its end would release all waiting requests at once.
const LASTS: Duration = Duration::from_secs(4);

/// The throttle of one node's reads or writes. Without recent refusals it only counts requests.
pub(crate) struct Throttle {
    created: Instant,
    /// When the last request was sent, in microseconds since `created`.
    last_sent_us: AtomicU64,
    in_flight: AtomicU64,
    /// Whether `window` is set; read without the lock.
    is_active: AtomicBool,
    window: Mutex<Option<Window>>,
    /// A fair lock, held by the first waiting request.
    queue: tokio::sync::Mutex<()>,
    finished: Notify,
}

#[derive(Clone, Copy, Debug)]
struct Window {
    /// The most concurrent requests; at least 1.
    size: u64,
    /// The requests served since the last refusal.
    served: u32,
    /// The time between a reply and the next request.
    pause: Duration,
    paused_until: Instant,
    ends: Instant,
}

/// Counts a request as in flight until it is dropped.
pub(crate) struct Slot<'a> {
    throttle: &'a Throttle,
    sent: Instant,
    /// The time since the previous request, or since the node became known.
    interval: Duration,
    /// The longest wait that the request's operation can afford.
    patience: Duration,
}

impl Throttle {
    pub fn new() -> Throttle {
        Throttle {
            created: Instant::now(),
            last_sent_us: AtomicU64::new(0),
            in_flight: AtomicU64::new(0),
            is_active: AtomicBool::new(false),
            window: Mutex::new(None),
            queue: tokio::sync::Mutex::new(()),
            finished: Notify::new(),
        }
    }

    /// Whether the node has refused a request recently.
    pub fn is_active(&self) -> bool {
        self.is_active.load(SeqCst)
    }

    /// Like [`Throttle::is_active`], but also ends on time if no request follows.
    pub fn is_in_force(&self) -> bool {
        self.is_active() && self.lock().is_some_and(|window| Instant::now() < window.ends)
    }

    /// Whether no request is sent to the node at present.
    pub fn is_paused(&self) -> bool {
        self.is_active() && self.lock().is_some_and(|window| Instant::now() < window.paused_until)
    }

    /// Takes a slot for an attempt whose timeout is `slice`, in an operation that has `left`. Waits for at
    /// most `slice`, so that other nodes can be tried.
    pub async fn enter(&self, slice: Duration, left: Duration) -> Option<Slot<'_>> {
        let patience = left / WAIT_PARTS;
        // Boxed, because few operations wait and this future would enlarge all of them.
        let mut slot =
            if self.is_active() { Box::pin(self.wait(slice.min(patience))).await? } else { self.slot() };
        slot.patience = patience;
        Some(slot)
    }

    async fn wait(&self, wait_max: Duration) -> Option<Slot<'_>> {
        let entered = async {
            let _first = self.queue.lock().await;
            while let Some(until) = self.closed_until(Instant::now()) {
                let _ = timeout_at(until, self.finished.notified()).await;
            }
            self.slot()
        };
        tokio::time::timeout(wait_max, entered).await.ok()
    }

    fn slot(&self) -> Slot<'_> {
        self.in_flight.fetch_add(1, SeqCst);
        let sent = Instant::now();
        let now_us = u64::try_from((sent - self.created).as_micros()).unwrap_or(u64::MAX);
        let interval_us = now_us.saturating_sub(self.last_sent_us.swap(now_us, SeqCst));
        Slot { throttle: self, sent, interval: Duration::from_micros(interval_us), patience: PAUSE_MAX }
    }

    /// `None` if a request may be sent. Otherwise the time of the next check, unless a request ends sooner.
    fn closed_until(&self, now: Instant) -> Option<Instant> {
        let mut window = self.lock();
        let Window { size, paused_until, ends, .. } = (*window)?;
        if now >= ends {
            *window = None;
            self.is_active.store(false, SeqCst);
            None
        } else if self.in_flight.load(SeqCst) >= size {
            Some(ends)
        } else {
            (now < paused_until).then_some(paused_until)
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Window>> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot<'_> {
    /// Adjusts the window according to the node's reply.
    pub fn finish(self, reply: &Body) {
        if is_overloaded(reply) {
            self.narrow();
        } else if self.throttle.is_active() {
            self.widen();
        }
    }

    fn widen(&self) {
        let mut guard = self.throttle.lock();
        let Some(window) = guard.as_mut() else { return };
        let now = Instant::now();
        let has_waiting = self.throttle.queue.try_lock().is_err();
        if has_waiting {
            window.ends = now + LASTS;
        }
        window.served = (window.served + 1).min(PAUSE_PARTS);
        let shortened = window.pause * (PAUSE_PARTS - window.served) / PAUSE_PARTS;
        window.pause = shortened.min((now - self.sent).saturating_mul(PAUSE_LATENCIES_MAX));
        if window.pause >= PAUSE_MIN {
            window.paused_until = now + with_jitter(window.pause);
        } else {
            window.paused_until = now;
            window.size += u64::from(window.served >= GROWTH_SERVED_MIN);
        }
    }

    fn narrow(&self) {
        let mut guard = self.throttle.lock();
        let now = Instant::now();
        let in_flight = self.throttle.in_flight.load(SeqCst);
        let window = guard.get_or_insert(Window {
            size: in_flight,
            served: 0,
            pause: Duration::ZERO,
            paused_until: now,
            ends: now,
        });
        window.served = 0;
        window.ends = now + LASTS;
        window.size = window.size.min(in_flight) - 1;
        if window.size == 0 {
            window.size = 1;
            // A prompt refusal of an idle client must not use up its operation's time.
            let justified = self.patience.max((now - self.sent).saturating_mul(PAUSE_LATENCIES_MAX));
            let halving_rate = (self.interval * 2).min(justified);
            window.pause = (window.pause * 2).max(halving_rate).clamp(PAUSE_MIN, PAUSE_MAX);
            window.paused_until = now + with_jitter(window.pause);
        }
        self.throttle.is_active.store(true, SeqCst);
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.throttle.in_flight.fetch_sub(1, SeqCst);
        if self.throttle.is_active() {
            self.throttle.finished.notify_one();
        }
    }
}

/// How long an operation with `left` waits after a refusal that took `latency`. A slow refusal has crossed a
/// long queue. The other replicas probably have one too, and trying each of them would multiply the load.
pub(crate) fn backoff(latency: Duration, left: Duration) -> Duration {
    latency.saturating_mul(BACKOFF_LATENCIES).min(left / 2)
}

fn with_jitter(pause: Duration) -> Duration {
    pause.mul_f64(0.5 + 0.5 * fastrand::f64())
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

    const REFUSED: Body = Body::Refused(Refusal::Busy);
    const OTHER: Body = Body::Refused(Refusal::TooOld);
    const MINUTE: Duration = Duration::from_secs(60);

    /// Takes all slots that are free now, up to 100.
    fn free_slots(throttle: &Throttle) -> Vec<Slot<'_>> {
        (0..100)
            .map_while(|_| tokio::task::unconstrained(throttle.enter(MINUTE, MINUTE)).now_or_never()?)
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_narrow_the_window_and_other_replies_widen_it() {
        let throttle = Throttle::new();
        let mut slots: Vec<Slot<'_>> = (0..10).map(|_| throttle.slot()).collect();
        slots.drain(..6).for_each(|slot| slot.finish(&REFUSED));
        assert!(free_slots(&throttle).is_empty());
        assert!(throttle.enter(Duration::from_millis(100), MINUTE).await.is_none());
        slots.into_iter().for_each(|slot| slot.finish(&OTHER));
        assert_eq!(free_slots(&throttle).len(), 4);
        free_slots(&throttle).into_iter().for_each(|slot| slot.finish(&OTHER));
        assert_eq!(free_slots(&throttle).len(), 7);
        tokio::time::sleep(LASTS).await;
        assert_eq!(free_slots(&throttle).len(), 100);
        assert!(!throttle.is_active());
    }

    #[tokio::test(start_paused = true)]
    async fn pause_doubles_up_to_its_bound_and_a_prompt_reply_ends_it() {
        let throttle = Throttle::new();
        throttle.slot().finish(&REFUSED);
        for doubled_ms in [4, 8, 16, 32, 64, 128, 256, 512, 1024, 2000, 2000] {
            // Timers round up, which lengthens the interval and thus the next pause.
            let pause_ms = throttle.lock().unwrap().pause.as_millis();
            assert!((doubled_ms..=2000.min(2 * doubled_ms)).contains(&pause_ms), "{pause_ms} ms");
            let started = Instant::now();
            throttle.enter(MINUTE, MINUTE).await.unwrap().finish(&REFUSED);
            let waited_ms = started.elapsed().as_millis();
            assert!((pause_ms / 2..=pause_ms + 1).contains(&waited_ms), "{waited_ms} of {pause_ms} ms");
        }
        throttle.enter(MINUTE, MINUTE).await.unwrap().finish(&OTHER);
        assert_eq!(free_slots(&throttle).len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_sends_little_pauses_for_up_to_twice_its_interval() {
        let throttle = Throttle::new();
        tokio::time::sleep(Duration::from_millis(300)).await;
        throttle.slot().finish(&REFUSED);
        assert!(throttle.enter(MINUTE, Duration::from_millis(885)).await.is_none() && throttle.is_paused());
        tokio::time::sleep(Duration::from_millis(310)).await;
        assert!(!throttle.is_paused());
    }

    /// Sends a request that the node serves in 100 ms. Returns how long it waited for the throttle.
    async fn serve_slowly(throttle: &Throttle) -> Duration {
        let started = Instant::now();
        let slot = throttle.enter(MINUTE, 3 * MINUTE).await.unwrap();
        let waited = started.elapsed();
        tokio::time::sleep(Duration::from_millis(100)).await;
        slot.finish(&OTHER);
        waited
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_are_released_gradually_even_long_after_the_refusal() {
        let throttle = Throttle::new();
        tokio::time::sleep(Duration::from_secs(1)).await;
        throttle.slot().finish(&REFUSED);
        let mut waited = join_all((0..30).map(|_| serve_slowly(&throttle))).await;
        waited.sort_unstable();
        let gaps: Vec<_> = waited.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect();
        assert!(waited[8] > LASTS && gaps[..8].iter().all(|gap| *gap > 500), "{gaps:?}");
        assert!(gaps[24..].iter().all(|gap| *gap <= 100), "{gaps:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_client_can_retry_its_first_refusal_in_time() {
        let throttle = Throttle::new();
        let timeout = Duration::from_millis(300);
        tokio::time::sleep(MINUTE).await;
        throttle.enter(timeout, timeout).await.unwrap().finish(&REFUSED);
        assert!(throttle.enter(timeout, timeout).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_are_sent_in_order_even_if_calls_are_cancelled() {
        let throttle = Throttle::new();
        let order = Mutex::new(Vec::new());
        throttle.slot().finish(&REFUSED);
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
