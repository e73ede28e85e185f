//! The forms in which requests name the IDs of stream entries.

use crate::errors::error;
use crate::frame::Frame;
use crate::number;
use anser_model::types::operation::{NewStreamId, StreamId};
use bytes::Bytes;

/// Redis accepts no longer ID, even if it has leading zeros.
const TEXT_BYTES_MAX: usize = 127;

/// `ms-seq`, or `ms` for `ms-0`.
pub(super) fn exact(text: &[u8]) -> Result<StreamId, Frame> {
    with_default(text, 0)
}

pub(super) fn all_exact(texts: &[Bytes]) -> Result<Vec<StreamId>, Frame> {
    texts.iter().map(|text| exact(text)).collect()
}

/// The ID in `XADD`, which may also be `*` or `ms-*`.
pub(super) fn of_new_entry(text: &[u8]) -> Result<NewStreamId, Frame> {
    match text {
        b"*" => Ok(NewStreamId::Generated),
        [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => Ok(NewStreamId::InMs(exact(ms)?.ms)),
        _ => exact(text).map(NewStreamId::Exact),
    }
}

/// An ID that may also be `-` or `+`.
pub(super) fn or_extreme(text: &[u8], default_seq: u64) -> Result<StreamId, Frame> {
    match text {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        _ => with_default(text, default_seq),
    }
}

/// The least ID of a range. `(` excludes the given one.
pub(super) fn first(text: &[u8]) -> Result<StreamId, Frame> {
    let [b'(', excluded @ ..] = text else { return or_extreme(text, 0) };
    exact(excluded)?.successor().ok_or_else(|| error("invalid start ID for the interval"))
}

/// The greatest ID of a range.
pub(super) fn last(text: &[u8]) -> Result<StreamId, Frame> {
    let [b'(', excluded @ ..] = text else { return or_extreme(text, u64::MAX) };
    with_default(excluded, u64::MAX)?.predecessor().ok_or_else(|| error("invalid end ID for the interval"))
}

fn with_default(text: &[u8], default_seq: u64) -> Result<StreamId, Frame> {
    let mut numbers = text.splitn(2, |byte| *byte == b'-').map(unsigned);
    let ms = numbers.next().flatten();
    let seq = numbers.next().unwrap_or(Some(default_seq));
    match (ms, seq) {
        (Some(ms), Some(seq)) if text.len() <= TEXT_BYTES_MAX => Ok(StreamId { ms, seq }),
        _ => Err(error("Invalid stream ID specified as stream command argument")),
    }
}

/// A number that is not canonical is read as by C's `strtoull`.
fn unsigned(text: &[u8]) -> Option<u64> {
    match (number::integer(text), text.trim_ascii_start()) {
        (Some(canonical), _) => u64::try_from(canonical).ok(),
        (None, []) => None,
        (None, digits) => number::cursor(digits),
    }
}
