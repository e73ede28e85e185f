//! SSTable metadata, which stays in memory: the block index, Bloom filter, tombstone index and Merkle deltas.
//!
//! Encoding, with all numbers and length prefixes in LEB128:
//!
//! 1. Version (1 byte).
//! 2. Merkle deltas ([`MerkleDeltas`]), length-prefixed.
//! 3. From version 3, the tombstone index ([`TombstoneIndex`]). In version 4, [`References`] follow it.
//!    In version 5 the [`ExpiryIndex`] follows it, then a byte of flags, the references if it has heads,
//!    and the [`LsnIndex`] if it has LSNs.
//! 4. The number of entries and of blocks.
//! 5. The greatest key and the Bloom filter's bits, each length-prefixed.
//! 6. For each block, its number (as the difference from the previous one) and a length-prefixed separator:
//!    a key that is at most the block's first key, and greater than all keys of earlier blocks.
//! 7. CRC-32C of all preceding bytes.

#[cfg(test)]
mod old_versions;

use super::block::{self, BadBlock, shared_prefix};
use super::bloom::{self, Bloom};
use super::expiry_index::{ExpiredData, ExpiryIndex};
use super::head::Stored;
use super::lsns::{LsnIndex, split_lsn};
use super::references::References;
use crate::checksum::{checked, put_checksum};
use crate::merkle_deltas::MerkleDeltas;
use alloc::vec::Vec;
use anser_machine::{Lsn, TableId, TableIndexes};
use anser_model::KeyState;
use anser_model::encoding::{ByteReader, put_length, put_length_prefixed, put_varint};
use bytes::Bytes;
use core::ops::Range;

/// The version that is written: with an expiry index, and with or without heads.
const VERSION_WITH_EXPIRY_INDEX: u8 = 5;
/// The versions of data formats before 11, which are only read.
const VERSION_WITH_HEADS: u8 = 4;
const VERSION_WITH_TOMBSTONE_INDEX: u8 = 3;
const VERSION_NO_TOMBSTONE_INDEX: u8 = 2;
/// The flags of version 5.
const HAS_HEADS: u8 = 1;
const IS_SPARSE: u8 = 2;
/// From data format 12.
const HAS_LSNS: u8 = 4;
/// Minimum encoded size of an index entry.
const BLOCK_ENTRY_BYTES_MIN: usize = 2;

/// Why an SSTable's metadata could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadTable {
    /// The checksum is wrong.
    #[error("checksum mismatch in SSTable metadata")]
    Checksum,
    /// The format version is unknown to this release.
    #[error("unknown SSTable format version {0}")]
    UnknownVersion(u8),
    /// Any other violation of the format.
    #[error("malformed SSTable metadata")]
    Malformed,
}

/// One block in the index: the location of its separator in the metadata, and its number.
#[derive(Clone, Copy, Debug)]
struct IndexEntry {
    from: u32,
    to: u32,
    block: u32,
}

/// Lists the blocks that contain tombstones or expiring values, for tombstone GC.
///
/// Encoding (LEB128): the earliest time at which one of those keys has no live version (milliseconds since
/// 1970); the number of blocks; each block's index position, as the difference from the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TombstoneIndex {
    from_ms: u64,
    positions: Vec<u32>,
}

impl TombstoneIndex {
    /// Notes that the current block has a key with no live version from `from_ms` onwards.
    fn add(&mut self, position: u32, from_ms: u64) {
        self.from_ms = if self.positions.is_empty() { from_ms } else { self.from_ms.min(from_ms) };
        if self.positions.last() != Some(&position) {
            self.positions.push(position);
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.from_ms);
        put_length(out, self.positions.len());
        let mut before = 0;
        for position in &self.positions {
            put_varint(out, u64::from(position.saturating_sub(before)));
            before = *position;
        }
    }

    fn read(reader: &mut ByteReader<'_>) -> Option<TombstoneIndex> {
        let from_ms = reader.varint()?;
        let count = usize::try_from(reader.varint()?).ok().filter(|count| *count <= reader.rest().len())?;
        let mut positions: Vec<u32> = Vec::with_capacity(count);
        for _ in 0..count {
            let step = u32::try_from(reader.varint()?).ok()?;
            let position = match positions.last() {
                Some(_) if step == 0 => return None,
                Some(last) => last.checked_add(step)?,
                None => step,
            };
            positions.push(position);
        }
        Some(TombstoneIndex { from_ms, positions })
    }
}

/// The decoded metadata of an SSTable, which locates keys without reading blocks.
#[derive(Clone, Debug)]
pub struct TableMeta {
    id: TableId,
    /// The encoded metadata after the optional indexes. Everything before is kept only in decoded form.
    index_bytes: Bytes,
    deltas: MerkleDeltas,
    /// `None` in version 2, where any block may contain tombstones.
    tombstones: Option<TombstoneIndex>,
    /// `None` before version 5, where any block in the tombstone index may be shrinkable.
    expiry: Option<ExpiryIndex>,
    is_sparse: bool,
    references: References,
    lsns: LsnIndex,
    entries: u64,
    greatest: Bytes,
    bloom: Bloom,
    index: Vec<IndexEntry>,
}

impl TableMeta {
    /// Decodes and verifies metadata. Never panics, and uses memory bounded by the size of the input.
    pub fn open(id: TableId, meta: Bytes) -> Result<TableMeta, BadTable> {
        let body = checked(&meta).ok_or(BadTable::Checksum)?;
        let mut reader = ByteReader::new(body);
        let version = reader.byte();
        let indexes_tombstones = match version {
            Some(VERSION_WITH_TOMBSTONE_INDEX | VERSION_WITH_HEADS | VERSION_WITH_EXPIRY_INDEX) => true,
            Some(VERSION_NO_TOMBSTONE_INDEX) => false,
            Some(version) => return Err(BadTable::UnknownVersion(version)),
            None => return Err(BadTable::Malformed),
        };
        let deltas = reader.length_prefixed().and_then(MerkleDeltas::decode).ok_or(BadTable::Malformed)?;
        let tombstones = if indexes_tombstones {
            Some(TombstoneIndex::read(&mut reader).ok_or(BadTable::Malformed)?)
        } else {
            None
        };
        let mut expiry = None;
        let mut flags = if version == Some(VERSION_WITH_HEADS) { HAS_HEADS } else { 0 };
        if version == Some(VERSION_WITH_EXPIRY_INDEX) {
            expiry = Some(ExpiryIndex::read(&mut reader).ok_or(BadTable::Malformed)?);
            let is_known = |flags: &u8| flags & !(HAS_HEADS | IS_SPARSE | HAS_LSNS) == 0;
            flags = reader.byte().filter(is_known).ok_or(BadTable::Malformed)?;
        }
        let references = match flags & HAS_HEADS != 0 {
            true => References::read(&mut reader).ok_or(BadTable::Malformed)?,
            false => References::default(),
        };
        let lsns = match flags & HAS_LSNS != 0 {
            true => LsnIndex::read(&mut reader).ok_or(BadTable::Malformed)?,
            false => LsnIndex::default(),
        };
        let index_bytes = Bytes::copy_from_slice(reader.rest());
        let table =
            read(id, deltas, tombstones, expiry, references, &index_bytes).ok_or(BadTable::Malformed)?;
        Ok(TableMeta { is_sparse: flags & IS_SPARSE != 0, lsns, ..table })
    }

    /// Decodes one of the SSTable's entries.
    pub(crate) fn decode_entry(&self, entry: Bytes) -> Result<Stored, BadBlock> {
        self.decode_with_lsn(entry).map(|(stored, _)| stored)
    }

    /// Like [`TableMeta::decode_entry`], but also returns the entry's LSN.
    pub(crate) fn decode_with_lsn(&self, entry: Bytes) -> Result<(Stored, Lsn), BadBlock> {
        let (content, lsn) = if self.lsns.is_empty() { (entry, Lsn::NONE) } else { split_lsn(entry)? };
        Ok((self.decode_content(content)?, lsn))
    }

    /// A head may refer only to value tables that the metadata lists, since others may no longer exist.
    fn decode_content(&self, entry: Bytes) -> Result<Stored, BadBlock> {
        if self.references.is_empty() {
            return Ok(Stored::State(entry));
        }
        match Stored::decode(entry)? {
            Stored::Head(head) if !self.references.includes(head.location.table) => Err(BadBlock),
            stored => Ok(stored),
        }
    }

    /// Looks up a key in one of the SSTable's blocks.
    pub(crate) fn search(&self, content: &Bytes, key: &[u8]) -> Result<Option<Stored>, BadBlock> {
        block::search(content, key)?.map(|entry| self.decode_entry(entry)).transpose()
    }

    /// The index of its LSNs.
    pub(crate) fn lsns(&self) -> &LsnIndex {
        &self.lsns
    }

    /// The references of its heads.
    pub(crate) fn references(&self) -> &References {
        &self.references
    }

    /// Removes and returns the Merkle deltas.
    pub fn take_deltas(&mut self) -> MerkleDeltas {
        core::mem::take(&mut self.deltas)
    }

    /// The density of the block index.
    pub fn indexes(&self) -> TableIndexes {
        if self.is_sparse { TableIndexes::Sparse } else { TableIndexes::Dense }
    }

    /// The SSTable's ID.
    pub fn id(&self) -> TableId {
        self.id
    }

    /// The number of keys.
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// The memory used by the indexes and the Bloom filter.
    pub fn index_bytes(&self) -> usize {
        let tombstones =
            self.tombstones.as_ref().map_or(0, |index| index.positions.capacity() * size_of::<u32>());
        self.index_bytes.len()
            + self.index.capacity() * size_of::<IndexEntry>()
            + tombstones
            + self.expiry.as_ref().map_or(0, ExpiryIndex::memory_bytes)
            + self.references.memory_bytes()
            + self.lsns.memory_bytes()
    }

    /// The smallest and the greatest key.
    pub fn range(&self) -> (&[u8], &[u8]) {
        let smallest = self.index.first().and_then(|entry| self.separator(entry));
        (smallest.unwrap_or_default(), &self.greatest)
    }

    /// The index position of the block where a scan from `key` starts; `None` if all keys are smaller.
    pub fn position_from(&self, key: &[u8]) -> Option<usize> {
        let after =
            self.index.partition_point(|entry| self.separator(entry).is_some_and(|first| first <= key));
        (key <= self.greatest.as_ref()).then_some(after.saturating_sub(1))
    }

    /// The separator of the first block, from that of `key` onwards, that may contain a tombstone or a value
    /// expired by `at_ms` (milliseconds since 1970).
    pub fn dead_from(&self, key: &[u8], at_ms: u64) -> Option<&[u8]> {
        let mut position = self.position_from(key)?;
        if let Some(TombstoneIndex { from_ms, positions }) = &self.tombstones {
            if *from_ms > at_ms {
                return None;
            }
            let next = positions.partition_point(|at| usize::try_from(*at).is_ok_and(|at| at < position));
            position = usize::try_from(*positions.get(next)?).ok()?;
        }
        self.index.get(position).and_then(|entry| self.separator(entry))
    }

    /// The separator of the first block, from that of `key` onwards, that may contain a state that is
    /// [due](KeyState::due_from_ms) by `at_ms`.
    pub fn due_from(&self, key: &[u8], at_ms: u64) -> Option<&[u8]> {
        let Some(expiry) = &self.expiry else { return self.dead_from(key, at_ms) };
        let position = expiry.next_due(self.position_from(key)?, at_ms)?;
        self.index.get(position).and_then(|entry| self.separator(entry))
    }

    /// The expired data at `at_ms`; nothing if the SSTable has no expiry index.
    pub fn expired(&self, at_ms: u64) -> ExpiredData {
        self.expiry.as_ref().map(|index| index.expired(at_ms)).unwrap_or_default()
    }

    /// The number of the block at an index position.
    pub fn block_at(&self, position: usize) -> Option<u32> {
        self.index.get(position).map(|entry| entry.block)
    }

    /// The number of chunks in the block at an index position. The index does not tell where the last block
    /// ends, so that one is assumed to be like its predecessor.
    pub(crate) fn chunks_at(&self, position: usize) -> u32 {
        let chunks = |position: usize| Some(self.block_at(position + 1)? - self.block_at(position)?);
        chunks(position).or_else(|| chunks(position.checked_sub(1)?)).unwrap_or(1)
    }

    /// The separator of the block at an index position.
    pub fn separator_at(&self, position: usize) -> Option<&[u8]> {
        self.index.get(position).and_then(|entry| self.separator(entry))
    }

    /// The index position after the last block that may contain keys less than `key`.
    pub fn position_after(&self, key: &[u8]) -> usize {
        self.index.partition_point(|entry| self.separator(entry).is_some_and(|first| first < key))
    }

    /// The number of blocks that may contain keys in `from..to`.
    pub fn blocks_between(&self, from: &[u8], to: &[u8]) -> usize {
        self.position_from(from).map_or(0, |position| self.position_after(to).saturating_sub(position))
    }

    /// The number of blocks.
    pub fn block_count(&self) -> usize {
        self.index.len()
    }

    /// The block numbers, in key order.
    pub fn blocks(&self) -> impl Iterator<Item = u32> + '_ {
        self.index.iter().map(|entry| entry.block)
    }

    /// The keys that a block may contain: from its separator to the next. `None` for an unknown block.
    pub fn keys_of(&self, block: u32) -> Option<Range<Bytes>> {
        let position = self.index.binary_search_by_key(&block, |entry| entry.block).ok()?;
        let separator = |position| self.separator(self.index.get(position)?).map(Bytes::copy_from_slice);
        let end = separator(position + 1).unwrap_or_else(|| [self.greatest.as_ref(), &[0]].concat().into());
        Some(separator(position)?..end)
    }

    /// Whether the Bloom filter admits a key.
    pub fn may_contain(&self, key: &[u8]) -> bool {
        self.may_contain_hash(bloom::hash(key))
    }

    /// Whether the Bloom filter admits a key with this [`bloom::hash`].
    pub(crate) fn may_contain_hash(&self, hash: u64) -> bool {
        self.bloom.may_contain(hash)
    }

    /// The number of the block that would contain a key; `None` if the key is outside the SSTable's range.
    pub fn block_of(&self, key: &[u8]) -> Option<u32> {
        self.locate(key).map(|(_, block)| block)
    }

    /// Like [`TableMeta::block_of`], but returns the index position as well as the number.
    pub fn locate(&self, key: &[u8]) -> Option<(usize, u32)> {
        if key > self.greatest.as_ref() {
            return None;
        }
        let after =
            self.index.partition_point(|entry| self.separator(entry).is_some_and(|first| first <= key));
        let at = after.checked_sub(1)?;
        self.index.get(at).map(|entry| (at, entry.block))
    }

    fn separator(&self, entry: &IndexEntry) -> Option<&[u8]> {
        self.index_bytes.get(usize::try_from(entry.from).ok()?..usize::try_from(entry.to).ok()?)
    }
}

fn read(
    id: TableId,
    deltas: MerkleDeltas,
    tombstones: Option<TombstoneIndex>,
    expiry: Option<ExpiryIndex>,
    references: References,
    bytes: &Bytes,
) -> Option<TableMeta> {
    let mut reader = ByteReader::new(bytes);
    let entries = reader.varint()?;
    let blocks = usize::try_from(reader.varint()?).ok()?;
    let greatest = bytes.slice_ref(reader.length_prefixed()?);
    let bloom = Bloom::from_bits(bytes.slice_ref(reader.length_prefixed()?))?;
    if blocks > reader.rest().len() / BLOCK_ENTRY_BYTES_MIN {
        return None;
    }
    let mut index: Vec<IndexEntry> = Vec::with_capacity(blocks);
    let mut block = 0_u32;
    let mut before: Option<&[u8]> = None;
    for _ in 0..blocks {
        let step = u32::try_from(reader.varint()?).ok()?;
        block = block.checked_add(step)?;
        let key = reader.length_prefixed()?;
        if before.is_some_and(|before| before >= key) || (before.is_some() && step == 0) {
            return None;
        }
        before = Some(key);
        let to = bytes.len().checked_sub(reader.rest().len())?;
        let from = to.checked_sub(key.len())?;
        index.push(IndexEntry { from: u32::try_from(from).ok()?, to: u32::try_from(to).ok()?, block });
    }
    let ends = reader.rest().is_empty() && !index.is_empty();
    ends.then_some(TableMeta {
        id,
        index_bytes: bytes.clone(),
        deltas,
        tombstones,
        expiry,
        is_sparse: false,
        references,
        lsns: LsnIndex::default(),
        entries,
        greatest,
        bloom,
        index,
    })
}

/// Accumulates metadata while an SSTable is written.
#[derive(Debug, Default)]
pub(super) struct MetaWriter {
    hashes: Vec<u64>,
    index: Vec<u8>,
    blocks: usize,
    block: u32,
    last: Vec<u8>,
    tombstones: TombstoneIndex,
    expiry: ExpiryIndex,
    pub lsns: LsnIndex,
    is_sparse: bool,
}

impl MetaWriter {
    pub fn new(indexes: TableIndexes) -> MetaWriter {
        MetaWriter { is_sparse: indexes == TableIndexes::Sparse, ..MetaWriter::default() }
    }

    /// The key of the last entry; empty before the first.
    pub fn last_key(&self) -> &[u8] {
        &self.last
    }

    /// Starts a block with the given number and first key.
    pub fn begin_block(&mut self, number: u32, first: &[u8]) {
        // Use the shortest prefix that exceeds the previous key, but the entire key for the first block.
        let enough = if self.blocks == 0 { first.len() } else { shared_prefix(&self.last, first) + 1 };
        put_varint(&mut self.index, u64::from(number.saturating_sub(self.block)));
        put_length_prefixed(&mut self.index, first.get(..enough).unwrap_or(first));
        self.blocks += 1;
        self.block = number;
    }

    /// Adds an entry of the current block. The values of `state` may be empty; `state_bytes` includes them.
    pub fn push(&mut self, key: &[u8], state: &[u8], state_bytes: usize) {
        if let Some(from_ms) = KeyState::encoded_dead_from_ms(state) {
            let position = u32::try_from(self.blocks.saturating_sub(1)).unwrap_or(u32::MAX);
            self.tombstones.add(position, from_ms);
            self.expiry.add(position, state, state_bytes);
        }
        self.expiry.count_stubs(state);
        self.hashes.push(bloom::hash(key));
        self.last.clear();
        self.last.extend_from_slice(key);
    }

    /// Encodes the metadata with the given Merkle deltas and references.
    pub fn finish(self, deltas: &MerkleDeltas, references: &References) -> Vec<u8> {
        let bloom = Bloom::over(&self.hashes);
        let deltas = deltas.encode();
        let known = deltas.len() + self.index.len() + bloom.bits().len() + self.last.len();
        let mut out = Vec::with_capacity(known + 32);
        out.push(VERSION_WITH_EXPIRY_INDEX);
        put_length_prefixed(&mut out, &deltas);
        self.tombstones.encode(&mut out);
        self.expiry.encode(&mut out);
        let heads_flag = if references.is_empty() { 0 } else { HAS_HEADS };
        let sparse_flag = if self.is_sparse { IS_SPARSE } else { 0 };
        let lsns_flag = if self.lsns.is_empty() { 0 } else { HAS_LSNS };
        out.push(heads_flag | sparse_flag | lsns_flag);
        if !references.is_empty() {
            references.encode(&mut out);
        }
        if !self.lsns.is_empty() {
            self.lsns.encode(&mut out);
        }
        put_length(&mut out, self.hashes.len());
        put_length(&mut out, self.blocks);
        put_length_prefixed(&mut out, &self.last);
        put_length_prefixed(&mut out, bloom.bits());
        out.extend_from_slice(&self.index);
        put_checksum(&mut out);
        out
    }
}
