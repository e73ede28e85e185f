//! Writes a new [index copy](super::index_copy) for a listed SSTable, one block at a time.
//!
//! Invariant: a copy has every key of its SSTable, so an SSTable with an unreadable block gets none.

use super::chunks::{ChunkReader, ChunkStore};
use super::index_copy::IndexCopyWriter;
use super::manifest::TableEntry;
use super::manifest::index_copies::IndexCopy;
use super::recovery::{corrupt, meta_of, read_block_of};
use super::tree_store::StoreError;
use crate::table::block::{BadBlock, BlockCursor};
use anser_machine::TableId;

/// A new index copy in progress.
#[derive(Debug)]
pub(crate) struct CopyRebuild {
    pub entry: TableEntry,
    reader: ChunkReader,
    next_block: u32,
    writer: IndexCopyWriter,
}

impl CopyRebuild {
    /// Starts a copy, whose number is the ID `unused`.
    pub fn new(entry: TableEntry, unused: TableId) -> CopyRebuild {
        let reader = ChunkReader::of(TableId(entry.id));
        CopyRebuild { entry, reader, next_block: 0, writer: IndexCopyWriter::new(unused.0) }
    }

    /// Hashes the keys in about `bytes` of blocks, and returns whether all blocks are done.
    pub fn step(&mut self, store: &impl ChunkStore, bytes: u64) -> Result<bool, StoreError> {
        let id = self.entry.id;
        let malformed = |error: BadBlock| corrupt(id, &error);
        let mut read_bytes = 0;
        while self.next_block < self.entry.meta_at && read_bytes < bytes {
            let (content, next_block) = read_block_of(store, &mut self.reader, self.next_block)?;
            read_bytes += content.len() as u64;
            let mut cursor = BlockCursor::of(content).map_err(malformed)?;
            while let Some((key, _)) = cursor.entry() {
                self.writer.push(store, self.next_block, key)?;
                cursor.advance().map_err(malformed)?;
            }
            self.next_block = next_block;
        }
        Ok(self.next_block >= self.entry.meta_at)
    }

    /// Completes the copy, once all blocks are done.
    pub fn finish(self, store: &impl ChunkStore) -> Result<IndexCopy, StoreError> {
        self.writer.finish(store, &meta_of(store, &self.entry)?)
    }
}
