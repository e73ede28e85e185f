//! SSTable metadata, which stays in memory: the block index, Bloom filter, tombstone index and Merkle deltas.
//!
//! Encoding, with all numbers and length prefixes in LEB128:
//!
//! 1. Version (1 byte).
//! 2. Merkle deltas ([`Leaves`]), length-prefixed.
//! 3. In version 3, the tombstone index ([`Dead`]).
//! 4. The number of entries and of blocks.
//! 5. The greatest key and the Bloom filter's bits, each length-prefixed.
//! 6. For each block, its number (as the difference from the previous one) and a length-prefixed separator:
//!    a key that is at most the block's first key, and greater than all keys of earlier blocks.
//! 7. CRC-32C of all preceding bytes.

use super::block::shared_prefix;
use super::bloom::{self, Bloom};
use crate::checksum::{checked, put_checksum};
use crate::merkle_deltas::Leaves;
use alloc::vec::Vec;
use anser_machine::TableId;
use anser_model::KeyState;
use anser_model::encoding::{ByteReader, put_length, put_length_prefixed, put_varint};
use bytes::Bytes;

const VERSION: u8 = 3;
/// The version without a tombstone index, written while releases of protocol 1 may open the data directory.
const VERSION_UNTOLD: u8 = 2;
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
struct Place {
    from: u32,
    to: u32,
    block: u32,
}

/// Lists the blocks that contain tombstones or expiring values, for tombstone GC.
///
/// Encoding (LEB128): the earliest time at which one of those keys has no live version (milliseconds since
/// 1970); the number of blocks; each block's index position, as the difference from the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Dead {
    from_ms: u64,
    places: Vec<u32>,
}

impl Dead {
    /// Notes that the current block has a key with no live version from `from_ms` onwards.
    fn add(&mut self, place: u32, from_ms: u64) {
        self.from_ms = if self.places.is_empty() { from_ms } else { self.from_ms.min(from_ms) };
        if self.places.last() != Some(&place) {
            self.places.push(place);
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.from_ms);
        put_length(out, self.places.len());
        let mut before = 0;
        for place in &self.places {
            put_varint(out, u64::from(place.saturating_sub(before)));
            before = *place;
        }
    }

    fn read(reader: &mut ByteReader<'_>) -> Option<Dead> {
        let from_ms = reader.varint()?;
        let count = usize::try_from(reader.varint()?).ok().filter(|count| *count <= reader.rest().len())?;
        let mut places: Vec<u32> = Vec::with_capacity(count);
        for _ in 0..count {
            let step = u32::try_from(reader.varint()?).ok()?;
            let place =
                places.last().map_or(Some(step), |last| last.checked_add(step).filter(|_| step > 0))?;
            places.push(place);
        }
        Some(Dead { from_ms, places })
    }
}

/// The decoded metadata of an SSTable, which locates keys without reading blocks.
#[derive(Clone, Debug)]
pub struct Table {
    id: TableId,
    /// The encoded metadata after the Merkle deltas and tombstone index, which are kept only in decoded form.
    index_bytes: Bytes,
    leaves: Leaves,
    /// `None` in version 2, where any block may contain tombstones.
    dead: Option<Dead>,
    entries: u64,
    greatest: Bytes,
    bloom: Bloom,
    index: Vec<Place>,
}

impl Table {
    /// Decodes and verifies metadata. Never panics, and uses memory bounded by the size of the input.
    pub fn open(id: TableId, meta: Bytes) -> Result<Table, BadTable> {
        let body = checked(&meta).ok_or(BadTable::Checksum)?;
        let mut reader = ByteReader::new(body);
        let tells_dead = match reader.byte() {
            Some(VERSION) => true,
            Some(VERSION_UNTOLD) => false,
            Some(version) => return Err(BadTable::UnknownVersion(version)),
            None => return Err(BadTable::Malformed),
        };
        let leaves = reader.length_prefixed().and_then(Leaves::decode).ok_or(BadTable::Malformed)?;
        let dead = if tells_dead { Some(Dead::read(&mut reader).ok_or(BadTable::Malformed)?) } else { None };
        let index_bytes = Bytes::copy_from_slice(reader.rest());
        read(id, (leaves, dead), &index_bytes).ok_or(BadTable::Malformed)
    }

    /// Removes and returns the Merkle deltas.
    pub fn take_leaves(&mut self) -> Leaves {
        core::mem::take(&mut self.leaves)
    }

    /// Whether the SSTable has a tombstone index.
    pub fn tells_dead(&self) -> bool {
        self.dead.is_some()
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
        let dead = self.dead.as_ref().map_or(0, |dead| dead.places.capacity() * size_of::<u32>());
        self.index_bytes.len() + self.index.capacity() * size_of::<Place>() + dead
    }

    /// The smallest and the greatest key.
    pub fn range(&self) -> (&[u8], &[u8]) {
        let smallest = self.index.first().and_then(|place| self.separator(place));
        (smallest.unwrap_or_default(), &self.greatest)
    }

    /// The index position of the block where a scan from `key` starts; `None` if all keys are smaller.
    pub fn place_from(&self, key: &[u8]) -> Option<usize> {
        let after =
            self.index.partition_point(|place| self.separator(place).is_some_and(|first| first <= key));
        (key <= self.greatest.as_ref()).then_some(after.saturating_sub(1))
    }

    /// The separator of the first block, from that of `key` onwards, that may contain a tombstone or a value
    /// expired by `at_ms` (milliseconds since 1970).
    pub fn dead_from(&self, key: &[u8], at_ms: u64) -> Option<&[u8]> {
        let mut place = self.place_from(key)?;
        if let Some(Dead { from_ms, places }) = &self.dead {
            let next = places.partition_point(|dead| usize::try_from(*dead).is_ok_and(|dead| dead < place));
            place = usize::try_from(*places.get(next).filter(|_| *from_ms <= at_ms)?).ok()?;
        }
        self.index.get(place).and_then(|place| self.separator(place))
    }

    /// The number of the block at an index position.
    pub fn block_at(&self, place: usize) -> Option<u32> {
        self.index.get(place).map(|place| place.block)
    }

    /// The index position after the last block that may contain keys less than `key`.
    pub fn place_behind(&self, key: &[u8]) -> usize {
        self.index.partition_point(|place| self.separator(place).is_some_and(|first| first < key))
    }

    /// The number of blocks that may contain keys in `from..to`.
    pub fn blocks_between(&self, from: &[u8], to: &[u8]) -> usize {
        self.place_from(from).map_or(0, |place| self.place_behind(to).saturating_sub(place))
    }

    /// The number of blocks.
    pub fn block_count(&self) -> usize {
        self.index.len()
    }

    /// The block numbers, in key order.
    pub fn blocks(&self) -> impl Iterator<Item = u32> + '_ {
        self.index.iter().map(|place| place.block)
    }

    /// Whether the Bloom filter admits a key.
    pub fn might_hold(&self, key: &[u8]) -> bool {
        self.bloom.might_hold(bloom::hash(key))
    }

    /// The number of the block that would contain a key; `None` if the key is outside the SSTable's range.
    pub fn block_of(&self, key: &[u8]) -> Option<u32> {
        self.place_of(key).map(|(_, block)| block)
    }

    /// Like [`Table::block_of`], but returns the index position as well as the number.
    pub fn place_of(&self, key: &[u8]) -> Option<(usize, u32)> {
        if key > self.greatest.as_ref() {
            return None;
        }
        let after =
            self.index.partition_point(|place| self.separator(place).is_some_and(|first| first <= key));
        let at = after.checked_sub(1)?;
        self.index.get(at).map(|place| (at, place.block))
    }

    fn separator(&self, place: &Place) -> Option<&[u8]> {
        self.index_bytes.get(usize::try_from(place.from).ok()?..usize::try_from(place.to).ok()?)
    }
}

fn read(id: TableId, (leaves, dead): (Leaves, Option<Dead>), bytes: &Bytes) -> Option<Table> {
    let mut reader = ByteReader::new(bytes);
    let entries = reader.varint()?;
    let blocks = usize::try_from(reader.varint()?).ok()?;
    let greatest = bytes.slice_ref(reader.length_prefixed()?);
    let bloom = Bloom::from_bits(bytes.slice_ref(reader.length_prefixed()?))?;
    if blocks > reader.rest().len() / BLOCK_ENTRY_BYTES_MIN {
        return None;
    }
    let mut index: Vec<Place> = Vec::with_capacity(blocks);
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
        index.push(Place { from: u32::try_from(from).ok()?, to: u32::try_from(to).ok()?, block });
    }
    let ends = reader.rest().is_empty() && !index.is_empty();
    ends.then_some(Table { id, index_bytes: bytes.clone(), leaves, dead, entries, greatest, bloom, index })
}

/// Accumulates metadata while an SSTable is written.
#[derive(Debug, Default)]
pub(super) struct MetaWriter {
    hashes: Vec<u64>,
    index: Vec<u8>,
    blocks: usize,
    block: u32,
    last: Vec<u8>,
    dead: Option<Dead>,
}

impl MetaWriter {
    /// Creates a writer, with or without a tombstone index.
    pub fn new(tells_dead: bool) -> MetaWriter {
        MetaWriter { dead: tells_dead.then(Dead::default), ..MetaWriter::default() }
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

    /// Adds an entry of the current block.
    pub fn push(&mut self, key: &[u8], state: &[u8]) {
        if let Some(dead) = &mut self.dead
            && let Some(from_ms) = KeyState::encoded_dead_from_ms(state)
        {
            dead.add(u32::try_from(self.blocks.saturating_sub(1)).unwrap_or(u32::MAX), from_ms);
        }
        self.hashes.push(bloom::hash(key));
        self.last.clear();
        self.last.extend_from_slice(key);
    }

    /// Encodes the metadata with the given Merkle deltas.
    pub fn finish(self, leaves: &Leaves) -> Vec<u8> {
        let bloom = Bloom::over(&self.hashes);
        let leaves = leaves.encode();
        let known = leaves.len() + self.index.len() + bloom.bits().len() + self.last.len();
        let mut out = Vec::with_capacity(known + 32);
        out.push(if self.dead.is_some() { VERSION } else { VERSION_UNTOLD });
        put_length_prefixed(&mut out, &leaves);
        if let Some(dead) = &self.dead {
            dead.encode(&mut out);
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
