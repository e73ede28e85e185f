//! The index copy of an SSTable: the hash of each of its keys, and its metadata. The copy is a table of its
//! own in another volume, so it still names the keys of blocks that are lost.
//!
//! A copy starts with **hash chunks**, in the order of the keys. The hashes of a block may continue in the
//! next chunk. The metadata follows, exactly as the SSTable has it.
//!
//! Encoding of a hash chunk: version (1 byte); then for each block its number (LEB128) and its
//! length-prefixed [hashes](hash_of_key) (8 bytes each, little endian).
//!
//! Deliberately absent: an index of the hash chunks. They are needed only after damage, so a binary search
//! is fast enough.

#[cfg(test)]
pub(crate) mod tests;

use super::chunks::{ChunkReader, ChunkSource, ChunkStore, ChunkWriter};
use super::manifest::index_copies::IndexCopy;
use super::tree_store::StoreError;
use crate::store_key::hash_of_key;
use crate::table::chunk::{self, BadChunk};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::ToString as _;
use alloc::vec::Vec;
use anser_model::encoding::{ByteReader, put_length, put_varint};
use bytes::Bytes;
use core::ops::RangeInclusive;

const VERSION: u8 = 1;
/// The hashes in one chunk. They fit even if each has its own block, and so takes 14 bytes.
const CHUNK_HASHES_MAX: usize = 320;

/// The hash of a key, and the block that has its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyHash {
    block: u32,
    hash: u64,
}

/// Encodes the content of a hash chunk.
pub(crate) fn encode_hashes(keys: &[KeyHash]) -> Vec<u8> {
    let mut out = Vec::with_capacity(size_of_val(keys));
    out.push(VERSION);
    for of_block in keys.chunk_by(|a, b| a.block == b.block) {
        put_varint(&mut out, of_block.first().map_or(0, |key| u64::from(key.block)));
        put_length(&mut out, of_block.len() * size_of::<u64>());
        for key in of_block {
            out.extend_from_slice(&key.hash.to_le_bytes());
        }
    }
    out
}

/// Decodes the content of a hash chunk. Never panics.
pub(crate) fn decode_hashes(content: &[u8]) -> Option<Vec<KeyHash>> {
    let mut reader = ByteReader::new(content);
    if reader.byte()? != VERSION {
        return None;
    }
    let mut keys: Vec<KeyHash> = Vec::new();
    while !reader.rest().is_empty() {
        let block = u32::try_from(reader.varint()?).ok()?;
        let mut hashes = ByteReader::new(reader.length_prefixed()?);
        while !hashes.rest().is_empty() {
            keys.push(KeyHash { block, hash: hashes.u64()? });
        }
    }
    let is_valid = !keys.is_empty() && keys.is_sorted_by_key(|key| key.block);
    is_valid.then_some(keys)
}

/// An index copy that is being written to the store. It keeps at most one bundle in memory.
#[derive(Debug)]
pub(super) struct IndexCopyWriter {
    output: ChunkWriter,
    /// The hashes of the chunk being filled.
    keys: Vec<KeyHash>,
}

impl IndexCopyWriter {
    /// Starts the copy with this [number](IndexCopy::number).
    pub fn new(number: u64) -> IndexCopyWriter {
        IndexCopyWriter { output: ChunkWriter::new(IndexCopy::id_for(number)), keys: Vec::new() }
    }

    /// Adds the SSTable's next key.
    pub fn push(&mut self, store: &impl ChunkStore, block: u32, key: &[u8]) -> Result<(), StoreError> {
        if self.keys.len() == CHUNK_HASHES_MAX {
            self.end_chunk(store)?;
        }
        self.keys.push(KeyHash { block, hash: hash_of_key(key) });
        Ok(())
    }

    fn end_chunk(&mut self, store: &impl ChunkStore) -> Result<(), StoreError> {
        let content = encode_hashes(&self.keys);
        self.keys.clear();
        let chunks = chunk::cut(self.output.table, self.output.chunks, &content);
        assert_eq!(chunks.len(), 1, "the hashes exceed their chunk");
        self.output.extend(store, chunks)
    }

    /// Stores the remaining hashes and the SSTable's encoded metadata. The copy must have a key.
    pub fn finish(mut self, store: &impl ChunkStore, meta: &[u8]) -> Result<IndexCopy, StoreError> {
        self.end_chunk(store)?;
        let mut output = self.output;
        let id = output.table;
        let meta_at = output.chunks;
        output.extend(store, chunk::cut(id, meta_at, meta))?;
        output.end_bundle(store)?;
        Ok(IndexCopy { number: IndexCopy::number_of(id), meta_at, bytes: output.bytes })
    }
}

impl From<BadChunk> for StoreError {
    fn from(error: BadChunk) -> StoreError {
        StoreError::Corrupt(error.to_string())
    }
}

fn read_content(store: &impl ChunkSource, reader: &mut ChunkReader, first: u32) -> Result<Bytes, StoreError> {
    chunk::join(reader.table(), first, |number| reader.chunk(store, number)).map(|(content, _)| content)
}

/// Reads the encoded metadata in a copy.
pub(crate) fn read_meta(store: &impl ChunkSource, copy: IndexCopy) -> Result<Bytes, StoreError> {
    read_content(store, &mut ChunkReader::of(copy.id()), copy.meta_at)
}

/// Reads the hashes of the keys in some blocks, by block number and in the order of the keys. The result is
/// never partial.
pub fn read_hashes(
    store: &impl ChunkSource,
    copy: IndexCopy,
    blocks: RangeInclusive<u32>,
) -> Result<BTreeMap<u32, Vec<u64>>, StoreError> {
    let mut reader = ChunkReader::of(copy.id());
    let mut read = |number: u32| -> Result<Vec<KeyHash>, StoreError> {
        let content = read_content(store, &mut reader, number)?;
        decode_hashes(&content)
            .ok_or_else(|| StoreError::Corrupt(format!("hash chunk {number} is malformed")))
    };
    // Find the first chunk that does not end before the first block.
    let mut low = 0;
    let mut high = copy.meta_at;
    while low < high {
        let middle = low + (high - low) / 2;
        if read(middle)?.last().is_some_and(|last| last.block < *blocks.start()) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    // Only a key of a later block proves that the last block is complete.
    let mut hashes: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
    for number in low..copy.meta_at {
        for KeyHash { block, hash } in read(number)? {
            if block > *blocks.end() {
                return Ok(hashes);
            }
            if block >= *blocks.start() {
                hashes.entry(block).or_default().push(hash);
            }
        }
    }
    Ok(hashes)
}
