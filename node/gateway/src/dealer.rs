//! Distributes the connections of one listener among the gateway's threads.
//!
//! Invariant (I-255): a new connection goes to a thread with the least load, and stays there. The load is the
//! number of its connections, plus its share of the traffic that all connections cause between the nodes.
//!
//! Not a listener per thread with `SO_REUSEPORT`, since the kernel's hash spreads a small pool of connections
//! unevenly, and a second process could bind the same port unnoticed.

use crate::lock::lock;
use crate::stalls::Accepted;
use anser_proto::Tick;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// A small request's CPU time on the connections to peers, in percent of that on its client's connection.
const PEER_COST_PERCENT: usize = 50;

/// The queues from a listener to all threads.
///
/// Each connection travels with a *ticket* `T`, which must hold its place under the port's limit on
/// connections until it is dropped. That limit bounds the queues.
pub(crate) struct Dealer<T> {
    threads: Vec<ThreadQueue<T>>,
    /// Rotates among equally loaded threads.
    turn: AtomicUsize,
}

struct ThreadQueue<T> {
    sender: mpsc::UnboundedSender<InTransit<T>>,
    /// `None` once the thread has taken it.
    receiver: Mutex<Option<mpsc::UnboundedReceiver<InTransit<T>>>>,
    /// Each [`ThreadLoad`] holds a reference, so the reference count is the thread's load.
    load: Arc<()>,
}

/// A connection that is registered with no runtime.
struct InTransit<T> {
    socket: std::net::TcpStream,
    address: SocketAddr,
    newer_than: Tick,
    ticket: T,
    load: ThreadLoad,
}

/// The connections for one thread. Dropping this closes those that still wait.
pub(crate) struct Arrivals<T>(Option<mpsc::UnboundedReceiver<InTransit<T>>>);

/// A connection that has reached its thread.
pub(crate) struct Dealt<T> {
    pub accepted: Accepted,
    pub ticket: T,
    /// Must be kept until the connection closes.
    pub load: ThreadLoad,
}

/// Counts a connection towards its thread's load until it is dropped.
pub(crate) struct ThreadLoad {
    _reference: Arc<()>,
}

impl<T> Dealer<T> {
    pub(crate) fn new(threads: usize) -> Dealer<T> {
        let queue = |_| {
            let (sender, receiver) = mpsc::unbounded_channel();
            ThreadQueue { sender, receiver: Mutex::new(Some(receiver)), load: Arc::new(()) }
        };
        Dealer { threads: (0..threads).map(queue).collect(), turn: AtomicUsize::new(0) }
    }

    /// The connections of a thread, including those dealt so far. Only its first call gets any.
    pub(crate) fn arrivals(&self, thread: usize) -> Arrivals<T> {
        Arrivals(self.threads.get(thread).and_then(|queue| lock(&queue.receiver).take()))
    }

    /// Passes a connection to a thread. If all threads have stopped, it drops the connection and its ticket.
    /// `peers` has the number of each thread's connections to peers.
    pub(crate) fn deal(&self, accepted: Accepted, ticket: T, peers: &[usize]) {
        let Accepted { socket, address, newer_than } = accepted;
        let Some(queue) = self.least_loaded(peers) else { return };
        // Otherwise the listener's thread would keep polling the socket for the other thread.
        let Ok(socket) = socket.into_std() else { return };
        let load = ThreadLoad { _reference: Arc::clone(&queue.load) };
        // This fails only if the thread has just stopped.
        let _ = queue.sender.send(InTransit { socket, address, newer_than, ticket, load });
    }

    fn least_loaded(&self, peers: &[usize]) -> Option<&ThreadQueue<T>> {
        let count = self.threads.len();
        let first = self.turn.fetch_add(1, Relaxed).checked_rem(count)?;
        let connections: usize = self.threads.iter().map(ThreadQueue::connections).sum();
        let cost_per_peer = (connections * PEER_COST_PERCENT).checked_div(peers.iter().sum()).unwrap_or(0);
        let load = |(thread, queue): &(usize, &ThreadQueue<T>)| {
            100 * queue.connections() + cost_per_peer * peers.get(*thread).unwrap_or(&0)
        };
        let candidates = self.threads.iter().enumerate().cycle().skip(first).take(count);
        let (_, queue) = candidates.filter(|(_, queue)| !queue.sender.is_closed()).min_by_key(load)?;
        Some(queue)
    }
}

impl<T> ThreadQueue<T> {
    fn connections(&self) -> usize {
        // One reference is this queue's own.
        Arc::strong_count(&self.load) - 1
    }
}

impl<T> Arrivals<T> {
    /// Waits for the next connection, and registers it with the calling thread's runtime. Cancelling it loses
    /// no connection.
    pub(crate) async fn next(&mut self) -> Dealt<T> {
        while let Some(receiver) = &mut self.0
            && let Some(InTransit { socket, address, newer_than, ticket, load }) = receiver.recv().await
        {
            if let Ok(socket) = TcpStream::from_std(socket) {
                return Dealt { accepted: Accepted { socket, address, newer_than }, ticket, load };
            }
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::net::TcpListener;

    async fn deal<T>(dealer: &Dealer<T>, ticket: T, peers: &[usize]) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let socket = TcpStream::connect(address).await.unwrap();
        dealer.deal(Accepted { socket, address, newer_than: Tick(7) }, ticket, peers);
    }

    fn waiting<T>(arrivals: &mut Arrivals<T>) -> Vec<Dealt<T>> {
        std::iter::from_fn(|| arrivals.next().now_or_never()).collect()
    }

    /// I-255: a new Redis or HTTP connection goes to a thread with the least load from that protocol and from
    /// peers, and stays there. Also checked by `thread_that_serves_a_peer_gets_fewer_clients`.
    #[tokio::test]
    async fn connection_goes_to_the_thread_with_the_fewest() {
        let dealer = Dealer::new(3);
        for _ in 0..6 {
            deal(&dealer, (), &[]).await;
        }
        let mut threads = [0, 1, 2].map(|thread| dealer.arrivals(thread));
        let mut open = threads.each_mut().map(waiting);
        assert_eq!(open.each_ref().map(Vec::len), [2, 2, 2]);
        assert_eq!(open[0][0].accepted.newer_than, Tick(7));

        open[2].clear();
        for _ in 0..2 {
            deal(&dealer, (), &[]).await;
        }
        assert_eq!(threads.each_mut().map(|arrivals| waiting(arrivals).len()), [0, 0, 2]);
    }

    #[tokio::test]
    async fn thread_that_serves_a_peer_gets_fewer_clients() {
        for (peers, expected) in [([1, 0, 1], [6, 12, 6]), ([5, 5, 5], [8, 8, 8])] {
            let dealer = Dealer::new(3);
            for _ in 0..24 {
                deal(&dealer, (), &peers).await;
            }
            assert_eq!([0, 1, 2].map(|thread| waiting(&mut dealer.arrivals(thread)).len()), expected);
        }
    }

    #[tokio::test]
    async fn stopped_thread_releases_its_tickets_and_gets_no_more() {
        let dealer = Dealer::new(2);
        let ticket = Arc::new(());
        deal(&dealer, ticket.clone(), &[]).await;
        drop(dealer.arrivals(0));
        assert_eq!(Arc::strong_count(&ticket), 1);
        for _ in 0..2 {
            deal(&dealer, ticket.clone(), &[]).await;
        }
        assert_eq!(waiting(&mut dealer.arrivals(1)).len(), 2);
    }
}
