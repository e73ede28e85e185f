//! Closes a worker's connection where an error reply would end the worker.

use super::{LOG_TARGET, RedisConnection};
use crate::metrics::CloseReason;
use crate::redis::retry_codes::Neighbours;
use anser_resp::{ErrorClass, ErrorReply};
use tokio::io::{AsyncRead, AsyncWrite};

impl<S: AsyncRead + AsyncWrite + Unpin> RedisConnection<S> {
    /// Whether the connection closes instead of sending the next reply, which is an error. Workers exit on an
    /// error, but reconnect. Their libraries may then resend the whole pipeline, so that must have no write
    /// but a blocking command.
    pub(super) fn must_close_instead(&self, error: &ErrorReply, neighbours: Neighbours) -> bool {
        let is_only_blocking_write = self.session.writes_before_outage.take() == Some(self.answered_writes);
        // redis-py takes this error for a lost connection anyway.
        let is_loading = error.code() == b"LOADING" && !neighbours.connection_has_written;
        let is_worker_failure = error.class == ErrorClass::Unavailable
            && !is_loading
            && !neighbours.pipeline_has_written
            && self.session.would_error_end_worker();
        let will_reconnect = !self.session.ending.is_cancelled()
            || matches!(self.closing, Some(CloseReason::Failover | CloseReason::Shutdown));
        (is_only_blocking_write || is_worker_failure) && !neighbours.is_followed && will_reconnect
    }

    #[cold]
    pub(super) fn close_for_outage(&mut self, error: &ErrorReply) {
        const WHY: &str = "a command of a worker got no result";
        if let Some(suppressed) = self.session.service.warnings.admit(WHY) {
            let address = self.session.client.address;
            tracing::warn!(
                target: LOG_TARGET,
                %address,
                suppressed,
                "closed a Redis client's connection: {WHY}: {error}"
            );
        }
        self.closing.get_or_insert(CloseReason::Unavailable);
    }
}
