//! The gateway's metrics. Their help texts are in the node, with all others.
//!
//! Invariant: every label has a closed set of values, and every series exists from the start at 0.

use crate::lock::lock;
use crate::{fallbacks, refusals};
use ::metrics::{Counter, Gauge, counter, gauge};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

const CLOSED: &str = "anser_redis_connections_closed_total";
const ERRORS: &str = "anser_redis_errors_total";
const LOGINS: &str = "anser_redis_logins_total";
/// The error codes that have their own series. Scripts can return any code.
pub(crate) const CODES: [&str; 12] = [
    "ERR",
    "WRONGTYPE",
    "EXECABORT",
    "NOSCRIPT",
    "NOREPLICAS",
    "TRYAGAIN",
    "LOADING",
    "UNKNOWN",
    "OOM",
    "NOAUTH",
    "WRONGPASS",
    "NOPERM",
];
const OTHER_CODE: &str = "other";

/// Why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The client closed it or sent `QUIT`, or the socket failed.
    Client,
    /// The client sent malformed input.
    Protocol,
    /// Its buffers, or those of all connections, exceeded their limit.
    Buffers,
    /// The client did not log in in time, or lost its access.
    Access,
    /// The TLS handshake failed or timed out.
    Handshake,
    /// The node is stopping, or its decommission has begun.
    Shutdown,
    /// It had subscriptions, and may have missed messages.
    Gap,
    /// Its commands waited while the process did not run.
    Stall,
    /// Its blocking command, or another command of a worker, got no result from the replicas.
    Unavailable,
    /// Its client uses Sentinel, and this node can no longer serve it.
    Failover,
    /// It was idle for `[redis] idle_timeout`.
    Idle,
}

impl CloseReason {
    const ALL: [CloseReason; 11] = [
        CloseReason::Client,
        CloseReason::Protocol,
        CloseReason::Buffers,
        CloseReason::Access,
        CloseReason::Handshake,
        CloseReason::Shutdown,
        CloseReason::Gap,
        CloseReason::Stall,
        CloseReason::Unavailable,
        CloseReason::Failover,
        CloseReason::Idle,
    ];

    fn name(self) -> &'static str {
        match self {
            CloseReason::Client => "client",
            CloseReason::Protocol => "protocol",
            CloseReason::Buffers => "buffers",
            CloseReason::Access => "access",
            CloseReason::Handshake => "handshake",
            CloseReason::Shutdown => "shutdown",
            CloseReason::Gap => "gap",
            CloseReason::Stall => "stall",
            CloseReason::Unavailable => "unavailable",
            CloseReason::Failover => "failover",
            CloseReason::Idle => "idle",
        }
    }
}

/// A counter that any thread reads, but only one writes. It therefore needs no atomic addition.
#[derive(Default)]
pub(crate) struct ThreadCounter(AtomicU64);

impl ThreadCounter {
    pub(crate) fn add(&self, count: u64) {
        self.0.store(self.get() + count, Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// One thread's part of the counters in `INFO`, since a metric's handle cannot be read. Parts share no cache
/// line.
#[derive(Default)]
#[repr(align(128))]
pub(crate) struct Totals {
    pub(crate) commands: ThreadCounter,
    pub(crate) rejected_connections: ThreadCounter,
    pub(crate) input_bytes: ThreadCounter,
    pub(crate) output_bytes: ThreadCounter,
    pub(crate) errors: ThreadCounter,
    errors_by_code: [ThreadCounter; CODES.len()],
}

/// One thread's handles to the gateway's series.
#[derive(Clone)]
pub struct Metrics {
    totals: Arc<Totals>,
    /// The totals of every thread.
    all_totals: Arc<Mutex<Vec<Arc<Totals>>>>,
    connections: Gauge,
    rejected: Counter,
    commands: Counter,
    errors: [Counter; CODES.len()],
    other_errors: Counter,
    script_retries: Counter,
    buffer_bytes: Gauge,
    pub(crate) requests_waiting: Gauge,
}

impl Metrics {
    /// Registers every series with the current recorder.
    pub fn register() -> Metrics {
        for reason in CloseReason::ALL {
            counter!(CLOSED, "reason" => reason.name()).increment(0);
        }
        for outcome in ["ok", "denied"] {
            counter!(LOGINS, "outcome" => outcome).increment(0);
        }
        refusals::register();
        fallbacks::register();
        let totals = Arc::default();
        Metrics {
            all_totals: Arc::new(Mutex::new(vec![Arc::clone(&totals)])),
            totals,
            connections: gauge!("anser_redis_connections"),
            rejected: counter!("anser_redis_connections_rejected_total"),
            commands: counter!("anser_redis_commands_total"),
            errors: CODES.map(|code| counter!(ERRORS, "code" => code)),
            other_errors: counter!(ERRORS, "code" => OTHER_CODE),
            script_retries: counter!("anser_redis_script_retries_total"),
            buffer_bytes: gauge!("anser_redis_buffer_bytes"),
            requests_waiting: gauge!("anser_redis_requests_waiting"),
        }
    }

    /// Handles to the same series, with a new part of the totals.
    pub(crate) fn for_new_thread(&self) -> Metrics {
        let totals = Arc::default();
        lock(&self.all_totals).push(Arc::clone(&totals));
        Metrics { totals, ..self.clone() }
    }

    /// Counts an accepted connection, until [`Metrics::connection_closed`].
    pub fn connection_opened(&self) {
        self.connections.increment(1);
    }

    /// Counts the end of an accepted connection.
    pub fn connection_closed(&self, reason: CloseReason) {
        self.connections.decrement(1);
        counter!(CLOSED, "reason" => reason.name()).increment(1);
    }

    /// Counts a connection that exceeded the connection limit.
    pub fn connection_rejected(&self) {
        self.rejected.increment(1);
        self.totals.rejected_connections.add(1);
    }

    /// Counts received commands.
    pub fn commands(&self, count: u64) {
        self.commands.increment(count);
        self.totals.commands.add(count);
    }

    /// Counts an error reply by its code.
    pub fn error(&self, code: &[u8]) {
        let index = CODES.iter().position(|known| known.as_bytes() == code);
        index.and_then(|index| self.errors.get(index)).unwrap_or(&self.other_errors).increment(1);
        self.totals.errors.add(1);
        if let Some(of_code) = index.and_then(|index| self.totals.errors_by_code.get(index)) {
            of_code.add(1);
        }
    }

    /// Counts a script that runs again because its key changed.
    pub fn script_retry(&self) {
        self.script_retries.increment(1);
    }

    /// Sets the size of all connections' buffers.
    pub fn buffer_bytes(&self, bytes: usize) {
        self.buffer_bytes.set(bytes as f64);
    }

    /// The sum of a counter over all threads.
    pub(crate) fn total(&self, counter: impl Fn(&Totals) -> &ThreadCounter) -> u64 {
        lock(&self.all_totals).iter().map(|totals| counter(totals).get()).sum()
    }

    /// The number of error replies of all threads, for each of [`CODES`].
    pub(crate) fn errors_by_code(&self) -> [u64; CODES.len()] {
        let all_totals = lock(&self.all_totals);
        std::array::from_fn(|index| {
            all_totals
                .iter()
                .filter_map(|totals| totals.errors_by_code.get(index))
                .map(ThreadCounter::get)
                .sum()
        })
    }

    /// This thread's part of the totals.
    pub(crate) fn totals(&self) -> Arc<Totals> {
        Arc::clone(&self.totals)
    }

    pub(crate) fn login(&self, is_ok: bool) {
        counter!(LOGINS, "outcome" => if is_ok { "ok" } else { "denied" }).increment(1);
    }
}
