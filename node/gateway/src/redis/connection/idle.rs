//! Finds the connections that have been idle for `[redis] idle_timeout`.
//!
//! Invariant (I-611): a connection is not idle while it has a subscription, or while a command has no reply
//! yet or that reply is not sent. That includes a blocking command. Any input starts the time again.

use super::RedisConnection;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

/// The least timeout of a worker that runs its job, since the node knows its host by this connection. A
/// leaked connection whose last pop has succeeded looks the same.
const JOB_TIMEOUT_MIN: Duration = Duration::from_secs(3600);

impl<S: AsyncRead + AsyncWrite + Unpin> RedisConnection<S> {
    /// Updates the idle deadline after a pass. Returns whether it has been reached.
    pub(super) fn has_idled_out(&mut self) -> bool {
        let Some(timeout) = self.session.store().config().idle_timeout else { return false };
        let is_busy = !self.pipeline.replies.is_empty()
            || self.encoding.is_some()
            || !self.socket.is_flushed()
            || !self.needs_input;
        if is_busy || self.session.client.is_subscribed() {
            self.idle_deadline = None;
            return false;
        }
        let timeout = if self.session.has_taken_job() { timeout.max(JOB_TIMEOUT_MIN) } else { timeout };
        let now = Instant::now();
        // A single pass may have read a command and sent its reply.
        let deadline = self.idle_deadline.unwrap_or(now + timeout).max(self.socket.arrival + timeout);
        self.idle_deadline = Some(deadline);
        deadline <= now
    }
}
