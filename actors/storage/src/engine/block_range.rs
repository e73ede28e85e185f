//! Block fetches for scans and batches: coalesces adjacent blocks into one request, and holds the fetched
//! blocks while they are needed.

use crate::cache::BlockCache;
use crate::table::{Head, TableMeta, chunk};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{DiskRequest, FETCH_BYTES_MAX, FetchId, TableId};
use bytes::Bytes;

/// Maximum blocks per request, assuming blocks of the usual size.
pub(super) const RANGE_BLOCKS_MAX: usize = FETCH_BYTES_MAX / crate::table::BLOCK_BYTES;

/// A range of this many blocks is worth splitting across two threads, although both may read the row at the
/// split.
const SPLIT_BLOCKS_MIN: usize = 16;

/// A block of an SSTable or of a value table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockId {
    /// The SSTable that contains or references the block, and counts as corrupt if the block is.
    pub sstable: TableId,
    /// The table that contains the block.
    pub table: TableId,
    /// The block number.
    pub number: u32,
    /// The expected number of its chunks.
    chunks: u32,
}

impl BlockId {
    /// The block at an index position of an SSTable.
    pub(super) fn of_entries(sstable: &TableMeta, position: usize, number: u32) -> BlockId {
        BlockId { sstable: sstable.id(), table: sstable.id(), number, chunks: sstable.chunks_at(position) }
    }

    /// The block that a head in `sstable` references.
    pub(super) fn of_value(sstable: TableId, head: &Head) -> BlockId {
        let chunks = chunk::count_in(head.location.bytes);
        BlockId { sstable, table: head.location.table, number: head.location.block, chunks }
    }

    /// The disk request for the block.
    pub fn request(self, ticket: FetchId) -> DiskRequest {
        DiskRequest::Fetch { ticket, table: self.table, block: self.number, count: 1, chunks: self.chunks }
    }
}

/// One or more adjacent blocks of a table, fetched by one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockRange {
    sstable: TableId,
    table: TableId,
    /// The number of each block, and of its expected chunks.
    blocks: Vec<(u32, u32)>,
}

impl BlockRange {
    /// Splits a long range in two, so that two threads read it.
    pub(super) fn halves(mut self) -> impl Iterator<Item = BlockRange> {
        let half = self.blocks.len() / 2;
        let rest = (self.blocks.len() >= SPLIT_BLOCKS_MIN).then(|| self.blocks.split_off(half));
        let rest = rest.map(|blocks| BlockRange { blocks, ..self });
        core::iter::once(self).chain(rest)
    }

    /// The table and number of each block.
    pub(super) fn block_ids(&self) -> impl Iterator<Item = (TableId, u32)> {
        self.blocks.iter().map(|(number, _)| (self.table, *number))
    }

    /// The table to read.
    pub fn table(&self) -> TableId {
        self.table
    }

    /// The first block.
    pub fn first(&self) -> BlockId {
        let (number, chunks) = self.blocks.first().copied().unwrap_or_default();
        BlockId { sstable: self.sstable, table: self.table, number, chunks }
    }

    /// The disk request for the range.
    pub fn request(&self, ticket: FetchId) -> DiskRequest {
        let count = u32::try_from(self.blocks.len()).unwrap_or(u32::MAX);
        let chunks = self.blocks.iter().map(|(_, chunks)| *chunks).fold(0, u32::saturating_add);
        DiskRequest::Fetch { ticket, table: self.table, block: self.first().number, count, chunks }
    }
}

/// A block to fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MissingBlock {
    block: BlockId,
    /// The number of blocks before it in its table.
    position: usize,
}

impl MissingBlock {
    /// A block of an SSTable.
    pub fn entries(sstable: &TableMeta, position: usize, number: u32) -> MissingBlock {
        MissingBlock { block: BlockId::of_entries(sstable, position, number), position }
    }

    /// The block that a head in `sstable` references.
    pub fn value(sstable: TableId, head: &Head) -> MissingBlock {
        MissingBlock { block: BlockId::of_value(sstable, head), position: head.location.position as usize }
    }

    /// The table and the block number.
    pub fn place(&self) -> (TableId, u32) {
        (self.block.table, self.block.number)
    }

    fn follows(&self, previous: MissingBlock) -> bool {
        self.block.sstable == previous.block.sstable
            && self.block.table == previous.block.table
            && self.position == previous.position + 1
    }
}

/// Coalesces blocks into ranges. The input must be grouped by table and ordered by position.
pub(super) fn ranges(missing: impl IntoIterator<Item = MissingBlock>) -> Vec<BlockRange> {
    let mut ranges: Vec<BlockRange> = Vec::new();
    let mut previous = None;
    for next in missing {
        let BlockId { sstable, table, number, chunks } = next.block;
        let block = (number, chunks);
        let is_adjacent = previous.replace(next).is_some_and(|previous| next.follows(previous));
        match ranges.last_mut() {
            Some(range) if is_adjacent && range.blocks.len() < RANGE_BLOCKS_MAX => range.blocks.push(block),
            Some(_) | None => ranges.push(BlockRange { sstable, table, blocks: alloc::vec![block] }),
        }
    }
    ranges
}

/// The blocks fetched for one scan or batch.
#[derive(Debug, Default)]
pub(super) struct FetchedBlocks {
    blocks: BTreeMap<(TableId, u32), Bytes>,
    bytes: usize,
}

impl FetchedBlocks {
    /// Stores the blocks fetched for a range, which may be only a prefix of it.
    pub fn hold(&mut self, range: &BlockRange, contents: Vec<Bytes>) {
        for (place, content) in range.block_ids().zip(contents) {
            self.bytes += content.len();
            let before = self.blocks.insert(place, content);
            self.bytes -= before.map_or(0, |content| content.len());
        }
    }

    pub fn get(&self, table: TableId, block: u32) -> Option<&Bytes> {
        self.blocks.get(&(table, block))
    }

    /// The total size of the blocks.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The mean block size, if there are any blocks.
    pub fn average(&self) -> Option<usize> {
        self.bytes.checked_div(self.blocks.len())
    }

    /// Releases all blocks except the `useful` ones.
    pub fn retain(&mut self, useful: &BTreeSet<(TableId, u32)>) {
        self.blocks.retain(|place, _| useful.contains(place));
        self.bytes = self.blocks.values().map(Bytes::len).sum();
    }

    /// Offers all blocks to the cache, and releases them.
    pub fn cache(&mut self, cache: &mut BlockCache) {
        for ((table, block), content) in core::mem::take(self).blocks {
            cache.insert(table, block, content);
        }
    }
}
