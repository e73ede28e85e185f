//! One client's connection: a single task that reads, dispatches, polls the requests and writes.
//!
//! Invariants: the task does a bounded amount of work before it yields, and never waits for its client while
//! it holds anything that another connection needs. All its buffers count towards the gateway's budget.

mod departure;
mod dispatch;
mod encoding;
mod failed_reads;
mod group;
mod idle;
mod keep_alive;
mod lanes;
mod long_write;
mod messages;
mod open_reads;
mod output;
mod pipeline;
mod replies;
mod socket;
mod stall_check;
mod tasks;
#[cfg(test)]
mod tests;
mod unread;
mod window;
mod work;
mod worker_errors;

use crate::metrics::CloseReason;
use crate::redis::retry_codes::Neighbours;
use crate::redis::session::Session;
use crate::redis::session::clients::ClientMemory;
use crate::stalls::InputWatch;
use crate::store::WaitingClient;
use anser_resp::Frame;
use departure::Departure;
use dispatch::{CommandDispatcher, Dispatched};
use encoding::Encoding;
use keep_alive::KeepAlive;
use pipeline::Pipeline;
use socket::RedisSocket;
use stall_check::StallCheck;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, Sleep};
use unread::STALL;

/// Log filters name this target.
const LOG_TARGET: &str = "anser_gateway::connection";
/// The time limit for the TLS handshake, and for a connection without a valid login.
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit on unread replies before a login.
const UNREAD_BYTES_MAX_BEFORE_LOGIN: usize = 64 << 10;
/// A connection whose input has ended closes if it has accepted no output for this long.
const STALL_WHEN_CLOSING_MAX: Duration = Duration::from_secs(30);
/// Replies are written before the end of their batch once they reach this size or this age.
const BATCH_BYTES_MAX: usize = 64 << 10;
const BATCH_AGE_MAX: Duration = Duration::from_millis(50);
/// The input that may wait behind a blocking pop. It has to be read, since a disconnection arrives after it.
const BLOCKED_INPUT_BYTES_MAX: usize = 64 << 20;
/// The input that is read behind a block that waits for locks, for the same reason.
const LOOKAHEAD_BYTES_MAX: usize = 256 << 10;
/// The task yields after it has dispatched commands of this size, or made this many passes.
const TURN_BYTES_MAX: usize = 32 << 10;
const TURN_PASSES_MAX: usize = 16;
/// This many bytes of replies count as one byte of commands.
const REPLY_BYTES_PER_TURN_BYTE: usize = pipeline::COLLECTED_BYTES_MAX / TURN_BYTES_MAX;

/// How a turn of the task ends, unless it waits.
enum Turn {
    Yield,
    /// Every reply has been written.
    Close(CloseReason),
    /// The remaining commands and replies are dropped.
    Abort(CloseReason),
}

pub(crate) struct RedisConnection<S> {
    session: Rc<Session>,
    socket: RedisSocket<S>,
    input_watch: InputWatch,
    /// No command starts while this is set.
    stall_check: Option<Box<StallCheck>>,
    dispatcher: CommandDispatcher,
    pipeline: Pipeline,
    /// The reply that is partly in the output. No command and no message advances until it is complete.
    encoding: Option<Box<Encoding>>,
    keep_alive: KeepAlive,
    /// Set once no further command will be dispatched.
    closing: Option<CloseReason>,
    departure: Departure,
    waiting: Option<WaitingClient>,
    /// Whether the input has no complete command.
    needs_input: bool,
    /// The result of `must_pause` at the start of the pass.
    is_paused: bool,
    /// Whether the output is to be written without waiting for further replies.
    is_output_due: bool,
    /// When the output began to wait for the end of its batch.
    batch_started: Option<Instant>,
    /// The session's writes at the time when the client last had all its replies.
    answered_writes: u64,
    login_deadline: Option<Instant>,
    idle_deadline: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> RedisConnection<S> {
    pub(crate) fn new(session: Session, stream: S, input_watch: InputWatch) -> RedisConnection<S> {
        let session = Rc::new(session);
        RedisConnection {
            socket: RedisSocket::new(stream, session.store().metrics().totals()),
            input_watch,
            stall_check: None,
            dispatcher: CommandDispatcher::new(session.clone()),
            pipeline: Pipeline::new(session.clone()),
            session,
            encoding: None,
            keep_alive: KeepAlive::default(),
            closing: None,
            departure: Departure::Unnoticed,
            waiting: None,
            needs_input: true,
            is_paused: false,
            is_output_due: false,
            batch_started: None,
            answered_writes: 0,
            login_deadline: None,
            idle_deadline: None,
            timer: None,
        }
    }

    /// Serves the client until the connection is closed.
    pub(crate) async fn run(mut self) -> CloseReason {
        self.session.client.set_waker(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
        let reason = loop {
            match poll_fn(|cx| self.turn(cx)).await {
                // Unlike an immediate wakeup, this lets the runtime poll the other sockets first.
                Turn::Yield => tokio::task::yield_now().await,
                Turn::Close(reason) => break reason,
                Turn::Abort(reason) => return reason,
            }
        };
        self.session.abandonment.take();
        self.session.service.pubsub.unsubscribe_all(&self.session.client);
        // The gateway's shutdown does not wait for idle clients.
        let lingers = reason != CloseReason::Shutdown || self.has_further_commands();
        self.socket.close(lingers).await;
        reason
    }

    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<Turn> {
        self.session.check_login();
        let was_encoding = self.encoding.is_some();
        if !was_encoding
            && self.session.client.is_subscribed()
            && let Err(end) = self.encode_messages()
        {
            return Poll::Ready(end);
        }
        let mut turn_bytes = 0;
        for _ in 0..TURN_PASSES_MAX {
            if self.session.client.is_evicted() {
                return Poll::Ready(self.overflow("the buffers of all connections exceed their limit"));
            }
            let passed = if was_encoding { Ok(self.resume(cx)) } else { self.pass(cx, &mut turn_bytes) };
            let has_advanced = match passed {
                Ok(has_advanced) => has_advanced,
                Err(end) => return Poll::Ready(end),
            };
            if let Some(end) = self.check_limits() {
                return Poll::Ready(end);
            }
            if turn_bytes >= TURN_BYTES_MAX || was_encoding || self.encoding.is_some() {
                break;
            }
            if !has_advanced && !self.is_timer_due(cx) {
                return Poll::Pending;
            }
        }
        Poll::Ready(Turn::Yield)
    }

    /// Advances every stage once. Returns whether another pass may advance further.
    fn pass(&mut self, cx: &mut Context<'_>, turn_bytes: &mut usize) -> Result<bool, Turn> {
        let has_waited = self.has_stalled_commands();
        let mut has_advanced = self.read(cx);
        self.session.is_end_hidden.set(self.socket.is_peek_full());
        if has_waited || self.input_watch.is_stale() || self.stall_check.is_some() {
            self.check_after_stall();
        }
        if self.session.service.clients.is_dismissed(&self.session.client) {
            self.dismiss();
        }
        if self.session.must_move(self.dispatcher.is_blocking()) {
            self.closing.get_or_insert(CloseReason::Failover);
        }
        if (self.socket.has_ended() || self.closing.is_some()) && !self.session.ignores_departure() {
            self.session.ending.cancel();
        }
        self.track_departure();
        if self.is_paused {
            // The client itself has caused this wait.
            self.session.waits.restart();
        }
        self.is_paused = self.must_pause();
        self.session.is_backlogged.set(self.is_backlogged());
        self.pipeline.limit_ends = None;
        if self.is_paused || self.stall_check.is_some() {
            self.needs_input = false;
        } else {
            has_advanced |= self.dispatch(turn_bytes);
            has_advanced |= self.pipeline.start_requests();
        }
        self.pipeline.is_followed = self.has_further_commands();
        if let Some(reply_bytes) = self.pipeline.collect(cx) {
            has_advanced = true;
            *turn_bytes += reply_bytes / REPLY_BYTES_PER_TURN_BYTE;
        }
        self.encode_new_messages()?;
        let has_replied = self.encode_replies(cx);
        self.keep_client_waiting();
        self.track_waiting(has_replied);
        has_advanced |= has_replied | self.release_messages()?;
        has_advanced |= self.write(cx);
        self.detect_end_of_pipeline();
        Ok(has_advanced)
    }

    /// Reads if input is needed, or if the running command must learn that its client has left.
    fn read(&mut self, cx: &mut Context<'_>) -> bool {
        if self.closing.is_none() {
            // An empty input is refilled even behind a barrier, whose error depends on whether commands
            // follow.
            let is_needed = self.needs_input || self.socket.input.is_empty();
            if is_needed || self.dispatcher.is_blocking() || self.is_seeking_end() {
                return self.socket.read(cx);
            }
            let has_room = self.socket.input.len() < LOOKAHEAD_BYTES_MAX;
            if self.session.has_patient_block.get() && has_room {
                return self.socket.read_ahead(cx);
            }
        }
        !self.pipeline.is_idle() && self.socket.peek(cx)
    }

    /// Continues a large reply instead of a pass.
    fn resume(&mut self, cx: &mut Context<'_>) -> bool {
        // The client itself has caused the wait of its later commands.
        self.session.waits.restart();
        self.encode_replies(cx) | self.write(cx)
    }

    fn dispatch(&mut self, turn_bytes: &mut usize) -> bool {
        let before = (*turn_bytes, self.needs_input, self.closing);
        while self.closing.is_none() && *turn_bytes < TURN_BYTES_MAX {
            self.needs_input = false;
            if self.session.has_quit.get() {
                self.closing = Some(CloseReason::Client);
                break;
            }
            if self.holds_messages() {
                break;
            }
            self.dispatcher.note_boundary(self.socket.position(), &mut self.pipeline);
            match self.dispatcher.next(&mut self.socket.input, self.socket.arrival, &mut self.pipeline) {
                Ok(Dispatched::Command(bytes)) => *turn_bytes += bytes,
                Ok(Dispatched::Waiting) => break,
                Ok(Dispatched::NeedsInput) => {
                    self.needs_input = true;
                    self.pipeline.replies.end_batch();
                    self.closing = self.socket.has_ended().then_some(CloseReason::Client);
                    break;
                }
                Err(error) => {
                    let address = self.session.client.address;
                    tracing::debug!(target: LOG_TARGET, %address, "malformed Redis request: {error}");
                    error.frame().into_iter().for_each(|frame| self.pipeline.reply(frame));
                    self.closing = Some(CloseReason::Protocol);
                }
            }
        }
        before != (*turn_bytes, self.needs_input, self.closing)
    }

    /// Whether the client has sent anything after the commands in the pipeline.
    fn has_further_commands(&self) -> bool {
        self.dispatcher.has_command() || self.socket.has_input()
    }

    /// The protocol does not mark the end of a client's pipeline. It counts as ended once no further command
    /// has arrived and the replies so far are written, since the client can react to them from then on.
    fn detect_end_of_pipeline(&mut self) {
        // A shared connection may never run out of commands, so this end is a position among them.
        if let Some(position) = self.socket.pause().filter(|_| self.socket.is_flushed()) {
            self.pipeline.failed_reads.note_pause(position, &self.pipeline.replies);
        }
        if self.socket.is_drained() && self.socket.is_flushed() && !self.has_further_commands() {
            self.session.has_failed_watch.set(false);
            if self.pipeline.replies.is_empty() && self.encoding.is_none() {
                self.answered_writes = self.session.writes();
                self.session.end_worker_wait();
                // An enqueue that has waited through a stall may have been refused before its start.
                self.session.heed_departure();
            }
        }
    }

    /// The commands around the one whose reply is being encoded.
    fn neighbours(&mut self, cx: &mut Context<'_>) -> Neighbours {
        // A command may have failed in the pass that read it, and before the rest of its pipeline was read.
        if self.closing.is_none() && !self.has_further_commands() {
            self.socket.read(cx);
        }
        Neighbours {
            is_followed: !self.pipeline.replies.is_empty() || self.has_further_commands(),
            pipeline_has_written: self.session.writes() > self.answered_writes,
            connection_has_written: self.session.writes() > 0,
        }
    }

    /// Moves the replies that are next in order to the output, as far as one turn allows. Returns whether
    /// there were any.
    fn encode_replies(&mut self, cx: &mut Context<'_>) -> bool {
        let unanswered = self.pipeline.replies.len();
        let mut allowance = encoding::TURN_COST_MAX;
        loop {
            if let Some(encoding) = &mut self.encoding {
                let output = &mut self.socket.output.replies;
                if self.session.client.is_evicted() || !encoding.advance(&mut allowance, output) {
                    break;
                }
                self.encoding = None;
            }
            let Some(mut due) = self.pipeline.replies.pop() else { break };
            if self.defer_reply(&due) {
                continue;
            }
            if let Frame::Error(error) = &due.frame {
                let neighbours = self.neighbours(cx);
                if self.must_close_instead(error, neighbours) {
                    self.close_for_outage(error);
                    continue;
                }
                if !neighbours.is_followed && self.session.must_ask_next_sentinel(error) {
                    self.closing.get_or_insert(CloseReason::Failover);
                    continue;
                }
                due.frame = neighbours.protect(due.frame);
            }
            if let Frame::Error(error) = &due.frame {
                // Workers close their connections during a pop whenever they stop. That is no failure.
                if !(error.code() == b"UNKNOWN" && self.session.removals.is_undone.take()) {
                    self.session.store().metrics().error(error.code());
                }
                self.session.report_refusal(error);
                self.session.note_error(error);
            }
            self.is_output_due |= due.ends_batch;
            if due.bytes <= encoding::SMALL_BYTES_MAX.min(allowance) {
                due.frame.encode(due.protocol, &mut self.socket.output.replies);
                allowance -= due.bytes;
            } else {
                let queued_elements = self.pipeline.replies.due_elements();
                let encoding = Encoding::new(self.session.store(), due, queued_elements);
                self.encoding = Some(Box::new(encoding));
                self.report_usage();
            }
        }
        self.pipeline.replies.len() < unanswered
    }

    /// Writes the output if its batch is complete. Returns whether the commands are no longer paused.
    fn write(&mut self, cx: &mut Context<'_>) -> bool {
        if self.socket.is_flushed() {
            return false;
        }
        // A transaction that is on its way must arrive before the client can see that its `WATCH` has failed.
        if self.session.has_failed_watch.get() && self.blocked_since().is_none() && !self.is_batch_old() {
            return false;
        }
        let has_next_command = self.closing.is_none() && !self.needs_input && self.has_further_commands();
        self.is_output_due = self.is_output_due
            || (self.pipeline.replies.is_empty() && !has_next_command)
            || self.dispatcher.is_blocking()
            || self.socket.output.len() >= BATCH_BYTES_MAX
            || self.is_batch_old();
        if !self.is_output_due {
            return false;
        }
        let has_written = self.socket.write(cx);
        self.batch_started = None;
        self.note_write(has_written);
        if self.socket.is_flushed() {
            self.is_output_due = false;
            self.session.client.note_flushed();
        } else if has_written || self.blocked_since().is_none() {
            self.session.client.note_blocked();
        }
        self.is_paused && !self.must_pause()
    }

    /// Whether the output has waited long enough for further replies. The first call starts that wait.
    fn is_batch_old(&mut self) -> bool {
        self.batch_started.get_or_insert_with(Instant::now).elapsed() >= BATCH_AGE_MAX
    }

    fn blocked_since(&self) -> Option<Instant> {
        self.session.client.blocked_since()
    }

    /// Reports the connection's memory. This may evict it.
    fn report_usage(&self) {
        let Session { service, client, transaction_bytes, listed_bytes, .. } = &*self.session;
        let own = self.socket.bytes() + self.dispatcher.bytes() + self.pipeline.bytes()
            - self.encoding.as_ref().map_or(0, |encoding| encoding.queued_surplus_bytes())
            + self.encoding.as_ref().map_or(0, |encoding| encoding.unencoded_bytes())
            + transaction_bytes.get()
            + listed_bytes.get();
        let shared = self.socket.output.message_bytes();
        if service.clients.report(client, ClientMemory { own, shared }) {
            service.store.metrics().buffer_bytes(service.clients.bytes());
        }
        client.note_activity();
    }

    /// Reports the connection's memory, and decides whether it ends.
    fn check_limits(&mut self) -> Option<Turn> {
        self.report_usage();
        let unread_bytes = self.socket.output.len();
        // The pop or script of a client that has left may still have to requeue a job.
        let may_take_job = || self.dispatcher.is_blocking() || self.session.may_hold_job();
        let is_settling = || self.session.parted.is_cancelled() && !self.pipeline.is_idle() && may_take_job();
        if self.session.is_logged_in() || is_settling() {
            self.login_deadline = None;
        } else if *self.login_deadline.get_or_insert_with(|| Instant::now() + LOGIN_TIMEOUT) <= Instant::now()
            || (unread_bytes > UNREAD_BYTES_MAX_BEFORE_LOGIN && self.blocked_since().is_some())
        {
            return Some(Turn::Abort(CloseReason::Access));
        }
        if self.has_too_many_unread_replies() {
            return Some(self.overflow("it does not read its replies"));
        }
        if self.socket.input.len() > BLOCKED_INPUT_BYTES_MAX {
            return Some(self.overflow("too many commands wait behind its blocking pop"));
        }
        if self.has_idled_out() {
            return Some(Turn::Abort(CloseReason::Idle));
        }
        let reason = self.closing?;
        if self.pipeline.has_finished() && self.encoding.is_none() && self.socket.is_flushed() {
            return Some(Turn::Close(reason));
        }
        self.session.client.has_stalled_for(STALL_WHEN_CLOSING_MAX).then_some(Turn::Abort(reason))
    }

    /// Sets the timer to the next time limit, if there is one. Returns whether that has been reached.
    fn is_timer_due(&mut self, cx: &mut Context<'_>) -> bool {
        let stall = if self.is_paused { Some(STALL) } else { self.closing.map(|_| STALL_WHEN_CLOSING_MAX) };
        let stall_deadline = self.blocked_since().zip(stall).map(|(since, stall)| since + stall);
        // A client's timeout must not run out while its reply waits for that of a slow command.
        let batch_deadline = self.batch_started.map(|started| started + BATCH_AGE_MAX);
        let deadlines = [stall_deadline, batch_deadline, self.login_deadline, self.stall_check_deadline()];
        let deadlines =
            deadlines.into_iter().flatten().chain(self.idle_deadline).chain(self.pipeline.limit_ends);
        let Some(deadline) = deadlines.chain(self.keep_alive.due_at).min() else {
            self.timer = None;
            return false;
        };
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        timer.as_mut().reset(deadline);
        timer.as_mut().poll(cx).is_ready()
    }
}
