//! Reads large frames, each the only content of its stream.
//!
//! Invariant: a member's frame may take any time while it makes progress; a stalled or abandoned frame
//! releases its memory.

use super::{PERMIT_BYTES, close_malformed, decode, length};
use crate::stream::content::FrameBytes;
use crate::stream::writer::Handler;
use anser_proto::frame::{self, FRAME_BYTES_MAX, FrameError, LENGTH_BYTES};
use bytes::Bytes;
use quinn::{Connection, RecvStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

/// A frame is dropped if less than [`PROGRESS_BYTES`] of it arrive in this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const PROGRESS_BYTES: usize = 4096;
/// How long a frame of a client or non-member may keep other frames waiting for the budget.
const CONTENDED_HOLD_MS_MAX: u64 = 30_000;
/// A frame gets a buffer of its full length once this share of it (one in n) has arrived.
const RECEIVED_SHARE_MIN: usize = 32;

enum ReadError {
    /// Cancelled by either end, refused, stalled, or lost with its connection.
    Incomplete,
    Malformed(FrameError),
}

/// Reads and delivers large frames until the connection closes. `budget` bounds the bytes of all frames that
/// are being read.
pub(crate) async fn read_large(connection: &Connection, handler: Arc<dyn Handler>, budget: &Arc<Semaphore>) {
    while let Ok(stream) = connection.accept_uni().await {
        let connection = connection.clone();
        let handler = Arc::clone(&handler);
        let budget = Arc::clone(budget);
        tokio::spawn(async move {
            match read_frame(stream, &connection, handler.as_ref(), &budget).await {
                Ok(()) | Err(ReadError::Incomplete) => {}
                Err(ReadError::Malformed(error)) => close_malformed(&connection, error),
            }
        });
    }
}

/// An early return drops the stream, which asks the sender to stop.
async fn read_frame(
    mut stream: RecvStream,
    connection: &Connection,
    handler: &dyn Handler,
    budget: &Semaphore,
) -> Result<(), ReadError> {
    let mut prefix = [0; LENGTH_BYTES];
    // No timeout: cancelling a later stream opens this one before its turn. It holds no memory yet.
    stream.read_exact(&mut prefix).await.map_err(|_| ReadError::Incomplete)?;
    let length = length(&prefix, handler.inbound_bytes_max()).map_err(ReadError::Malformed)?.unwrap_or(0);
    // A merged state can exceed the whole budget.
    let permits = u32::try_from(length.min(FRAME_BYTES_MAX).div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX);
    let _held = tokio::select! {
        biased;
        held = budget.acquire_many(permits) => held.map_err(|_| ReadError::Incomplete)?,
        _ = connection.closed() => return Err(ReadError::Incomplete),
    };
    let started = handler.now();
    let mut content = Vec::new();
    let mut progress_bytes = 0;
    let mut stalls_at = Instant::now() + STALL_TIMEOUT;
    while content.len() < length {
        if content.len() >= progress_bytes + PROGRESS_BYTES {
            let is_abandoned = frame::peek(&content).is_some_and(|header| !handler.awaits(header.op));
            if is_abandoned || (progress_bytes == 0 && handler.shed(&content, handler.now())) {
                return Err(ReadError::Incomplete);
            }
            // Waiting frames claim all free permits.
            let is_contended = budget.available_permits() == 0;
            if is_contended
                && started.plus_ms(CONTENDED_HOLD_MS_MAX) <= handler.now()
                && handler.yields_budget()
            {
                return Err(ReadError::Incomplete);
            }
            handler.progressed(started);
            progress_bytes = content.len();
            stalls_at = Instant::now() + STALL_TIMEOUT;
        }
        let read = timeout_at(stalls_at, stream.read_chunk(length - content.len(), true)).await;
        let Ok(Ok(Some(chunk))) = read else { return Err(ReadError::Incomplete) };
        extend(&mut content, &chunk.bytes, length);
    }
    let content = Bytes::from(content);
    let mut messages = Vec::new();
    decode(handler, FrameBytes::Whole(&content), FRAME_BYTES_MAX, handler.now(), &mut messages)
        .map_err(ReadError::Malformed)?;
    drop(content);
    handler.deliver(messages, length + LENGTH_BYTES);
    Ok(())
}

/// Appends a chunk of a frame of `length` bytes. Doubling the buffer up to that length would copy the frame
/// again, and leave unused capacity for its value to pin.
fn extend(content: &mut Vec<u8>, chunk: &[u8], length: usize) {
    if content.len() + chunk.len() >= length / RECEIVED_SHARE_MIN {
        content.reserve_exact(length.saturating_sub(content.len()));
    }
    content.extend_from_slice(chunk);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_follows_the_bytes_received_and_ends_without_spare_capacity() {
        const LENGTH: usize = 1_100_000;
        let mut content = Vec::new();
        while content.len() < LENGTH {
            extend(&mut content, &[7; 1000], LENGTH);
            assert!(content.capacity() <= content.len() * RECEIVED_SHARE_MIN);
        }
        assert_eq!(content.capacity(), LENGTH);
    }
}
