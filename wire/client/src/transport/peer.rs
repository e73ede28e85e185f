//! The client's state for one node: its address, its connection, its recent latency and its failures.

use crate::events::EventSender;
use crate::transport::addresses::NodeAddresses;
use crate::transport::distance::{Distance, PutCost};
use crate::transport::redial::Redial;
use crate::transport::throttle::NodeThrottle;
use anser_model::NodeId;
use anser_proto::{Body, Refusal, Role, Version};
use anser_quic::{CallError, ClientConnection, ClientEndpoint, Credentials, DialError, Rejection};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

/// How long an operation waits for a dial before it tries another node. The dial continues in the background.
const DIAL_WAIT_MAX: Duration = Duration::from_millis(250);
/// The time limit for replacing a connection that still works.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A new sample has the inverse of this weight in the moving average of the latency.
const LATENCY_WEIGHT: u64 = 8;
/// A fixed timeout lasts at least this many round trips: two for a dial, one for a request, and one to spare.
const PATIENCE_ROUND_TRIPS: u32 = 4;
/// An attempt lasts at least this many round trips, if its request has that much time.
const ATTEMPT_ROUND_TRIPS: u32 = 2;

/// The settings that all peers of a client share.
#[derive(Clone)]
pub(crate) struct PeerContext {
    pub events: EventSender,
    /// Whether advertised addresses may be dialled.
    pub discover: bool,
    /// The round-trip time of the client's first connection. It is assumed for nodes that never had one.
    pub round_trip: Duration,
}

impl Default for PeerContext {
    fn default() -> PeerContext {
        PeerContext { events: EventSender::default(), discover: true, round_trip: Duration::ZERO }
    }
}

/// One node. It is dialled on first use.
pub(crate) struct Peer {
    pub node: NodeId,
    /// The address that the node advertises.
    pub address: SocketAddr,
    pub addresses: NodeAddresses,
    name: String,
    events: EventSender,
    /// The round-trip time when the latest connection opened.
    round_trip_us: AtomicU64,
    distance: Distance,
    link: RwLock<Option<ClientConnection>>,
    dialling: Arc<tokio::sync::Mutex<()>>,
    redial: Mutex<Redial>,
    latency_us: [AtomicU64; 2],
    throttles: [NodeThrottle; 2],
    /// When the node last completed a typed command, or a request in a linearizable keyspace.
    progressed: RwLock<Option<Instant>>,
    /// The time of the first of the current failures.
    failed_at: RwLock<Instant>,
    updates: AtomicUsize,
    failures: AtomicU32,
    is_overdue: AtomicBool,
    /// The reason, if the node refused the latest dial.
    rejection: RwLock<Option<Rejection>>,
}

/// The kind of operation that a latency sample belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpKind {
    Read,
    /// A read from a replica that is being avoided as slow. Its latency replaces the average.
    Trial,
    /// Includes replication and disk syncs, so it has its own average.
    Write,
}

/// Counts an update as unanswered until it is dropped.
pub(crate) struct PendingUpdate<'a>(&'a AtomicUsize);

impl Drop for PendingUpdate<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Peer {
    #[cfg(test)]
    pub fn new(node: NodeId, address: SocketAddr) -> Peer {
        Peer::named(String::new(), node, address, &PeerContext::default())
    }

    pub fn named(name: String, node: NodeId, address: SocketAddr, context: &PeerContext) -> Peer {
        Peer {
            node,
            address,
            addresses: NodeAddresses::new(address, context.discover),
            name,
            events: context.events.clone(),
            round_trip_us: AtomicU64::new(micros(context.round_trip)),
            distance: Distance::default(),
            link: RwLock::new(None),
            dialling: Arc::default(),
            redial: Mutex::default(),
            latency_us: Default::default(),
            throttles: [NodeThrottle::new(), NodeThrottle::new()],
            progressed: RwLock::new(None),
            failed_at: RwLock::new(Instant::now()),
            updates: AtomicUsize::new(0),
            failures: AtomicU32::new(0),
            is_overdue: AtomicBool::new(false),
            rejection: RwLock::new(None),
        }
    }

    /// Uses `link` for further calls.
    fn set_link(&self, link: ClientConnection) {
        self.report(&link);
        self.round_trip_us.store(micros(link.round_trip()), Ordering::Relaxed);
        *self.link.write().unwrap_or_else(PoisonError::into_inner) = Some(link);
        self.redial().on_answered();
    }

    /// Reports a new connection, and its end. A task waits for that, since the client may be idle.
    fn report(&self, link: &ClientConnection) {
        self.events.on_opened(self.name.clone(), link.address());
        let closed = link.closed();
        let events = self.events.clone();
        let name = self.name.clone();
        tokio::spawn(async move { events.on_closed(name, closed.await) });
    }

    /// Takes a connection to a listed address, on which the node has just replied, unless one is open.
    pub fn adopt(&self, link: ClientConnection) {
        self.addresses.set_listed(Some(link.address()));
        if !self.is_connected() {
            self.set_link(link);
        }
        self.note_reply();
    }

    /// Lengthens a fixed timeout for a slow path, so that it covers a dial and a request.
    pub fn patience(&self, timeout: Duration) -> Duration {
        let link = self.link.read().unwrap_or_else(PoisonError::into_inner);
        let round_trip = link.as_ref().map_or(self.initial_round_trip(), ClientConnection::round_trip);
        timeout.max(round_trip * PATIENCE_ROUND_TRIPS)
    }

    fn initial_round_trip(&self) -> Duration {
        Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed))
    }

    /// Requests to a coordinator have the application's timeout. Those to other actors have fixed ones.
    fn timeout_for(&self, to: Role, timeout: Duration) -> Duration {
        if to == Role::Coordinator { timeout } else { self.patience(timeout) }
    }

    /// The moving average of the latency; zero if there is no sample yet.
    pub fn latency(&self, kind: OpKind) -> Duration {
        Duration::from_micros(self.cell(kind).load(Ordering::Relaxed))
    }

    pub fn put_cost(&self) -> PutCost {
        PutCost {
            distance_us: self.distance.micros(),
            latency_us: self.cell(OpKind::Write).load(Ordering::Relaxed),
            is_throttled: self.throttle(OpKind::Write).is_in_force(),
        }
    }

    fn cell(&self, kind: OpKind) -> &AtomicU64 {
        let [reads, writes] = &self.latency_us;
        match kind {
            OpKind::Read | OpKind::Trial => reads,
            OpKind::Write => writes,
        }
    }

    /// Reads and writes are throttled separately, as nodes shed them.
    pub fn throttle(&self, kind: OpKind) -> &NodeThrottle {
        let [reads, writes] = &self.throttles;
        if kind == OpKind::Write { writes } else { reads }
    }

    /// Whether the node is connected, and its reads or writes are throttled.
    pub fn is_overloaded(&self) -> bool {
        self.throttles.iter().any(NodeThrottle::is_in_force) && self.is_connected()
    }

    /// Whether the node is so overloaded that it gets no reads or no writes at present.
    pub fn is_paused(&self) -> bool {
        self.throttles.iter().any(NodeThrottle::is_paused)
    }

    /// Whether there is an open connection.
    pub fn is_connected(&self) -> bool {
        self.link().is_some()
    }

    /// Whether the node has failed, and has no open connection.
    pub fn is_unreachable(&self) -> bool {
        self.needs_probe() && !self.is_connected()
    }

    /// Whether the node has completed no handshake for so long that its dials are spaced out.
    pub fn is_backing_off(&self) -> bool {
        self.redial().is_backing_off()
    }

    fn redial(&self) -> MutexGuard<'_, Redial> {
        self.redial.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of failed dials and calls since the last reply.
    pub fn failures(&self) -> u32 {
        self.failures.load(Ordering::Relaxed)
    }

    /// The time since the first failure after the last reply, if there was one.
    pub fn failing_for(&self) -> Option<Duration> {
        (self.failures() > 0).then(|| self.failed_at.read().unwrap_or_else(PoisonError::into_inner).elapsed())
    }

    /// Whether the node has not replied since an overdue request was cancelled, or to the bootstrap.
    pub fn is_overdue(&self) -> bool {
        self.is_overdue.load(Ordering::Relaxed)
    }

    /// Whether the node is demoted until it replies.
    pub fn needs_probe(&self) -> bool {
        self.failures() > 0 || self.is_overdue()
    }

    /// Adds a latency sample.
    pub fn note_latency(&self, kind: OpKind, took: Duration) {
        let new = micros(took).max(1);
        let old = self.cell(kind).load(Ordering::Relaxed);
        let next = if old == 0 || kind == OpKind::Trial {
            new
        } else {
            old - old / LATENCY_WEIGHT + new / LATENCY_WEIGHT
        };
        self.cell(kind).store(next, Ordering::Relaxed);
    }

    /// The number of unanswered updates.
    pub fn updates(&self) -> usize {
        self.updates.load(Ordering::Relaxed)
    }

    /// Counts an update that is about to be sent.
    pub fn track_update(&self) -> PendingUpdate<'_> {
        self.updates.fetch_add(1, Ordering::Relaxed);
        PendingUpdate(&self.updates)
    }

    /// Records that the node has completed a typed command, or a request in a linearizable keyspace.
    pub fn note_progress(&self) {
        *self.progressed.write().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// The time since [`Peer::note_progress`]; [`Duration::MAX`] if it was never called.
    pub fn silence(&self) -> Duration {
        let progressed = *self.progressed.read().unwrap_or_else(PoisonError::into_inner);
        progressed.map_or(Duration::MAX, |at| at.elapsed())
    }

    /// Sends a request and waits for the reply, after dialling if necessary. `slice` is the timeout for both.
    pub async fn call(
        self: &Arc<Self>,
        endpoint: &ClientEndpoint,
        to: Role,
        body: Body,
        slice: Duration,
    ) -> Result<Body, CallError> {
        let slice = self.timeout_for(to, slice);
        self.call_while_progressing(endpoint, to, body, slice, slice).await
    }

    /// Like [`Peer::call`], but waits up to `limit` while a large request or reply makes progress.
    pub async fn call_while_progressing(
        self: &Arc<Self>,
        endpoint: &ClientEndpoint,
        to: Role,
        body: Body,
        slice: Duration,
        limit: Duration,
    ) -> Result<Body, CallError> {
        let (link, mut left) = match self.link() {
            Some(link) => (link, slice),
            None => {
                let started = Instant::now();
                let wait_max = slice.min(self.timeout_for(to, DIAL_WAIT_MAX));
                // Boxed, because few operations dial and the dial's future would enlarge all of them.
                let link = Box::pin(self.dial(endpoint, wait_max)).await;
                if link.is_none() && self.is_revoked() {
                    return Ok(Body::Refused(Refusal::NotAllowed));
                }
                (link.ok_or(CallError::NotSent)?, slice.saturating_sub(started.elapsed()))
            }
        };
        let limit = limit.saturating_sub(slice - left);
        // A shorter attempt could only time out. The first comparison spares fast paths QUIC's lock.
        if left < self.initial_round_trip() * ATTEMPT_ROUND_TRIPS {
            left = left.max(limit.min(link.round_trip() * ATTEMPT_ROUND_TRIPS));
        }
        let result = link.call_while_progressing(to, body, left, limit).await;
        match result {
            Ok(_) => {
                self.note_reply();
                self.distance.on_reply(|| link.least_round_trip());
            }
            Err(CallError::Busy) => {}
            Err(CallError::NotSent | CallError::Lost | CallError::TimedOut) => self.note_failure(),
        }
        result
    }

    /// The negotiated protocol version, after dialling if necessary; `None` if the node is unreachable.
    pub async fn version(self: &Arc<Self>, endpoint: &ClientEndpoint) -> Option<Version> {
        match self.link() {
            Some(link) => Some(link.version()),
            None => {
                Box::pin(self.dial(endpoint, self.patience(DIAL_WAIT_MAX))).await.map(|link| link.version())
            }
        }
    }

    /// Like [`Peer::version`], but waits at most `wait_max` for a dial.
    pub async fn version_within(
        self: &Arc<Self>,
        endpoint: &ClientEndpoint,
        wait_max: Duration,
    ) -> Option<Version> {
        match self.link() {
            Some(link) => Some(link.version()),
            None => {
                Box::pin(self.dial(endpoint, wait_max.min(DIAL_WAIT_MAX))).await.map(|link| link.version())
            }
        }
    }

    /// Whether the node refused the latest dial because of the client's certificate.
    pub fn has_refused_certificate(&self) -> bool {
        self.rejection().is_some_and(Rejection::is_certificate_error)
    }

    /// Whether the node refused the latest dial because the client's certificate is revoked.
    pub fn is_revoked(&self) -> bool {
        self.rejection() == Some(Rejection::Revoked)
    }

    /// Closes the connection unless a CA of these credentials issued the node's certificate.
    pub fn close_if_untrusted(&self, credentials: &Credentials) {
        // A retiring connection counts too, since it still delivers replies.
        let link = self.link.read().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(link) = link.filter(|link| !link.is_trusted_by(credentials)) {
            link.close_because("the client's CA file no longer has the node's CA; check that file");
        }
    }

    /// Whether the open connection was made with other credentials.
    pub fn needs_renewal(&self, credentials: &Credentials) -> bool {
        self.link().is_some_and(|link| !link.uses(credentials))
    }

    /// Replaces an open connection by one with the endpoint's current certificate. The old one stays if that
    /// fails, and otherwise until its calls have ended.
    pub async fn reconnect(self: Arc<Self>, endpoint: ClientEndpoint) {
        if let Ok(link) = self.addresses.connect(&endpoint, self.node, self.patience(RECONNECT_TIMEOUT)).await
        {
            self.set_link(link);
        }
    }

    fn rejection(&self) -> Option<Rejection> {
        *self.rejection.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_reply(&self) {
        if self.needs_probe() {
            self.failures.store(0, Ordering::Relaxed);
            self.is_overdue.store(false, Ordering::Relaxed);
        }
    }

    /// Ranks the node last in its data centre, until it replies to a request or a probe.
    pub fn note_overdue(&self) {
        self.is_overdue.store(true, Ordering::Relaxed);
    }

    /// Ranks the node last, until it replies to a request or a probe.
    pub fn note_failure(&self) {
        let failures = self.failures().saturating_add(1);
        if failures == 1 {
            *self.failed_at.write().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        }
        self.failures.store(failures, Ordering::Relaxed);
    }

    /// The connection, if it takes new calls. The calls on a retiring one keep it open until they end.
    fn link(&self) -> Option<ClientConnection> {
        let link = self.link.read().unwrap_or_else(PoisonError::into_inner);
        link.as_ref().filter(|link| !link.is_closed() && !link.is_retiring()).cloned()
    }

    /// Connects, and waits at most `wait_max`. Concurrent callers share one dial.
    async fn dial(
        self: &Arc<Self>,
        endpoint: &ClientEndpoint,
        wait_max: Duration,
    ) -> Option<ClientConnection> {
        let failures = self.failures();
        let dialled = async {
            let guard = Arc::clone(&self.dialling).lock_owned().await;
            if let Some(link) = self.link() {
                return Some(link);
            }
            if self.failures() > failures {
                return None; // The dial that this caller waited for has failed.
            }
            let started = tokio::time::Instant::now();
            let timeout = self.redial().start(started, fastrand::f64())?;
            let peer = Arc::clone(self);
            let endpoint = endpoint.clone();
            let dial = tokio::spawn(async move {
                let _guard = guard;
                let link = peer.addresses.connect(&endpoint, peer.node, peer.patience(timeout)).await;
                match &link {
                    Err(Some(error)) if error.rejection().is_none() => {
                        peer.redial().on_failed(started, tokio::time::Instant::now());
                    }
                    Ok(_) | Err(_) => peer.redial().on_answered(),
                }
                *peer.rejection.write().unwrap_or_else(PoisonError::into_inner) = match &link {
                    Err(Some(DialError::RefusedByPeer { why, .. })) => Some(*why),
                    Ok(_) | Err(_) => None,
                };
                let link = link.ok()?;
                peer.set_link(link.clone());
                Some(link)
            });
            dial.await.ok().flatten()
        };
        let link = tokio::time::timeout(wait_max, dialled).await.ok().flatten();
        if link.is_none() && self.failures() == failures {
            self.note_failure();
        }
        link
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdue_node_is_probed_until_it_replies_but_has_not_failed() {
        let peer = Peer::new(NodeId([1; 16]), ([127, 0, 0, 1], 1).into());
        peer.note_overdue();
        assert!(peer.needs_probe() && peer.failures() == 0);
        peer.note_reply();
        assert!(!peer.needs_probe());
    }

    #[test]
    fn one_trial_resets_the_read_latency() {
        let peer = Peer::new(NodeId([1; 16]), ([127, 0, 0, 1], 1).into());
        let ms = Duration::from_millis;
        peer.note_latency(OpKind::Read, ms(80));
        peer.note_latency(OpKind::Read, ms(8));
        assert_eq!(peer.latency(OpKind::Read), ms(71));
        peer.note_latency(OpKind::Trial, ms(8));
        assert_eq!(peer.latency(OpKind::Read), ms(8));
    }
}
