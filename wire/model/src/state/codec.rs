//! The encoding of a key state, on disk and on the wire.
//!
//! The encoding is canonical: each state has exactly one, and `decode` accepts no other. A live dot refers to
//! its author by index in the context, so a dot outside the context cannot be encoded. Below, numbers are
//! sizes in bytes, and fields without one are varints.
//!
//! ```text
//! kind 1 | context: count, (node 16, instance 8, counter)*
//!        | live: count, (writer 16, seq, dots: count, (index, counter)*,
//!        |               issued 8, flags 1, expires?, (length, value)?)*
//!        | superseded: count, (hash 8, issued 8)*
//! kind 2 | as kind 1 | watermark: 1 + its index among the live versions; or 0, issued 8, writer 16, seq
//! kind 5 | as kind 1, with at least one stub: a version with its flag, and without length and value
//! kind 6 | as kind 2, with at least one stub
//! ```
//!
//! A state without a [blind-write watermark](KeyState::watermark) uses kind 1, which protocol 1 nodes can
//! read. Kind 3 is a register, and is defined in `register/codec.rs`. Kind 4 adds cells to kind 1, 2, 5 or
//! 6, and is defined in `cells/codec.rs`.

use super::cells::{self, Cells};
use super::register::{self, Register};
use super::superseded::SupersededSet;
use super::{BadState, Dots, KeyState, Stamp, Version, VersionBody, body_bytes};
use crate::context::Context;
use crate::encoding::{ByteReader, put_length, put_length_prefixed, put_varint};
use crate::hlc::Hlc;
use crate::id::{Dot, RequestId};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;

pub(super) const KIND: u8 = 1;
/// Kind 1 followed by the blind-write watermark.
pub(super) const KIND_WITH_WATERMARK: u8 = 2;
/// Kinds 1 and 2 with stubs, from protocol 5 and data format 11.
pub(super) const KIND_WITH_STUBS: u8 = 5;
pub(super) const KIND_WITH_STUBS_AND_WATERMARK: u8 = 6;
pub(super) const FLAG_TOMBSTONE: u8 = 1;
pub(super) const FLAG_EXPIRES: u8 = 2;
pub(super) const FLAG_STUB: u8 = 4;
/// Minimum size of a live version: request ID, one dot, timestamp and flags.
pub(super) const VERSION_BYTES_MIN: usize = 16 + 1 + 3 + 8 + 1;
pub(super) const DOT_BYTES_MIN: usize = 2;
const SETTLED_BYTES: usize = 16;

impl KeyState {
    /// Encodes the state. Equal states give equal bytes.
    pub fn encode(&self) -> Bytes {
        if let Some(register) = &self.register {
            return register.encode_non_empty();
        }
        let mut bytes = Vec::with_capacity(self.encoded_size_hint());
        let out = &mut bytes;

        if self.has_cells() {
            out.push(cells::KIND);
        }
        out.push(self.kind_of_versions());
        self.context.encode_into(out);
        put_length(out, self.live.len());
        for (rid, version) in &self.live {
            put_version(out, &self.context, rid, version);
        }
        put_length(out, self.superseded.entries().len());
        for (hash, issued) in self.superseded.entries() {
            out.extend_from_slice(&hash.to_le_bytes());
            out.extend_from_slice(&issued.0.to_le_bytes());
        }
        if let Some(watermark) = &self.watermark {
            put_watermark(out, watermark, &self.live);
        }
        if let Some(cells) = &self.cells {
            cells.encode_into(out);
        }
        Bytes::from(bytes)
    }

    /// Decodes a state. Never panics, and uses memory bounded by the input's length.
    pub fn decode(bytes: &[u8]) -> Result<KeyState, BadState> {
        KeyState::decode_with(bytes, Bytes::copy_from_slice, Bytes::copy_from_slice)
    }

    /// Decodes without copying the values. Each value keeps all of `bytes` allocated, so use this for
    /// short-lived states.
    pub fn decode_shared(bytes: &Bytes) -> Result<KeyState, BadState> {
        KeyState::decode_with(bytes, |value| bytes.slice_ref(value), |cells| bytes.slice_ref(cells))
    }

    /// Decodes the metadata only: every value is empty, so the cost does not depend on the values' size.
    /// Cells are kept whole, since digests and fingerprints cover them.
    pub fn decode_without_values(bytes: &[u8]) -> Result<KeyState, BadState> {
        KeyState::decode_with(bytes, |_| Bytes::new(), Bytes::copy_from_slice)
    }

    fn decode_with(
        bytes: &[u8],
        keep: impl Fn(&[u8]) -> Bytes,
        keep_cells: impl Fn(&[u8]) -> Bytes,
    ) -> Result<KeyState, BadState> {
        let mut reader = ByteReader::new(bytes);
        let state = match reader.byte() {
            Some(kind @ (KIND | KIND_WITH_WATERMARK | KIND_WITH_STUBS | KIND_WITH_STUBS_AND_WATERMARK)) => {
                read_versions(&mut reader, kind, keep)
            }
            Some(cells::KIND) => read_with_cells(&mut reader, keep, keep_cells),
            Some(register::KIND) => Register::read(&mut reader, keep).map(KeyState::from),
            Some(kind) => return Err(BadState::UnknownKind(kind)),
            None => None,
        };
        if !reader.rest().is_empty() {
            return Err(BadState::Malformed);
        }
        state.ok_or(BadState::Malformed)
    }

    /// The kind that encodes everything but the cells.
    fn kind_of_versions(&self) -> u8 {
        match (self.has_stubs(), self.watermark.is_some()) {
            (false, false) => KIND,
            (false, true) => KIND_WITH_WATERMARK,
            (true, false) => KIND_WITH_STUBS,
            (true, true) => KIND_WITH_STUBS_AND_WATERMARK,
        }
    }

    /// A slight overestimate of the encoded size, for sizing buffers.
    fn encoded_size_hint(&self) -> usize {
        let version_bytes = |version: &Version| 49 + 13 * version.dots.len() + body_bytes(&version.body);
        let versions: usize = self.live.iter().map(|(_, version)| version_bytes(version)).sum();
        let watermark = if self.watermark.is_some() { 34 } else { 0 };
        let superseded = SETTLED_BYTES * self.superseded.entries().len();
        16 + 34 * self.context.len() + versions + superseded + watermark + self.cells_bytes()
    }

    /// A slight overestimate of the encoded size of the cells; 0 if there are none.
    pub(super) fn cells_bytes(&self) -> usize {
        self.cells.as_deref().map_or(0, Cells::encoded_size_hint)
    }
}

fn read_with_cells(
    reader: &mut ByteReader<'_>,
    keep: impl Fn(&[u8]) -> Bytes,
    keep_cells: impl Fn(&[u8]) -> Bytes,
) -> Option<KeyState> {
    let kind = reader.byte()?;
    let mut state = read_versions(reader, kind, keep)?;
    state.cells = Some(Box::new(Cells::read(reader, state.swept(), keep_cells)?));
    Some(state)
}

/// Reads a state without cells, which must be of this `kind`.
fn read_versions(reader: &mut ByteReader<'_>, kind: u8, keep: impl Fn(&[u8]) -> Bytes) -> Option<KeyState> {
    let mut state = read_state(reader, keep)?;
    if matches!(kind, KIND_WITH_WATERMARK | KIND_WITH_STUBS_AND_WATERMARK) {
        state.watermark = Some(read_watermark(reader, &state.live)?);
    }
    (state.kind_of_versions() == kind).then_some(state)
}

fn put_version(out: &mut Vec<u8>, context: &Context, rid: &RequestId, version: &Version) {
    out.extend_from_slice(&rid.writer.to_le_bytes());
    put_varint(out, rid.seq);
    put_length(out, version.dots.len());
    for dot in &version.dots {
        let index = context.entries().binary_search_by(|(actor, _)| actor.cmp(&dot.actor));
        put_length(out, index.unwrap_or_else(|_| unreachable!("live dot {dot} is not in its context")));
        put_varint(out, dot.counter);
    }
    out.extend_from_slice(&version.issued.0.to_le_bytes());
    let tombstone = if version.body == VersionBody::Tombstone { FLAG_TOMBSTONE } else { 0 };
    let stub = if version.is_stub { FLAG_STUB } else { 0 };
    out.push(tombstone | stub | if version.expires.is_some() { FLAG_EXPIRES } else { 0 });
    if let Some(expires_ms) = version.expires {
        put_varint(out, expires_ms);
    }
    if let Some(value) = version.value() {
        put_length_prefixed(out, value);
    }
}

fn put_watermark(out: &mut Vec<u8>, watermark: &Stamp, live: &[(RequestId, Version)]) {
    let index =
        live.iter().position(|(rid, version)| *rid == watermark.rid && version.issued == watermark.issued);
    put_length(out, index.map_or(0, |index| index + 1));
    if index.is_none() {
        out.extend_from_slice(&watermark.issued.0.to_le_bytes());
        out.extend_from_slice(&watermark.rid.writer.to_le_bytes());
        put_varint(out, watermark.rid.seq);
    }
}

/// Reads the watermark of kind 2 or 6. No live version may be below it, and if it is live itself, it must
/// be encoded by index.
fn read_watermark(reader: &mut ByteReader<'_>, live: &[(RequestId, Version)]) -> Option<Stamp> {
    let stamp = |(rid, version): &(RequestId, Version)| Stamp { issued: version.issued, rid: *rid };
    let watermark = match usize::try_from(reader.canonical_varint()?).ok()?.checked_sub(1) {
        Some(index) => stamp(live.get(index)?),
        None => {
            let issued = Hlc(reader.u64()?);
            let rid =
                RequestId { writer: u128::from_le_bytes(reader.array()?), seq: reader.canonical_varint()? };
            let watermark = Stamp { issued, rid };
            if live.iter().any(|live| stamp(live) == watermark) {
                return None;
            }
            watermark
        }
    };
    live.iter().all(|live| stamp(live) >= watermark).then_some(watermark)
}

#[inline]
fn read_state(reader: &mut ByteReader<'_>, keep: impl Fn(&[u8]) -> Bytes) -> Option<KeyState> {
    let context = Context::read(reader)?;
    let count = reader.count(VERSION_BYTES_MIN)?;
    let mut live: Vec<(RequestId, Version)> = Vec::with_capacity(count);
    for _ in 0..count {
        let (rid, version) = read_version(reader, &context, &keep)?;
        if live.last().is_some_and(|(last, _)| *last >= rid) {
            return None;
        }
        live.push((rid, version));
    }
    let count = reader.count(SETTLED_BYTES)?;
    let (numbers, _) = reader.take(count.checked_mul(SETTLED_BYTES)?)?.as_chunks();
    let mut numbers = numbers.iter().map(|bytes| u64::from_le_bytes(*bytes));
    let mut entries = Vec::with_capacity(count);
    while let (Some(hash), Some(issued)) = (numbers.next(), numbers.next()) {
        entries.push((hash, Hlc(issued)));
    }
    let superseded = SupersededSet::from_sorted(entries)?;
    let apart = live.iter().all(|(rid, _)| superseded.is_empty() || !superseded.contains(rid.hash64()));
    (apart && dots_are_distinct(&live)).then_some(KeyState {
        context,
        live,
        superseded,
        watermark: None,
        cells: None,
        register: None,
    })
}

#[inline]
fn read_version(
    reader: &mut ByteReader<'_>,
    context: &Context,
    keep: impl Fn(&[u8]) -> Bytes,
) -> Option<(RequestId, Version)> {
    let rid = RequestId { writer: u128::from_le_bytes(reader.array()?), seq: reader.canonical_varint()? };
    let count = reader.count(DOT_BYTES_MIN)?;
    let mut dots = Dots::with_capacity(count);
    for _ in 0..count {
        let index = usize::try_from(reader.canonical_varint()?).ok()?;
        let (actor, seen) = *context.entries().get(index)?;
        let dot = Dot { actor, counter: reader.canonical_varint()? };
        let ascends = dots.last().is_none_or(|last| *last < dot);
        if !ascends || dot.counter == 0 || dot.counter > seen {
            return None;
        }
        dots.push(dot);
    }
    let issued = Hlc(reader.u64()?);
    let flags = reader.byte()?;
    if dots.is_empty() || flags & !(FLAG_TOMBSTONE | FLAG_EXPIRES | FLAG_STUB) != 0 {
        return None;
    }
    let expires = if flags & FLAG_EXPIRES == 0 { None } else { Some(reader.canonical_varint()?) };
    let body = match flags & (FLAG_TOMBSTONE | FLAG_STUB) {
        0 => {
            let length = reader.count(1)?;
            VersionBody::Value(keep(reader.take(length)?))
        }
        FLAG_TOMBSTONE => VersionBody::Tombstone,
        FLAG_STUB => VersionBody::Value(Bytes::new()),
        _ => return None,
    };
    Some((rid, Version { dots, issued, expires, body, is_stub: flags & FLAG_STUB != 0 }))
}

/// Whether no dot belongs to two request IDs.
fn dots_are_distinct(live: &[(RequestId, Version)]) -> bool {
    if live.len() < 2 {
        return true;
    }
    let mut dots: Vec<Dot> = live.iter().flat_map(|(_, version)| version.dots.iter().copied()).collect();
    dots.sort_unstable();
    dots.is_sorted_by(|a, b| a < b)
}
