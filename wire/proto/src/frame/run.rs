//! Runs: consecutive messages between two nodes in one frame, which states their common fields once.
//!
//! A run is `length: u32` as in any [frame](super), [`RUN_VERSION`], a `RunHeader` in postcard, and then
//! its messages up to the end. A message is the sender's slot, the receiver's slot, the sequence number and
//! the microseconds until its deadline, each as a varint, followed by its body in postcard.
//!
//! Invariant: a run decodes to the same envelopes as their single frames. It has at least one message and at
//! most `MESSAGES_MAX`, and fits a lane. Deliberately absent: waiting for further messages.

use super::{FrameError, LANE_FRAME_BYTES_MAX, LENGTH_BYTES};
use crate::address::{Address, Role};
use crate::envelope::{Body, Envelope, Tick};
use crate::op_id::OpId;
use alloc::vec::Vec;
use anser_model::encoding::{ByteReader, put_varint};
use anser_model::{NodeId, RingVersion};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The version byte of a run, in place of a frame's.
pub const RUN_VERSION: u8 = 0x82;
/// Most messages in one run.
const MESSAGES_MAX: usize = 256;
/// Only a run of one message is larger, since the receiver handles no message until all have arrived.
const FULL_BYTES: usize = 4096;

/// The fields that the messages of a run share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RunHeader {
    from: Role,
    to: Role,
    generation: u32,
    ring_version: RingVersion,
}

impl RunHeader {
    fn of(envelope: &Envelope) -> RunHeader {
        RunHeader {
            from: envelope.from.role,
            to: envelope.to.role,
            generation: envelope.op.generation,
            ring_version: envelope.ring_version,
        }
    }
}

/// Encodes messages as consecutive runs.
#[derive(Debug)]
pub struct RunEncoder {
    bytes: Vec<u8>,
    /// The last run, while it may take further messages.
    open: Option<OpenRun>,
}

#[derive(Clone, Copy, Debug)]
struct OpenRun {
    header: RunHeader,
    /// The position of its length prefix.
    start: usize,
    messages: usize,
}

impl RunEncoder {
    /// An encoder that has memory for this many bytes.
    pub fn with_capacity(bytes: usize) -> RunEncoder {
        RunEncoder { bytes: Vec::with_capacity(bytes), open: None }
    }

    /// Appends a message. On error, nothing is appended.
    pub fn push(&mut self, envelope: &Envelope, now: Tick) -> Result<(), FrameError> {
        let header = RunHeader::of(envelope);
        if let Some(run) = self.open.take_if(|run| run.header == header)
            && self.extend(run, envelope, now).is_ok()
        {
            return Ok(());
        }
        self.open = None;
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0, 0, 0, 0, RUN_VERSION]);
        self.serialize(&header)
            .and_then(|()| self.extend(OpenRun { header, start, messages: 0 }, envelope, now))
            .inspect_err(|_| self.bytes.truncate(start))
    }

    /// The runs, each with its length prefix.
    pub fn finish(self) -> Bytes {
        self.bytes.into()
    }

    /// Adds a message to the last run, and updates its length prefix. On error, the run is unchanged.
    #[inline]
    fn extend(&mut self, run: OpenRun, envelope: &Envelope, now: Tick) -> Result<(), FrameError> {
        let end = self.bytes.len();
        put_varint(&mut self.bytes, envelope.from.slot.into());
        put_varint(&mut self.bytes, envelope.to.slot.into());
        put_varint(&mut self.bytes, envelope.op.seq);
        put_varint(&mut self.bytes, envelope.deadline.since_us(now));
        let written = self.serialize(&envelope.body);
        let length = self.bytes.len() - run.start - LENGTH_BYTES;
        let length_max = if run.messages == 0 { LANE_FRAME_BYTES_MAX - LENGTH_BYTES } else { FULL_BYTES };
        let checked = written.and_then(|()| match u32::try_from(length) {
            Ok(prefix) if length <= length_max => Ok(prefix),
            Ok(_) | Err(_) => Err(FrameError::TooLong(length)),
        });
        let prefix = checked.inspect_err(|_| self.bytes.truncate(end))?;
        if let Some(place) = self.bytes.get_mut(run.start..run.start + LENGTH_BYTES) {
            place.copy_from_slice(&prefix.to_le_bytes());
        }
        let messages = run.messages + 1;
        self.open = (length < FULL_BYTES && messages < MESSAGES_MAX).then_some(OpenRun { messages, ..run });
        Ok(())
    }

    fn serialize(&mut self, value: &impl Serialize) -> Result<(), FrameError> {
        postcard::serialize_with_flavor(value, VecAppender(&mut self.bytes))
            .map_err(|_| FrameError::Malformed)
    }
}

/// Whether a frame's content is a run.
pub fn is_run(content: &[u8]) -> bool {
    content.first() == Some(&RUN_VERSION)
}

/// Appends the messages of a run that `from` sent to `me`. `content` is the run after its length prefix.
/// After an error, `into` has the messages before the malformed one.
pub fn decode(
    content: &[u8],
    from: NodeId,
    me: NodeId,
    now: Tick,
    into: &mut Vec<Envelope>,
) -> Result<(), FrameError> {
    let (version, rest) = content.split_first().ok_or(FrameError::Empty)?;
    if *version != RUN_VERSION {
        return Err(FrameError::Version(*version));
    }
    let (header, mut rest) =
        postcard::take_from_bytes::<RunHeader>(rest).map_err(|_| FrameError::Malformed)?;
    for _ in 0..MESSAGES_MAX {
        let mut reader = ByteReader::new(rest);
        let fields = MessageFields::read(&mut reader).ok_or(FrameError::Malformed)?;
        let Ok((body, after)) = postcard::take_from_bytes::<Body>(reader.rest()) else { break };
        into.push(Envelope {
            from: Address { node: from, role: header.from, slot: fields.from_slot },
            to: Address { node: me, role: header.to, slot: fields.to_slot },
            op: OpId { generation: header.generation, seq: fields.seq },
            ring_version: header.ring_version,
            deadline: now.plus_us(fields.left_us),
            body,
        });
        if after.is_empty() {
            return Ok(());
        }
        rest = after;
    }
    Err(FrameError::Malformed)
}

/// The fields that precede the body of each message.
struct MessageFields {
    from_slot: u32,
    to_slot: u32,
    seq: u64,
    left_us: u64,
}

impl MessageFields {
    #[inline]
    fn read(reader: &mut ByteReader<'_>) -> Option<MessageFields> {
        Some(MessageFields {
            from_slot: u32::try_from(reader.varint()?).ok()?,
            to_slot: u32::try_from(reader.varint()?).ok()?,
            seq: reader.varint()?,
            left_us: reader.varint()?,
        })
    }
}

/// Lets postcard append to a vector that already holds other messages.
struct VecAppender<'a>(&'a mut Vec<u8>);

impl postcard::ser_flavors::Flavor for VecAppender<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        // Most integers take one byte, which is not worth a call to `memcpy`.
        match bytes {
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
