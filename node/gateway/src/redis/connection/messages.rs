//! Places a subscriber's messages among its replies.
//!
//! Invariant: a message that was queued before a command took effect precedes that command's reply. A message
//! follows the reply of the command that subscribed to it, or that chose its protocol.
//!
//! Another thread may queue a message at any time. Each pass therefore moves the messages once, between the
//! effect of its commands and their replies. `SUBSCRIBE` and `HELLO` hold later ones back from that move.
//!
//! Invariant (I-276): a client's own message follows the reply of the command that published it. Publishing
//! holds all later messages until the running commands are answered. No command is dispatched meanwhile,
//! so that neither a long pipeline nor a blocking pop prolongs the hold.

use super::{RedisConnection, Turn};
use crate::metrics::CloseReason;
use crate::redis::outcome::UNREAD_BYTES_MAX;
use crate::redis::session::pubsub;
use tokio::io::{AsyncRead, AsyncWrite};

impl<S: AsyncRead + AsyncWrite + Unpin> RedisConnection<S> {
    /// Moves the messages that have arrived during this turn, if there are any.
    pub(super) fn encode_new_messages(&mut self) -> Result<(), Turn> {
        let has_news = self.session.client.used_subscriber().is_some_and(|subscriber| subscriber.has_news());
        if has_news { self.encode_messages() } else { Ok(()) }
    }

    /// Whether messages wait for the reply of a command that has published.
    pub(super) fn holds_messages(&self) -> bool {
        self.session.client.used_subscriber().is_some_and(|subscriber| subscriber.awaits_release())
    }

    /// Moves those messages, once all replies are in the output. Returns whether it has ended a hold.
    pub(super) fn release_messages(&mut self) -> Result<bool, Turn> {
        if !self.holds_messages() || !self.pipeline.has_finished() || self.encoding.is_some() {
            return Ok(false);
        }
        self.session.client.subscriber().release();
        self.encode_messages()?;
        Ok(true)
    }

    /// Checks the subscriber's grants, and moves its messages to the output.
    pub(super) fn encode_messages(&mut self) -> Result<(), Turn> {
        const TOO_SLOW: &str = "it does not read its messages as fast as they are published";
        let messages = pubsub::commands::take_messages(&self.session).map_err(|reason| match reason {
            CloseReason::Buffers => self.overflow(TOO_SLOW),
            reason => Turn::Abort(reason),
        })?;
        if self.closing.is_some() {
            return Ok(());
        }
        for message in messages {
            self.socket.output.push(message);
            self.is_output_due = true;
            if self.socket.output.len() > UNREAD_BYTES_MAX {
                return Err(self.overflow(TOO_SLOW));
            }
        }
        Ok(())
    }
}
