//! Makes later writes wait for the unfinished ones of a connection whose client may have left.
//!
//! Invariant (I-334): that begins in the pass that finds the end of the input. It ends with the last command,
//! or once the client has shown that it still reads, since it has then closed only its sending side.

use super::RedisConnection;
use crate::metrics::CloseReason;
use crate::store::{StoreError, WriteKind, WriteSet, WriteTarget};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

/// The input that is searched for further writes. Only behind a blocking pop can there be more.
const SEARCHED_BYTES_MAX: usize = 512 << 10;
/// A closed socket answers output with a reset within this time, after which every write fails.
const RESET_WAIT: Duration = Duration::from_secs(1);

/// What a connection knows about the end of its input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    Unnoticed,
    /// No output has been sent since.
    Noticed,
    /// The time of the first output since.
    Probed(Instant),
    /// The client has accepted output after [`RESET_WAIT`].
    Reading,
}

impl<S: AsyncRead + AsyncWrite + Unpin> RedisConnection<S> {
    /// Abandons the unfinished writes once the input has ended. Also once the node closes the connection,
    /// since it then starts no further command.
    pub(super) fn track_departure(&mut self) {
        if self.closing.is_none() && !self.socket.is_end_known() {
            return;
        }
        if !self.session.ignores_departure() {
            if self.socket.is_end_known() {
                self.session.parted.cancel();
            }
        } else if !self.pipeline.is_idle() {
            self.session.removals.has_outlasted_client.set(true);
        }
        let has_finished =
            self.pipeline.is_idle() && (self.closing.is_some() || !self.has_further_commands());
        if has_finished {
            self.session.abandonment.take();
        } else if self.departure == Departure::Unnoticed && self.session.caller().is_ok() {
            self.departure = Departure::Noticed;
            self.abandon_writes();
        } else if self.session.removals.has_outlasted_client.get() {
            // That write may wait for long, which must not stop the writers of the connection's other keys.
            self.closing.get_or_insert(CloseReason::Client);
            self.session.drop_writes_except(&self.started_writes());
        }
    }

    /// Starts no further command. Once the node has no time left, it reports the running ones as unknown,
    /// since a library may resend a command whose connection closes without a reply.
    #[cold]
    pub(super) fn dismiss(&mut self) {
        self.closing.get_or_insert(CloseReason::Shutdown);
        if !self.session.service.clients.has_given_up() || self.pipeline.has_finished() {
            return;
        }
        if let Some(writes) = self.dispatcher.writes_before_blocking() {
            self.session.writes_before_outage.set(Some(writes));
        }
        self.pipeline.give_up(&StoreError::Unknown("the node is stopping".to_owned()).frame());
    }

    /// Counts the client as waiting since its last reply, unless it has asked to block.
    pub(super) fn track_waiting(&mut self, has_replied: bool) {
        if self.pipeline.replies.is_empty() || self.dispatcher.is_blocking() {
            self.waiting = None;
        } else if has_replied || self.waiting.is_none() {
            self.waiting = Some(self.session.store().note_waiting_client());
        }
    }

    /// The writes of the running barrier, and of the commands in the pipeline.
    fn started_writes(&self) -> WriteSet {
        let mut writes = self.session.barrier_writes.borrow().clone();
        if let Ok(keyspace) = self.session.keyspace() {
            for key in self.pipeline.written_keys() {
                writes.add(WriteTarget::Key(keyspace.id, key.clone()), WriteKind::Other);
            }
        }
        writes
    }

    #[cold]
    fn abandon_writes(&self) {
        let mut writes = self.started_writes();
        if self.closing.is_none() {
            self.dispatcher.collect_writes(self.socket.copy_input(SEARCHED_BYTES_MAX), &mut writes);
        }
        self.session.abandon(writes);
    }

    /// Ends the waits of later writes if the client still reads. The rest of a long pipeline could otherwise
    /// make them fail.
    pub(super) fn note_write(&mut self, has_written: bool) {
        match self.departure {
            // It has left after all.
            Departure::Reading if self.socket.is_broken() => {
                self.departure = Departure::Unnoticed;
                self.track_departure();
            }
            _ if !has_written || self.socket.is_broken() => {}
            Departure::Noticed => self.departure = Departure::Probed(Instant::now()),
            Departure::Probed(first) if first.elapsed() >= RESET_WAIT => {
                self.departure = Departure::Reading;
                self.session.abandonment.take();
            }
            Departure::Unnoticed | Departure::Probed(_) | Departure::Reading => {}
        }
    }
}
