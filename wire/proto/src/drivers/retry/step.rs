//! The actions that the driver asks of its caller.

use super::OpError;
use core::time::Duration;

/// The caller's next action. After each but the last, it asks the driver again.
#[derive(Clone, Debug, PartialEq)]
pub enum RetryStep {
    /// Send an attempt, and [record](super::RetryDriver::record) its result.
    Try {
        /// The index of the node to ask.
        candidate: usize,
        /// The timeout of the attempt.
        slice: Duration,
        /// Whether an earlier attempt may have been applied: the `retry` flag of a write.
        retry: bool,
    },
    /// Back off.
    Wait(Duration),
    /// The write was not applied, because its timestamp was refused. Give it a new request ID and a new
    /// timestamp.
    Reissue {
        /// The time that the node asks for, as Unix time in milliseconds; `None` for the current time.
        node_ms: Option<u64>,
    },
    /// The timestamp of a write in doubt was refused, and its reply is
    /// [kept](super::RetryDriver::keep_reply). Give it a new timestamp under the same request ID.
    Restamp {
        /// The time that the node asks for, as Unix time in milliseconds.
        node_ms: u64,
    },
    /// Wait this long, choose the candidates again, and [report them](super::RetryDriver::reroute).
    Reroute(Duration),
    /// Wait at most this long for the [overdue](super::RetryDriver::record_overdue) attempts.
    AwaitOverdue(Duration),
    /// The request has ended. A write is unknown if [`OpError::maybe_applied`] is set, and failed otherwise.
    GiveUp(OpError),
}
