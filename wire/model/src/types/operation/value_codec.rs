//! The encoding of a register's value. It is canonical.
//!
//! ```text
//! type 1 | length | type 0, string: bytes
//!                 | types 1 to 5, map, sorted set, set, list and stream: (length, name, length, content)*
//! 16 + type 1 | elements | their size | replaced size | length | edits        a paged collection
//! ```
//!
//! Elements are sorted by name. A collection is empty only in a state whose values were stripped.

use super::paged::STREAM_BYTES_MAX;
use super::{Collection, Kind, PAGED_BYTES_MAX, Paged, Value};
use crate::encoding::{ByteReader, put_length, put_length_prefixed};
use crate::types::pages::{Layer, TUPLES_MAX};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;

/// Marks the type of a paged collection.
const PAGED: u8 = 16;

pub(crate) fn put_value(out: &mut Vec<u8>, value: &Value) {
    let kind = match value.kind() {
        Kind::String => 0,
        Kind::Map => 1,
        Kind::SortedSet => 2,
        Kind::Set => 3,
        Kind::List => 4,
        Kind::Stream => 5,
    };
    out.push(if value.is_paged() { PAGED | kind } else { kind });
    match value {
        Value::Paged(paged) => {
            put_length(out, paged.length);
            put_length(out, paged.payload_bytes);
            put_length(out, paged.replaced_bytes);
            paged.edits.encode_into(out);
        }
        Value::Bytes(bytes) => put_length_prefixed(out, bytes),
        Value::Collection(collection) => {
            let parts = collection.iter().flat_map(|(name, content)| [name, content]);
            put_length(out, parts.clone().map(|part| prefixed_bytes(part.len())).sum());
            parts.for_each(|part| put_length_prefixed(out, part));
        }
    }
}

/// `keep` returns its argument, whose buffer all elements then share, or nothing to strip the value.
pub(crate) fn read_value(reader: &mut ByteReader<'_>, keep: impl Fn(&[u8]) -> Bytes) -> Option<Value> {
    let kinds = [Kind::String, Kind::Map, Kind::SortedSet, Kind::Set, Kind::List, Kind::Stream];
    let tag = reader.byte()?;
    let kind = *kinds.get(usize::from(tag & !PAGED))?;
    if tag & PAGED != 0 {
        return read_paged(kind, reader, keep).map(|paged| Value::Paged(Box::new(paged)));
    }
    let body = read_part(reader)?;
    if kind == Kind::String {
        return Some(Value::Bytes(keep(body)));
    }
    let count = validate(kind, body)?;
    let kept = keep(body);
    let mut elements = Vec::with_capacity(if kept.is_empty() { 0 } else { count });
    let mut reader = ByteReader::new(&kept);
    while let Some((name, content)) = read_element(&mut reader) {
        elements.push((kept.slice_ref(name), kept.slice_ref(content)));
    }
    Some(Value::Collection(Collection::from_valid(kind, elements)))
}

fn read_paged(kind: Kind, reader: &mut ByteReader<'_>, keep: impl Fn(&[u8]) -> Bytes) -> Option<Paged> {
    let mut size = |max| usize::try_from(reader.canonical_varint()?).ok().filter(|size| *size <= max);
    let is_stream = kind == Kind::Stream;
    let length = size(if is_stream { TUPLES_MAX } else { PAGED_BYTES_MAX })?;
    let payload_bytes = size(if is_stream { STREAM_BYTES_MAX } else { PAGED_BYTES_MAX })?;
    let replaced_bytes = size(PAGED_BYTES_MAX)?;
    let edits = Layer::read(reader, keep)?;
    (kind != Kind::String && length > 0).then_some(Paged {
        kind,
        length,
        payload_bytes,
        replaced_bytes,
        edits,
    })
}

/// The number of elements, if they are valid and sorted.
fn validate(kind: Kind, body: &[u8]) -> Option<usize> {
    let mut reader = ByteReader::new(body);
    let mut previous = None;
    let mut count = 0;
    while !reader.rest().is_empty() {
        let (name, content) = read_element(&mut reader)?;
        if previous >= Some(name) || !Collection::accepts(kind, content) {
            return None;
        }
        previous = Some(name);
        count += 1;
    }
    Some(count)
}

fn read_element<'a>(reader: &mut ByteReader<'a>) -> Option<(&'a [u8], &'a [u8])> {
    Some((read_part(reader)?, read_part(reader)?))
}

fn read_part<'a>(reader: &mut ByteReader<'a>) -> Option<&'a [u8]> {
    let length = reader.count(1)?;
    reader.take(length)
}

/// The encoded size of `length` bytes with their varint prefix.
fn prefixed_bytes(length: usize) -> usize {
    length + length.max(1).ilog2() as usize / 7 + 1
}
