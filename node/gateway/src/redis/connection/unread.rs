//! The limits on the replies that a client has not read.
//!
//! A client that does not read is not simply paused, since many libraries send a whole pipeline before they
//! read, and would deadlock. Its commands continue until the unread replies reach their limit.
//!
//! Invariant (I-320): that limit closes no connection whose replies may hold a popped element. Its commands
//! with large replies are refused instead, and only the budget of all connections can still close it.

use super::{LOG_TARGET, RedisConnection, Turn};
use crate::metrics::CloseReason;
use crate::redis::outcome::UNREAD_BYTES_MAX;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// While the client is reading, its commands pause at this size of unread replies.
const UNREAD_BYTES_PAUSE: usize = 4 << 20;
/// A client has stopped reading if it has accepted no output for this long.
pub(super) const STALL: Duration = Duration::from_secs(1);
/// With a small budget, commands are refused once the unread replies take the budget divided by this number.
const BUDGET_PARTS: usize = 2;

impl<S: AsyncRead + AsyncWrite + Unpin> RedisConnection<S> {
    /// Whether new commands wait for the client to read.
    pub(super) fn must_pause(&self) -> bool {
        self.socket.output.len() > UNREAD_BYTES_PAUSE && !self.session.client.has_stalled_for(STALL)
    }

    /// Whether the commands that may have large replies are refused.
    pub(super) fn is_backlogged(&self) -> bool {
        let unread_bytes = self.socket.output.len();
        unread_bytes > UNREAD_BYTES_PAUSE
            && unread_bytes
                > UNREAD_BYTES_MAX.min(self.session.store().config().buffer_bytes_max / BUDGET_PARTS)
            && self.may_owe_data()
    }

    /// Whether the connection must close.
    pub(super) fn has_too_many_unread_replies(&self) -> bool {
        self.socket.output.len() > UNREAD_BYTES_MAX
            && self.session.client.has_stalled_for(STALL)
            && !self.may_owe_data()
    }

    /// Whether the client may not have read the reply to a write in a linearizable keyspace.
    fn may_owe_data(&self) -> bool {
        self.session.writes() > self.answered_writes && self.session.is_linearizable()
    }

    #[cold]
    pub(super) fn overflow(&self, why: &'static str) -> Turn {
        if let Some(suppressed) = self.session.service.warnings.admit(why) {
            let address = self.session.client.address;
            tracing::warn!(
                target: LOG_TARGET,
                %address,
                suppressed,
                "closed a Redis client's connection: {why}"
            );
        }
        Turn::Abort(CloseReason::Buffers)
    }
}
