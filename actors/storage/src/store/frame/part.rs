//! The parts of a record or slot value that spans several frames, and their reassembly in any order.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::encoding::{ByteReader, put_length};
use bytes::Bytes;

/// Consecutive bytes of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValuePart<'a> {
    /// The size of the whole value.
    pub total: usize,
    /// The position of `bytes` in the value.
    pub offset: usize,
    /// The bytes.
    pub bytes: &'a [u8],
}

impl<'a> ValuePart<'a> {
    /// Up to `bytes_max` bytes of `value`, from `offset`.
    pub(crate) fn of(value: &'a [u8], offset: usize, bytes_max: usize) -> ValuePart<'a> {
        let rest = value.get(offset..).unwrap_or_default();
        ValuePart { total: value.len(), offset, bytes: rest.get(..bytes_max).unwrap_or(rest) }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_length(out, self.total);
        put_length(out, self.offset);
        out.extend_from_slice(self.bytes);
    }

    /// Reads a part that extends to the end of the input.
    pub(super) fn read(mut reader: ByteReader<'a>) -> Option<ValuePart<'a>> {
        let total = usize::try_from(reader.varint()?).ok()?;
        let offset = usize::try_from(reader.varint()?).ok()?;
        let bytes = reader.rest();
        (offset.checked_add(bytes.len())? <= total).then_some(ValuePart { total, offset, bytes })
    }
}

/// The parts of one value that have been found, by offset. They may overlap.
#[derive(Debug, Default)]
pub(crate) struct PartialValue(BTreeMap<usize, Vec<u8>>);

impl PartialValue {
    /// Adds a part, and returns the value if it is now complete.
    pub fn add(&mut self, part: ValuePart<'_>) -> Option<Bytes> {
        let known = self.0.entry(part.offset).or_default();
        if known.len() < part.bytes.len() {
            *known = part.bytes.to_vec();
        }
        let mut covered = 0;
        for (offset, bytes) in &self.0 {
            if *offset > covered {
                return None;
            }
            covered = usize::max(covered, offset + bytes.len());
        }
        if covered != part.total {
            return None;
        }
        let mut value: Vec<u8> = Vec::with_capacity(covered);
        for (offset, bytes) in &self.0 {
            let overlap = value.len() - offset;
            value.extend_from_slice(bytes.get(overlap..).unwrap_or_default());
        }
        Some(value.into())
    }
}
