//! Framing: the wire encoding of one envelope. A [`run`] has several.
//!
//! A frame is `length: u32` (little endian, of the rest of the frame), `version: u8`, then the envelope in
//! postcard. It contains no node IDs: the receiver knows its own, and takes the sender's from its
//! certificate. The deadline is sent as the remaining time, since clocks differ between nodes.

pub mod run;
mod shared;

pub use shared::{decode_shared, encode_shared};

use crate::address::{Address, Role};
use crate::envelope::{Body, Envelope, Tick};
use crate::op_id::OpId;
use anser_model::state::SIBLING_BYTES_MAX;
use anser_model::{NodeId, RingVersion};
use bytes::BytesMut;
use serde::{Deserialize, Serialize};

/// The frame version that this build writes and reads.
pub const FRAME_VERSION: u8 = 1;
/// The size of the length prefix.
pub const LENGTH_BYTES: usize = 4;
/// Largest frame on a lane, length prefix included; larger ones go to the bulk endpoint.
pub const LANE_FRAME_BYTES_MAX: usize = 32 * 1024;
/// Largest frame that every protocol version accepts, and the largest that a client may send.
pub const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Largest frame that a node sends: the merged siblings of 32 nodes that
/// each filled a key to [`SIBLING_BYTES_MAX`] in isolation. A state is not sent as several smaller states,
/// since the context of each would supersede the siblings left out of it.
pub const MERGED_FRAME_BYTES_MAX: usize = 32 * FRAME_BYTES_MAX;
/// Reserved in a frame for the key, the state's metadata and the other entries of a page.
const METADATA_BYTES: usize = 1024 * 1024;
const _: () = assert!(SIBLING_BYTES_MAX + METADATA_BYTES <= FRAME_BYTES_MAX);
/// Largest frame that fits a datagram.
pub const DATAGRAM_BYTES_MAX: usize = 1000;

/// Why a frame could not be encoded or decoded. A bad datagram is dropped; any other bad frame closes its
/// connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame has no content.
    #[error("empty frame")]
    Empty,
    /// The frame has an unsupported version.
    #[error("unsupported frame version {0}; this build reads version {FRAME_VERSION}")]
    Version(u8),
    /// The frame exceeds the size limit.
    #[error("a frame of {0} bytes exceeds the size limit")]
    TooLong(usize),
    /// The frame cannot be decoded, or has trailing bytes.
    #[error("malformed frame")]
    Malformed,
}

/// The serialized form of an envelope.
#[derive(Serialize, Deserialize)]
struct WireEnvelope<B> {
    from: (Role, u32),
    to: (Role, u32),
    op: OpId,
    ring_version: RingVersion,
    left_us: u64,
    body: B,
}

impl WireEnvelope<&Body> {
    #[inline]
    fn of(envelope: &Envelope, now: Tick) -> WireEnvelope<&Body> {
        WireEnvelope {
            from: (envelope.from.role, envelope.from.slot),
            to: (envelope.to.role, envelope.to.slot),
            op: envelope.op,
            ring_version: envelope.ring_version,
            left_us: envelope.deadline.since_us(now),
            body: &envelope.body,
        }
    }
}

impl WireEnvelope<Body> {
    #[inline]
    fn received(self, from: NodeId, me: NodeId, now: Tick) -> Envelope {
        Envelope {
            from: Address { node: from, role: self.from.0, slot: self.from.1 },
            to: Address { node: me, role: self.to.0, slot: self.to.1 },
            op: self.op,
            ring_version: self.ring_version,
            deadline: now.plus_us(self.left_us),
            body: self.body,
        }
    }
}

/// Appends an envelope's frame, including the length prefix, to `out`. On error, `out` is unchanged.
pub fn encode(envelope: &Envelope, now: Tick, out: &mut BytesMut) -> Result<(), FrameError> {
    append(envelope, now, FRAME_BYTES_MAX, out)
}

/// Like [`encode`], with `bytes_max` as the limit instead of [`FRAME_BYTES_MAX`].
pub fn encode_within(
    envelope: &Envelope,
    now: Tick,
    bytes_max: usize,
    out: &mut BytesMut,
) -> Result<(), FrameError> {
    // Refused before it is copied: an old client may request an oversized state repeatedly.
    let payload_bytes = envelope.body.payload_bytes();
    if payload_bytes > bytes_max {
        return Err(FrameError::TooLong(payload_bytes));
    }
    append(envelope, now, bytes_max, out)
}

fn append(envelope: &Envelope, now: Tick, bytes_max: usize, out: &mut BytesMut) -> Result<(), FrameError> {
    let start = out.len();
    // The length is filled in below.
    out.extend_from_slice(&[0, 0, 0, 0, FRAME_VERSION]);
    let wire = WireEnvelope::of(envelope, now);
    let written = postcard::serialize_with_flavor(&wire, Appender(out));
    let length = out.len() - start - LENGTH_BYTES;
    let checked = match u32::try_from(length) {
        _ if written.is_err() => Err(FrameError::Malformed),
        Ok(prefix) if length + LENGTH_BYTES <= bytes_max => Ok(prefix),
        Ok(_) | Err(_) => Err(FrameError::TooLong(length)),
    };
    let length = checked.inspect_err(|_| out.truncate(start))?;
    if let Some(prefix) = out.get_mut(start..start + LENGTH_BYTES) {
        prefix.copy_from_slice(&length.to_le_bytes());
    }
    Ok(())
}

/// Reads a frame's content (the bytes after the length prefix) that `from` sent to `me`. The stream reader
/// enforces the connection's own limit, before it buffers the content.
pub fn decode(content: &[u8], from: NodeId, me: NodeId, now: Tick) -> Result<Envelope, FrameError> {
    if content.len() + LENGTH_BYTES > MERGED_FRAME_BYTES_MAX {
        return Err(FrameError::TooLong(content.len()));
    }
    let wire: WireEnvelope<Body> = decode_versioned(content)?;
    Ok(wire.received(from, me, now))
}

/// Decodes a version byte followed by exactly one postcard value.
#[inline]
pub(crate) fn decode_versioned<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, FrameError> {
    let (version, rest) = bytes.split_first().ok_or(FrameError::Empty)?;
    if *version != FRAME_VERSION {
        return Err(FrameError::Version(*version));
    }
    match postcard::take_from_bytes(rest) {
        Ok((value, [])) => Ok(value),
        Ok(_) | Err(_) => Err(FrameError::Malformed),
    }
}

/// The fields of a frame that decide whether its body is worth receiving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FrameHeader {
    /// The receiving actor.
    pub to: Role,
    /// The operation that the message belongs to.
    pub op: OpId,
    /// The time until the deadline, when the frame was encoded.
    pub left_us: u64,
}

/// The header in the first bytes of a frame's content; `None` if they are too few or malformed.
pub fn peek(content: &[u8]) -> Option<FrameHeader> {
    let header = content.strip_prefix(&[FRAME_VERSION])?;
    let (wire, _) = postcard::take_from_bytes::<WireEnvelope<()>>(header).ok()?;
    Some(FrameHeader { to: wire.to.0, op: wire.op, left_us: wire.left_us })
}

/// Lets postcard append to a buffer that already holds other frames.
struct Appender<'a>(&'a mut BytesMut);

impl postcard::ser_flavors::Flavor for Appender<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.extend_from_slice(&[byte]);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        // Most integers take one byte, which is not worth a call to `memcpy`.
        if let [byte] = bytes {
            return self.try_push(*byte);
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
