//! The open connections of a gateway, and their shared memory budget.
//!
//! Invariant: whenever the connections together report more than the budget, the largest ones are evicted
//! until the rest fits. Not backpressure on all of them, since one client could then stall every other.
//!
//! A read whose reply would cause that is refused instead, unless other connections hoard memory or have
//! stopped reading.
//!
//! A message counts once, however many subscribers have not read it. It adds to the size of each of them.

use super::pubsub::PubSub;
use super::pubsub::broadcast::{BroadcastBytes, REFERENCE_BYTES, SharedMessage};
use super::pubsub::subscriber::Subscriber;
use crate::metrics::CloseReason;
use anser_resp::Protocol;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::Waker;
use std::time::{Duration, Instant};

/// A connection that has done nothing for this long does not release its memory by itself.
const IDLE: Duration = Duration::from_secs(1);
/// A client that has accepted none of its output for this long gives way to any reader.
const STALLED: Duration = Duration::from_secs(5);
/// The activity of smaller connections is not recorded, since that would cost every command time.
const TRACKED_BYTES_MIN: usize = 16 << 10;
/// A connection hoards memory if it has over this many times that of a reader.
const HOARDING_FACTOR: usize = 2;

/// The part of a connection's state that other connections can see.
pub(crate) struct ClientInfo {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(crate) opened: Instant,
    pub(crate) details: RefCell<ClientDetails>,
    pub(crate) subscriber: RefCell<Subscriber>,
    usage: Cell<ClientMemory>,
    /// When its task last ran with a large usage.
    active_at: Cell<tokio::time::Instant>,
    /// When it last accepted output, if some remains.
    pub(crate) blocked_since: Cell<Option<tokio::time::Instant>>,
    is_evicted: Cell<bool>,
    waker: RefCell<Option<Waker>>,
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

/// The fields of `CLIENT LIST` that commands change.
#[derive(Default)]
pub(crate) struct ClientDetails {
    pub(crate) user: String,
    pub(crate) name: Bytes,
    pub(crate) library_name: Bytes,
    pub(crate) library_version: Bytes,
    pub(crate) database: u32,
    pub(crate) protocol: Protocol,
}

impl ClientInfo {
    /// The memory that the connection last reported.
    pub(crate) fn usage(&self) -> ClientMemory {
        self.usage.get()
    }

    /// Records that the connection's task has run.
    pub(crate) fn note_activity(&self) {
        if self.usage().total() >= TRACKED_BYTES_MIN {
            self.active_at.set(tokio::time::Instant::now());
        }
    }

    /// Whether it has output, and has accepted none for this long.
    pub(crate) fn has_stalled_for(&self, time: Duration) -> bool {
        self.blocked_since.get().is_some_and(|since| since.elapsed() >= time)
    }

    /// Whether it deserves eviction more than a reader that needs `needed_bytes`.
    fn is_hoarding(&self, needed_bytes: usize) -> bool {
        let factor = if self.active_at.get().elapsed() >= IDLE { 1 } else { HOARDING_FACTOR };
        !self.is_evicted() && self.usage().total() > factor * needed_bytes
    }

    /// Whether the connection must close to free its memory.
    pub(crate) fn is_evicted(&self) -> bool {
        self.is_evicted.get()
    }

    /// Sets the waker of the connection's task.
    pub(crate) fn set_waker(&self, waker: Waker) {
        self.waker.replace(Some(waker));
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        !self.subscriber.borrow().is_empty()
    }

    /// Ends all subscriptions, without confirmations.
    pub(crate) fn unsubscribe_all(&self, pubsub: &PubSub) {
        for topic in self.subscriber.take().topics() {
            pubsub.topics.write().remove(self.id, topic);
        }
    }

    pub(crate) fn wake(&self) {
        self.waker.borrow().iter().for_each(Waker::wake_by_ref);
    }
}

/// All open connections.
pub(crate) struct Clients {
    open: RefCell<BTreeMap<u64, Rc<ClientInfo>>>,
    last_id: Cell<u64>,
    /// The connections' own memory.
    own_bytes: Cell<usize>,
    broadcast_bytes: BroadcastBytes,
    /// The most memory that the evicted connections can free by closing.
    evicted_bytes: Cell<usize>,
    bytes_max: usize,
    is_stopping: Cell<bool>,
    /// The connections up to this ID must close.
    last_dismissed_id: Cell<u64>,
}

impl Clients {
    pub(crate) fn new(bytes_max: usize) -> Clients {
        Clients {
            open: RefCell::default(),
            last_id: Cell::new(0),
            own_bytes: Cell::new(0),
            broadcast_bytes: BroadcastBytes::default(),
            evicted_bytes: Cell::new(0),
            bytes_max,
            is_stopping: Cell::new(false),
            last_dismissed_id: Cell::new(0),
        }
    }

    pub(crate) fn add(&self, address: SocketAddr) -> Rc<ClientInfo> {
        self.last_id.update(|id| id + 1);
        let client = Rc::new(ClientInfo {
            id: self.last_id.get(),
            address,
            opened: Instant::now(),
            details: RefCell::default(),
            subscriber: RefCell::default(),
            usage: Cell::default(),
            active_at: Cell::new(tokio::time::Instant::now()),
            blocked_since: Cell::new(None),
            is_evicted: Cell::new(false),
            waker: RefCell::new(None),
        });
        self.open.borrow_mut().insert(client.id, client.clone());
        client
    }

    /// Forgets a connection that has dropped its buffers.
    pub(crate) fn remove(&self, client: &ClientInfo) {
        if client.is_evicted() {
            self.evicted_bytes.update(|bytes| bytes - client.usage().total());
        }
        self.set_usage(client, ClientMemory::default());
        self.open.borrow_mut().remove(&client.id);
        // Other subscribers may keep its messages in memory.
        self.evict();
    }

    pub(crate) fn find(&self, id: u64) -> Option<Rc<ClientInfo>> {
        self.open.borrow().get(&id).cloned()
    }

    pub(crate) fn count(&self) -> usize {
        self.open.borrow().len()
    }

    /// The number of connections since the start.
    pub(crate) fn total(&self) -> u64 {
        self.last_id.get()
    }

    /// The memory of all connections.
    pub(crate) fn bytes(&self) -> usize {
        self.own_bytes.get() + self.broadcast_bytes.get()
    }

    pub(crate) fn broadcast_bytes(&self) -> &BroadcastBytes {
        &self.broadcast_bytes
    }

    /// The open connections, oldest first.
    pub(crate) fn list(&self) -> Vec<Rc<ClientInfo>> {
        self.open.borrow().values().cloned().collect()
    }

    /// Records a connection's memory. This may evict any connection, including that one.
    pub(crate) fn report(&self, client: &ClientInfo, usage: ClientMemory) {
        if !client.is_evicted() {
            self.set_usage(client, usage);
            self.evict();
        }
    }

    /// Returns whether a connection may keep the reply of a read. It may if the reply fits, if stalled
    /// connections give way, or if its next report will evict a hoarding connection.
    pub(crate) fn make_room(&self, client: &ClientInfo, reply_bytes: usize) -> bool {
        let needed_bytes = client.usage().total() + reply_bytes;
        let missing_bytes = (self.bytes() + reply_bytes).saturating_sub(self.allowed_bytes());
        missing_bytes == 0
            || self.evict_stalled(client, missing_bytes)
            || self.open.borrow().values().any(|other| other.is_hoarding(needed_bytes))
    }

    /// Evicts the largest stalled connections, if they can free the missing bytes. Returns whether they can.
    fn evict_stalled(&self, reader: &ClientInfo, mut missing_bytes: usize) -> bool {
        let mut stalled = self.list();
        stalled
            .retain(|other| other.id != reader.id && !other.is_evicted() && other.has_stalled_for(STALLED));
        if stalled.iter().map(|other| other.usage().own).sum::<usize>() < missing_bytes {
            return false;
        }
        stalled.sort_by_key(|other| Reverse(other.usage().own));
        for other in stalled {
            self.mark_evicted(&other);
            missing_bytes = missing_bytes.saturating_sub(other.usage().own);
            if missing_bytes == 0 {
                break;
            }
        }
        true
    }

    /// The budget, and the memory that the evicted connections are about to free.
    fn allowed_bytes(&self) -> usize {
        self.bytes_max.saturating_add(self.evicted_bytes.get())
    }

    /// Queues a message for a subscriber. This may evict any connection too.
    pub(crate) fn queue_message(&self, client: &ClientInfo, message: &Rc<SharedMessage>) {
        if client.subscriber.borrow_mut().push(message) {
            let ClientMemory { own, shared } = client.usage();
            self.report(
                client,
                ClientMemory { own: own + REFERENCE_BYTES, shared: shared + message.bytes().len() },
            );
        }
        if client.is_evicted() {
            client.subscriber.borrow_mut().end(CloseReason::Buffers);
        }
    }

    fn evict(&self) {
        while self.bytes() > self.allowed_bytes() {
            let open = self.open.borrow();
            let remaining = open.values().filter(|client| !client.is_evicted());
            let Some(largest) = remaining.max_by_key(|client| client.usage().total()) else { return };
            self.mark_evicted(largest);
        }
    }

    fn mark_evicted(&self, client: &ClientInfo) {
        self.evicted_bytes.update(|bytes| bytes + client.usage().total());
        client.is_evicted.set(true);
        client.wake();
    }

    fn set_usage(&self, client: &ClientInfo, usage: ClientMemory) {
        self.own_bytes.update(|total| total - client.usage.replace(usage).own + usage.own);
    }

    /// Dismisses the connections, because the gateway is stopping.
    pub(crate) fn stop(&self) {
        self.is_stopping.set(true);
        self.dismiss();
    }

    /// Asks every open connection to answer its running commands and close.
    pub(crate) fn dismiss(&self) {
        self.last_dismissed_id.set(self.last_id.get());
        self.wake_all();
    }

    pub(crate) fn is_dismissed(&self, client: &ClientInfo) -> bool {
        client.id <= self.last_dismissed_id.get()
    }

    /// Makes every connection check its login and limits, even if it is idle.
    pub(crate) fn wake_all(&self) {
        self.open.borrow().values().for_each(|client| client.wake());
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientMemory, Clients, SharedMessage};
    use anser_resp::{Frame, Protocol};

    fn own(bytes: usize) -> ClientMemory {
        ClientMemory { own: bytes, shared: 0 }
    }

    #[test]
    fn exceeding_the_budget_evicts_the_largest_connection_only() {
        let clients = Clients::new(100);
        let [large, medium, small] = [(); 3].map(|()| clients.add(([127, 0, 0, 1], 1).into()));
        clients.report(&large, own(60));
        clients.report(&medium, own(40));
        assert!(!large.is_evicted());
        clients.report(&small, own(1));
        assert_eq!([&large, &medium, &small].map(|client| client.is_evicted()), [true, false, false]);

        clients.report(&large, own(200));
        assert!(!medium.is_evicted(), "an evicted connection cannot evict another");
        clients.remove(&large);
        clients.remove(&medium);
        assert_eq!((clients.count(), clients.bytes()), (1, 1));
    }

    #[test]
    fn message_counts_once_and_evicts_only_the_subscribers_that_keep_it() {
        let clients = Clients::new(10_000);
        let [first, second, publisher] = [(); 3].map(|()| clients.add(([127, 0, 0, 1], 1).into()));
        let frame = Frame::Bulk(vec![0; 8000].into());
        let message = SharedMessage::new(&frame, Protocol::Resp2, clients.broadcast_bytes());
        for subscriber in [&first, &second] {
            clients.report(subscriber, ClientMemory { own: 0, shared: message.bytes().len() });
        }
        let evicted = || [&first, &second, &publisher].map(|client| client.is_evicted());
        assert_eq!(evicted(), [false; 3]);

        clients.report(&publisher, own(3000));
        assert_eq!(evicted(), [false, true, false]);
        clients.remove(&second);
        assert_eq!(evicted(), [true, true, false]);
        drop(message);
        clients.remove(&first);
        assert_eq!((clients.bytes(), publisher.is_evicted()), (3000, false));
    }
}
