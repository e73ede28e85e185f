//! The open connections of all threads, and their shared memory budget.
//!
//! Invariant: whenever the connections together report more than the budget, the largest ones are evicted
//! until the rest fits. Not backpressure on all of them, since one client could then stall every other.
//!
//! A read whose reply would cause that is refused instead, unless other connections hoard memory or have
//! stopped reading.
//!
//! A message counts once, however many subscribers have not read it. It adds to the size of each of them.
//!
//! Within the budget, a report only changes an atomic total. Victims are chosen under the lock of the list.

pub(crate) mod broadcast;
mod client;
mod subscriber;

pub(crate) use client::{ClientDetails, ClientInfo, ClientMemory};

use crate::lock::lock;
use crate::metrics::CloseReason;
use broadcast::{BroadcastBytes, REFERENCE_BYTES, SharedMessage};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use subscriber::Subscriber;

/// A client that has accepted none of its output for this long gives way to any reader.
const STALLED: Duration = Duration::from_secs(5);
/// Dismisses the future connections too.
const EVERY_ID: u64 = u64::MAX;

type ClientsById = BTreeMap<u64, Arc<ClientInfo>>;

/// All open connections.
#[derive(Default)]
pub(crate) struct Clients {
    open: Mutex<ClientsById>,
    last_id: AtomicU64,
    /// The connections' own memory, and their reservations.
    own_bytes: AtomicUsize,
    broadcast_bytes: BroadcastBytes,
    /// The most memory that the evicted connections can free by closing. Changes under the lock of `open`.
    evicted_bytes: AtomicUsize,
    bytes_max: usize,
    /// The connections up to this ID must close.
    last_dismissed_id: AtomicU64,
    /// Whether the stopping gateway has no time left for the running commands.
    is_out_of_time: AtomicBool,
}

impl Clients {
    pub(crate) fn new(bytes_max: usize) -> Clients {
        Clients { bytes_max, ..Clients::default() }
    }

    pub(crate) fn add(&self, address: SocketAddr) -> Arc<ClientInfo> {
        let id = self.last_id.fetch_add(1, SeqCst) + 1;
        let client = Arc::new(ClientInfo::new(id, address));
        lock(&self.open).insert(id, client.clone());
        client
    }

    /// Forgets a connection that has dropped its buffers.
    pub(crate) fn remove(&self, client: &ClientInfo) {
        // Frees its messages. No other thread changes its usage from here on.
        client.subscriber().end(CloseReason::Client);
        let mut open = lock(&self.open);
        open.remove(&client.id);
        self.settle(client, ClientMemory::default());
        // Other subscribers may keep its messages in memory.
        if client.is_evicted() || self.is_over_budget() {
            self.evict_largest(&open);
        }
    }

    /// Those of the connections that are still open.
    pub(crate) fn find(&self, ids: &BTreeSet<u64>) -> Vec<Arc<ClientInfo>> {
        let open = lock(&self.open);
        ids.iter().filter_map(|id| open.get(id).cloned()).collect()
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.open).len()
    }

    /// The number of connections since the start.
    pub(crate) fn total(&self) -> u64 {
        self.last_id.load(SeqCst)
    }

    /// The memory of all connections.
    pub(crate) fn bytes(&self) -> usize {
        self.own_bytes.load(SeqCst) + self.broadcast_bytes.get()
    }

    pub(crate) fn broadcast_bytes(&self) -> &BroadcastBytes {
        &self.broadcast_bytes
    }

    /// The open connections, oldest first.
    pub(crate) fn list(&self) -> Vec<Arc<ClientInfo>> {
        lock(&self.open).values().cloned().collect()
    }

    /// Records the memory of a connection's task, to which its subscriptions and queued messages are added.
    /// Returns whether the sum has changed. This may evict any connection, including that one.
    pub(crate) fn report(&self, client: &ClientInfo, mut usage: ClientMemory) -> bool {
        // Held to the end, so that the charge of a new message is not overwritten.
        let subscriber = client.used_subscriber();
        if let Some(subscriber) = &subscriber {
            usage.own += subscriber.own_bytes();
            usage.shared += subscriber.message_bytes();
        }
        let is_unchanged = usage == client.usage() && client.reserved_bytes.load(Relaxed) == 0;
        if is_unchanged || client.is_evicted() {
            return false;
        }
        self.settle(client, usage);
        self.enforce_budget();
        true
    }

    /// Replaces a connection's usage and its reservation, in one change of the total.
    fn settle(&self, client: &ClientInfo, usage: ClientMemory) {
        let charged_bytes = client.usage().own + client.reserved_bytes.load(Relaxed);
        client.reserved_bytes.store(0, Relaxed);
        client.set_usage(usage);
        // The addition wraps too, so it subtracts if the usage has fallen.
        self.own_bytes.fetch_add(usage.own.wrapping_sub(charged_bytes), SeqCst);
    }

    /// Returns whether a connection may keep the reply of a read. It may if the reply fits, if stalled
    /// connections give way, or if its next report will evict a hoarding connection.
    ///
    /// `reply_bytes` includes its other replies since its last report. They stay reserved until the next one,
    /// so that a reader on another thread is not given the same room.
    pub(crate) fn make_room(&self, client: &ClientInfo, reply_bytes: usize) -> bool {
        let needed_bytes = client.usage().total() + reply_bytes;
        let added_bytes = reply_bytes.saturating_sub(client.reserved_bytes.load(Relaxed));
        if self.try_reserve(added_bytes).is_err() {
            let open = lock(&self.open);
            // The previous holder of the lock may have made room.
            if let Err(missing_bytes) = self.try_reserve(added_bytes) {
                let has_room = self.evict_stalled(&open, client, missing_bytes)
                    || open.values().any(|other| other.is_hoarding(needed_bytes));
                if !has_room {
                    return false;
                }
                self.own_bytes.fetch_add(added_bytes, SeqCst);
            }
        }
        client.reserved_bytes.fetch_add(added_bytes, Relaxed);
        true
    }

    /// Adds to the total if the budget allows it. The error is the number of missing bytes.
    fn try_reserve(&self, bytes: usize) -> Result<(), usize> {
        let allowed_bytes = self.allowed_bytes();
        let other_bytes = self.broadcast_bytes.get() + bytes;
        let add = |own_bytes| (own_bytes + other_bytes <= allowed_bytes).then_some(own_bytes + bytes);
        match self.own_bytes.try_update(SeqCst, SeqCst, add) {
            Ok(_) => Ok(()),
            Err(own_bytes) => Err(own_bytes + other_bytes - allowed_bytes),
        }
    }

    /// Evicts the largest stalled connections, if they can free the missing bytes. Returns whether they can.
    fn evict_stalled(&self, open: &ClientsById, reader: &ClientInfo, mut missing_bytes: usize) -> bool {
        let mut stalled = usages(open);
        stalled.retain(|(other, _)| {
            other.id != reader.id
                && !other.is_evicted()
                && !other.is_pledged()
                && other.has_stalled_for(STALLED)
        });
        if stalled.iter().map(|(_, usage)| usage.own).sum::<usize>() < missing_bytes {
            return false;
        }
        stalled.sort_by_key(|(_, usage)| Reverse(usage.own));
        for (other, usage) in stalled {
            self.evict(other, usage);
            missing_bytes = missing_bytes.saturating_sub(usage.own);
            if missing_bytes == 0 {
                break;
            }
        }
        true
    }

    /// The budget, and the memory that the evicted connections are about to free.
    fn allowed_bytes(&self) -> usize {
        self.bytes_max.saturating_add(self.evicted_bytes.load(SeqCst))
    }

    fn is_over_budget(&self) -> bool {
        self.bytes() > self.allowed_bytes()
    }

    /// Queues a message for a connection, whose subscriber the caller has locked. This may evict any
    /// connection too.
    pub(crate) fn queue_message(
        &self,
        client: &ClientInfo,
        subscriber: &mut Subscriber,
        message: &Arc<SharedMessage>,
    ) {
        if !client.is_evicted() && subscriber.push(message) {
            let mut usage = client.usage();
            usage.own += REFERENCE_BYTES;
            usage.shared += message.bytes().len();
            client.set_usage(usage);
            self.own_bytes.fetch_add(REFERENCE_BYTES, SeqCst);
            self.enforce_budget();
        }
        if client.is_evicted() {
            subscriber.end(CloseReason::Buffers);
        }
    }

    fn enforce_budget(&self) {
        if self.is_over_budget() {
            self.evict_largest(&lock(&self.open));
        }
    }

    /// Evicts the largest connections until the rest fits. Pledged connections come last.
    fn evict_largest(&self, open: &ClientsById) {
        // Other threads keep reporting. The excess and the victims therefore come from the same readings, or
        // one connection could be evicted for memory that another has just freed.
        let usages = usages(open);
        let own_bytes: usize = usages.iter().map(|(_, usage)| usage.own).sum();
        let evicted = usages.iter().filter(|(client, _)| client.is_evicted());
        self.evicted_bytes.store(evicted.map(|(_, usage)| usage.total()).sum(), SeqCst);
        let bytes = own_bytes + self.broadcast_bytes.get();
        while bytes > self.allowed_bytes() {
            let remaining = usages.iter().filter(|(client, _)| !client.is_evicted());
            let pledged = remaining.clone().filter(|(client, _)| client.is_pledged());
            // If the pledged connections alone exceed the budget, closing the others would not save them.
            let can_spare = pledged.map(|(_, usage)| usage.total()).sum::<usize>() <= self.bytes_max;
            let largest =
                remaining.max_by_key(|(client, usage)| (can_spare && !client.is_pledged(), usage.total()));
            let Some((largest, usage)) = largest else { return };
            self.evict(largest, *usage);
        }
    }

    fn evict(&self, client: &ClientInfo, usage: ClientMemory) {
        self.evicted_bytes.fetch_add(usage.total(), SeqCst);
        client.mark_evicted();
    }

    /// Dismisses all connections, also later ones, because the gateway is stopping.
    pub(crate) fn stop(&self) {
        self.dismiss_up_to(EVERY_ID);
    }

    /// Ends the running commands, because the gateway is about to close their connections.
    pub(crate) fn give_up(&self) {
        self.is_out_of_time.store(true, SeqCst);
        self.wake_all();
    }

    pub(crate) fn has_given_up(&self) -> bool {
        self.is_out_of_time.load(SeqCst)
    }

    /// Asks every open connection to answer its running commands and close.
    pub(crate) fn dismiss(&self) {
        self.dismiss_up_to(self.total());
    }

    fn dismiss_up_to(&self, id: u64) {
        if self.last_dismissed_id.fetch_max(id, SeqCst) < id {
            self.wake_all();
        }
    }

    pub(crate) fn is_dismissed(&self, client: &ClientInfo) -> bool {
        client.id <= self.last_dismissed_id.load(SeqCst)
    }

    /// Makes every connection check its login and limits, even if it is idle.
    pub(crate) fn wake_all(&self) {
        self.list().iter().for_each(|client| client.wake());
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.last_dismissed_id.load(SeqCst) == EVERY_ID
    }
}

/// One reading of each connection's memory.
fn usages(open: &ClientsById) -> Vec<(&ClientInfo, ClientMemory)> {
    open.values().map(|client| (&**client, client.usage())).collect()
}

#[cfg(test)]
mod tests {
    use super::{ClientMemory, Clients, SharedMessage};
    use anser_resp::{Frame, Protocol};

    fn own(bytes: usize) -> ClientMemory {
        ClientMemory { own: bytes, shared: 0 }
    }

    #[test]
    fn pledged_connection_is_evicted_last() {
        let clients = Clients::new(100);
        let [pledged, other, idle] = [(); 3].map(|()| clients.add(([127, 0, 0, 1], 1).into()));
        clients.report(&pledged, own(70));
        pledged.set_pledged(true);
        clients.report(&other, own(40));
        assert_eq!([&pledged, &other].map(|client| client.is_evicted()), [false, true]);
        clients.remove(&other);
        clients.report(&idle, own(1));
        clients.report(&pledged, own(101));
        assert_eq!([&pledged, &idle].map(|client| client.is_evicted()), [true, false]);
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
    fn room_for_a_reply_is_reserved_until_the_next_report() {
        let clients = Clients::new(100);
        let [first, second] = [(); 2].map(|()| clients.add(([127, 0, 0, 1], 1).into()));
        assert!(clients.make_room(&first, 50));
        assert!(clients.make_room(&first, 60));
        assert!(!clients.make_room(&second, 60));
        clients.report(&first, own(0));
        assert!(clients.make_room(&second, 60));
        clients.remove(&second);
        assert_eq!(clients.bytes(), 0);
    }

    #[test]
    fn racing_threads_spare_a_small_connection_and_leak_no_memory() {
        let clients = Clients::new(100);
        let small = clients.add(([127, 0, 0, 1], 1).into());
        clients.report(&small, own(1));
        let churn = || {
            for _ in 0..2000 {
                let client = clients.add(small.address);
                for bytes in [60, 0, 200] {
                    clients.report(&client, own(bytes));
                }
                clients.remove(&client);
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(churn);
            scope.spawn(churn);
        });
        assert!(!small.is_evicted());
        assert_eq!((clients.bytes(), clients.allowed_bytes()), (1, 100));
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
