//! Lets a write learn of the clients that have left just before it, on any request thread.
//!
//! A client that times out may close one connection and write on another within microseconds. The thread of
//! the first connection may not have run by then. While a thread has a client that has waited for long, each
//! write therefore first lets that thread poll its sockets. Not always, since that costs a thread hop, and
//! clients do not give up on prompt replies. Deliberately absent: a timer per request.

use super::{Store, StoreError};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// A client is *late* once it has waited for a reply through one whole such period.
const PERIOD: Duration = Duration::from_millis(50);

/// The threads that have late clients.
pub(super) struct LateThreads {
    /// Their number. It is all that a write reads while there are none.
    count: AtomicUsize,
    threads: Vec<SocketPolls>,
}

/// The requests to one thread to poll its sockets.
#[derive(Default)]
struct SocketPolls {
    has_late_clients: AtomicBool,
    requested: AtomicU64,
    /// The number of requests that preceded the last poll.
    served: watch::Sender<u64>,
    wake: Notify,
}

/// Counts the clients of one thread that wait for a reply.
#[derive(Default)]
pub(super) struct WaitingClients {
    period: Cell<u64>,
    /// Those that began to wait in this period, in the previous one, and earlier.
    current: Cell<usize>,
    previous: Cell<usize>,
    late: Cell<usize>,
    /// Whether the thread's task is counting periods.
    is_ticking: Cell<bool>,
}

/// Counts a client as waiting until it is dropped.
pub(crate) struct WaitingClient {
    store: Store,
    period: u64,
}

impl LateThreads {
    pub(super) fn new(threads: usize) -> LateThreads {
        LateThreads {
            count: AtomicUsize::new(0),
            threads: (0..threads).map(|_| SocketPolls::default()).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count.load(SeqCst) == 0
    }
}

impl Store {
    /// Notes that a client begins to wait for a reply.
    pub(crate) fn note_waiting_client(&self) -> WaitingClient {
        let waiting = &self.0.waiting_clients;
        waiting.current.update(|count| count + 1);
        if !waiting.is_ticking.replace(true) {
            self.socket_polls().wake.notify_one();
        }
        WaitingClient { store: self.clone(), period: waiting.period.get() }
    }

    /// Waits, until `start_by`, for each thread with late clients to find out which of them have left.
    pub(crate) async fn notice_departures(&self, start_by: Instant) -> Result<(), StoreError> {
        let threads = &self.node_wide().late_threads.threads;
        for polls in threads.iter().filter(|polls| polls.has_late_clients.load(SeqCst)) {
            let request = polls.requested.fetch_add(1, SeqCst) + 1;
            polls.wake.notify_one();
            let mut served = polls.served.subscribe();
            let is_served = async { served.wait_for(|served| *served >= request).await.is_ok() };
            self.wait_to_start(start_by, is_served).await?;
        }
        Ok(())
    }

    /// The thread's task, which counts the periods and serves the requests to poll.
    pub(super) async fn watch_waiting_clients(self) {
        let waiting = &self.0.waiting_clients;
        let polls = self.socket_polls();
        let mut periods = interval(PERIOD);
        periods.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = periods.tick(), if waiting.is_ticking.get() => self.end_period(),
                () = polls.wake.notified() => {
                    let requested = polls.requested.load(SeqCst);
                    // The runtime polls the sockets during the first yield. The connections that this wakes
                    // have run by the end of the second.
                    yield_now().await;
                    yield_now().await;
                    polls.served.send_replace(requested);
                }
            }
        }
    }

    fn end_period(&self) {
        let WaitingClients { period, current, previous, late, is_ticking } = &self.0.waiting_clients;
        period.update(|period| period + 1);
        late.set(late.get() + previous.replace(current.take()));
        is_ticking.set(previous.get() > 0);
        self.publish_lateness();
    }

    fn publish_lateness(&self) {
        let is_late = self.0.waiting_clients.late.get() > 0;
        let count = &self.node_wide().late_threads.count;
        match (self.socket_polls().has_late_clients.swap(is_late, SeqCst), is_late) {
            (false, true) => _ = count.fetch_add(1, SeqCst),
            (true, false) => _ = count.fetch_sub(1, SeqCst),
            (false, false) | (true, true) => {}
        }
    }

    fn socket_polls(&self) -> &SocketPolls {
        let polls = self.node_wide().late_threads.threads.get(self.thread());
        polls.unwrap_or_else(|| unreachable!("every thread with a mailbox has an entry"))
    }
}

impl Drop for WaitingClient {
    fn drop(&mut self) {
        let waiting = &self.store.0.waiting_clients;
        match waiting.period.get() - self.period {
            0 => waiting.current.update(|count| count - 1),
            1 => waiting.previous.update(|count| count - 1),
            _ => {
                waiting.late.update(|count| count - 1);
                self.store.publish_lateness();
            }
        }
    }
}
