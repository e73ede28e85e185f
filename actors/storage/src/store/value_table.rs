//! Value tables: immutable sequences of large states, which SSTables reference through their heads.
//!
//! Each state is one block with a single entry, in the same kind of chunks as an SSTable's blocks. A value
//! table has no index or metadata, since only heads lead to it. One flush writes one value table for all
//! partition groups: a table per group would be small, and would soon have to be rewritten.
//!
//! Source: Lu et al., "WiscKey" (2016). As in RocksDB's BlobDB, values are separated at flush. Not at commit,
//! since log segments would then have to be retained, and sled keeps those in memory.

#[cfg(test)]
mod tests;

use super::chunks::{ChunkReader, ChunkSource, ChunkStore, ChunkWriter};
use super::recovery::read_block_of;
use super::tree_store::StoreError;
use crate::table::block::{BlockWriter, pack};
use crate::table::{Head, ValueLocation, chunk, compression_of};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use anser_machine::{TableId, UncompressedKeyspaces};
use bytes::Bytes;
use core::mem::take;

/// A reader keeps the last bundle of at most this many value tables, about 5 MB in all.
const CACHED_BUNDLES_MAX: usize = 128;
/// A writer keeps the buffers of a block up to this size.
const REUSED_BYTES_MAX: usize = 2 << 20;

/// A value table that is being written to the store.
#[derive(Debug)]
pub(crate) struct ValueTableWriter {
    output: ChunkWriter,
    blocks: u32,
    plain: UncompressedKeyspaces,
    /// The memory of the last block, before and after packing. The allocator would return large buffers to
    /// the operating system, and each new one would cost page faults.
    content_buffer: Vec<u8>,
    packed_buffer: Vec<u8>,
}

impl ValueTableWriter {
    pub fn new(id: TableId, plain: &UncompressedKeyspaces) -> ValueTableWriter {
        ValueTableWriter {
            output: ChunkWriter::new(id),
            blocks: 0,
            plain: plain.clone(),
            content_buffer: Vec::new(),
            packed_buffer: Vec::new(),
        }
    }

    pub fn id(&self) -> TableId {
        self.output.table
    }

    /// The size on disk so far.
    pub fn bytes(&self) -> u64 {
        self.output.bytes
    }

    /// Appends a complete state.
    pub fn push(
        &mut self,
        store: &impl ChunkStore,
        key: &[u8],
        state: &[u8],
    ) -> Result<ValueLocation, StoreError> {
        let mut writer = BlockWriter::reusing(take(&mut self.content_buffer));
        writer.push(key, state);
        let content = writer.finish();
        let packed = pack(&content, compression_of(&self.plain, key), take(&mut self.packed_buffer));
        let block = self.output.chunks;
        let bytes_before = self.bytes();
        self.output.extend(store, chunk::cut(self.id(), block, &packed))?;
        if content.len() <= REUSED_BYTES_MAX {
            self.content_buffer = content;
            self.packed_buffer = packed;
        }
        let bytes = u32::try_from(self.bytes() - bytes_before).unwrap_or(u32::MAX);
        let location = ValueLocation { table: self.id(), position: self.blocks, block, bytes };
        self.blocks += 1;
        Ok(location)
    }

    /// Stores the last bundle, and returns the table's size on disk.
    pub fn finish(mut self, store: &impl ChunkStore) -> Result<u64, StoreError> {
        self.output.end_bundle(store)?;
        Ok(self.bytes())
    }
}

/// Reads the states of heads. Heads in key order traverse each value table sequentially.
#[derive(Debug, Default)]
pub(crate) struct ValueReader {
    readers: BTreeMap<TableId, ChunkReader>,
}

impl ValueReader {
    /// Reads and verifies the complete state of a head.
    pub fn read(&mut self, store: &impl ChunkSource, key: &[u8], head: &Head) -> Result<Bytes, StoreError> {
        let ValueLocation { table, block, .. } = head.location;
        if self.readers.len() >= CACHED_BUNDLES_MAX && !self.readers.contains_key(&table) {
            self.readers.pop_last();
        }
        let reader = self.readers.entry(table).or_insert_with(|| ChunkReader::of(table));
        let (content, _) = read_block_of(store, reader, block)?;
        head.state_in(&content, key).map_err(|_| {
            StoreError::Corrupt(format!("value table {}: block {block} does not match its head", table.0))
        })
    }
}
