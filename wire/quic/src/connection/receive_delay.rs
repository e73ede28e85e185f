//! Measures how long packets wait before a node handles them: in the socket's buffer, and then in the run
//! queue of their connection's thread. Under overload these queues are the longest, and no actor sees them.
//!
//! Both are first in, first out. So a *marker* with the current time joins a queue, and when it comes out,
//! everything older has left that queue. Not the kernel's timestamps, since quinn does not expose them.
//!
//! A delay counts from the time at which a running thread finds its queue long. One pause of a thread is
//! therefore no overload, unless the thread cannot catch up afterwards.
//!
//! Invariant: an idle node sends no markers, and an empty queue has no delay even if markers were lost.

use anser_proto::drivers::overload::early_refusal::Delay;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use tokio::net::UdpSocket;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// The interval between the markers of a queue, and so the precision of its delay.
const MARKER_INTERVAL_US: u64 = 5_000;
/// Most markers in the run queue of a thread that has stalled.
const QUEUED_MARKERS_MAX: usize = 1024;
/// The value of [`Lag::passed`] for a queue that is not known to hold anything.
const EMPTY: u64 = u64::MAX;
/// The approximate space in a socket's buffer that a datagram takes beyond its length.
const DATAGRAM_OVERHEAD_BYTES: usize = 1024;

/// A marker datagram: its time in the low half, and the bytes read until then in the high half. No QUIC
/// packet is as short. Only the process that sent it reads it, so it has no version.
pub(crate) type DelayMarker = [u8; 16];

/// The delays of one endpoint. Times are in microseconds since `created`.
#[derive(Debug)]
pub(crate) struct ReceiveDelay {
    created: Instant,
    socket: Lag,
    /// Weak, so that the port is free once its endpoint has closed.
    io: OnceLock<Weak<UdpSocket>>,
    batches: AtomicU64,
    buffer_bytes: AtomicU64,
    /// The bytes read from the socket, and their number when the last received marker was sent. The
    /// difference was ahead of that marker.
    read_bytes: AtomicU64,
    passed_bytes: AtomicU64,
    workers: Vec<(Handle, Arc<Lag>)>,
}

/// The progress of one queue.
#[derive(Debug)]
struct Lag {
    /// The time of the newest marker.
    marked: AtomicU64,
    /// Everything that joined the queue before this time has left it.
    passed: AtomicU64,
}

impl ReceiveDelay {
    /// `workers` are the runtimes that serve connections, other than the socket's own.
    pub fn new(workers: impl IntoIterator<Item = Handle>) -> ReceiveDelay {
        let workers = workers.into_iter().map(|runtime| (runtime, Arc::new(Lag::new()))).collect();
        ReceiveDelay {
            created: Instant::now(),
            socket: Lag::new(),
            io: OnceLock::new(),
            batches: AtomicU64::new(0),
            buffer_bytes: AtomicU64::new(u64::MAX),
            read_bytes: AtomicU64::new(0),
            passed_bytes: AtomicU64::new(0),
            workers,
        }
    }

    /// The index of the calling thread's runtime, if it is a worker.
    pub fn current_worker(&self) -> Option<usize> {
        let current = Handle::current().id();
        self.workers.iter().position(|(runtime, _)| runtime.id() == current)
    }

    /// The delay on a worker, or on the socket's own thread. `None` if it is too short to be measured.
    pub fn current(&self, worker: Option<usize>) -> Option<Delay> {
        let run_queue = worker.and_then(|index| self.workers.get(index)).map(|(_, lag)| lag.as_ref());
        let passed = run_queue.into_iter().chain([&self.socket]).map(|lag| lag.passed.load(Relaxed));
        let since = |passed: u64| self.now().saturating_sub(passed + MARKER_INTERVAL_US);
        let waited_us = passed.filter(|passed| *passed != EMPTY).map(since).sum();
        (waited_us > 0).then(|| {
            let queued_bytes = self.read_bytes.load(Relaxed).saturating_sub(self.passed_bytes.load(Relaxed));
            Delay { waited_us, buffer_share: queued_bytes as f64 / self.buffer_bytes.load(Relaxed) as f64 }
        })
    }

    /// The number of reads that have returned packets.
    pub fn batches(&self) -> u64 {
        self.batches.load(Relaxed)
    }

    /// Notes a read that has returned packets.
    pub fn count_batch(&self) {
        self.batches.fetch_add(1, Relaxed);
    }

    /// Sets the endpoint's socket. Only the first call has an effect.
    pub fn set_socket(&self, io: &Arc<UdpSocket>) {
        let _ = self.io.set(Arc::downgrade(io));
    }

    /// Whether the socket is open and holds no packet. It asks the kernel, since the runtime may be stuck.
    pub fn is_socket_empty(&self) -> bool {
        let Some(io) = self.io.get().and_then(Weak::upgrade) else { return false };
        let next = socket2::SockRef::from(&*io).peek_sender();
        next.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// Sets the size of the socket's receive buffer.
    pub(super) fn set_buffer_bytes(&self, bytes: usize) {
        self.buffer_bytes.store(bytes.max(1) as u64, Relaxed);
    }

    /// Notes a read that has emptied the socket.
    pub(super) fn socket_emptied(&self) {
        self.mark_workers();
        self.socket.passed.store(EMPTY, Relaxed);
        self.passed_bytes.store(self.read_bytes.load(Relaxed), Relaxed);
    }

    /// Notes any other read, with the lengths of its datagrams. Returns a marker, if the socket must send one
    /// to itself.
    pub fn socket_read(&self, lengths: impl Iterator<Item = usize>) -> Option<DelayMarker> {
        self.mark_workers();
        let bytes = lengths.map(|length| (length + DATAGRAM_OVERHEAD_BYTES) as u64).sum();
        let read_bytes = self.read_bytes.fetch_add(bytes, Relaxed) + bytes;
        let now = self.now();
        if self.socket.begin(now) {
            self.socket.marked.store(now, Relaxed);
        }
        self.socket.mark_if_due(now).then(|| (u128::from(read_bytes) << 64 | u128::from(now)).to_le_bytes())
    }

    /// Notes a marker that came out of the socket. A forged one can hide a delay, but not invent one.
    pub(super) fn marker_received(&self, marker: DelayMarker) {
        let marker = u128::from_le_bytes(marker);
        let time = marker as u64;
        if time <= self.socket.marked.load(Relaxed) {
            self.socket.passed.fetch_max(time, Relaxed);
            self.passed_bytes.fetch_max((marker >> 64) as u64, Relaxed);
        }
    }

    fn mark_workers(&self) {
        if self.workers.is_empty() {
            return;
        }
        let now = self.now();
        for (runtime, lag) in &self.workers {
            if Arc::strong_count(lag) <= QUEUED_MARKERS_MAX && lag.mark_if_due(now) {
                let lag = Arc::clone(lag);
                let created = self.created;
                runtime.spawn(async move { lag.marker_ran(now, micros_since(created)) });
            }
        }
    }

    fn now(&self) -> u64 {
        micros_since(self.created)
    }
}

impl Lag {
    fn new() -> Lag {
        Lag { marked: AtomicU64::new(0), passed: AtomicU64::new(EMPTY) }
    }

    /// Counts the delay from `now` if the queue was empty. Returns whether it was.
    fn begin(&self, now: u64) -> bool {
        self.passed.compare_exchange(EMPTY, now, Relaxed, Relaxed).is_ok()
    }

    /// Notes that the marker of time `marked` has left a run queue.
    fn marker_ran(&self, marked: u64, now: u64) {
        if self.marked.load(Relaxed) == marked {
            self.passed.store(EMPTY, Relaxed);
        } else if !self.begin(now) {
            self.passed.fetch_max(marked, Relaxed);
        }
    }

    /// Returns whether a marker is due, and if so records it.
    fn mark_if_due(&self, now: u64) -> bool {
        let is_due = now >= self.marked.load(Relaxed) + MARKER_INTERVAL_US;
        if is_due {
            self.marked.store(now, Relaxed);
        }
        is_due
    }
}

fn micros_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_micros()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    async fn advance_ms(ms: u64) {
        tokio::time::advance(Duration::from_millis(ms)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn socket_delay_is_the_age_of_the_last_marker_until_the_socket_is_empty() {
        let delay = ReceiveDelay::new([]);
        delay.set_buffer_bytes(8192);
        let read = || delay.socket_read([1024].into_iter());
        advance_ms(1000).await;
        assert_eq!((read(), delay.current(None)), (None, None), "idle time is no delay");
        advance_ms(100).await;
        let marker = read().unwrap();
        assert_eq!(read(), None, "one marker per interval");
        advance_ms(30).await;
        delay.marker_received([0xff; 16]);
        assert_eq!(delay.current(None), Some(Delay { waited_us: 125_000, buffer_share: 0.75 }));
        delay.marker_received(marker);
        delay.marker_received([0; 16]);
        assert_eq!(delay.current(None), Some(Delay { waited_us: 25_000, buffer_share: 0.25 }));
        delay.socket_emptied();
        delay.marker_received(marker);
        assert_eq!(delay.current(None), None);
    }

    #[test]
    fn run_queue_lags_only_if_its_thread_does_not_catch_up_after_a_pause() {
        let lag = Lag::new();
        let ran = |marked_ms: u64, now_ms: u64| {
            lag.marker_ran(marked_ms * 1000, now_ms * 1000);
            lag.passed.load(Relaxed)
        };
        assert!(lag.mark_if_due(10_000) && lag.mark_if_due(20_000) && lag.mark_if_due(30_000));
        assert_eq!([ran(10, 200), ran(20, 201)], [200_000; 2]);
        assert!(lag.mark_if_due(210_000) && lag.mark_if_due(220_000));
        assert_eq!([ran(30, 300), ran(210, 400), ran(220, 410)], [200_000, 210_000, EMPTY]);
    }
}
