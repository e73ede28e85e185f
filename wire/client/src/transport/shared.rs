//! The state that a client's clones and background tasks share.

use crate::events::EventSender;
use crate::transport::attempt;
use crate::transport::clock::TimestampClock;
use crate::transport::confirmations::Confirmations;
use crate::transport::peer::Peer;
use crate::transport::routing::rotation::Rotation;
use crate::transport::routing::view::View;
use crate::transport::runtime_watch::RuntimeWatch;
use crate::transport::settings::ClientSettings;
use crate::transport::sites::Sites;
use anser_model::{RequestId, RingVersion};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::retry::Attempt;
use anser_proto::{Body, Role};
use anser_quic::{ClientEndpoint, HostPort};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// The state shared by all clones of a client and its background tasks.
pub(crate) struct ClientCore {
    pub endpoint: ClientEndpoint,
    pub hosts: Vec<HostPort>,
    /// Whether requests at local levels may go to another data centre.
    pub site_failover: bool,
    pub events: EventSender,
    pub runtime: RuntimeWatch,
    /// The default timeout of keyspace handles, if one is set.
    pub timeout: Option<Duration>,
    /// Set only in a blocking client.
    #[cfg(feature = "blocking")]
    pub thread: OnceLock<super::runtime::RuntimeThread>,
    pub clock: TimestampClock,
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
    pub sites: Sites,
    pub confirmations: Confirmations,
    /// This state, for the copies that outlast their writes.
    pub weak: OnceLock<Weak<ClientCore>>,
    draws: AtomicU64,
    pub attempts: AtomicU64,
    pub refused: AtomicU64,
}

impl ClientCore {
    pub fn new(endpoint: ClientEndpoint, settings: ClientSettings, view: View, writer: u128) -> ClientCore {
        ClientCore {
            endpoint,
            hosts: settings.hosts,
            site_failover: settings.routing.site_failover,
            events: view.context.events.clone(),
            runtime: RuntimeWatch::start(),
            timeout: settings.timeout,
            #[cfg(feature = "blocking")]
            thread: OnceLock::new(),
            clock: TimestampClock::default(),
            wake_monitor: Arc::default(),
            used: AtomicBool::new(false),
            outdated: AtomicBool::new(false),
            ring_version: AtomicU64::new(0),
            view: RwLock::new(Arc::new(view)),
            writer,
            seq: AtomicU64::new(0),
            rotation: Rotation::new(writer),
            sites: Sites::new(),
            confirmations: Confirmations::new(),
            weak: OnceLock::new(),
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

    /// The highest ring version that a receipt has had.
    pub fn ring_version(&self) -> RingVersion {
        RingVersion(self.ring_version.load(Ordering::Relaxed))
    }

    /// Schedules a refresh of the view if a receipt has a new ring version, since replicas may have moved.
    pub fn note_ring_version(&self, outcome: &Outcome) {
        let ring_version = match outcome {
            Outcome::Put(put) => put.receipt.step.0,
            Outcome::Get(get) => get.receipt.step.0,
            Outcome::Executed(executed) => executed.ring_version.0,
            _ => return,
        };
        let before = self.ring_version.fetch_max(ring_version, Ordering::Relaxed);
        if before > 0 && ring_version > before {
            self.outdated.store(true, Ordering::Relaxed);
            self.wake_monitor.notify_one();
        }
    }

    /// Reserves `count` consecutive request IDs, and returns the first.
    pub fn request_ids(&self, count: u64) -> RequestId {
        RequestId { writer: self.writer, seq: self.seq.fetch_add(count, Ordering::Relaxed) }
    }
}
