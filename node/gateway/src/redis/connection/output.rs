//! A connection's unwritten output: its own replies, and the messages that it shares with other subscribers.
//!
//! Invariant: bytes leave in the order in which they were added.

use crate::redis::session::clients::broadcast::{REFERENCE_BYTES, SharedMessage};
use bytes::{Buf, BytesMut};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;

/// An empty buffer is released if it has held more than this.
pub(super) const IDLE_BUFFER_BYTES_MAX: usize = 16 << 10;
/// The number of parts for which an idle connection keeps memory allocated.
const IDLE_PARTS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct OutputBuffer {
    /// The unwritten replies. New ones are encoded at its end.
    pub(super) replies: BytesMut,
    /// Their order among the messages. The replies that no part covers come last.
    parts: VecDeque<Part>,
    /// The bytes of `replies` that the parts cover.
    covered_bytes: usize,
    /// The unwritten bytes of the messages.
    message_bytes: usize,
    /// The greatest length of `replies` since its release. `capacity` omits the consumed part.
    peak_bytes: usize,
}

enum Part {
    /// The next bytes of `replies`.
    Replies(usize),
    Message {
        message: Arc<SharedMessage>,
        written: usize,
    },
}

impl OutputBuffer {
    pub(super) fn len(&self) -> usize {
        self.replies.len() + self.message_bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The memory that no other connection shares.
    pub(super) fn own_bytes(&self) -> usize {
        self.peak_bytes.max(self.replies.len()) + self.parts.len() * REFERENCE_BYTES
    }

    pub(super) fn message_bytes(&self) -> usize {
        self.message_bytes
    }

    pub(super) fn push(&mut self, message: Arc<SharedMessage>) {
        if self.replies.len() > self.covered_bytes {
            self.parts.push_back(Part::Replies(self.replies.len() - self.covered_bytes));
            self.covered_bytes = self.replies.len();
        }
        self.message_bytes += message.bytes().len();
        self.parts.push_back(Part::Message { message, written: 0 });
    }

    /// The next bytes in order, or `None` if the output is just `replies`.
    pub(super) fn slices(&self, count_max: usize) -> Option<Vec<IoSlice<'_>>> {
        if self.parts.is_empty() {
            return None;
        }
        let mut replies = &self.replies[..];
        let mut slices = Vec::with_capacity(self.parts.len().min(count_max));
        for part in self.parts.iter().take(count_max) {
            let bytes = match part {
                Part::Replies(length) => replies.split_off(..*length),
                Part::Message { message, written } => message.bytes().get(*written..),
            };
            slices.extend(bytes.map(IoSlice::new));
        }
        Some(slices)
    }

    /// Removes written bytes.
    pub(super) fn advance(&mut self, mut bytes: usize) {
        self.peak_bytes = self.peak_bytes.max(self.replies.len());
        while bytes > 0
            && let Some(part) = self.parts.front_mut()
        {
            let left = match part {
                Part::Replies(length) => {
                    let taken = bytes.min(*length);
                    self.replies.advance(taken);
                    self.covered_bytes -= taken;
                    bytes -= taken;
                    *length -= taken;
                    *length
                }
                Part::Message { message, written } => {
                    let taken = bytes.min(message.bytes().len() - *written);
                    self.message_bytes -= taken;
                    bytes -= taken;
                    *written += taken;
                    message.bytes().len() - *written
                }
            };
            if left == 0 {
                self.parts.pop_front();
            }
        }
        self.replies.advance(bytes);
    }

    /// Discards the remaining output, and releases large buffers.
    pub(super) fn clear(&mut self) {
        self.advance(self.len());
        self.parts.shrink_to(IDLE_PARTS_MAX);
        if self.peak_bytes > IDLE_BUFFER_BYTES_MAX {
            self.replies = BytesMut::new();
            self.peak_bytes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{OutputBuffer, SharedMessage};
    use crate::redis::session::clients::broadcast::BroadcastBytes;
    use anser_resp::{Frame, Protocol};

    #[test]
    fn replies_and_messages_keep_their_order_however_the_writes_are_cut() {
        let total = BroadcastBytes::default();
        for write_bytes in 1..30 {
            let mut output = OutputBuffer::default();
            for number in 1..=6 {
                match number {
                    2 | 3 | 5 => {
                        output.push(SharedMessage::new(&Frame::Integer(number), Protocol::Resp2, &total))
                    }
                    _ => Frame::Integer(number).encode(Protocol::Resp2, &mut output.replies),
                }
            }
            let mut written = Vec::new();
            while !output.is_empty() {
                let next = match output.slices(3) {
                    Some(slices) => slices.iter().flat_map(|slice| slice.to_vec()).collect(),
                    None => output.replies.to_vec(),
                };
                let next = &next[..next.len().min(write_bytes)];
                written.extend_from_slice(next);
                output.advance(next.len());
            }
            assert_eq!(written, b":1\r\n:2\r\n:3\r\n:4\r\n:5\r\n:6\r\n");
            assert_eq!(total.get(), 0);
        }
    }
}
