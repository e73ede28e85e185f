//! Reads a lane, and splits its byte stream into length-prefixed frames.
//!
//! Invariant: memory use follows the bytes received, never the length that a prefix claims. The messages of
//! one wakeup are delivered in one batch. A malformed frame closes its connection with a reason.

mod large;

use crate::rejection::CLOSE_MALFORMED;
use crate::stream::content::FrameBytes;
use crate::stream::writer::Handler;
use anser_proto::frame::{FrameError, LANE_FRAME_BYTES_MAX, LENGTH_BYTES, run};
use anser_proto::{Envelope, Tick, batch};
use bytes::{Bytes, BytesMut};
pub(crate) use large::read_large;
use quinn::{Connection, RecvStream};
use std::sync::Arc;

/// Most chunks per read. A chunk is about one packet.
const CHUNKS: usize = 32;
/// The bytes per permit of the receive budget for large frames.
pub(crate) const PERMIT_BYTES: usize = 1024;
/// The largest buffer capacity that is kept for reuse after a frame that spanned chunks.
const PARTIAL_KEPT_BYTES: usize = 64 * 1024;

/// Splits a stream of chunks into frames. A frame that lies within one chunk is not copied.
#[derive(Debug, Default)]
pub(crate) struct FrameSplitter {
    partial: BytesMut,
}

impl FrameSplitter {
    /// Consumes a chunk, and calls `each` with the content of every frame that it completes.
    pub fn feed(
        &mut self,
        mut chunk: &[u8],
        max: usize,
        mut each: impl FnMut(&[u8]) -> Result<(), FrameError>,
    ) -> Result<(), FrameError> {
        while !chunk.is_empty() {
            if self.partial.is_empty() {
                let Some((content, rest)) = split(chunk, max)? else {
                    self.partial.extend_from_slice(chunk);
                    return Ok(());
                };
                each(content)?;
                chunk = rest;
            } else {
                chunk = self.fill(chunk, max)?;
                if let Some((content, _)) = split(&self.partial, max)? {
                    each(content)?;
                    self.reset();
                }
            }
        }
        Ok(())
    }

    /// Appends the missing bytes of the partial frame's prefix or, if that is complete, of its content.
    /// Returns the rest of the chunk.
    fn fill<'a>(&mut self, chunk: &'a [u8], max: usize) -> Result<&'a [u8], FrameError> {
        let target = match length(&self.partial, max)? {
            Some(length) => LENGTH_BYTES + length,
            None => LENGTH_BYTES,
        };
        let missing = target.saturating_sub(self.partial.len()).min(chunk.len());
        let (taken, rest) = chunk.split_at(missing);
        self.partial.extend_from_slice(taken);
        Ok(rest)
    }

    fn reset(&mut self) {
        if self.partial.capacity() > PARTIAL_KEPT_BYTES {
            self.partial = BytesMut::new();
        } else {
            self.partial.clear();
        }
    }
}

/// The length that a prefix claims, if the prefix is complete.
fn length(bytes: &[u8], max: usize) -> Result<Option<usize>, FrameError> {
    let Some(prefix) = bytes.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = usize::try_from(u32::from_le_bytes(*prefix)).unwrap_or(usize::MAX);
    if length == 0 {
        return Err(FrameError::Empty);
    }
    if length.saturating_add(LENGTH_BYTES) > max {
        Err(FrameError::TooLong(length))
    } else {
        Ok(Some(length))
    }
}

/// A frame's content, and the bytes after the frame.
type SplitFrame<'a> = (&'a [u8], &'a [u8]);

/// Splits off the first frame, if it is complete.
fn split(bytes: &[u8], max: usize) -> Result<Option<SplitFrame<'_>>, FrameError> {
    Ok(length(bytes, max)?.and_then(|length| bytes.get(LENGTH_BYTES..)?.split_at_checked(length)))
}

/// Reads a lane until it ends.
pub(crate) async fn read_lane(mut stream: RecvStream, connection: Connection, handler: Arc<dyn Handler>) {
    let mut frames = FrameSplitter::default();
    let mut chunks: [Bytes; CHUNKS] = std::array::from_fn(|_| Bytes::new());
    let mut batch = Vec::new();
    let run_ends = handler.run_ends();
    while let Ok(Some(count)) = stream.read_chunks(&mut chunks).await {
        let now = handler.now();
        let mut bytes = 0;
        let mut outcome = Ok(());
        for chunk in chunks.iter_mut().take(count) {
            let chunk = std::mem::take(chunk);
            bytes += chunk.len();
            outcome = outcome.and_then(|()| {
                frames.feed(&chunk, LANE_FRAME_BYTES_MAX, |content| {
                    if handler.shed(content, now) {
                        return Ok(());
                    }
                    // A few runs or compressed frames can hold many messages.
                    if batch.len() >= batch::FRAMES_MAX {
                        handler.deliver(std::mem::take(&mut batch), 0);
                    }
                    if let Some((from, me)) = run_ends.filter(|_| run::is_run(content)) {
                        return run::decode(content, from, me, now, &mut batch);
                    }
                    decode(handler.as_ref(), FrameBytes::Part(content), LANE_FRAME_BYTES_MAX, now, &mut batch)
                })
            });
        }
        if !batch.is_empty() {
            // The next batch will probably be of a similar size.
            let next = Vec::with_capacity(batch.len());
            handler.deliver(std::mem::replace(&mut batch, next), bytes);
        }
        if let Err(error) = outcome {
            close_malformed(&connection, error);
            return;
        }
    }
}

/// Decodes a frame's message, or the messages of a batch that is at most `bytes_max` when uncompressed.
fn decode(
    handler: &dyn Handler,
    content: FrameBytes<'_>,
    bytes_max: usize,
    now: Tick,
    into: &mut Vec<Envelope>,
) -> Result<(), FrameError> {
    let mut decode_one =
        |content: FrameBytes<'_>| handler.decode(content, now).map(|envelope| into.push(envelope));
    if batch::is_batch(content.bytes()) && handler.accepts_batches() {
        batch::unpack(content.bytes(), bytes_max, |part| decode_one(FrameBytes::Part(part)))
    } else {
        decode_one(content)
    }
}

/// Logs a malformed frame and closes its connection.
fn close_malformed(connection: &Connection, error: FrameError) {
    tracing::warn!(peer = %connection.remote_address(), %error, "closing a connection after a malformed frame");
    connection.close(CLOSE_MALFORMED, error.to_string().as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn framed(contents: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for content in contents {
            bytes.extend((content.len() as u32).to_le_bytes());
            bytes.extend(content);
        }
        bytes
    }

    proptest! {
        #[test]
        fn frames_are_reassembled_for_any_chunk_size(
            contents in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..200), 0..20),
            cut in 1usize..64,
        ) {
            let bytes = framed(&contents);
            let mut frames = FrameSplitter::default();
            let mut seen = Vec::new();
            for chunk in bytes.chunks(cut) {
                frames.feed(chunk, 1000, |content| { seen.push(content.to_vec()); Ok(()) }).unwrap();
            }
            prop_assert_eq!(seen, contents);
        }

        #[test]
        fn arbitrary_bytes_yield_frames_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..500)) {
            let mut frames = FrameSplitter::default();
            let _ = frames.feed(&bytes, 300, |_| Ok(()));
            prop_assert!(frames.partial.len() <= 500);
        }
    }

    #[test]
    fn length_prefix_is_checked_and_allocates_nothing() {
        let mut frames = FrameSplitter::default();
        let error = frames.feed(&u32::MAX.to_le_bytes(), 32 * 1024, |_| Ok(())).unwrap_err();
        assert!(matches!(error, FrameError::TooLong(_)));
        assert!(frames.partial.capacity() < 1024);
        let claimed = (20 * 1024u32).to_le_bytes();
        frames.feed(&claimed, 32 * 1024, |_| Ok(())).unwrap();
        assert!(frames.partial.capacity() < 1024, "a prefix alone allocates nothing");
        assert_eq!(frames.feed(&[0; 4], 100, |_| Ok(())), Err(FrameError::TooLong(20 * 1024)));
        assert_eq!(FrameSplitter::default().feed(&[0; 4], 100, |_| Ok(())), Err(FrameError::Empty));
    }
}
