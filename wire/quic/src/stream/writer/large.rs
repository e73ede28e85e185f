//! Sends large messages, one stream each, and cancels those that were abandoned.
//!
//! Invariant: streams finish in order. Streams that share a slow link evenly all finish late, so that none
//! meets its deadline. Deliberately absent: resuming a message on another connection.

use super::{QueueWriter, is_late, oldest_first};
use crate::stream::queue::MessageHeader;
use anser_model::{Key, KeyspaceId};
use anser_proto::consensus::register::RegisterAction;
use anser_proto::frame::{self, FrameError};
use anser_proto::quorum::sync::{PAGE_NOTICE_INTERVAL_MS, SyncReply};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};
use bytes::Bytes;
use quinn::{Connection, ConnectionError, SendStream, VarInt};
use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between checks for progress and abandoned messages, while streams are open.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a message keeps its stream past its deadline. A late write still spares its replica a repair.
const GRACE_MS: u64 = 10_000;
/// The error code of a cancelled stream.
const CANCELLED: VarInt = VarInt::from_u32(0);

/// A message that the peer has not fully acknowledged.
struct Outgoing {
    header: MessageHeader,
    stream: SendStream,
    /// The parts of the frame that flow control has not admitted yet.
    unwritten: [Bytes; 3],
    /// `None` if only the requester can cancel the message.
    expires: Option<Tick>,
    round: Option<RoundMessage>,
}

/// The reason for a wakeup.
enum Event {
    Opened(Result<SendStream, ConnectionError>),
    Wrote { failed: bool },
    OldestEnded,
    CheckDue,
    QueueChanged,
}

/// The only writer of a connection's large messages.
pub(super) struct StreamWriter<'a> {
    writer: &'a QueueWriter,
    connection: &'a Connection,
    /// Oldest first; bounded by the peer's stream limit. Only the newest can have unwritten bytes.
    open: VecDeque<Outgoing>,
    /// When the oldest stream got the link to itself.
    oldest_since: Tick,
    next_check: Instant,
    /// STREAM frames sent and ACK frames received, as of the last progress.
    frames: (u64, u64),
    next_notice: Tick,
    /// The pages that were unsent when notices were last due. Only a page that stays for a whole interval
    /// gets a notice.
    slow_pages: Vec<MessageHeader>,
    /// An oversized message is logged once per connection.
    logged_oversized: bool,
}

impl<'a> StreamWriter<'a> {
    pub fn new(writer: &'a QueueWriter, connection: &'a Connection) -> StreamWriter<'a> {
        StreamWriter {
            writer,
            connection,
            open: VecDeque::new(),
            oldest_since: Tick(0),
            next_check: Instant::now(),
            frames: (0, 0),
            next_notice: Tick(0),
            slow_pages: Vec::new(),
            logged_oversized: false,
        }
    }

    /// Runs until the connection ends, or takes no more messages and has none in flight.
    pub async fn run(mut self) {
        // The backlog of a previous connection may be meant for a previous process of the peer.
        let now = self.writer.handler.now();
        self.discard_queued(|envelope| envelope.body.is_page() && envelope.deadline <= now);
        while let Some(event) = self.next_event().await {
            match event {
                Event::Opened(Ok(stream)) => self.start_next(stream),
                Event::Opened(Err(_)) => return,
                Event::Wrote { failed: true } => self.close(self.open.len().saturating_sub(1)),
                Event::OldestEnded => self.close(0),
                Event::CheckDue => self.check(),
                Event::Wrote { failed: false } | Event::QueueChanged => {}
            }
        }
    }

    async fn next_event(&mut self) -> Option<Event> {
        let QueueWriter { queue, state, .. } = self.writer;
        let changed = queue.ready();
        let is_stopped = state.is_stopped();
        let has_next = !is_stopped && !queue.is_empty();
        let is_busy = has_next || !self.open.is_empty();
        if !is_busy && !state.is_running() {
            return None;
        }
        let oldest_ended = self.open.front().map(|oldest| oldest.stream.stopped());
        let writing = self.open.back_mut().filter(|newest| !newest.is_written());
        let can_open = has_next && writing.is_none();
        Some(tokio::select! {
            biased;
            () = tokio::time::sleep_until(self.next_check), if is_busy => Event::CheckDue,
            _ = or_never(oldest_ended) => Event::OldestEnded,
            written = or_never(writing.map(Outgoing::write)) => Event::Wrote { failed: written.is_err() },
            opened = self.connection.open_uni(), if can_open => Event::Opened(opened),
            // A stopped writer leaves wakeups to the writer of the next connection.
            () = changed, if !is_stopped => Event::QueueChanged,
        })
    }

    /// Starts the next queued message that is still wanted. Without one the stream ends empty, which readers
    /// ignore.
    fn start_next(&mut self, stream: SendStream) {
        let QueueWriter { queue, state, handler } = self.writer;
        let mut batch = Vec::new();
        while !state.is_stopped() {
            queue.take(0, &mut batch);
            let Some(envelope) = batch.pop() else { return };
            let round = RoundMessage::of(&envelope);
            if round.as_ref().is_some_and(|round| self.is_redundant(round)) {
                continue;
            }
            let now = handler.now();
            let unwritten = match self.encode(&envelope, now) {
                Ok(frame) => frame,
                Err(why) => {
                    handler.unsent(vec![envelope], why);
                    continue;
                }
            };
            if let Some(round) = &round {
                self.cancel_superseded(round);
            }
            oldest_first(&stream);
            handler.wrote(1, unwritten.iter().map(Bytes::len).sum());
            if self.open.is_empty() {
                self.oldest_since = now;
            }
            let header = MessageHeader::of(&envelope);
            let expires = self.expiry(&envelope);
            return self.open.push_back(Outgoing { header, stream, unwritten, expires, round });
        }
    }

    /// Whether a copy of the message is still in transit, or a queued one supersedes it.
    fn is_redundant(&self, round: &RoundMessage) -> bool {
        let supersedes = |queued: &Envelope| RoundMessage::of(queued).is_some_and(|it| it.supersedes(round));
        self.open.iter().any(|outgoing| outgoing.round.as_ref() == Some(round))
            || self.writer.queue.contains(supersedes)
    }

    /// Cancels the proposals that `later` supersedes. The oldest stream continues, or a replica behind a slow
    /// link would get no proposal of a busy key.
    fn cancel_superseded(&mut self, later: &RoundMessage) {
        for index in (1..self.open.len()).rev() {
            let round = self.open.get(index).and_then(|outgoing| outgoing.round.as_ref());
            if round.is_some_and(|round| later.supersedes(round)) {
                self.close(index);
            }
        }
    }

    /// The message's frame, or the reason not to send it. A reply that is too large for the peer becomes a
    /// refusal.
    fn encode(&mut self, envelope: &Envelope, now: Tick) -> Result<[Bytes; 3], Refusal> {
        if self.is_expired(envelope, now) || !self.writer.handler.awaits(envelope.op) {
            return Err(Refusal::NotSent);
        }
        let from_client = envelope.from.role == Role::Session;
        let bytes_max =
            if from_client { frame::FRAME_BYTES_MAX } else { self.writer.handler.outbound_bytes_max() };
        let parts = match frame::encode_shared(envelope, now, bytes_max) {
            Ok(parts) => parts,
            Err(_) if from_client => return Err(Refusal::NotSent),
            Err(FrameError::TooLong(bytes)) => {
                if !std::mem::replace(&mut self.logged_oversized, true) {
                    let peer = self.connection.remote_address();
                    tracing::warn!(%peer, bytes, "a key is too large to send; upgrade the peer or resolve the key's siblings");
                }
                if envelope.body.is_request() {
                    return Err(Refusal::TooManySiblings);
                }
                let refusal = MessageHeader::of(envelope).with(Body::Refused(Refusal::TooManySiblings));
                frame::encode_shared(&refusal, now, bytes_max).map_err(|_| Refusal::NotSent)?
            }
            Err(_) => return Err(Refusal::NotSent),
        };
        if !self.writer.handler.compresses() {
            return Ok(parts);
        }
        let whole = match parts {
            [whole, value, _] if value.is_empty() => whole,
            parts => parts.concat().into(),
        };
        Ok([self.writer.compressed(whole, frame::FRAME_BYTES_MAX), Bytes::new(), Bytes::new()])
    }

    /// When the requester stops waiting. Clients and requesters of pages wait while there is progress, and
    /// gossip has no requester.
    fn expiry(&self, envelope: &Envelope) -> Option<Tick> {
        let outlives_deadline = [envelope.from.role, envelope.to.role].contains(&Role::Session)
            || matches!(envelope.body, Body::Gossip(_))
            || envelope.body.is_page();
        (!outlives_deadline).then_some(envelope.deadline)
    }

    /// Whether it is too late to start the message.
    fn is_expired(&self, envelope: &Envelope, now: Tick) -> bool {
        is_late(envelope, now) || self.expiry(envelope).is_some_and(|expires| expires <= now)
    }

    fn discard_queued(&self, is_unwanted: impl Fn(&Envelope) -> bool) {
        let unwanted = self.writer.queue.remove(is_unwanted);
        if !unwanted.is_empty() {
            self.writer.handler.unsent(unwanted, Refusal::NotSent);
        }
    }

    /// Ends a stream, and discards the bytes that the peer has not acknowledged.
    fn close(&mut self, index: usize) {
        if let Some(mut outgoing) = self.open.remove(index) {
            // Fails if the message is complete.
            let _ = outgoing.stream.reset(CANCELLED);
        }
        if index == 0 {
            self.oldest_since = self.writer.handler.now();
        }
    }

    fn check(&mut self) {
        self.next_check = Instant::now() + CHECK_INTERVAL;
        let now = self.writer.handler.now();
        self.discard_queued(|envelope| self.is_expired(envelope, now));
        self.cancel_abandoned(now);
        // quinn reports no acknowledged bytes. Retransmissions to a dead peer advance only the first count,
        // keep-alives the second.
        let stats = self.connection.stats();
        let frames = (stats.frame_tx.stream, stats.frame_rx.acks);
        if !self.open.is_empty() && frames.0 > self.frames.0 && frames.1 > self.frames.1 {
            self.frames = frames;
            self.writer.handler.progressed(self.oldest_since);
            self.send_notices(now);
        }
    }

    fn cancel_abandoned(&mut self, now: Tick) {
        let cancelled = self.writer.queue.take_cancelled();
        for index in (0..self.open.len()).rev() {
            let Some(Outgoing { header, expires, .. }) = self.open.get(index) else { continue };
            // In a backlog each message is about to expire when its turn comes. Without a full grace period
            // none would finish.
            let turn = if index == 0 { self.oldest_since } else { Tick(0) };
            if expires.is_some_and(|expires| expires.max(turn).plus_ms(GRACE_MS) <= now)
                || cancelled.iter().any(|page| header.is_page_of(*page))
                || !self.writer.handler.awaits(header.op)
            {
                self.close(index);
            }
        }
    }

    /// Asks the requesters of slow pages to keep waiting.
    fn send_notices(&mut self, now: Tick) {
        if now < self.next_notice {
            return;
        }
        self.next_notice = now.plus_ms(PAGE_NOTICE_INTERVAL_MS);
        let mut pages = self.writer.queue.pages();
        pages.extend(self.open.iter().map(|outgoing| outgoing.header).filter(|header| header.is_page));
        for page in pages.iter().filter(|page| self.slow_pages.contains(page)) {
            self.writer.handler.send_notice(page.with(Body::Synced(SyncReply::PageInTransit)));
        }
        self.slow_pages = pages;
    }
}

impl Outgoing {
    fn is_written(&self) -> bool {
        self.unwritten.iter().all(Bytes::is_empty)
    }

    /// Writes as much as flow control admits. Cancel-safe.
    async fn write(&mut self) -> Result<(), quinn::WriteError> {
        self.stream.write_chunks(&mut self.unwritten).await?;
        if self.is_written() {
            self.stream.finish()?;
        }
        Ok(())
    }
}

async fn or_never<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}

/// Identifies a proposal, or a reply to a proposer, to recognize those that need not be sent.
///
/// A proposal is its key's whole state. A proposer repeats it while a replica is silent, and starts the next
/// round once a quorum has voted. On a slow link, the repetitions and the proposals for a replica outside the
/// quorum would form a backlog, which delays every later round. Consensus tolerates the loss of any message.
#[derive(Debug, PartialEq, Eq)]
struct RoundMessage {
    from: Address,
    to: Address,
    op: OpId,
    /// The key of a proposal; `None` for a reply.
    proposed: Option<(KeyspaceId, Key)>,
}

impl RoundMessage {
    /// `None` for any other message.
    fn of(envelope: &Envelope) -> Option<RoundMessage> {
        let proposed = match &envelope.body {
            Body::Replicate(ReplicaRequest::Register(request)) => match request.action {
                RegisterAction::Accept { .. } | RegisterAction::AcceptFromReserve { .. } => {
                    Some((request.place.keyspace, request.key.clone()))
                }
                _ => return None,
            },
            Body::Replicated(ReplicaReply::Register(_)) => None,
            _ => return None,
        };
        Some(RoundMessage { from: envelope.from, to: envelope.to, op: envelope.op, proposed })
    }

    /// Whether this is a later proposal of the same proposer, which ignores the votes on the `earlier` one.
    fn supersedes(&self, earlier: &RoundMessage) -> bool {
        self.proposed.is_some()
            && self.proposed == earlier.proposed
            && self.from == earlier.from
            && self.op != earlier.op
    }
}
