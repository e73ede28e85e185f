//! Tuples in the order of their names, which are searched and copied without being decoded.
//!
//! ```text
//! count 4 | (end of the tuple 4)* | (name length, name, content)*
//! ```
//!
//! Decoding reads no tuple, since every replica decodes the edits at every update. Checksums and hashes
//! protect the tuples. A malformed one reads as empty.

use crate::encoding::{ByteReader, put_length_prefixed};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// The least encoded size of a tuple, besides its name and content.
pub(crate) const TUPLE_OVERHEAD_BYTES: usize = END_BYTES + 1;
const END_BYTES: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TupleRun {
    ends: Bytes,
    data: Bytes,
    /// The offset from which `ends` counts. It is 0 unless earlier tuples have been split off.
    base: u32,
}

impl TupleRun {
    pub const fn new() -> TupleRun {
        TupleRun { ends: Bytes::new(), data: Bytes::new(), base: 0 }
    }

    /// Reads the run at the start of `bytes`, and leaves the rest.
    pub fn split_from(bytes: &mut Bytes) -> Option<TupleRun> {
        let mut reader = ByteReader::new(bytes);
        let (ends, data) = read_parts(&mut reader)?;
        let run = TupleRun { ends: bytes.slice_ref(ends), data: bytes.slice_ref(data), base: 0 };
        *bytes = bytes.slice_ref(reader.rest());
        Some(run)
    }

    /// Skips a run, and returns its number of tuples.
    pub fn skip(reader: &mut ByteReader<'_>) -> Option<usize> {
        read_parts(reader).map(|(ends, _)| ends.len() / END_BYTES)
    }

    /// Removes the first tuples, and returns them. Both runs share their buffers.
    pub fn split_to(&mut self, count: usize) -> TupleRun {
        let data_bytes = self.data.len().min(self.start(count) as usize);
        let ends = self.ends.split_to(count * END_BYTES);
        let first = TupleRun { ends, data: self.data.split_to(data_bytes), base: self.base };
        self.base = self.base.wrapping_add(data_bytes as u32);
        first
    }

    pub fn encode_into(&self, out: &mut Vec<u8>) {
        TupleRun::encode_joined([self].into_iter(), out);
    }

    /// Appends consecutive runs as one.
    pub fn encode_joined<'a>(runs: impl Iterator<Item = &'a TupleRun> + Clone, out: &mut Vec<u8>) {
        let count: usize = runs.clone().map(TupleRun::len).sum();
        out.extend_from_slice(&(count as u32).to_le_bytes());
        let mut offset = 0_u32;
        for run in runs.clone() {
            let start = out.len();
            out.extend_from_slice(&run.ends);
            let shift = offset.wrapping_sub(run.base);
            if shift != 0 {
                for end in out.split_at_mut(start).1.as_chunks_mut().0 {
                    *end = u32::from_le_bytes(*end).wrapping_add(shift).to_le_bytes();
                }
            }
            offset = offset.wrapping_add(run.data.len() as u32);
        }
        runs.for_each(|run| out.extend_from_slice(&run.data));
    }

    pub fn encoded_bytes(&self) -> usize {
        size_of::<u32>() + self.ends.len() + self.data.len()
    }

    pub fn len(&self) -> usize {
        self.ends.len() / END_BYTES
    }

    /// The size of all names and contents.
    pub fn data_bytes(&self) -> usize {
        (0..self.len()).map(|index| self.tuple(index)).map(|(name, content)| name.len() + content.len()).sum()
    }

    /// The name of a tuple; `None` past the last one.
    pub fn name(&self, index: usize) -> Option<&[u8]> {
        (index < self.len()).then(|| self.tuple(index).0)
    }

    /// The name and content of a tuple.
    pub fn tuple(&self, index: usize) -> (&[u8], &[u8]) {
        let mut reader = ByteReader::new(self.encoded(index..index + 1));
        let name = reader.length_prefixed().unwrap_or_default();
        (name, reader.rest())
    }

    /// Like [`TupleRun::tuple`], but shares the run's buffer.
    pub fn shared_tuple(&self, index: usize) -> (Bytes, Bytes) {
        let (name, content) = self.tuple(index);
        (self.data.slice_ref(name), self.data.slice_ref(content))
    }

    /// Whether one of these tuples has a content.
    pub fn has_content(&self, tuples: Range<usize>, content: &[u8]) -> bool {
        let Some(&last) = content.last() else {
            return tuples.into_iter().any(|index| self.tuple(index).1.is_empty());
        };
        let data: &[u8] = &self.data;
        let ends = self.ends();
        // A content ends its tuple, so one byte rules out most tuples without decoding them.
        for index in tuples {
            let Some(end) = ends.get(index) else { break };
            let end = u32::from_le_bytes(*end).wrapping_sub(self.base) as usize;
            if data.get(end.wrapping_sub(1)) == Some(&last)
                && data.get(..end).is_some_and(|before| before.ends_with(content))
                && self.tuple(index).1 == content
            {
                return true;
            }
        }
        false
    }

    /// The number of tuples before `name`.
    pub fn rank(&self, name: &[u8]) -> usize {
        self.partition_point(|other| other < name)
    }

    /// The index of the tuple with this name.
    pub fn find(&self, name: &[u8]) -> Option<usize> {
        Some(self.rank(name)).filter(|index| self.name(*index) == Some(name))
    }

    /// The number of leading tuples whose names satisfy a condition that no later name satisfies.
    pub fn partition_point(&self, holds: impl Fn(&[u8]) -> bool) -> usize {
        let mut open = 0..self.len();
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            if holds(self.tuple(middle).0) {
                open.start = middle + 1;
            } else {
                open.end = middle;
            }
        }
        open.start
    }

    fn encoded(&self, tuples: Range<usize>) -> &[u8] {
        self.data.get(self.start(tuples.start) as usize..self.start(tuples.end) as usize).unwrap_or_default()
    }

    fn start(&self, index: usize) -> u32 {
        let previous = index.checked_sub(1).and_then(|previous| self.ends().get(previous));
        previous.map_or(0, |end| u32::from_le_bytes(*end).wrapping_sub(self.base))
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

/// Builds a run from tuples in ascending order.
#[derive(Debug, Default)]
pub(super) struct RunWriter {
    ends: Vec<[u8; END_BYTES]>,
    data: Vec<u8>,
}

impl RunWriter {
    pub fn with_capacity(tuples: usize, bytes: usize) -> RunWriter {
        RunWriter { ends: Vec::with_capacity(tuples), data: Vec::with_capacity(bytes) }
    }

    pub fn push(&mut self, name: &[u8], content: &[u8]) {
        put_length_prefixed(&mut self.data, name);
        self.data.extend_from_slice(content);
        self.ends.push((self.data.len() as u32).to_le_bytes());
    }

    /// Appends consecutive tuples of another run.
    pub fn copy(&mut self, run: &TupleRun, tuples: Range<usize>) {
        let shift = (self.data.len() as u32).wrapping_sub(run.start(tuples.start)).wrapping_sub(run.base);
        let ends = run.ends().get(tuples.clone()).unwrap_or_default();
        self.ends.extend(ends.iter().map(|end| u32::from_le_bytes(*end).wrapping_add(shift).to_le_bytes()));
        self.data.extend_from_slice(run.encoded(tuples));
    }

    pub fn finish(self) -> TupleRun {
        TupleRun { ends: self.ends.into_flattened().into(), data: self.data.into(), base: 0 }
    }
}
