//! The interface between the engine and the storage of its tables. A table is a sequence of chunks, which are
//! numbered from 0. They are written and read in **bundles** of eight.
//!
//! Deliberately absent: verification, since each chunk has its own checksum; and syncs and drops, which
//! belong to the commit that lists or unlists a table.

use super::tree_store::StoreError;
use alloc::vec::Vec;
use anser_machine::TableId;
use bytes::Bytes;

/// Chunks per bundle. A bundle starts at a multiple of this, and only a table's last bundle has fewer chunks.
/// Stored formats depend on the value.
pub const BUNDLE_CHUNKS: u32 = 8;

/// The readable tables of a store.
pub trait ChunkSource {
    /// Reads chunk `first` of a table, and as many of the following ones as is convenient. Returns no chunk
    /// if `first` does not exist, and fails only if `first` cannot be read. The caller verifies the chunks.
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError>;
}

/// A store as one flush, compaction or rewrite sees it: the readable tables, and a place for its output.
pub trait ChunkStore: ChunkSource {
    /// Appends the bundle that starts at chunk `first` of a table. The output need not be readable before it
    /// is committed. After an error, it must be abandoned.
    fn append(&self, table: TableId, first: u32, bundle: &[Bytes]) -> Result<(), StoreError>;

    /// Whether new SSTables get an [index copy](super::index_copy), which requires data format 12.
    fn keeps_index_copies(&self) -> bool {
        false
    }
}

/// Collects the chunks of a new table into bundles, and stores them.
#[derive(Debug)]
pub(super) struct ChunkWriter {
    pub table: TableId,
    /// The number of chunks so far, and their total size.
    pub chunks: u32,
    pub bytes: u64,
    /// The bundle being filled.
    bundle: Vec<Bytes>,
}

impl ChunkWriter {
    pub fn new(table: TableId) -> ChunkWriter {
        ChunkWriter { table, chunks: 0, bytes: 0, bundle: Vec::new() }
    }

    /// Adds chunks, and stores the bundles that they complete.
    pub fn extend(
        &mut self,
        store: &impl ChunkStore,
        chunks: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<(), StoreError> {
        for chunk in chunks {
            self.bytes += chunk.len() as u64;
            self.chunks = self.chunks.saturating_add(1);
            self.bundle.push(chunk.into());
            if self.chunks.is_multiple_of(BUNDLE_CHUNKS) {
                self.end_bundle(store)?;
            }
        }
        Ok(())
    }

    /// Stores the current bundle.
    pub fn end_bundle(&mut self, store: &impl ChunkStore) -> Result<(), StoreError> {
        if self.bundle.is_empty() {
            return Ok(());
        }
        let first = self.chunks - self.bundle.len() as u32;
        store.append(self.table, first, &self.bundle)?;
        self.bundle.clear();
        Ok(())
    }
}

/// Reads a table's chunks, and keeps those of its last read.
#[derive(Debug)]
pub struct ChunkReader {
    table: TableId,
    /// The number of the first cached chunk.
    first: u32,
    cached: Vec<Bytes>,
}

impl ChunkReader {
    /// Creates a reader for a table.
    pub fn of(table: TableId) -> ChunkReader {
        ChunkReader { table, first: 0, cached: Vec::new() }
    }

    /// The table being read.
    pub fn table(&self) -> TableId {
        self.table
    }

    /// Reads a chunk, if it exists.
    pub fn chunk(&mut self, store: &impl ChunkSource, number: u32) -> Result<Option<Bytes>, StoreError> {
        if let Some(index) = number.checked_sub(self.first)
            && let Some(chunk) = self.cached.get(index as usize)
        {
            return Ok(Some(chunk.clone()));
        }
        self.cached = store.chunks_from(self.table, number)?;
        self.first = number;
        Ok(self.cached.first().cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::table_store::MemoryChunks;

    #[test]
    fn chunks_round_trip_and_missing_ones_are_absent() {
        let store = MemoryChunks::default();
        let written = Vec::from_iter((0..11_u8).map(|number| vec![number; 3]));
        let mut writer = ChunkWriter::new(TableId(1));
        writer.extend(&store, written.clone()).unwrap();
        assert_eq!(store.all_of(TableId(1)).len(), 8, "the second bundle is incomplete");
        writer.end_bundle(&store).unwrap();
        assert_eq!((writer.chunks, writer.bytes), (11, 33));

        let mut reader = ChunkReader::of(TableId(1));
        for number in [9, 9, 10, 11, 0, 16, 7] {
            let read = reader.chunk(&store, number).unwrap().map(Vec::from);
            assert_eq!(read.as_ref(), written.get(number as usize));
        }
    }
}
