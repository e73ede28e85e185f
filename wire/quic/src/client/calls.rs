//! Tracks the outstanding calls on a client's connection, and matches replies to them.
//!
//! Invariant: every call ends exactly once: answered, definitely not sent, or lost.

use crate::rejection::RETIREMENT_NOTICE;
use crate::stream::content::FrameBytes;
use crate::stream::outbox::SessionOutbox;
use crate::stream::writer::Handler;
use anser_model::{NodeId, RingVersion};
use anser_proto::frame::{self, FrameError};
use anser_proto::queries::watch::TICKETS_MAX;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};
use foldhash::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Most calls outstanding on one connection, apart from up to [`TICKETS_MAX`] waits of watches.
pub const OUTSTANDING_MAX: usize = 8192;
/// Only the progress of messages in flight for this long extends calls, so failover on a fast network is not
/// delayed.
const SLOW_MESSAGE_MS: u64 = 100;

/// Why a call returned no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No byte of the request left this process, so it was definitely not executed.
    #[error("not sent: the connection is closed")]
    NotSent,
    /// The limit on outstanding calls or queued bytes was reached. The request was not sent.
    #[error("not sent: too many calls are outstanding")]
    Busy,
    /// The connection was lost after some or all of the request was sent. It may have been executed.
    #[error("the connection was lost")]
    Lost,
    /// No reply arrived before the deadline. The request may have been executed.
    #[error("timed out waiting for a reply")]
    TimedOut,
}

/// How a call ended.
pub(crate) enum CallEnding {
    Answered(Body),
    /// The request never left this process.
    Unsent,
    /// The connection was lost.
    Lost,
}

/// The outstanding calls of one connection, by sequence number.
pub(crate) struct Calls {
    me: NodeId,
    pub node: NodeId,
    created: Instant,
    pub outbox: SessionOutbox,
    pending: Mutex<Pending>,
    is_retiring: AtomicBool,
}

#[derive(Default)]
struct Pending {
    last_seq: u64,
    ended: bool,
    last_progress: Option<Tick>,
    /// The number of calls that are waits of watches.
    waits: usize,
    calls: HashMap<u64, oneshot::Sender<CallEnding>>,
}

/// One outstanding call. Dropping it abandons the call.
pub(crate) struct OpenCall {
    pub seq: u64,
    pub answer: oneshot::Receiver<CallEnding>,
    is_wait: bool,
    calls: Arc<Calls>,
}

impl Calls {
    pub fn new(me: NodeId, node: NodeId, created: Instant, outbox: SessionOutbox) -> Calls {
        Calls { me, node, created, outbox, pending: Mutex::default(), is_retiring: AtomicBool::new(false) }
    }

    /// Whether the node has sent the [`RETIREMENT_NOTICE`].
    pub fn is_retiring(&self) -> bool {
        self.is_retiring.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a call under the next sequence number.
    pub fn register(self: &Arc<Calls>, is_wait: bool) -> Result<OpenCall, CallError> {
        let (sender, answer) = oneshot::channel();
        let mut pending = self.lock();
        if pending.ended {
            return Err(CallError::NotSent);
        }
        let is_full = match is_wait {
            true => pending.waits >= TICKETS_MAX,
            false => pending.calls.len() >= OUTSTANDING_MAX + pending.waits,
        };
        if is_full {
            return Err(CallError::Busy);
        }
        pending.waits += usize::from(is_wait);
        pending.last_seq += 1;
        let seq = pending.last_seq;
        pending.calls.insert(seq, sender);
        Ok(OpenCall { seq, answer, is_wait, calls: Arc::clone(self) })
    }

    /// Addresses a request to the node.
    pub fn envelope(&self, seq: u64, to: Role, body: Body, deadline: Tick) -> Envelope {
        Envelope {
            from: Address { node: self.me, role: Role::Session, slot: 0 },
            to: Address { node: self.node, role: to, slot: 0 },
            op: OpId { generation: 0, seq },
            ring_version: RingVersion(0),
            deadline,
            body,
        }
    }

    pub fn outstanding(&self) -> usize {
        self.lock().calls.len()
    }

    /// When a slow message on this connection last made progress.
    pub fn last_progress(&self) -> Option<Tick> {
        self.lock().last_progress
    }

    fn finish(&self, seq: u64, outcome: CallEnding) {
        if let Some(sender) = self.lock().calls.remove(&seq) {
            // The caller may have stopped waiting.
            let _ = sender.send(outcome);
        }
    }

    /// Ends all calls after the connection has closed: those in `unsent` as not sent, the rest as lost.
    pub fn end(&self, unsent: Vec<Envelope>) {
        let mut pending = self.lock();
        pending.ended = true;
        let mut calls = std::mem::take(&mut pending.calls);
        drop(pending);
        for envelope in unsent {
            if let Some(sender) = calls.remove(&envelope.op.seq) {
                let _ = sender.send(CallEnding::Unsent);
            }
        }
        for (_, sender) in calls {
            let _ = sender.send(CallEnding::Lost);
        }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        if self.is_wait {
            self.calls.lock().waits -= 1;
        }
        // A call that has ended was already removed.
        if !self.answer.is_terminated() {
            self.calls.lock().calls.remove(&self.seq);
        }
    }
}

impl Handler for Calls {
    /// Microseconds since the client's endpoint was created.
    fn now(&self) -> Tick {
        Tick(u64::try_from(self.created.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    fn decode(&self, content: FrameBytes<'_>, now: Tick) -> Result<Envelope, FrameError> {
        content.decode(self.node, self.me, now)
    }

    fn deliver(&self, batch: Vec<Envelope>, _bytes: usize) {
        let mut pending = self.lock();
        for envelope in batch {
            if let Some(sender) = pending.calls.remove(&envelope.op.seq) {
                let _ = sender.send(CallEnding::Answered(envelope.body));
            } else if envelope.op == RETIREMENT_NOTICE {
                self.is_retiring.store(true, Ordering::Relaxed);
            }
        }
    }

    fn large(&self, envelope: Envelope) {
        match self.outbox.large.push(envelope, self.now()) {
            Ok(()) => self.outbox.large.wake(),
            Err(envelope) => self.finish(envelope.op.seq, CallEnding::Unsent),
        }
    }

    fn unsent(&self, batch: Vec<Envelope>, _why: Refusal) {
        for envelope in batch {
            self.finish(envelope.op.seq, CallEnding::Unsent);
        }
    }

    fn wrote(&self, _messages: usize, _bytes: usize) {}

    fn inbound_bytes_max(&self) -> usize {
        frame::MERGED_FRAME_BYTES_MAX
    }

    fn awaits(&self, op: OpId) -> bool {
        self.lock().calls.contains_key(&op.seq)
    }

    fn progressed(&self, started: Tick) {
        let now = self.now();
        if started.plus_ms(SLOW_MESSAGE_MS) <= now {
            self.lock().last_progress = Some(now);
        }
    }
}
