//! A scan-resistant cache of verified, decompressed SSTable blocks, bounded in bytes.
//!
//! A block is admitted on its second miss, as in 2Q (Johnson and Shasha, 1994). Most blocks of a large data
//! set are read once, and caching one costs an eviction and keeps its buffer from being reused. Eviction is
//! CLOCK with a small hit counter.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use anser_machine::TableId;
use bytes::Bytes;

/// An SSTable and a block number.
type BlockId = (TableId, u32);

/// Bytes charged per entry in addition to its block, including one remembered miss.
const ENTRY_OVERHEAD_BYTES: usize = 192;
/// Blocks larger than this share of the capacity (one in n) are not cached.
const LARGEST_SHARE: usize = 8;
/// Cap on a block's hit counter.
const HITS_MAX: u8 = 3;

#[derive(Debug)]
struct CachedBlock {
    block: Bytes,
    hits: u8,
}

/// The blocks that were recently missed once.
#[derive(Debug, Default)]
struct RecentMisses {
    /// Each block with its weight, oldest first.
    queue: VecDeque<(BlockId, usize)>,
    ids: BTreeSet<BlockId>,
    bytes: usize,
}

impl RecentMisses {
    /// Records a miss, and returns whether it repeats one among the last `bytes_max` of blocks.
    fn repeats(&mut self, id: BlockId, bytes: usize, bytes_max: usize) -> bool {
        if !self.ids.insert(id) {
            return true;
        }
        self.queue.push_back((id, bytes));
        self.bytes += bytes;
        while self.bytes > bytes_max
            && let Some((oldest, bytes)) = self.queue.pop_front()
        {
            self.ids.remove(&oldest);
            self.bytes -= bytes;
        }
        false
    }
}

/// A block cache, keyed by SSTable and block number.
#[derive(Debug, Default)]
pub(crate) struct BlockCache {
    bytes_max: usize,
    /// The total weight of the blocks.
    bytes: usize,
    blocks: BTreeMap<BlockId, CachedBlock>,
    /// The cached blocks, the next candidate for eviction first.
    queue: VecDeque<BlockId>,
    misses: RecentMisses,
}

fn weight(block: &Bytes) -> usize {
    block.len() + ENTRY_OVERHEAD_BYTES
}

impl BlockCache {
    /// Creates an empty cache with a capacity of `bytes_max`.
    pub fn new(bytes_max: usize) -> BlockCache {
        BlockCache { bytes_max, ..BlockCache::default() }
    }

    /// The capacity in bytes.
    #[cfg(test)]
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Changes the capacity, evicting blocks if necessary.
    pub fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.shrink_to(bytes_max);
    }

    /// Returns a cached block and counts the hit.
    pub fn get(&mut self, table: TableId, block: u32) -> Option<Bytes> {
        let cached = self.blocks.get_mut(&(table, block))?;
        cached.hits = HITS_MAX.min(cached.hits + 1);
        Some(cached.block.clone())
    }

    /// Returns a cached block without counting a hit, so that scans do not affect eviction.
    pub fn peek(&self, table: TableId, block: u32) -> Option<&Bytes> {
        self.blocks.get(&(table, block)).map(|cached| &cached.block)
    }

    /// Caches a block that was read after a miss, if it was recently missed before and is not too large.
    pub fn insert(&mut self, table: TableId, number: u32, block: Bytes) {
        let id = (table, number);
        let bytes = weight(&block);
        if bytes > self.bytes_max / LARGEST_SHARE
            || !self.misses.repeats(id, bytes, self.bytes_max)
            || self.blocks.contains_key(&id)
        {
            return;
        }
        self.shrink_to(self.bytes_max - bytes);
        self.blocks.insert(id, CachedBlock { block, hits: 0 });
        self.queue.push_back(id);
        self.bytes += bytes;
    }

    fn shrink_to(&mut self, bytes_max: usize) {
        // Terminates: each turn removes a block, or consumes one of its at most HITS_MAX hits.
        while self.bytes > bytes_max
            && let Some(id) = self.queue.pop_front()
        {
            if let Some(cached) = self.blocks.get_mut(&id).filter(|cached| cached.hits > 0) {
                cached.hits -= 1;
                self.queue.push_back(id);
            } else if let Some(evicted) = self.blocks.remove(&id) {
                self.bytes -= weight(&evicted.block);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: TableId = TableId(1);

    fn miss(cache: &mut BlockCache, number: u32) {
        cache.insert(TABLE, number, Bytes::from(alloc::vec![0; 1000 - ENTRY_OVERHEAD_BYTES]));
    }

    fn admit(cache: &mut BlockCache, number: u32) {
        miss(cache, number);
        miss(cache, number);
    }

    #[test]
    fn block_is_cached_on_its_second_recent_miss() {
        let mut cache = BlockCache::new(20_000);
        (0..=20).for_each(|number| miss(&mut cache, number));
        assert_eq!(cache.bytes, 0);
        miss(&mut cache, 1);
        assert!(cache.get(TABLE, 1).is_some());
        miss(&mut cache, 0);
        assert_eq!(cache.get(TABLE, 0), None, "its first miss is too long ago");
    }

    #[test]
    fn cache_stays_within_its_capacity() {
        let mut cache = BlockCache::new(20_000);
        for number in 0..1000 {
            admit(&mut cache, number);
            assert!(cache.bytes <= 20_000);
            if number % 3 == 0 {
                assert!(cache.get(TABLE, number).is_some());
            }
        }
        assert_eq!(cache.bytes, 20_000);
        assert_eq!([cache.misses.queue.len(), cache.misses.ids.len()], [20, 20]);
        for _ in 0..2 {
            cache.insert(TABLE, 5000, Bytes::from(alloc::vec![0; 10_000]));
        }
        assert_eq!(cache.get(TABLE, 5000), None, "too large to cache");
    }

    #[test]
    fn shrinking_evicts_blocks_without_hits_first() {
        let mut cache = BlockCache::new(20_000);
        (0..20).for_each(|number| admit(&mut cache, number));
        cache.get(TABLE, 0);
        cache.resize(5_000);
        assert_eq!(cache.bytes, 5_000);
        assert!(cache.get(TABLE, 0).is_some());
        cache.resize(0);
        assert_eq!(cache.bytes, 0);
        admit(&mut cache, 100);
        assert_eq!(cache.bytes, 0);
    }

    #[test]
    fn scan_does_not_evict_hot_blocks() {
        let mut cache = BlockCache::new(20_000);
        (0..10).for_each(|number| admit(&mut cache, number));
        (100..1000).for_each(|number| miss(&mut cache, number));
        let kept = (0..10).filter(|number| cache.get(TABLE, *number).is_some()).count();
        assert_eq!(kept, 10);
    }
}
