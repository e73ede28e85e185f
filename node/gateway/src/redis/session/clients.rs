//! The open connections of a gateway, and their shared memory budget.
//!
//! Invariant: whenever the connections together report more than the budget, the largest ones are evicted
//! until the rest fits. Not backpressure on all of them, since one client could then stall every other.

use super::pubsub::PubSub;
use super::pubsub::subscriber::Subscriber;
use anser_resp::Protocol;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::Waker;
use std::time::Instant;

/// The part of a connection's state that other connections can see.
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(crate) opened: Instant,
    pub(crate) details: RefCell<Details>,
    pub(crate) subscriber: RefCell<Subscriber>,
    bytes: Cell<usize>,
    is_evicted: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

/// The fields of `CLIENT LIST` that commands change.
#[derive(Default)]
pub(crate) struct Details {
    pub(crate) user: String,
    pub(crate) name: Bytes,
    pub(crate) library_name: Bytes,
    pub(crate) library_version: Bytes,
    pub(crate) database: u32,
    pub(crate) protocol: Protocol,
}

impl Client {
    /// The memory that the connection last reported.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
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
    open: RefCell<BTreeMap<u64, Rc<Client>>>,
    last_id: Cell<u64>,
    bytes: Cell<usize>,
    bytes_max: usize,
    is_stopping: Cell<bool>,
}

impl Clients {
    pub(crate) fn new(bytes_max: usize) -> Clients {
        let (last_id, bytes, is_stopping) = Default::default();
        Clients { open: RefCell::default(), last_id, bytes, bytes_max, is_stopping }
    }

    pub(crate) fn add(&self, address: SocketAddr) -> Rc<Client> {
        self.last_id.update(|id| id + 1);
        let client = Rc::new(Client {
            id: self.last_id.get(),
            address,
            opened: Instant::now(),
            details: RefCell::default(),
            subscriber: RefCell::default(),
            bytes: Cell::new(0),
            is_evicted: Cell::new(false),
            waker: RefCell::new(None),
        });
        self.open.borrow_mut().insert(client.id, client.clone());
        client
    }

    pub(crate) fn remove(&self, client: &Client) {
        self.set_bytes(client, 0);
        self.open.borrow_mut().remove(&client.id);
    }

    pub(crate) fn find(&self, id: u64) -> Option<Rc<Client>> {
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
        self.bytes.get()
    }

    /// The open connections, oldest first.
    pub(crate) fn list(&self) -> Vec<Rc<Client>> {
        self.open.borrow().values().cloned().collect()
    }

    /// Records a connection's memory. This may evict any connection, including that one.
    pub(crate) fn report(&self, client: &Client, bytes: usize) {
        if client.is_evicted() {
            return;
        }
        self.set_bytes(client, bytes);
        while self.bytes.get() > self.bytes_max {
            let open = self.open.borrow();
            let Some(largest) = open.values().max_by_key(|client| client.bytes()) else { return };
            self.set_bytes(largest, 0);
            largest.is_evicted.set(true);
            largest.wake();
        }
    }

    fn set_bytes(&self, client: &Client, bytes: usize) {
        self.bytes.update(|total| total - client.bytes.replace(bytes) + bytes);
    }

    /// Asks every connection to answer its running commands and close.
    pub(crate) fn stop(&self) {
        self.is_stopping.set(true);
        self.wake_all();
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
    use super::Clients;

    #[test]
    fn exceeding_the_budget_evicts_the_largest_connection_only() {
        let clients = Clients::new(100);
        let [large, medium, small] = [(); 3].map(|()| clients.add(([127, 0, 0, 1], 1).into()));
        clients.report(&large, 60);
        clients.report(&medium, 40);
        assert!(!large.is_evicted());
        clients.report(&small, 1);
        assert_eq!([&large, &medium, &small].map(|client| client.is_evicted()), [true, false, false]);

        clients.report(&large, 90);
        assert_eq!(clients.bytes(), 41, "an evicted connection cannot evict another");
        clients.remove(&large);
        clients.remove(&medium);
        assert_eq!((clients.count(), clients.bytes()), (1, 1));
    }
}
