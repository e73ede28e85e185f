//! Encodes and decodes large frames without copying their value. The bytes are those of any other frame.
//!
//! Invariant: a decoded value shares its frame's buffer only if it fills nearly all of it, so a small value
//! never keeps a large buffer allocated. Deliberately absent: messages with several values, such as pages and
//! commands, which are copied.

use super::{Appender, FRAME_VERSION, FrameError, LENGTH_BYTES, MERGED_FRAME_BYTES_MAX, WireEnvelope};
use crate::client::{ClientReply, ClientRequest, Outcome};
use crate::consensus::register::RegisterAction;
use crate::envelope::{Body, Envelope, Tick};
use crate::replicate::{ReplicaReply, ReplicaRequest};
use anser_model::NodeId;
use bytes::{BufMut, Bytes, BytesMut};
use postcard::{de_flavors, ser_flavors};
use serde::Deserialize;

/// A value is shared if it is more than this many times as large as the rest of its frame.
const SHARED_RATIO_MIN: usize = 16;
/// Enough for the fields of a typical message beyond its payload.
const FIELDS_BYTES: usize = 128;

/// The only value or key state of a message, borrowed with `&` or `&mut`.
macro_rules! sole_value {
    (&mut $body:expr) => { sole_value!($body, mut) };
    (&$body:expr) => { sole_value!($body,) };
    ($body:expr, $($mutable:tt)?) => {
        match &$($mutable)? $body {
            Body::Client(ClientRequest::Put(put)) | Body::ForwardPut(put) => match &$($mutable)? put.body {
                anser_model::VersionBody::Value(value) => Some(value),
                anser_model::VersionBody::Tombstone => None,
            },
            Body::Replicate(ReplicaRequest::StoreState { state, .. })
            | Body::Replicated(ReplicaReply::State { state, .. }) => Some(state),
            Body::Replicate(ReplicaRequest::Register(request)) => match &$($mutable)? request.action {
                RegisterAction::Accept { state } | RegisterAction::AcceptFromReserve { state, .. } => Some(state),
                _ => None,
            },
            Body::Relay(relay) => Some(&$($mutable)? relay.state),
            Body::ClientReply(ClientReply { outcome: Outcome::Get(get), .. }) => {
                match &$($mutable)? get.versions[..] {
                    [version] => Some(&$($mutable)? version.value),
                    _ => None,
                }
            }
            _ => None,
        }
    };
}

/// Encodes a frame of at most `bytes_max` in three consecutive parts. The second is the message's value
/// itself. If the message has no sole value, the first part is the whole frame.
pub fn encode_shared(envelope: &Envelope, now: Tick, bytes_max: usize) -> Result<[Bytes; 3], FrameError> {
    let Some(value) = sole_value!(&envelope.body).filter(|value| !value.is_empty()) else {
        let mut frame = BytesMut::with_capacity(envelope.body.payload_bytes().min(bytes_max) + FIELDS_BYTES);
        super::encode_within(envelope, now, bytes_max, &mut frame)?;
        return Ok([frame.freeze(), Bytes::new(), Bytes::new()]);
    };
    let mut fields = BytesMut::with_capacity(FIELDS_BYTES);
    fields.put_u32_le(0);
    fields.put_u8(FRAME_VERSION);
    let omitter = ValueOmitter { fields: Appender(&mut fields), value, value_at: None };
    let value_at = postcard::serialize_with_flavor(&WireEnvelope::of(envelope, now), omitter)
        .map_err(|_| FrameError::Malformed)?;
    let length = fields.len() - LENGTH_BYTES + value.len();
    match u32::try_from(length) {
        Ok(prefix) if length + LENGTH_BYTES <= bytes_max => fields.as_mut().put_u32_le(prefix),
        _ => return Err(FrameError::TooLong(length)),
    }
    let after = fields.split_off(value_at);
    Ok([fields.freeze(), value.clone(), after.freeze()])
}

/// Serializes everything but `value`, and returns the offset at which that belongs.
struct ValueOmitter<'a> {
    fields: Appender<'a>,
    value: &'a [u8],
    value_at: Option<usize>,
}

impl ser_flavors::Flavor for ValueOmitter<'_> {
    type Output = usize;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.fields.try_push(byte)
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        if self.value_at.is_none() && core::ptr::eq(bytes, self.value) {
            self.value_at = Some(self.fields.0.len());
            return Ok(());
        }
        self.fields.try_extend(bytes)
    }

    fn finalize(self) -> postcard::Result<usize> {
        self.value_at.ok_or(postcard::Error::SerdeSerCustom)
    }
}

/// Like [`decode`](super::decode), but a value that fills nearly all of `content` shares its buffer.
pub fn decode_shared(content: &Bytes, from: NodeId, me: NodeId, now: Tick) -> Result<Envelope, FrameError> {
    match decode_around_value(content) {
        Some(wire) => Ok(wire.received(from, me, now)),
        None => super::decode(content, from, me, now),
    }
}

/// Returns `None` if the frame is invalid, or if a field other than its sole value fills it.
fn decode_around_value(content: &Bytes) -> Option<WireEnvelope<Body>> {
    if content.len() + LENGTH_BYTES > MERGED_FRAME_BYTES_MAX {
        return None;
    }
    let rest = content.strip_prefix(&[FRAME_VERSION])?;
    let skipper = ValueSkipper { rest, frame_bytes: content.len(), skipped: None };
    let mut deserializer = postcard::Deserializer::from_flavor(skipper);
    let mut wire = WireEnvelope::<Body>::deserialize(&mut deserializer).ok()?;
    if let Some(skipped) = deserializer.finalize().ok()? {
        let placeholder_bytes = content.len() - skipped.len();
        let value = sole_value!(&mut wire.body).filter(|value| value.len() == placeholder_bytes)?;
        *value = content.slice_ref(skipped);
    }
    Some(wire)
}

/// Deserializes a placeholder for the field that fills the frame, since serde can only copy into `Bytes`.
///
/// The placeholder is as long as all the rest of the frame. Every other field is shorter, so the length
/// identifies the field that received it.
struct ValueSkipper<'a> {
    rest: &'a [u8],
    frame_bytes: usize,
    skipped: Option<&'a [u8]>,
}

impl<'a> de_flavors::Flavor<'a> for ValueSkipper<'a> {
    type Remainder = Option<&'a [u8]>;
    type Source = &'a [u8];

    fn pop(&mut self) -> postcard::Result<u8> {
        self.rest.split_off_first().copied().ok_or(postcard::Error::DeserializeUnexpectedEnd)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.rest.len())
    }

    fn try_take_n(&mut self, count: usize) -> postcard::Result<&'a [u8]> {
        let field = self.rest.split_off(..count).ok_or(postcard::Error::DeserializeUnexpectedEnd)?;
        let other_bytes = self.frame_bytes - count;
        if count / SHARED_RATIO_MIN <= other_bytes {
            return Ok(field);
        }
        self.skipped = Some(field);
        let (placeholder, _) = field.split_at(other_bytes);
        Ok(placeholder)
    }

    fn finalize(self) -> postcard::Result<Option<&'a [u8]>> {
        if self.rest.is_empty() { Ok(self.skipped) } else { Err(postcard::Error::DeserializeBadEncoding) }
    }
}

#[cfg(test)]
mod tests;
