//! The state that a client's clones and background tasks share, and the loop that runs an operation's
//! attempts.
//!
//! This is the I/O shell around the retry policy, which makes the decisions.

use crate::operations::trace;
use crate::options::TIMEOUT_MAX;
use crate::transport::attempt;
use crate::transport::clock::Clock;
use crate::transport::peer::{OpKind, Peer};
use crate::transport::routing::rotation::Rotation;
use crate::transport::routing::view::View;
use crate::transport::settings::Settings;
use anser_model::RequestId;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::retry::{Attempt, Cause, Decision, OpError, RetryPolicy};
use anser_proto::{Body, Role};
use anser_quic::{CallError, ClientEndpoint, HostPort};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The reply to a cancelled attempt is overdue after this multiple of the node's usual latency.
const OVERDUE_LATENCIES: u32 = 4;
/// The lower bound of that time.
const OVERDUE_MIN: Duration = Duration::from_millis(10);

/// The state shared by all clones of a client and its background tasks.
pub(crate) struct Shared {
    pub endpoint: ClientEndpoint,
    pub hosts: Vec<HostPort>,
    /// The default timeout of keyspace handles.
    pub timeout: Duration,
    /// Set only in a blocking client.
    #[cfg(feature = "blocking")]
    pub thread: std::sync::OnceLock<super::runtime::RuntimeThread>,
    pub clock: Clock,
    /// Wakes the monitor task, after a failure or a newer ring version.
    pub wake_monitor: Arc<Notify>,
    /// Whether an operation has run since the last refresh of the view.
    pub used: AtomicBool,
    /// Whether the view should be refreshed soon, for example because a receipt had a newer ring version.
    pub outdated: AtomicBool,
    /// The highest ring version seen in a receipt.
    ring_version: AtomicU64,
    view: RwLock<Arc<View>>,
    /// The random part of this client's request IDs, and the next sequence number.
    pub writer: u128,
    seq: AtomicU64,
    pub rotation: Rotation,
    draws: AtomicU64,
    pub attempts: AtomicU64,
    pub refused: AtomicU64,
}

/// An attempt that awaits its reply. It is dropped only if the caller cancels the operation.
///
/// A caller whose own deadline is shorter than an attempt's never sees an attempt time out. An overdue reply
/// therefore demotes the node, or that caller would never fail over. It does not count as a failure, which
/// could send the next request to another data centre.
struct PendingAttempt<'a> {
    shared: &'a Shared,
    peer: &'a Peer,
    started: Instant,
    measure: Option<OpKind>,
}

impl Drop for PendingAttempt<'_> {
    fn drop(&mut self) {
        // Other requests, such as the pages of a scan, have no usual latency.
        let Some(usual) = self.measure.map(|kind| self.peer.latency(kind)) else { return };
        if self.started.elapsed() >= OVERDUE_MIN.max(usual.saturating_mul(OVERDUE_LATENCIES)) {
            self.peer.note_overdue();
            self.shared.wake_monitor.notify_one();
        }
    }
}

impl Shared {
    pub fn new(endpoint: ClientEndpoint, settings: Settings, view: View, writer: u128) -> Shared {
        Shared {
            endpoint,
            hosts: settings.hosts,
            timeout: settings.timeout,
            #[cfg(feature = "blocking")]
            thread: std::sync::OnceLock::new(),
            clock: Clock::default(),
            wake_monitor: Arc::default(),
            used: AtomicBool::new(false),
            outdated: AtomicBool::new(false),
            ring_version: AtomicU64::new(0),
            view: RwLock::new(Arc::new(view)),
            writer,
            seq: AtomicU64::new(0),
            rotation: Rotation::new(writer),
            draws: AtomicU64::new(0),
            attempts: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        }
    }

    /// Sends one request to one node, without retries.
    pub async fn send(&self, peer: &Arc<Peer>, to: Role, body: ClientRequest, timeout: Duration) -> Attempt {
        attempt::classify(peer.call(&self.endpoint, to, Body::Client(body), timeout).await).0
    }

    /// The current view of the cluster.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the view.
    pub fn set_view(&self, view: View) {
        *self.view.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(view);
    }

    /// A random generator for one operation, to spread load and add jitter. Not for secrets.
    pub fn random(&self) -> fastrand::Rng {
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        let draw = self.draws.fetch_add(1, Ordering::Relaxed).wrapping_mul(ODD);
        fastrand::Rng::with_seed(RequestId { writer: self.writer, seq: draw }.hash64())
    }

    /// Schedules a refresh of the view if a receipt has a new ring version, since replicas may have moved.
    pub fn note_ring_version(&self, outcome: &Outcome) {
        let step = match outcome {
            Outcome::Put(put) => put.receipt.step.0,
            Outcome::Get(get) => get.receipt.step.0,
            Outcome::Executed(executed) => executed.step.0,
            _ => return,
        };
        let before = self.ring_version.fetch_max(step, Ordering::Relaxed);
        if before > 0 && step > before {
            self.outdated.store(true, Ordering::Relaxed);
            self.wake_monitor.notify_one();
        }
    }

    /// Reserves `count` consecutive request IDs, and returns the first.
    pub fn request_ids(&self, count: u64) -> RequestId {
        RequestId { writer: self.writer, seq: self.seq.fetch_add(count, Ordering::Relaxed) }
    }

    /// Completes the final error of an operation that tried the peers in `order`, and has them probed.
    pub fn give_up(&self, mut error: OpError, order: &[Arc<Peer>]) -> OpError {
        if matches!(error.cause, Cause::Unreachable { .. })
            && order.iter().any(|peer| peer.has_refused_certificate())
        {
            error.cause = Cause::Denied(Failure::NotAllowed);
        }
        self.wake_monitor.notify_one();
        error
    }

    /// Sends an attempt once the node's throttle allows it, in an operation that had `left` at `started`.
    /// Returns its result, and when it was sent.
    async fn call_throttled(
        &self,
        peer: &Arc<Peer>,
        (to, body): (Role, Body),
        measure: Option<OpKind>,
        slice: Duration,
        (started, left): (Instant, Duration),
    ) -> (Result<Body, CallError>, Instant) {
        let mut slot = None;
        let mut sent = started;
        if let Some(throttle) = measure.map(|kind| peer.throttle(kind)) {
            let may_wait = throttle.is_active();
            slot = throttle.enter(slice, left).await;
            if slot.is_none() {
                return (Err(CallError::Busy), started);
            } else if may_wait {
                sent = Instant::now();
            }
        }
        let left = left.saturating_sub(sent - started);
        let pending = PendingAttempt { shared: self, peer, started: sent, measure };
        let result = peer.call_while_progressing(&self.endpoint, to, body, slice.min(left), left).await;
        std::mem::forget(pending);
        if let (Some(slot), Ok(reply)) = (slot, &result) {
            slot.finish(reply);
        }
        (result, sent)
    }

    /// Runs one operation: tries the peers in `order` as the retry policy decides. `body` builds the request,
    /// given whether an earlier attempt may have been applied. `measure` selects the latency estimate to use
    /// and update; only requests that have one are throttled.
    pub async fn execute(
        &self,
        order: &[Arc<Peer>],
        to: Role,
        body: impl Fn(bool) -> Body,
        timeout: Duration,
        measure: Option<OpKind>,
    ) -> Result<Outcome, OpError> {
        self.used.store(true, Ordering::Relaxed);
        let _in_flight = self.rotation.track();
        let timeout = timeout.min(TIMEOUT_MAX);
        let started = Instant::now();
        // An overloaded node is slower than its history suggests, and a premature retry adds to its load.
        let measured = measure.zip(order.first()).filter(|(kind, peer)| !peer.throttle(*kind).is_active());
        let latency = measured.map(|(kind, peer)| peer.latency(kind)).unwrap_or_default();
        let first = body(false);
        let mut policy = RetryPolicy::new(order.len(), attempt::expected_bytes(&first)).with_latency(latency);
        let mut first = Some(first);
        let mut random = self.random();
        loop {
            let attempt_started = if first.is_some() { started } else { Instant::now() };
            let prebuilt = first.take();
            let left = timeout.saturating_sub(attempt_started - started);
            let (candidate, slice, retry) = match policy.next(left, random.f64()) {
                Decision::Try { candidate, slice, retry } => (candidate, slice, retry),
                Decision::Wait(wait) => {
                    tokio::time::sleep(wait).await;
                    continue;
                }
                Decision::GiveUp(error) => {
                    self.refused.fetch_add(policy.refused(), Ordering::Relaxed);
                    return Err(self.give_up(error, order));
                }
            };
            let Some(peer) = order.get(candidate) else { continue };
            self.attempts.fetch_add(1, Ordering::Relaxed);
            let body = prebuilt.unwrap_or_else(|| body(retry));
            let (result, sent) =
                self.call_throttled(peer, (to, body), measure, slice, (attempt_started, left)).await;
            let (answer, clock) = attempt::classify(result);
            trace::attempt(peer, &answer);
            if let Some(clock) = clock {
                self.clock.follow(clock);
            }
            // A second timeout suggests a slow cluster, whose latency no success might ever reveal.
            let is_slow = retry && matches!(answer, Attempt::Unknown { .. }) && sent.elapsed() > latency;
            let is_sample = is_slow || matches!(answer, Attempt::Done(_));
            if let Some(kind) = measure.filter(|kind| is_sample && (*kind != OpKind::Trial || candidate == 0))
            {
                peer.note_latency(kind, sent.elapsed());
            }
            if let Some(outcome) = policy.record(answer) {
                self.note_ring_version(&outcome);
                if policy.refused() > 0 {
                    self.refused.fetch_add(policy.refused(), Ordering::Relaxed);
                }
                return Ok(outcome);
            }
            if peer.failures() > 0 {
                self.wake_monitor.notify_one();
            }
        }
    }
}
