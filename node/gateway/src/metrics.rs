//! The gateway's metrics. Their help texts are in the node, with all others.
//!
//! Invariant: every label has a closed set of values, and every series exists from the start at 0.

use ::metrics::{Counter, Gauge, counter, gauge};

const CLOSED: &str = "anser_redis_connections_closed_total";
const ERRORS: &str = "anser_redis_errors_total";
const LOGINS: &str = "anser_redis_logins_total";
/// The error codes that have their own series. Scripts can return any code.
const CODES: [&str; 12] = [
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
    /// The node is stopping.
    Shutdown,
}

impl CloseReason {
    const ALL: [CloseReason; 6] = [
        CloseReason::Client,
        CloseReason::Protocol,
        CloseReason::Buffers,
        CloseReason::Access,
        CloseReason::Handshake,
        CloseReason::Shutdown,
    ];

    fn name(self) -> &'static str {
        match self {
            CloseReason::Client => "client",
            CloseReason::Protocol => "protocol",
            CloseReason::Buffers => "buffers",
            CloseReason::Access => "access",
            CloseReason::Handshake => "handshake",
            CloseReason::Shutdown => "shutdown",
        }
    }
}

/// Handles to the gateway's series.
#[derive(Clone)]
pub struct Metrics {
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
        Metrics {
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
    }

    /// Counts received commands.
    pub fn commands(&self, count: u64) {
        self.commands.increment(count);
    }

    /// Counts an error reply by its code, the first word of `text`.
    pub fn error(&self, text: &[u8]) {
        let code = text.split(|byte| *byte == b' ').next().unwrap_or_default();
        let known = CODES.iter().zip(&self.errors).find(|(known, _)| known.as_bytes() == code);
        known.map_or(&self.other_errors, |(_, series)| series).increment(1);
    }

    /// Counts a script that runs again because its key changed.
    pub fn script_retry(&self) {
        self.script_retries.increment(1);
    }

    /// Sets the size of all connections' buffers.
    pub fn buffer_bytes(&self, bytes: usize) {
        self.buffer_bytes.set(bytes as f64);
    }

    pub(crate) fn login(&self, is_ok: bool) {
        counter!(LOGINS, "outcome" => if is_ok { "ok" } else { "denied" }).increment(1);
    }
}
