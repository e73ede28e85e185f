//! Encodes an SSTable as a stream of chunks, entry by entry.

use super::block::{BlockWriter, bytes_max_for, pack};
use super::chunk;
use super::head::Stored;
use super::lsns::put_lsn;
use super::meta::MetaWriter;
use super::references::References;
use crate::merkle_deltas::{MerkleDeltas, tree_of};
use alloc::vec::Vec;
use anser_machine::{Lsn, TableId, TableIndexes, UncompressedKeyspaces};
use anser_model::ring::Compression;
use bytes::Bytes;

/// An SSTable encoder. The caller takes chunks as they become ready; they are numbered in that order.
#[derive(Debug)]
pub struct TableEncoder {
    table: TableId,
    chunks: Vec<Vec<u8>>,
    /// The number of chunks already taken.
    taken: u32,
    block: BlockWriter,
    block_bytes_max: usize,
    /// The compression of the current block.
    compression: Compression,
    plain: UncompressedKeyspaces,
    meta: MetaWriter,
    /// Reused to join each LSN prefix with its entry.
    prefixed: Vec<u8>,
}

/// The final output of a [`TableEncoder`].
#[derive(Debug)]
pub struct FinishedTable {
    /// The chunks not yet taken: those of the last blocks, then those of the metadata.
    pub chunks: Vec<Vec<u8>>,
    /// The number of the first metadata chunk.
    pub meta_at: u32,
    /// The encoded metadata.
    pub meta: Bytes,
}

impl TableEncoder {
    /// Starts an empty SSTable. Blocks of the `plain` keyspaces are not compressed.
    pub fn new(table: TableId, indexes: TableIndexes, plain: UncompressedKeyspaces) -> TableEncoder {
        TableEncoder {
            table,
            chunks: Vec::new(),
            taken: 0,
            block: BlockWriter::default(),
            block_bytes_max: bytes_max_for(indexes),
            compression: Compression::Lz4,
            plain,
            meta: MetaWriter::new(indexes),
            prefixed: Vec::new(),
        }
    }

    fn next_number(&self) -> u32 {
        self.taken.saturating_add(u32::try_from(self.chunks.len()).unwrap_or(u32::MAX))
    }

    /// The number of the block that has the last entry.
    pub(crate) fn current_block(&self) -> u32 {
        self.next_number()
    }

    /// Whether a key sorts after all keys so far, and so may be the next.
    pub fn admits(&self, key: &[u8]) -> bool {
        self.meta.last_key() < key
    }

    /// Adds an entry. Keys must be strictly ascending.
    pub fn push(&mut self, key: &[u8], state: &[u8]) {
        self.push_entry(key, state);
        self.meta.push(key, state, state.len());
    }

    /// Like [`TableEncoder::push`], for a state or a head, with its LSN or [`Lsn::NONE`].
    pub fn push_stored(&mut self, key: &[u8], stored: &Stored, lsn: Lsn) {
        let encoded_head;
        let content: &[u8] = match stored {
            Stored::State(state) => state.as_ref(),
            Stored::Head(head) => {
                encoded_head = head.encode();
                encoded_head.as_slice()
            }
        };
        if lsn == Lsn::NONE {
            self.push_entry(key, content);
        } else {
            let mut entry = core::mem::take(&mut self.prefixed);
            entry.clear();
            put_lsn(&mut entry, lsn);
            entry.extend_from_slice(content);
            self.push_entry(key, &entry);
            self.prefixed = entry;
            self.meta.lsns.add(key, stored, lsn);
        }
        self.meta.push(key, stored.metadata(), stored.state_bytes());
    }

    fn push_entry(&mut self, key: &[u8], entry: &[u8]) {
        let compression = compression_of(&self.plain, key);
        let is_other = compression != self.compression && !self.block.is_empty();
        if is_other || self.block.is_full_for(key, entry, self.block_bytes_max) {
            self.end_block();
        }
        self.compression = compression;
        if self.block.is_empty() {
            self.meta.begin_block(self.next_number(), key);
        }
        self.block.push(key, entry);
    }

    fn end_block(&mut self) {
        let packed = pack(&self.block.finish(), self.compression, Vec::new());
        let number = self.next_number();
        self.chunks.extend(chunk::cut(self.table, number, &packed));
    }

    /// The number of chunks ready to be taken.
    pub fn ready(&self) -> usize {
        self.chunks.len()
    }

    /// Takes the chunks that are ready.
    pub fn take(&mut self) -> Vec<Vec<u8>> {
        self.taken = self.next_number();
        core::mem::take(&mut self.chunks)
    }

    /// Completes an SSTable without heads, with the given Merkle deltas.
    pub fn finish(self, deltas: &MerkleDeltas) -> FinishedTable {
        self.finish_with(deltas, &References::default())
    }

    /// Completes the SSTable with the given Merkle deltas, and the references of its heads.
    pub(crate) fn finish_with(mut self, deltas: &MerkleDeltas, references: &References) -> FinishedTable {
        if !self.block.is_empty() {
            self.end_block();
        }
        let meta_at = self.next_number();
        let meta = Bytes::from(self.meta.finish(deltas, references));
        self.chunks.extend(chunk::cut(self.table, meta_at, &meta));
        FinishedTable { chunks: self.chunks, meta_at, meta }
    }
}

/// The compression of a key's block.
pub(crate) fn compression_of(plain: &UncompressedKeyspaces, key: &[u8]) -> Compression {
    let is_plain = !plain.is_empty() && tree_of(key).is_some_and(|(tree, _)| plain.contains(&tree.keyspace));
    if is_plain { Compression::Off } else { Compression::Lz4 }
}

/// Encodes a small SSTable in one call, without Merkle deltas.
pub fn write<'a>(table: TableId, entries: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> FinishedTable {
    let mut writer = TableEncoder::new(table, TableIndexes::Dense, UncompressedKeyspaces::default());
    for (key, state) in entries {
        writer.push(key, state);
    }
    writer.finish(&MerkleDeltas::default())
}
