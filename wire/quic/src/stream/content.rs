//! The content of a received frame, which decides whether decoding may keep its buffer.

use anser_model::NodeId;
use anser_proto::frame::{self, FrameError};
use anser_proto::{Envelope, Tick};
use bytes::Bytes;

/// The bytes of a frame after its length prefix.
#[derive(Clone, Copy)]
pub(crate) enum FrameBytes<'a> {
    /// Part of a buffer that holds other data too. Values are copied out of it.
    Part(&'a [u8]),
    /// An entire buffer, which a large value may share.
    Whole(&'a Bytes),
}

impl<'a> FrameBytes<'a> {
    pub fn bytes(self) -> &'a [u8] {
        match self {
            FrameBytes::Part(bytes) => bytes,
            FrameBytes::Whole(bytes) => bytes,
        }
    }

    /// Decodes the message that `from` sent to `me`.
    pub fn decode(self, from: NodeId, me: NodeId, now: Tick) -> Result<Envelope, FrameError> {
        match self {
            FrameBytes::Part(bytes) => frame::decode(bytes, from, me, now),
            FrameBytes::Whole(bytes) => frame::decode_shared(bytes, from, me, now),
        }
    }
}
