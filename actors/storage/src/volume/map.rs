//! The row map of a volume: where its rows are in its file, and which chunks they hold.
//!
//! The **data** of a volume is the concatenation of its chunks, in the order of its extents. It is cut into
//! rows of [`ROW_BYTES`], without regard to the ends of chunks.
//!
//! Invariant: the extents of a [`RowMap`] cover its data exactly, and so do its rows.

use crate::envelope;
use anser_machine::TableId;
use anser_storage::store::row::ROW_CHUNKS;
use serde::{Deserialize, Serialize};
use std::ops::Range;

const VERSION: u8 = 1;
/// The data in each row but the last. Eight rows and sled's own records fill one of sled's segments.
pub(crate) const ROW_BYTES: usize = 252 << 10;
/// An extent keeps the position of one chunk in this many.
const CHUNKS_PER_START: usize = ROW_CHUNKS as usize;

/// The place of a row's content in the volume's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    pub offset: u64,
    pub bytes: u32,
    /// The CRC-32C of the content.
    pub checksum: u32,
}

/// Consecutive chunks of one table. A table has several extents if it spans volumes, or if it was written
/// alternately with another table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    table: u64,
    /// The number of the first chunk; a multiple of [`ROW_CHUNKS`].
    pub first: u32,
    /// The size of each chunk.
    pub lengths: Vec<u16>,
    /// The position in the volume's data of every eighth chunk.
    #[serde(skip)]
    starts: Vec<u32>,
    #[serde(skip)]
    bytes: u32,
}

impl Extent {
    /// An empty extent.
    pub fn new(table: TableId, first: u32) -> Extent {
        Extent { table: table.0, first, lengths: Vec::new(), starts: Vec::new(), bytes: 0 }
    }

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
    pub fn chunks_from(&self, number: u32) -> Option<(usize, &[u16])> {
        let index = number.checked_sub(self.first)? as usize;
        let lengths = self.lengths.get(index..).filter(|lengths| !lengths.is_empty())?;
        let start = *self.starts.get(index / CHUNKS_PER_START)? as usize;
        let skipped = self.lengths.get(index - index % CHUNKS_PER_START..index)?;
        Some((start + total_length(skipped), lengths))
    }

    /// Derives the positions, given that of the first chunk. Returns the position after the last.
    fn place_at(&mut self, start: u32) -> Option<u32> {
        let is_valid = self.first.is_multiple_of(ROW_CHUNKS)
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

/// Splits a range of a volume's data at the ends of rows.
pub(super) fn row_parts(range: Range<usize>) -> impl Iterator<Item = RowPart> {
    (range.start / ROW_BYTES..range.end.div_ceil(ROW_BYTES)).map(move |row| {
        let row_start = row * ROW_BYTES;
        let start = range.start.saturating_sub(row_start);
        let end = (range.end - row_start).min(ROW_BYTES);
        RowPart { row, columns: start..end }
    })
}

/// Everything that is needed to read a sealed volume without sled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RowMap {
    /// The volume's number, which names its directory.
    pub id: u64,
    /// The size of its file.
    pub file_bytes: u64,
    /// The data rows, and then the parity row: their XOR, with a short row padded with zeros.
    pub rows: Vec<Row>,
    pub extents: Vec<Extent>,
}

impl RowMap {
    /// Derives the positions of the chunks. Returns `None` unless rows and extents match.
    pub fn validated(mut self) -> Option<RowMap> {
        let mut position = 0;
        for extent in &mut self.extents {
            position = extent.place_at(position)?;
        }
        let data_bytes = position as usize;
        let data_rows = row_parts(0..data_bytes).map(|part| part.columns.len());
        let expected = data_rows.chain([data_bytes.min(ROW_BYTES)]);
        let has_expected_rows = self.rows.iter().map(|row| row.bytes as usize).eq(expected);
        let is_in_file = |row: &Row| row.offset.saturating_add(row.bytes.into()) <= self.file_bytes;
        (data_bytes > 0 && has_expected_rows && self.rows.iter().all(is_in_file)).then_some(self)
    }

    /// The total size of its chunks.
    pub fn data_bytes(&self) -> u64 {
        self.extents.iter().map(Extent::bytes).sum()
    }

    pub fn encode(&self) -> Vec<u8> {
        envelope::encode(VERSION, self)
    }

    /// Decodes and verifies a row map. Never panics.
    pub fn decode(stored: &[u8]) -> Option<RowMap> {
        envelope::decode::<RowMap>(VERSION, stored)?.validated()
    }
}
