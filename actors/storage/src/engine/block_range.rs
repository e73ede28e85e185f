//! Block fetches for scans and batches: coalesces adjacent blocks into one request, and holds the fetched
//! blocks while they are needed.

use crate::cache::Cache;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{DiskRequest, FETCH_BYTES_MAX, TableId, Ticket};
use bytes::Bytes;

/// Maximum blocks per request, assuming blocks of the usual size.
pub(super) const RANGE_BLOCKS_MAX: usize = FETCH_BYTES_MAX / crate::table::BLOCK_BYTES;

/// A range of this many blocks is worth splitting across two threads, although both may read the row at the
/// split.
const SPLIT_BLOCKS_MIN: usize = 16;

/// One or more adjacent blocks of an SSTable, fetched by one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockRange {
    table: TableId,
    blocks: Vec<u32>,
}

impl BlockRange {
    fn new(table: TableId, blocks: Vec<u32>) -> Option<BlockRange> {
        (!blocks.is_empty()).then_some(BlockRange { table, blocks })
    }

    /// Splits a long range in two, so that two threads read it.
    pub(super) fn halves(mut self) -> impl Iterator<Item = BlockRange> {
        let half = self.blocks.len() / 2;
        let rest =
            if self.blocks.len() < SPLIT_BLOCKS_MIN { Vec::new() } else { self.blocks.split_off(half) };
        let rest = BlockRange::new(self.table, rest);
        core::iter::once(self).chain(rest)
    }

    /// The SSTable and number of each block.
    pub(super) fn block_ids(&self) -> impl Iterator<Item = (TableId, u32)> {
        self.blocks.iter().map(|block| (self.table, *block))
    }

    /// The SSTable to read.
    pub fn table(&self) -> TableId {
        self.table
    }

    /// The SSTable and the number of the first block.
    pub fn place(&self) -> (TableId, u32) {
        (self.table, self.blocks.first().copied().unwrap_or_default())
    }

    /// The disk request for the range.
    pub fn request(&self, ticket: Ticket) -> DiskRequest {
        let (table, block) = self.place();
        let count = u32::try_from(self.blocks.len()).unwrap_or(u32::MAX);
        DiskRequest::Fetch { ticket, table, block, count }
    }
}

/// A block to fetch: its SSTable, index position and number.
pub(super) type Missing = (TableId, usize, u32);

/// Coalesces blocks into ranges. The input must be grouped by SSTable and ordered by index position.
pub(super) fn ranges(missing: impl IntoIterator<Item = Missing>) -> Vec<BlockRange> {
    let mut ranges: Vec<(TableId, usize, Vec<u32>)> = Vec::new();
    for (table, place, block) in missing {
        match ranges.last_mut() {
            Some((of, next, blocks)) if (*of, *next) == (table, place) && blocks.len() < RANGE_BLOCKS_MAX => {
                *next += 1;
                blocks.push(block);
            }
            Some(_) | None => ranges.push((table, place + 1, alloc::vec![block])),
        }
    }
    ranges.into_iter().filter_map(|(table, _, blocks)| BlockRange::new(table, blocks)).collect()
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
    pub fn cache(&mut self, cache: &mut Cache) {
        for ((table, block), content) in core::mem::take(self).blocks {
            cache.insert(table, block, content);
        }
    }
}
