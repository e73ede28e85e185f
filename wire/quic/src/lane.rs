//! Writers: a lane that coalesces all that is queued into one write, and one that gives every message its own stream.
//!
//! Keeps: what a writer has taken from its queue counts as sent, whether or not the connection then dies; what is still
//! queued was not sent. Requests whose deadline is past are not sent any more.
//!
//! Small messages have no stream each: that takes two to three times the CPU.

mod stream_writer;

use crate::queue::Queue;
use anser_proto::frame::{self, FrameError, LANE_FRAME_BYTES_MAX};
use anser_proto::{Envelope, OpId, Refusal, Tick, Version};
use bytes::{Bytes, BytesMut};
use quinn::{Connection, SendStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use stream_writer::StreamWriter;

/// About how much one write holds.
const WRITE_BYTES_MAX: usize = 64 * 1024;
/// How long a draining lane waits until the other end has everything.
const DRAIN_MS: u64 = 700;

/// What a connection's lanes belong to: a peer's link, a session, or a client's connection.
pub(crate) trait Port: Send + Sync + 'static {
    /// The time.
    fn now(&self) -> Tick;
    /// Reads one frame's content, sender stamped.
    fn decode(&self, content: &[u8], now: Tick) -> Result<Envelope, FrameError>;
    /// Takes what one wakeup brought.
    fn deliver(&self, batch: Vec<Envelope>, bytes: usize);
    /// Sends a message that is too large for a lane.
    fn large(&self, envelope: Envelope);
    /// These will not be sent.
    fn unsent(&self, batch: Vec<Envelope>, why: Refusal);
    /// So much was handed to the transport.
    fn wrote(&self, messages: usize, bytes: usize);
    /// The largest frame accepted from the other end.
    fn inbound_bytes_max(&self, _version: Version) -> usize {
        frame::FRAME_BYTES_MAX
    }
    /// Whether the other end's slow frames give up their share of the receive budget when it runs out. Frames of members do not,
    /// since replication would never finish on a slow link.
    fn yields_budget(&self) -> bool {
        false
    }
    /// Whether an operation's large messages are still wanted. Only a client can tell that they are not.
    fn awaits(&self, _op: OpId) -> bool {
        true
    }
    /// A large message, in flight since `started`, made progress in either direction.
    fn progressed(&self, _started: Tick) {}
    /// Sends a page's progress notice past the backlog. Only nodes request pages.
    fn send_notice(&self, _notice: Envelope) {}
}

/// How far a connection's life has come, as its writers see it.
#[derive(Debug, Default)]
pub(crate) struct Liveness(AtomicU8);

const RUNNING: u8 = 0;
const DRAINING: u8 = 1;
const STOPPED: u8 = 2;

impl Liveness {
    /// Send what is queued, then end.
    pub fn drain(&self) {
        self.0.fetch_max(DRAINING, Ordering::AcqRel);
    }

    /// Send nothing more. What is queued stays there.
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

/// A writer's surroundings.
#[derive(Clone)]
pub(crate) struct Writer {
    pub port: Arc<dyn Port>,
    pub queue: Arc<Queue>,
    pub liveness: Arc<Liveness>,
}

impl Writer {
    /// Writes frames to one stream until the connection ends or is to send no more.
    pub async fn run_lane(self, stream: SendStream) {
        self.write_frames(stream).await;
        self.hand_over();
    }

    /// Writes each message to a stream of its own until the connection ends or is to send no more.
    pub async fn run_streams(self, connection: Connection) {
        StreamWriter::new(&self, &connection).run().await;
        self.hand_over();
    }

    /// A wake meant for this writer may have come while it ended: it is another's now.
    fn hand_over(&self) {
        if !self.queue.is_empty() {
            self.queue.wake();
        }
    }

    async fn write_frames(&self, mut stream: SendStream) {
        let mut batch = Vec::new();
        loop {
            let ready = self.queue.ready();
            if self.liveness.is_stopped() {
                break;
            }
            let weight = self.queue.take(WRITE_BYTES_MAX, &mut batch);
            if batch.is_empty() {
                if !self.liveness.is_running() {
                    break;
                }
                ready.await;
                continue;
            }
            let (messages, written) = self.encode(&mut batch, weight);
            if written.is_empty() {
                continue;
            }
            self.port.wrote(messages, written.len());
            if stream.write_chunk(written).await.is_err() {
                return;
            }
        }
        let _ = stream.finish();
        if !self.liveness.is_stopped() {
            let _ = tokio::time::timeout(Duration::from_millis(DRAIN_MS), stream.stopped()).await;
        }
    }

    fn encode(&self, batch: &mut Vec<Envelope>, weight: usize) -> (usize, Bytes) {
        let now = self.port.now();
        let mut buffer = BytesMut::with_capacity(weight.min(2 * WRITE_BYTES_MAX));
        let mut messages = 0;
        // By reference: envelopes are large, and few go any further.
        for envelope in batch.iter() {
            if is_late(envelope, now) {
                self.port.unsent(vec![envelope.clone()], Refusal::NotSent);
            } else if envelope.body.payload_bytes() > LANE_FRAME_BYTES_MAX {
                self.port.large(envelope.clone());
            } else {
                let start = buffer.len();
                match frame::encode(envelope, now, &mut buffer) {
                    Ok(()) if buffer.len() - start <= LANE_FRAME_BYTES_MAX => messages += 1,
                    Ok(()) => {
                        buffer.truncate(start);
                        self.port.large(envelope.clone());
                    }
                    Err(_) => self.port.unsent(vec![envelope.clone()], Refusal::NotSent),
                }
            }
        }
        batch.clear();
        (messages, buffer.freeze())
    }
}

fn is_late(envelope: &Envelope, now: Tick) -> bool {
    envelope.body.is_request() && envelope.deadline <= now
}
