//! The row map of a volume: where its rows are in its file, and which chunks they hold.
//!
//! Invariant: the extents of a [`RowMap`] cover its data exactly, and so do its rows.

use crate::envelope;
use crate::store::BUNDLE_CHUNKS;
use alloc::vec::Vec;
use anser_machine::TableId;
use core::ops::Range;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
/// The size of a node's rows. Eight rows and sled's own records fill one of sled's segments.
pub const ROW_BYTES: usize = 252 << 10;
/// An extent keeps the position of one chunk in this many.
const CHUNKS_PER_START: usize = BUNDLE_CHUNKS as usize;

/// The place of a row's content in the volume's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The position of the content in the file.
    pub offset: u64,
    /// The size of the content.
    pub bytes: u32,
    /// The CRC-32C of the content.
    pub checksum: u32,
}

impl Row {
    /// The row with this content, of at most [`ROW_BYTES`], at a position in the file.
    pub fn at(offset: u64, content: &[u8]) -> Row {
        Row { offset, bytes: content.len() as u32, checksum: crc32c::crc32c(content) }
    }
}

/// Consecutive chunks of one table. A table has several extents if it spans volumes, or if it was written
/// alternately with another table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkExtent {
    table: u64,
    /// The number of the first chunk; a multiple of [`BUNDLE_CHUNKS`].
    pub first: u32,
    /// The size of each chunk.
    pub lengths: Vec<u16>,
    /// The position in the volume's data of every eighth chunk.
    #[serde(skip)]
    starts: Vec<u32>,
    #[serde(skip)]
    bytes: u32,
}

impl ChunkExtent {
    /// An empty extent.
    pub(crate) fn new(table: TableId, first: u32) -> ChunkExtent {
        ChunkExtent { table: table.0, first, lengths: Vec::new(), starts: Vec::new(), bytes: 0 }
    }

    /// The table that the chunks belong to.
    pub fn table(&self) -> TableId {
        TableId(self.table)
    }

    /// The total size of its chunks. Valid only within a [`RowMap`].
    pub fn bytes(&self) -> u64 {
        self.bytes.into()
    }

    /// The number of the chunk after its last one.
    pub fn end(&self) -> u64 {
        u64::from(self.first) + self.lengths.len() as u64
    }

    /// The position of a chunk in the volume's data, and the sizes of that chunk and the following ones.
    #[inline]
    pub fn chunks_from(&self, number: u32) -> Option<(usize, &[u16])> {
        let index = number.checked_sub(self.first)? as usize;
        let lengths = self.lengths.get(index..).filter(|lengths| !lengths.is_empty())?;
        let start = *self.starts.get(index / CHUNKS_PER_START)? as usize;
        let skipped = self.lengths.get(index - index % CHUNKS_PER_START..index)?;
        Some((start + total_length(skipped), lengths))
    }

    /// Derives the positions, given that of the first chunk. Returns the position after the last.
    fn place_at(&mut self, start: u32) -> Option<u32> {
        let is_valid = self.first.is_multiple_of(BUNDLE_CHUNKS)
            && !self.lengths.is_empty()
            && self.end() <= u32::MAX.into();
        if !is_valid {
            return None;
        }
        self.lengths.shrink_to_fit();
        self.starts = Vec::with_capacity(self.lengths.len().div_ceil(CHUNKS_PER_START));
        let mut position = start;
        for lengths in self.lengths.chunks(CHUNKS_PER_START) {
            self.starts.push(position);
            position = position.checked_add(u32::try_from(total_length(lengths)).ok()?)?;
        }
        self.bytes = position - start;
        Some(position)
    }
}

/// The total size of some chunks.
#[inline]
pub(super) fn total_length(lengths: &[u16]) -> usize {
    lengths.iter().copied().map(usize::from).sum()
}

/// The part of a range of a volume's data that lies in one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RowPart {
    pub row: usize,
    /// The positions within the row.
    pub columns: Range<usize>,
}

/// XORs `source` into the start of `target`.
pub(super) fn xor_into(target: &mut [u8], source: &[u8]) {
    target.iter_mut().zip(source).for_each(|(target, source)| *target ^= source);
}

/// Everything that is needed to read a sealed volume without sled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowMap {
    /// The volume's number, which names its directory.
    pub id: u64,
    /// The size of its file.
    pub file_bytes: u64,
    /// The data rows, and then the parity row: their XOR, with a short row padded with zeros.
    pub rows: Vec<Row>,
    /// The chunks, in the order of the data.
    pub extents: Vec<ChunkExtent>,
    /// The size of the first row, and so of every row but the last data row.
    #[serde(skip)]
    row_bytes: usize,
}

impl RowMap {
    /// Returns `None` unless rows and extents match.
    pub(crate) fn new(id: u64, file_bytes: u64, rows: Vec<Row>, extents: Vec<ChunkExtent>) -> Option<RowMap> {
        RowMap { id, file_bytes, rows, extents, row_bytes: 0 }.validated()
    }

    /// Derives the positions of the chunks, and checks them against the rows.
    fn validated(mut self) -> Option<RowMap> {
        let mut position = 0;
        for extent in &mut self.extents {
            position = extent.place_at(position)?;
        }
        let data_bytes = position as usize;
        self.row_bytes = self.rows.first()?.bytes as usize;
        if data_bytes == 0 || !(1..=ROW_BYTES).contains(&self.row_bytes) {
            return None;
        }
        let data_rows = self.row_parts(0..data_bytes).map(|part| part.columns.len());
        let expected = data_rows.chain([self.row_bytes]);
        let has_expected_rows = self.rows.iter().map(|row| row.bytes as usize).eq(expected);
        let is_in_file = |row: &Row| row.offset.saturating_add(row.bytes.into()) <= self.file_bytes;
        (has_expected_rows && self.rows.iter().all(is_in_file)).then_some(self)
    }

    /// Splits a range of the data at the ends of rows.
    #[inline]
    pub(super) fn row_parts(&self, range: Range<usize>) -> impl Iterator<Item = RowPart> + use<> {
        let row_bytes = self.row_bytes;
        (range.start / row_bytes..range.end.div_ceil(row_bytes)).map(move |row| {
            let row_start = row * row_bytes;
            let start = range.start.saturating_sub(row_start);
            let end = (range.end - row_start).min(row_bytes);
            RowPart { row, columns: start..end }
        })
    }

    /// The total size of its chunks.
    pub fn data_bytes(&self) -> u64 {
        self.extents.iter().map(ChunkExtent::bytes).sum()
    }

    /// Encodes the row map with its version and checksum.
    pub fn encode(&self) -> Vec<u8> {
        envelope::encode(VERSION, self)
    }

    /// Decodes and verifies a row map. Never panics.
    pub fn decode(stored: &[u8]) -> Option<RowMap> {
        envelope::decode::<RowMap>(VERSION, stored)?.validated()
    }
}
