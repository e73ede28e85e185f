//! The state that the stores of all request threads share.
//!
//! Invariant: no limit or guarantee depends on the number of threads. Deliberately absent: a share of each
//! limit per thread, since one busy connection could then use only a part of it.

use super::abandoned::AbandonedWrites;
use super::admission::RequestPermits;
use super::bulk_writes::BulkWrites;
use super::fair_semaphore::FairSemaphore;
use super::identities::Identities;
use super::large_reads::LargeReads;
use super::lock_sightings::LockSightings;
use super::mailbox::Mailboxes;
use super::waiting_clients::LateThreads;
use crate::auth::{Authenticator, Secrets};
use crate::config::Config;
use crate::metrics::Metrics;
use anser_quic::LogLimiter;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::Mutex;

/// Most scan pages in flight. A replica refuses more than about 40, from all nodes together.
pub(crate) const PAGES_MAX: usize = 16;

/// The node-wide part of the gateway's stores. Cheap to clone, and any thread may use it.
#[derive(Clone)]
pub struct SharedStore(pub(super) Arc<NodeWide>);

pub(super) struct NodeWide {
    pub config: Config,
    pub mailboxes: Arc<Mailboxes>,
    pub metrics: Metrics,
    pub authenticator: Authenticator,
    pub identities: Identities,
    pub admission: RequestPermits,
    pub large_reads: LargeReads,
    pub bulk_writes: BulkWrites,
    pub lock_sightings: LockSightings,
    pub abandoned: Arc<AbandonedWrites>,
    pub late_threads: LateThreads,
    pub pages: FairSemaphore,
    /// Held while a keyspace is being created.
    pub creation: Mutex<()>,
    /// The tick at which to ask the node again whether it serves.
    pub serving_until: AtomicU64,
    /// The tick until which the replicas count as [slow](super::slowness).
    pub slow_until: AtomicU64,
    /// The tick until which moves count as [short of room](super::shortage).
    pub short_of_room_until: AtomicU64,
    /// Keyed by the reason and the client's name.
    pub warnings: LogLimiter<(&'static str, String)>,
}

impl SharedStore {
    /// Creates the state. It starts no task, and so needs no runtime. `writer` must be random, since it makes
    /// request IDs unique.
    pub fn new(config: Config, secrets: Secrets, mailboxes: Arc<Mailboxes>, writer: u128) -> SharedStore {
        SharedStore(Arc::new(NodeWide {
            metrics: Metrics::register(),
            authenticator: Authenticator::new(&config, secrets, Arc::clone(&mailboxes.tls)),
            identities: Identities::new(writer),
            admission: RequestPermits::new(config.requests_max),
            large_reads: LargeReads::new(),
            bulk_writes: BulkWrites::default(),
            lock_sightings: LockSightings::default(),
            abandoned: Arc::default(),
            late_threads: LateThreads::new(mailboxes.threads()),
            pages: FairSemaphore::new(PAGES_MAX),
            creation: Mutex::new(()),
            serving_until: AtomicU64::new(0),
            slow_until: AtomicU64::new(0),
            short_of_room_until: AtomicU64::new(0),
            warnings: LogLimiter::default(),
            mailboxes,
            config,
        }))
    }

    /// The gateway's settings.
    pub fn config(&self) -> &Config {
        &self.0.config
    }
}
