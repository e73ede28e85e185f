//! Decides whether the commands that have waited through a [stall](crate::stalls) may start.
//!
//! A client that has given up has closed its connection, but that end arrives behind all its input. The
//! connection therefore starts nothing, and reads until the input pauses or ends.
//!
//! Invariant (I-365): such a command starts only after a brief stall, and only if the input has not ended.
//! Its client's library must be known to close the connection at a timeout, unless it is only connecting.
//! A worker's lone enqueue starts nevertheless, since its job would be acknowledged without it (I-644).

use super::RedisConnection;
use crate::metrics::CloseReason;
use crate::stalls::DEPARTURE_WAIT;
use anser_proto::Tick;
use anser_resp::{Decoder, Limits};
use bytes::Bytes;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

/// Further input prolongs a check up to this time. A shared connection may never pause for long.
const CHECK_TIME_MAX: Duration = Duration::from_secs(1);
/// More than the socket buffers of both ends hold, so a client that sends this much has outlasted the stall.
const CHECKED_BYTES_MAX: usize = 16 << 20;
const HANDSHAKE_BYTES_MAX: usize = 4 << 10;

/// The wait for the end of the input.
pub(super) struct StallCheck {
    stall_end: Tick,
    started: Instant,
    /// Whether every stall since the input arrived was brief.
    is_brief: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> RedisConnection<S> {
    /// Whether commands that were read before a stall have not started.
    pub(super) fn has_stalled_commands(&self) -> bool {
        (self.has_further_commands() || !self.pipeline.is_idle())
            && self.input_watch.has_stalled_since_read()
            && (self.has_further_commands() || self.pipeline.has_waiting_commands())
    }

    /// Whether the check needs more input.
    pub(super) fn is_seeking_end(&self) -> bool {
        self.stall_check.is_some() && self.socket.input.len() < CHECKED_BYTES_MAX
    }

    /// When the check ends, unless more input arrives.
    pub(super) fn stall_check_deadline(&self) -> Option<Instant> {
        let started = self.stall_check.as_ref()?.started;
        Some((self.socket.arrival.max(started) + DEPARTURE_WAIT).min(started + CHECK_TIME_MAX))
    }

    /// Begins, continues or ends the check.
    #[cold]
    pub(super) fn check_after_stall(&mut self) {
        let detector = self.session.store().sockets().detector();
        let stall_end = detector.last_end();
        let is_brief = detector.was_brief() && self.stall_check.as_ref().is_none_or(|check| check.is_brief);
        if self.stall_check.as_ref().is_none_or(|check| check.stall_end != stall_end) {
            self.stall_check = Some(Box::new(StallCheck { stall_end, started: Instant::now(), is_brief }));
        }
        let is_due = self.stall_check_deadline().is_some_and(|deadline| deadline <= Instant::now());
        let has_seen_all = self.socket.pause().is_some() || !self.is_seeking_end();
        let has_paused = is_due && has_seen_all;
        let must_close = self.closing.is_some()
            || (self.session.may_give_up_silently() && !self.has_only_handshake())
            || self.socket.is_end_known()
            || (has_paused && !is_brief);
        if must_close && self.has_only_worker_enqueue() {
            self.session.ignore_departure();
        } else if must_close {
            self.stall_check = None;
            self.closing.get_or_insert(CloseReason::Stall);
            return self.pipeline.halt();
        }
        if (must_close || has_paused) && self.input_watch.renew(stall_end) {
            self.stall_check = None;
            self.session.waits.restart();
        }
    }

    fn has_only_worker_enqueue(&self) -> bool {
        self.closing.is_none()
            && self.pipeline.is_idle()
            && !self.session.may_give_up_silently()
            && self.dispatcher.is_only_worker_enqueue(self.socket.copy_input(CHECKED_BYTES_MAX))
    }

    /// Whether the waiting commands only set up the connection. Its library has not named itself yet then.
    fn has_only_handshake(&self) -> bool {
        let is_short = self.socket.input.len() <= HANDSHAKE_BYTES_MAX;
        if !is_short || !self.pipeline.is_idle() || self.dispatcher.has_command() {
            return false;
        }
        let mut input = self.socket.input.clone();
        let mut decoder = Decoder::new(Limits::BEFORE_LOGIN);
        while !input.is_empty() {
            if !matches!(decoder.decode(&mut input), Ok(Some(arguments)) if is_handshake(&arguments)) {
                return false;
            }
        }
        true
    }
}

fn is_handshake(arguments: &[Bytes]) -> bool {
    let has_word = |position: usize, word: &[u8]| {
        arguments.get(position).is_some_and(|argument| argument.eq_ignore_ascii_case(word))
    };
    has_word(0, b"hello") || has_word(0, b"auth") || (has_word(0, b"client") && has_word(1, b"setinfo"))
}
