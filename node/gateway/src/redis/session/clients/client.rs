//! The part of a connection's state that other connections can see, from any thread.
//!
//! Invariant: a plain command of a connection that has never subscribed reads only the atomic fields.

use super::subscriber::Subscriber;
use crate::lock::lock;
use anser_resp::Protocol;
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;
use tokio::time::Instant;

/// A connection that has done nothing for this long does not release its memory by itself.
const IDLE: Duration = Duration::from_secs(1);
/// The activity of smaller connections is not recorded, since that would cost every command time.
const TRACKED_BYTES_MIN: usize = 16 << 10;
/// A connection hoards memory if it has over this many times that of a reader.
const HOARDING_FACTOR: usize = 2;
/// The value of `blocked_since_ns` while no output remains.
const NOT_BLOCKED: u64 = u64::MAX;

pub(crate) struct ClientInfo {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    /// The other times count from this one.
    pub(crate) opened: Instant,
    details: Mutex<ClientDetails>,
    database: AtomicU32,
    is_resp3: AtomicBool,
    /// Taken before the lock of the topics, or that of the open connections.
    subscriber: Mutex<Subscriber>,
    has_subscribed: AtomicBool,
    own_bytes: AtomicUsize,
    shared_bytes: AtomicUsize,
    /// The size of the replies that were admitted since its last report. Only its own task uses this.
    pub(super) reserved_bytes: AtomicUsize,
    /// When its task last ran with a large usage.
    active_at_ns: AtomicU64,
    blocked_since_ns: AtomicU64,
    /// Whether its block has begun to remove data, and still has to add data to other keys.
    is_pledged: AtomicBool,
    is_evicted: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

/// The memory that a connection keeps in use, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientMemory {
    pub(crate) own: usize,
    /// Its unread messages.
    pub(crate) shared: usize,
}

impl ClientMemory {
    pub(crate) fn total(self) -> usize {
        self.own + self.shared
    }
}

/// The names in `CLIENT LIST`.
#[derive(Clone, Default)]
pub(crate) struct ClientDetails {
    pub(crate) user: String,
    pub(crate) name: Bytes,
    pub(crate) library_name: Bytes,
    pub(crate) library_version: Bytes,
}

impl ClientInfo {
    pub(super) fn new(id: u64, address: SocketAddr) -> ClientInfo {
        ClientInfo {
            id,
            address,
            opened: Instant::now(),
            details: Mutex::default(),
            database: AtomicU32::new(0),
            is_resp3: AtomicBool::new(false),
            subscriber: Mutex::default(),
            has_subscribed: AtomicBool::new(false),
            own_bytes: AtomicUsize::new(0),
            shared_bytes: AtomicUsize::new(0),
            reserved_bytes: AtomicUsize::new(0),
            active_at_ns: AtomicU64::new(0),
            blocked_since_ns: AtomicU64::new(NOT_BLOCKED),
            is_pledged: AtomicBool::new(false),
            is_evicted: AtomicBool::new(false),
            waker: Mutex::new(None),
        }
    }

    pub(crate) fn details(&self) -> MutexGuard<'_, ClientDetails> {
        lock(&self.details)
    }

    pub(crate) fn database(&self) -> u32 {
        self.database.load(Relaxed)
    }

    pub(crate) fn set_database(&self, index: u32) {
        self.database.store(index, Relaxed);
    }

    pub(crate) fn protocol(&self) -> Protocol {
        if self.is_resp3.load(Relaxed) { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    /// Changes the protocol. Messages in the new one follow the reply of the running command.
    pub(crate) fn set_protocol(&self, protocol: Protocol) {
        let mut subscriber = self.subscriber();
        if protocol != self.protocol() && !subscriber.is_empty() {
            subscriber.hold_later_messages();
        }
        self.is_resp3.store(protocol == Protocol::Resp3, Relaxed);
    }

    /// The memory that the connection last reported, and that of the messages since.
    pub(crate) fn usage(&self) -> ClientMemory {
        ClientMemory { own: self.own_bytes.load(Relaxed), shared: self.shared_bytes.load(Relaxed) }
    }

    /// Once the connection has subscribed, two threads call this, and both must hold the subscriber's lock.
    pub(super) fn set_usage(&self, usage: ClientMemory) {
        self.own_bytes.store(usage.own, Relaxed);
        self.shared_bytes.store(usage.shared, Relaxed);
    }

    fn age_ns(&self) -> u64 {
        self.opened.elapsed().as_nanos() as u64
    }

    /// Records that the connection's task has run.
    pub(crate) fn note_activity(&self) {
        if self.usage().total() >= TRACKED_BYTES_MIN {
            self.active_at_ns.store(self.age_ns(), Relaxed);
        }
    }

    /// When it last accepted output, if some remains.
    pub(crate) fn blocked_since(&self) -> Option<Instant> {
        match self.blocked_since_ns.load(Relaxed) {
            NOT_BLOCKED => None,
            since_ns => Some(self.opened + Duration::from_nanos(since_ns)),
        }
    }

    /// Records that output remains as of now.
    pub(crate) fn note_blocked(&self) {
        self.blocked_since_ns.store(self.age_ns(), Relaxed);
    }

    /// Records that no output remains.
    pub(crate) fn note_flushed(&self) {
        self.blocked_since_ns.store(NOT_BLOCKED, Relaxed);
    }

    /// Whether it has output, and has accepted none for this long.
    pub(crate) fn has_stalled_for(&self, time: Duration) -> bool {
        self.blocked_since().is_some_and(|since| since.elapsed() >= time)
    }

    /// Whether it deserves eviction more than a reader that needs `needed_bytes`.
    pub(super) fn is_hoarding(&self, needed_bytes: usize) -> bool {
        let active_at = self.opened + Duration::from_nanos(self.active_at_ns.load(Relaxed));
        let factor = if active_at.elapsed() >= IDLE { 1 } else { HOARDING_FACTOR };
        !self.is_evicted() && !self.is_pledged() && self.usage().total() > factor * needed_bytes
    }

    /// Whether its eviction could lose a job that its block is moving. It is then evicted last.
    pub(super) fn is_pledged(&self) -> bool {
        self.is_pledged.load(SeqCst)
    }

    pub(crate) fn set_pledged(&self, is_pledged: bool) {
        self.is_pledged.store(is_pledged, SeqCst);
    }

    /// Whether the connection must close to free its memory.
    pub(crate) fn is_evicted(&self) -> bool {
        self.is_evicted.load(SeqCst)
    }

    pub(super) fn mark_evicted(&self) {
        self.is_evicted.store(true, SeqCst);
        self.wake();
    }

    pub(crate) fn subscriber(&self) -> MutexGuard<'_, Subscriber> {
        lock(&self.subscriber)
    }

    /// Must precede the first subscription.
    pub(crate) fn note_subscription(&self) {
        self.has_subscribed.store(true, Relaxed);
    }

    /// `None`, without taking the lock, if the connection has never subscribed.
    pub(crate) fn used_subscriber(&self) -> Option<MutexGuard<'_, Subscriber>> {
        self.has_subscribed.load(Relaxed).then(|| self.subscriber())
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        self.used_subscriber().is_some_and(|subscriber| !subscriber.is_empty())
    }

    /// Sets the waker of the connection's task.
    pub(crate) fn set_waker(&self, waker: Waker) {
        *lock(&self.waker) = Some(waker);
    }

    pub(crate) fn wake(&self) {
        lock(&self.waker).iter().for_each(Waker::wake_by_ref);
    }
}
