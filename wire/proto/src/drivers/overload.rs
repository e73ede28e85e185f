//! The decisions with which nodes and clients keep an overload from wasting the nodes' CPU time, without I/O
//! or clocks. The transport, the SDK and the overload simulation run the same code.
//!
//! A node [refuses](early_refusal) the requests that it reads too late, and a client
//! [throttles](AdaptiveThrottle) itself after a refusal. Queues behind a request's admission belong to the
//! coordinator's load shedding. A client's [`ConcurrencyLimit`] keeps a queue out of its own connection.

mod concurrency;
pub mod early_refusal;
mod slot_wait;
mod throttle;

pub use concurrency::{ConcurrencyLimit, ServedAttempt};
use core::time::Duration;
pub use slot_wait::{QueuePlace, QueueProgress, SlotWait, SlotWaitStep};
pub use throttle::{AdaptiveThrottle, RefusedAttempt};

/// The time for which both ends of a client's connection expect an acknowledgement to be delayed, before QUIC
/// sends probes. It exceeds the wait in a node's socket until the first refusals have throttled the clients,
/// and equals the least retransmission timeout of TCP on Linux.
pub const CLIENT_ACK_DELAY_MS_MAX: u16 = 200;
/// The least latency that a client expects from a node that it throttles. An overloaded node is slower than
/// its history suggests, and a premature retry adds to its load.
pub const THROTTLED_LATENCY: Duration = Duration::from_millis(400);
