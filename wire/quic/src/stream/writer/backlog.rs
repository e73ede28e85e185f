//! Sends the replication backlog to a node in another data centre, as compressed batches on one stream each.
//!
//! Invariant: QUIC holds little more than one round trip of the backlog. The rest stays in the queue, where
//! it is measured, bounded and can expire. Not a lane, since QUIC would buffer a whole flow-control window of
//! it, and reports acknowledgements only for finished streams.

use super::{DRAIN_MS, QueueWriter, is_late, oldest_first};
use anser_proto::{Envelope, Refusal, batch, frame};
use bytes::{Bytes, BytesMut};
use quinn::{Connection, SendStream};
use std::collections::VecDeque;
use std::time::Duration;

/// The size of a full batch, which is also the reach of LZ4's matches. A larger message is sent alone.
const BATCH_BYTES: usize = 64 * 1024;
/// How long a batch waits for more messages. Fuller batches compress better, and need fewer packets.
const LINGER: Duration = Duration::from_millis(10);
/// Unacknowledged batches may fill this many congestion windows, which keeps the link busy.
const WINDOWS_IN_FLIGHT: u64 = 2;

/// The batches that the peer may not have acknowledged yet, oldest first.
#[derive(Default)]
struct InFlight {
    streams: VecDeque<(SendStream, u64)>,
    bytes: u64,
}

impl InFlight {
    /// Waits until at most `bytes_max` are unacknowledged, or the connection has closed.
    async fn shrink_to(&mut self, bytes_max: impl Fn() -> u64) {
        while self.bytes > bytes_max() {
            let Some((stream, bytes)) = self.streams.pop_front() else { return };
            let _ = stream.stopped().await;
            self.bytes -= bytes;
        }
    }
}

/// Runs until the connection ends, or the writer is stopped or drained.
pub(super) async fn run(writer: &QueueWriter, connection: &Connection) {
    let mut in_flight = InFlight::default();
    let mut messages = Vec::new();
    while has_messages(writer).await {
        in_flight.shrink_to(|| WINDOWS_IN_FLIGHT * connection.stats().path.cwnd).await;
        let Ok(mut stream) = connection.open_uni().await else { return };
        if writer.state.is_stopped() {
            return;
        }
        let weight = writer.queue.take(BATCH_BYTES, &mut messages);
        // Without a frame the stream ends empty, which readers ignore.
        let Some(frame) = encode(writer, &mut messages, weight) else { continue };
        let bytes = frame.len() as u64;
        oldest_first(&stream);
        if stream.write_chunk(frame).await.is_ok() && stream.finish().is_ok() {
            in_flight.bytes += bytes;
            in_flight.streams.push_back((stream, bytes));
        }
    }
    if !writer.state.is_stopped() {
        let _ = tokio::time::timeout(Duration::from_millis(DRAIN_MS), in_flight.shrink_to(|| 0)).await;
    }
}

/// Waits for the next batch. Returns false if the writer must end instead.
async fn has_messages(writer: &QueueWriter) -> bool {
    loop {
        let ready = writer.queue.ready();
        match (writer.state.is_running(), writer.queue.bytes()) {
            (false, queued) => return queued > 0 && !writer.state.is_stopped(),
            (true, 0) => ready.await,
            (true, BATCH_BYTES..) => return true,
            (true, _) => {
                tokio::time::sleep(LINGER).await;
                return true;
            }
        }
    }
}

/// Encodes the messages that are still within their deadline as one frame.
fn encode(writer: &QueueWriter, messages: &mut Vec<Envelope>, weight: usize) -> Option<Bytes> {
    let now = writer.handler.now();
    let bytes_max = writer.handler.outbound_bytes_max();
    let mut frames = BytesMut::with_capacity(weight);
    let all = messages.len();
    let is_unsent = |envelope: &Envelope| {
        is_late(envelope, now) || frame::encode_within(envelope, now, bytes_max, &mut frames).is_err()
    };
    let unsent: Vec<Envelope> = messages.drain(..).filter(is_unsent).collect();
    let encoded = all - unsent.len();
    if !unsent.is_empty() {
        writer.handler.unsent(unsent, Refusal::NotSent);
    }
    let frame = match encoded {
        0 => return None,
        1 => writer.compressed(frames.freeze(), frame::FRAME_BYTES_MAX),
        _ => batch::pack(&frames).ok()?,
    };
    writer.handler.wrote(encoded, frame.len());
    Some(frame)
}
