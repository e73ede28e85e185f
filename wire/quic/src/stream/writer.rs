//! Writes queued messages to a connection. A lane is a long-lived stream whose writer batches small messages
//! into one write; a stream per small message would cost two to three times the CPU.
//!
//! Invariant: a message counts as sent once a writer has taken it from the queue, even if the connection then
//! fails. A message that is still queued was not sent. Requests past their deadline are never sent.

mod backlog;
mod large;

use crate::stream::content::FrameBytes;
use crate::stream::queue::SendQueue;
use anser_model::NodeId;
use anser_proto::frame::run::RunEncoder;
use anser_proto::frame::{self, FrameError, LANE_FRAME_BYTES_MAX};
use anser_proto::{Envelope, OpId, Refusal, Tick, batch};
use bytes::{Bytes, BytesMut};
use large::StreamWriter;
use quinn::{Connection, SendStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// The approximate size limit of one write.
const WRITE_BYTES_MAX: usize = 64 * 1024;
/// Smaller writes are not worth compressing.
const COMPRESSED_BYTES_MIN: usize = 256;
/// Stream priorities repeat after this many streams.
const PRIORITIES: u64 = 1 << 30;
/// How long a draining lane waits for the remote side to acknowledge all data.
const DRAIN_MS: u64 = 700;

/// Connects the readers and writers of a connection to its owner: a peer's link, a session or a client.
pub(crate) trait Handler: Send + Sync + 'static {
    /// The owner's clock.
    fn now(&self) -> Tick;
    /// Decodes a frame's content, and fills in the authenticated sender.
    fn decode(&self, content: FrameBytes<'_>, now: Tick) -> Result<Envelope, FrameError>;
    /// Delivers the messages that were read in one wakeup.
    fn deliver(&self, batch: Vec<Envelope>, bytes: usize);
    /// Sends a message that is too large for a lane.
    fn large(&self, envelope: Envelope);
    /// Reports messages that will not be sent.
    fn unsent(&self, batch: Vec<Envelope>, why: Refusal);
    /// Counts the messages and bytes passed to QUIC.
    fn wrote(&self, messages: usize, bytes: usize);
    /// Refuses a request by the first bytes of its frame's content, if it has waited too long. Returns
    /// whether it did, in which case the rest of the frame is not needed.
    fn shed(&self, _start: &[u8], _now: Tick) -> bool {
        false
    }
    /// The largest frame that the other end accepts from a node.
    fn outbound_bytes_max(&self) -> usize {
        frame::MERGED_FRAME_BYTES_MAX
    }
    /// The largest frame accepted from the other end.
    fn inbound_bytes_max(&self) -> usize {
        frame::FRAME_BYTES_MAX
    }
    /// Whether the remote side's slow frames give up their share of the receive budget when it runs out.
    /// Frames of members do not, since replication would never finish on a slow link.
    fn yields_budget(&self) -> bool {
        false
    }
    /// Whether the other end may send compressed batches. Only nodes do.
    fn accepts_batches(&self) -> bool {
        false
    }
    /// The other node and this one, if their lanes may carry [runs](frame::run).
    fn run_ends(&self) -> Option<(NodeId, NodeId)> {
        None
    }
    /// Whether to compress the frames for the other end.
    fn compresses(&self) -> bool {
        false
    }
    /// Whether an operation's large messages are still wanted. Only clients abandon operations.
    fn awaits(&self, _op: OpId) -> bool {
        true
    }
    /// A large message, in flight since `started`, made progress in either direction.
    fn progressed(&self, _started: Tick) {}
    /// Sends a page's progress notice past the backlog. Only nodes request pages.
    fn send_notice(&self, _notice: Envelope) {}
}

/// Whether a connection's writers are running, draining or stopped. It only advances in that order.
#[derive(Debug, Default)]
pub(crate) struct WriterState(AtomicU8);

const RUNNING: u8 = 0;
const DRAINING: u8 = 1;
const STOPPED: u8 = 2;

impl WriterState {
    /// Makes the writers end once their queues are empty.
    pub fn drain(&self) {
        self.0.fetch_max(DRAINING, Ordering::AcqRel);
    }

    /// Makes the writers end without taking further messages from their queues.
    pub fn stop(&self) {
        self.0.store(STOPPED, Ordering::Release);
    }

    pub fn is_stopped(&self) -> bool {
        self.0.load(Ordering::Acquire) == STOPPED
    }

    pub fn is_running(&self) -> bool {
        self.0.load(Ordering::Acquire) == RUNNING
    }
}

/// Drains one queue into a connection.
#[derive(Clone)]
pub(crate) struct QueueWriter {
    pub handler: Arc<dyn Handler>,
    pub queue: Arc<SendQueue>,
    pub state: Arc<WriterState>,
}

impl QueueWriter {
    /// Writes frames to one stream until the connection closes, or the writer is stopped or drained.
    pub async fn run_lane(self, stream: SendStream) {
        self.write_frames(stream).await;
        self.pass_wakeup();
    }

    /// Like [`QueueWriter::run_lane`], but gives each message its own stream.
    pub async fn run_streams(self, connection: Connection) {
        StreamWriter::new(&self, &connection).run().await;
        self.pass_wakeup();
    }

    /// Like [`QueueWriter::run_lane`], but gives each batch of messages its own stream.
    pub async fn run_backlog(self, connection: Connection) {
        backlog::run(&self, &connection).await;
        self.pass_wakeup();
    }

    /// Compresses up to `bytes_max` of frames into a batch, if the link calls for it and it saves bytes.
    fn compressed(&self, frames: Bytes, bytes_max: usize) -> Bytes {
        if !(COMPRESSED_BYTES_MIN..=bytes_max).contains(&frames.len()) || !self.handler.compresses() {
            return frames;
        }
        batch::pack(&frames).ok().filter(|packed| packed.len() < frames.len()).unwrap_or(frames)
    }

    /// Passes a wakeup that this writer may have consumed on to the next writer.
    fn pass_wakeup(&self) {
        if !self.queue.is_empty() {
            self.queue.wake();
        }
    }

    async fn write_frames(&self, mut stream: SendStream) {
        let mut batch = Vec::new();
        loop {
            let ready = self.queue.ready();
            if self.state.is_stopped() {
                break;
            }
            // A compressed batch is one frame.
            let bytes_max = if self.handler.compresses() { LANE_FRAME_BYTES_MAX } else { WRITE_BYTES_MAX };
            let weight = self.queue.take(bytes_max, &mut batch);
            if batch.is_empty() {
                if !self.state.is_running() {
                    break;
                }
                ready.await;
                continue;
            }
            let (messages, written) = self.encode(&mut batch, weight);
            if written.is_empty() {
                continue;
            }
            self.handler.wrote(messages, written.len());
            if stream.write_chunk(written).await.is_err() {
                return;
            }
        }
        let _ = stream.finish();
        if !self.state.is_stopped() {
            let _ = tokio::time::timeout(Duration::from_millis(DRAIN_MS), stream.stopped()).await;
        }
    }

    fn encode(&self, batch: &mut Vec<Envelope>, weight: usize) -> (usize, Bytes) {
        let now = self.handler.now();
        let capacity = weight.min(2 * WRITE_BYTES_MAX);
        // A compressed batch has single frames.
        let mut buffer = match self.handler.run_ends().is_some() && !self.handler.compresses() {
            true => LaneBuffer::Runs(RunEncoder::with_capacity(capacity)),
            false => LaneBuffer::Frames(BytesMut::with_capacity(capacity)),
        };
        let mut messages = 0;
        // By reference, because envelopes are large and few need to be cloned.
        for envelope in batch.iter() {
            if is_late(envelope, now) {
                self.handler.unsent(vec![envelope.clone()], Refusal::NotSent);
            } else if weight > LANE_FRAME_BYTES_MAX && envelope.body.payload_bytes() > LANE_FRAME_BYTES_MAX {
                self.handler.large(envelope.clone());
            } else {
                match buffer.push(envelope, now) {
                    Ok(()) => messages += 1,
                    Err(FrameError::TooLong(_)) => self.handler.large(envelope.clone()),
                    Err(_) => self.handler.unsent(vec![envelope.clone()], Refusal::NotSent),
                }
            }
        }
        batch.clear();
        let written = match buffer {
            LaneBuffer::Runs(runs) => runs.finish(),
            LaneBuffer::Frames(frames) => self.compressed(frames.freeze(), LANE_FRAME_BYTES_MAX),
        };
        (messages, written)
    }
}

/// The bytes of one write to a lane.
enum LaneBuffer {
    Runs(RunEncoder),
    Frames(BytesMut),
}

impl LaneBuffer {
    /// Appends a message, unless it is too long for a lane or cannot be encoded.
    fn push(&mut self, envelope: &Envelope, now: Tick) -> Result<(), FrameError> {
        match self {
            LaneBuffer::Runs(runs) => runs.push(envelope, now),
            LaneBuffer::Frames(frames) => frame::encode_within(envelope, now, LANE_FRAME_BYTES_MAX, frames),
        }
    }
}

fn is_late(envelope: &Envelope, now: Tick) -> bool {
    envelope.body.is_request() && envelope.deadline <= now
}

/// Ranks a stream below the lanes and all older streams.
fn oldest_first(stream: &SendStream) {
    let _ = stream.set_priority(-1 - i32::try_from(stream.id().index() % PRIORITIES).unwrap_or(0));
}
