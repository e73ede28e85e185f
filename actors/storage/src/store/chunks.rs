//! Rows: the packing of an SSTable's chunks into the values of its tree.
//!
//! Eight adjacent chunks form one value, keyed by the number of the first. Eight empty keys follow it, so
//! that each sled leaf holds one row. sled reads a leaf in full, replaying each record that was written to
//! it: a value per chunk would take nine records for eight chunks, whereas a row takes two.
//!
//! Encoding: for each chunk, its length (4 bytes) and its bytes. Deliberately absent: a checksum of the row,
//! since each chunk's checksum covers its position.

use super::tree_store::{StoreError, TreeName, TreeStore};
use alloc::vec::Vec;
use anser_machine::TableId;
use bytes::Bytes;

/// Chunks per row.
pub const ROW_CHUNKS: u32 = 8;
/// Empty keys after each row's key. sled splits a leaf at seventeen keys and keeps nine in the first half, so
/// with ascending inserts every leaf has nine. Descending inserts would need only seven, but take nearly
/// twice as long.
const FILLERS: u8 = 8;
/// Chunks for which rows are preallocated at a time. Unused rows stay empty.
pub(super) const PREALLOCATED_CHUNKS: u32 = 256;

/// Preallocates an empty row for the chunks from `first`. Rows must be preallocated in ascending order.
pub fn preallocate(trees: &impl TreeStore, table: TableId, first: u32) -> Result<(), StoreError> {
    let tree = TreeName::Table(table);
    let key = first.to_be_bytes();
    trees.put(tree, &key, &[])?;
    (0..FILLERS).try_for_each(|filler| {
        let [a, b, c, d] = key;
        trees.put(tree, &[a, b, c, d, filler], &[])
    })
}

/// Appends a chunk to a row.
pub fn put_chunk(row: &mut Vec<u8>, chunk: &[u8]) {
    row.extend_from_slice(&u32::try_from(chunk.len()).unwrap_or(u32::MAX).to_le_bytes());
    row.extend_from_slice(chunk);
}

/// The offset of each chunk's length prefix in a row.
pub fn begins(row: &[u8]) -> impl Iterator<Item = usize> {
    let mut rest = row;
    core::iter::from_fn(move || {
        let at = row.len().saturating_sub(rest.len());
        (_, rest) = split_chunk(rest)?;
        Some(at)
    })
}

/// The chunks of a row, in order.
pub fn chunks_of(row: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = row;
    core::iter::from_fn(move || {
        let (chunk, after) = split_chunk(rest)?;
        rest = after;
        Some(chunk)
    })
}

/// The chunk at an index of a row, or `None` if the row is too short. Never panics.
pub fn chunk_at(row: &Bytes, index: u32) -> Option<Bytes> {
    let mut rest: &[u8] = row;
    for _ in 0..index {
        (_, rest) = split_chunk(rest)?;
    }
    let (chunk, _) = split_chunk(rest)?;
    Some(row.slice_ref(chunk))
}

fn split_chunk(rest: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = rest.split_first_chunk()?;
    rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)
}

/// Packs a table's chunks into rows and stores them.
#[derive(Debug)]
pub(super) struct RowWriter {
    pub table: TableId,
    /// The number of chunks so far, and their total size.
    pub chunks: u32,
    pub bytes: u64,
    /// The number of chunks whose rows are preallocated.
    allocated: u32,
    /// The row being filled.
    row: Vec<u8>,
}

impl RowWriter {
    pub fn new(table: TableId) -> RowWriter {
        RowWriter { table, chunks: 0, bytes: 0, allocated: 0, row: Vec::new() }
    }

    /// Stores chunks. If the preallocated rows run out, preallocates rows for at least `ahead` more chunks.
    pub fn store(
        &mut self,
        trees: &impl TreeStore,
        chunks: impl ExactSizeIterator<Item = Vec<u8>>,
        ahead: u32,
    ) -> Result<(), StoreError> {
        let after = self.chunks.saturating_add(u32::try_from(chunks.len()).unwrap_or(u32::MAX));
        if after > self.allocated {
            let until = after.max(self.allocated.saturating_add(ahead));
            while self.allocated < until {
                preallocate(trees, self.table, self.allocated)?;
                self.allocated = self.allocated.saturating_add(ROW_CHUNKS);
            }
        }
        for chunk in chunks {
            put_chunk(&mut self.row, &chunk);
            self.bytes += u64::try_from(chunk.len()).unwrap_or(u64::MAX);
            self.chunks = self.chunks.saturating_add(1);
            if self.chunks.is_multiple_of(ROW_CHUNKS) {
                self.end_row(trees)?;
            }
        }
        Ok(())
    }

    /// Stores the current row.
    pub fn end_row(&mut self, trees: &impl TreeStore) -> Result<(), StoreError> {
        if self.row.is_empty() {
            return Ok(());
        }
        let first = self.chunks.saturating_sub(1) / ROW_CHUNKS * ROW_CHUNKS;
        trees.put(TreeName::Table(self.table), &first.to_be_bytes(), &self.row)?;
        self.row.clear();
        Ok(())
    }
}

/// Reads an SSTable's chunks, caching the last row.
#[derive(Debug)]
pub struct RowReader {
    table: TableId,
    cached: Option<(u32, Bytes)>,
}

impl RowReader {
    /// Creates a reader for an SSTable.
    pub fn of(table: TableId) -> RowReader {
        RowReader { table, cached: None }
    }

    /// The SSTable being read.
    pub fn table(&self) -> TableId {
        self.table
    }

    /// Reads a chunk, if it exists.
    pub fn chunk(&mut self, trees: &impl TreeStore, number: u32) -> Result<Option<Bytes>, StoreError> {
        let index = number % ROW_CHUNKS;
        let first = number.saturating_sub(index);
        if let Some((at, row)) = &self.cached
            && *at == first
        {
            return Ok(chunk_at(row, index));
        }
        let row = match trees.get(TreeName::Table(self.table), &first.to_be_bytes()) {
            Ok(Some(row)) => row,
            Ok(None) => return Ok(None),
            // One flipped bit fails the backend's checksum of the row, but spoils at most one chunk.
            Err(error @ StoreError::Corrupt(_)) => {
                return trees.salvage_chunk(self.table, number).map(Some).ok_or(error);
            }
            Err(error) => return Err(error),
        };
        let chunk = chunk_at(&row, index);
        self.cached = Some((first, row));
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::Memory;

    /// A backend that finds every row corrupt, and can still read the bytes of chunk 1.
    struct Spoilt;

    impl TreeStore for Spoilt {
        fn get(&self, _: TreeName, _: &[u8]) -> Result<Option<Bytes>, StoreError> {
            Err(StoreError::Corrupt("the row".into()))
        }
        fn salvage_chunk(&self, _: TableId, number: u32) -> Option<Bytes> {
            (number == 1).then_some(Bytes::from_static(b"chunk"))
        }
        fn put(&self, _: TreeName, _: &[u8], _: &[u8]) -> Result<(), StoreError> {
            unreachable!()
        }
        fn remove(&self, _: TreeName, _: &[u8]) -> Result<(), StoreError> {
            unreachable!()
        }
        fn walk(&self, _: TreeName, _: &mut crate::store::Visit<'_>) -> Result<(), StoreError> {
            unreachable!()
        }
        fn names(&self) -> Result<Vec<TreeName>, StoreError> {
            unreachable!()
        }
        fn drop_tree(&self, _: TreeName) -> Result<(), StoreError> {
            unreachable!()
        }
        fn sync_part(&self, _: crate::store::Part) -> Result<(), StoreError> {
            unreachable!()
        }
    }

    #[test]
    fn the_chunks_of_a_corrupt_row_are_salvaged_one_by_one() {
        let read = |number| RowReader::of(TableId(1)).chunk(&Spoilt, number);
        assert_eq!(read(1), Ok(Some(Bytes::from_static(b"chunk"))));
        assert_eq!(read(2), Err(StoreError::Corrupt("the row".into())));
    }

    #[test]
    fn chunks_round_trip_and_missing_ones_are_absent() {
        let trees = Memory::default();
        let tree = TreeName::Table(TableId(1));
        let mut row = Vec::new();
        [&b"one"[..], b"", b"three"].into_iter().for_each(|chunk| put_chunk(&mut row, chunk));
        assert_eq!(row, b"\x03\0\0\0one\0\0\0\0\x05\0\0\0three");
        assert_eq!(begins(&row).collect::<Vec<_>>(), [0, 7, 11]);
        assert_eq!(chunks_of(&row).collect::<Vec<_>>(), [&b"one"[..], b"", b"three"]);
        trees.put(tree, &8_u32.to_be_bytes(), &row).unwrap();
        let mut rows = RowReader::of(TableId(1));
        let mut read = |number| rows.chunk(&trees, number).unwrap();
        assert_eq!(read(8).as_deref(), Some(&b"one"[..]));
        assert_eq!(read(9).as_deref(), Some(&b""[..]));
        assert_eq!(read(10).as_deref(), Some(&b"three"[..]));
        assert_eq!([read(11), read(7), read(16)], [None, None, None]);
        for kept in 0..row.len() {
            trees.put(tree, &8_u32.to_be_bytes(), &row[..kept]).unwrap();
            let read = |number| RowReader::of(TableId(1)).chunk(&trees, number).unwrap();
            assert_eq!(read(10), None, "{kept} bytes");
            assert_eq!(read(8).is_some(), kept >= 7);
        }
    }
}
