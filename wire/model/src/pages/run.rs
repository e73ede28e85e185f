//! Rows in the order of their names, which are searched and copied without being decoded.
//!
//! ```text
//! count 4 | (end of the row 4)* | (name length, name, content)*
//! ```
//!
//! Decoding takes constant time, since every replica decodes the edits at every update. Checksums and hashes
//! protect the rows. A malformed one reads as empty.

use crate::encoding::{ByteReader, put_length_prefixed};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// The least encoded size of a row, besides its name and content.
pub(super) const ROW_OVERHEAD_BYTES: usize = END_BYTES + 1;
const END_BYTES: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Run {
    ends: Bytes,
    data: Bytes,
}

impl Run {
    pub const fn new() -> Run {
        Run { ends: Bytes::new(), data: Bytes::new() }
    }

    /// Reads the run at the start of `bytes`, and leaves the rest.
    pub fn split_from(bytes: &mut Bytes) -> Option<Run> {
        let mut reader = ByteReader::new(bytes);
        let (ends, data) = read_parts(&mut reader)?;
        let run = Run { ends: bytes.slice_ref(ends), data: bytes.slice_ref(data) };
        *bytes = bytes.slice_ref(reader.rest());
        Some(run)
    }

    /// Skips a run, and returns its number of rows.
    pub fn skip(reader: &mut ByteReader<'_>) -> Option<usize> {
        read_parts(reader).map(|(ends, _)| ends.len() / END_BYTES)
    }

    pub fn encode_into(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.len() as u32).to_le_bytes());
        out.extend_from_slice(&self.ends);
        out.extend_from_slice(&self.data);
    }

    pub fn encoded_bytes(&self) -> usize {
        size_of::<u32>() + self.ends.len() + self.data.len()
    }

    pub fn len(&self) -> usize {
        self.ends.len() / END_BYTES
    }

    /// The name of a row; `None` past the last one.
    pub fn name(&self, index: usize) -> Option<&[u8]> {
        (index < self.len()).then(|| self.row(index).0)
    }

    /// The name and content of a row.
    pub fn row(&self, index: usize) -> (&[u8], &[u8]) {
        let mut reader = ByteReader::new(self.encoded(index..index + 1));
        let name = reader.length_prefixed().unwrap_or_default();
        (name, reader.rest())
    }

    /// Like [`Run::row`], but shares the run's buffer.
    pub fn shared_row(&self, index: usize) -> (Bytes, Bytes) {
        let (name, content) = self.row(index);
        (self.data.slice_ref(name), self.data.slice_ref(content))
    }

    /// The number of rows before `name`.
    pub fn rank(&self, name: &[u8]) -> usize {
        self.partition_point(|other| other < name)
    }

    /// The index of the row with this name.
    pub fn find(&self, name: &[u8]) -> Option<usize> {
        Some(self.rank(name)).filter(|index| self.name(*index) == Some(name))
    }

    /// The number of leading rows whose names satisfy a condition that no later name satisfies.
    pub fn partition_point(&self, holds: impl Fn(&[u8]) -> bool) -> usize {
        let mut open = 0..self.len();
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            if holds(self.row(middle).0) {
                open.start = middle + 1;
            } else {
                open.end = middle;
            }
        }
        open.start
    }

    fn encoded(&self, rows: Range<usize>) -> &[u8] {
        self.data.get(self.start(rows.start) as usize..self.start(rows.end) as usize).unwrap_or_default()
    }

    fn start(&self, index: usize) -> u32 {
        let previous = index.checked_sub(1).and_then(|previous| self.ends().get(previous));
        previous.map_or(0, |end| u32::from_le_bytes(*end))
    }

    fn ends(&self) -> &[[u8; END_BYTES]] {
        self.ends.as_chunks().0
    }
}

/// Reads the ends and the data of a run.
fn read_parts<'a>(reader: &mut ByteReader<'a>) -> Option<(&'a [u8], &'a [u8])> {
    let count = reader.u32()? as usize;
    let ends = reader.take(count.checked_mul(END_BYTES)?)?;
    let data_bytes = ends.last_chunk().map_or(0, |end| u32::from_le_bytes(*end));
    Some((ends, reader.take(data_bytes as usize)?))
}

/// Builds a run from rows in ascending order.
#[derive(Debug, Default)]
pub(super) struct RunWriter {
    ends: Vec<[u8; END_BYTES]>,
    data: Vec<u8>,
}

impl RunWriter {
    pub fn with_capacity(rows: usize, bytes: usize) -> RunWriter {
        RunWriter { ends: Vec::with_capacity(rows), data: Vec::with_capacity(bytes) }
    }

    pub fn push(&mut self, name: &[u8], content: &[u8]) {
        put_length_prefixed(&mut self.data, name);
        self.data.extend_from_slice(content);
        self.ends.push((self.data.len() as u32).to_le_bytes());
    }

    /// Appends consecutive rows of another run.
    pub fn copy(&mut self, run: &Run, rows: Range<usize>) {
        let shift = (self.data.len() as u32).wrapping_sub(run.start(rows.start));
        let ends = run.ends().get(rows.clone()).unwrap_or_default();
        self.ends.extend(ends.iter().map(|end| u32::from_le_bytes(*end).wrapping_add(shift).to_le_bytes()));
        self.data.extend_from_slice(run.encoded(rows));
    }

    pub fn finish(self) -> Run {
        Run { ends: self.ends.into_flattened().into(), data: self.data.into() }
    }
}
