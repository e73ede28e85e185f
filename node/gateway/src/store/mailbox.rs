//! The boundary between the gateway and its node: requests leave through [`GatewayHost`]. Replies, ring
//! records and the requests of other members' gateways arrive in the [`Mailboxes`].

use crate::lock::lock;
use crate::stalls::StallDetector;
use crate::tls::TlsLink;
use anser_model::NodeId;
use anser_model::ring::Record;
use anser_proto::{Address, Envelope, Tick, Version};
use anser_quic::RequestSampler;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

/// The most requests of other gateways that wait for their answer.
const PEER_REQUESTS_MAX: usize = 1024;

/// How well a node can serve its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeHealth {
    /// It passes `/ready?quorum`.
    Ready,
    /// It serves and reaches a local quorum, but is not ready, for example during a rebuild.
    Serving,
    /// It does not serve, or reaches no local quorum.
    Failing,
}

/// The node that hosts the gateway.
pub trait GatewayHost {
    /// The session address of this thread's store. Replies to it must be put into the thread's [`Mailbox`].
    fn address(&self) -> Address;
    /// Delivers authorized requests to the node's actors, under their admission limits. Never blocks.
    fn deliver(&self, batch: Vec<Envelope>);
    /// Whether the node answers requests, as its health check reports it. Too slow for every command.
    fn is_serving(&self) -> bool;
    /// The result of the node's readiness checks. Too slow for every command.
    fn standing(&self) -> NodeHealth;
    /// The other members that are not dead, nor behind a partial cut.
    fn reachable_members(&self) -> Vec<NodeId>;
    /// Whether a node is this one, or among those members.
    fn reaches(&self, node: NodeId) -> bool;
    /// The number of data connections to peers that each thread serves. May be empty.
    fn peer_connections(&self) -> Vec<usize>;
    /// The protocol version that every member is known to support.
    fn cluster_version(&self) -> Version;
    /// The monotonic clock of deadlines.
    fn tick(&self) -> Tick;
    /// The wall clock, corrected for skew, as Unix time in milliseconds.
    fn wall_ms(&self) -> u64;
    /// The stalls of the process.
    fn stalls(&self) -> Arc<StallDetector>;
}

/// The replies to one thread's store. Any thread may add to them. Mailboxes share no cache line.
#[derive(Default)]
#[repr(align(128))]
pub struct Mailbox {
    /// At most one reply for each request, so the limit on requests bounds this too.
    replies: Mutex<Vec<Envelope>>,
    /// Wakes the exchange, for replies and for new requests.
    pub(super) wake: Notify,
}

impl Mailbox {
    /// Adds replies. Only the first that waits wakes the thread, which then takes all.
    pub fn push(&self, mut replies: Vec<Envelope>) {
        let mut waiting = lock(&self.replies);
        let was_empty = waiting.is_empty();
        if was_empty {
            *waiting = replies;
        } else {
            waiting.append(&mut replies);
        }
        let needs_wake = was_empty && !waiting.is_empty();
        drop(waiting);
        if needs_wake {
            self.wake.notify_one();
        }
    }

    pub(super) fn take_replies(&self) -> Vec<Envelope> {
        std::mem::take(&mut *lock(&self.replies))
    }
}

/// The node's input to the gateway. Any thread may write to it.
pub struct Mailboxes {
    /// The state of the certificates.
    pub tls: Arc<TlsLink>,
    /// The node's sampler, to which the gateway reports its clients' requests.
    pub sampler: Arc<RequestSampler>,
    by_thread: Vec<Arc<Mailbox>>,
    record: Mutex<Option<Arc<Record>>>,
    /// Counts the records, so that every command can check for a new one without a lock.
    records: AtomicU64,
    /// Empty unless the gateway serves Redis clients.
    peer_requests: OnceLock<mpsc::Sender<Envelope>>,
    is_leaving: AtomicBool,
    /// Cancelled and replaced whenever a decommission begins.
    departure: Mutex<CancellationToken>,
    /// Cancelled when the node has left its cluster for good.
    pub(super) removal: CancellationToken,
}

impl Mailboxes {
    /// The input of a gateway with this many request threads.
    pub fn new(threads: usize) -> Mailboxes {
        Mailboxes {
            tls: Arc::default(),
            sampler: Arc::default(),
            by_thread: (0..threads).map(|_| Arc::default()).collect(),
            record: Mutex::default(),
            records: AtomicU64::new(0),
            peer_requests: OnceLock::new(),
            is_leaving: AtomicBool::new(false),
            departure: Mutex::default(),
            removal: CancellationToken::new(),
        }
    }

    /// The number of request threads.
    pub(super) fn threads(&self) -> usize {
        self.by_thread.len()
    }

    /// The destination of the replies to a thread's store.
    pub fn get(&self, thread: usize) -> Option<&Arc<Mailbox>> {
        self.by_thread.get(thread)
    }

    /// Queues a request of another member's gateway. Returns it if this gateway will not answer it.
    pub fn offer(&self, request: Envelope) -> Option<Envelope> {
        match self.peer_requests.get() {
            Some(queue) => queue.try_send(request).err().map(mpsc::error::TrySendError::into_inner),
            None => Some(request),
        }
    }

    /// Starts to accept the requests of other gateways. Only the first caller receives any.
    pub(super) fn open_peer_requests(&self) -> mpsc::Receiver<Envelope> {
        let (sender, receiver) = mpsc::channel(PEER_REQUESTS_MAX);
        self.peer_requests.get_or_init(|| sender);
        receiver
    }

    /// Sets the ring record, whose access list applies from the next command on.
    pub fn set_record(&self, record: Arc<Record>) {
        let mut current = lock(&self.record);
        *current = Some(record);
        // Counted under the lock: once any thread has used the record, every thread notices it.
        self.records.fetch_add(1, Ordering::Release);
    }

    /// Sets whether the node is being decommissioned. When that begins, the gateway answers the running
    /// requests and closes the open connections, so that a load balancer can move their clients while the
    /// node still serves. It keeps accepting connections, since a client may know no other node.
    pub fn set_leaving(&self, is_leaving: bool) {
        let was_leaving = self.is_leaving.swap(is_leaving, Ordering::Relaxed);
        if is_leaving && !was_leaving {
            std::mem::take(&mut *lock(&self.departure)).cancel();
        }
    }

    /// Notes that the node will never serve again. The gateway then closes its Redis port.
    pub fn set_removed(&self) {
        self.removal.cancel();
    }

    /// A token that is cancelled when the next decommission begins.
    pub(super) fn departure(&self) -> CancellationToken {
        lock(&self.departure).clone()
    }

    /// The record, if it has changed since `seen`, which is then updated.
    pub(super) fn newer_record(&self, seen: &mut u64) -> Option<Arc<Record>> {
        let records = self.records.load(Ordering::Acquire);
        if std::mem::replace(seen, records) == records {
            return None;
        }
        lock(&self.record).clone()
    }
}
