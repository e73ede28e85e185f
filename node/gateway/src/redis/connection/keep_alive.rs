//! Keeps the client of a long block from timing out, with `QUEUED` replies that arrive while `EXEC` runs.
//!
//! Most libraries limit the wait for each reply, and some then send the block again. A block that always
//! takes longer would be applied once for each attempt, and never succeed.
//!
//! Invariant (I-411): the deferred replies precede every other reply. A client that waits for them before it
//! sends more gets them after a short pause, and causes only a few such pauses in each block.

use super::RedisConnection;
use super::replies::Due;
use anser_resp::{Frame, Protocol};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

/// The first replies of a block are never deferred, so that a small block costs nothing.
const PROMPT_REPLIES: usize = 256;
/// Most deferred replies. They last for five minutes.
const DEFERRED_MAX: usize = 600;
/// The time between two of them while `EXEC` runs, and the pause of the input that releases them all.
const INTERVAL: Duration = Duration::from_millis(500);
/// After this many such pauses, a block defers no further replies.
const PAUSES_MAX: u8 = 2;
const QUEUED: &str = "QUEUED";

/// The `QUEUED` replies since the last other reply. They are all equal, so only their number matters.
#[derive(Default)]
pub(super) struct KeepAlive {
    replies: usize,
    deferred: usize,
    pauses: u8,
    /// The time of the next deferred reply, if there is one.
    pub(super) due_at: Option<Instant>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> RedisConnection<S> {
    /// Returns whether a reply is deferred. Otherwise it may be encoded.
    pub(super) fn defer_reply(&mut self, due: &Due) -> bool {
        if !matches!(&due.frame, Frame::Simple(text) if text == QUEUED) {
            if self.keep_alive.replies > 0 {
                self.encode_deferred(self.keep_alive.deferred);
                self.keep_alive = KeepAlive::default();
            }
            return false;
        }
        self.keep_alive.replies += 1;
        let KeepAlive { replies, deferred, pauses, .. } = self.keep_alive;
        let is_deferred = replies > PROMPT_REPLIES
            && deferred < DEFERRED_MAX
            && pauses < PAUSES_MAX
            && self.dispatcher.is_in_block()
            // Otherwise the client may wait for each reply.
            && (self.has_further_commands() || !self.pipeline.replies.is_empty());
        self.keep_alive.deferred += usize::from(is_deferred);
        if self.keep_alive.deferred > 0 {
            self.keep_alive.due_at = Some(Instant::now() + INTERVAL);
        }
        is_deferred
    }

    /// Encodes the deferred replies whose time has come.
    pub(super) fn keep_client_waiting(&mut self) {
        let Some(due_at) = self.keep_alive.due_at.filter(|_| self.encoding.is_none()) else { return };
        let is_running = !self.pipeline.replies.is_empty();
        let now = Instant::now();
        if is_running && now >= due_at {
            self.keep_alive.due_at = Some(now + INTERVAL);
            // A proxy still accepts a few for a client that has left, which would then seem to read (I-334).
            if !self.socket.is_end_known() {
                self.encode_deferred(1);
            }
        } else if !is_running && (now >= due_at || self.closing.is_some()) {
            self.keep_alive.pauses += 1;
            self.encode_deferred(self.keep_alive.deferred);
        }
    }

    fn encode_deferred(&mut self, count: usize) {
        for _ in 0..count {
            Frame::status(QUEUED).encode(Protocol::Resp2, &mut self.socket.output.replies);
        }
        self.is_output_due |= count > 0;
        self.keep_alive.deferred -= count;
        if self.keep_alive.deferred == 0 {
            self.keep_alive.due_at = None;
        }
    }
}
