//! A scan-resistant cache of verified, decompressed SSTable blocks, bounded in bytes.
//!
//! Source: Yang et al., "FIFO queues are all you need for cache eviction" (S3-FIFO, 2023). A new block enters
//! a small queue, and is promoted to the main queue only if it is read again while there, or soon after its
//! eviction.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use anser_machine::TableId;
use bytes::Bytes;

/// An SSTable and a block number.
type BlockId = (TableId, u32);

/// Bytes charged per entry in addition to its block.
const ENTRY_OVERHEAD_BYTES: usize = 128;
/// The small queue's share of the capacity (one in n).
const SMALL_SHARE: usize = 10;
/// Blocks larger than this share of the capacity (one in n) are not cached.
const LARGEST_SHARE: usize = 8;
/// Cap on a block's hit counter.
const HITS_MAX: u8 = 3;
/// Minimum capacity of the ghost queue, which remembers blocks evicted from the small queue.
const GHOSTS_MIN: usize = 64;

#[derive(Debug)]
struct CachedBlock {
    block: Bytes,
    hits: u8,
}

/// A FIFO queue of blocks, with their total weight.
#[derive(Debug, Default)]
struct Queue {
    ids: VecDeque<BlockId>,
    bytes: usize,
}

impl Queue {
    fn push(&mut self, id: BlockId, bytes: usize) {
        self.ids.push_back(id);
        self.bytes += bytes;
    }

    fn pop(&mut self, blocks: &BTreeMap<BlockId, CachedBlock>) -> Option<BlockId> {
        let id = self.ids.pop_front()?;
        self.bytes = self.bytes.saturating_sub(blocks.get(&id).map_or(0, |cached| weight(&cached.block)));
        Some(id)
    }
}

/// A block cache, keyed by SSTable and block number.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    bytes_max: usize,
    blocks: BTreeMap<BlockId, CachedBlock>,
    small: Queue,
    main: Queue,
    ghosts: VecDeque<BlockId>,
    ghost_set: BTreeSet<BlockId>,
}

fn weight(block: &Bytes) -> usize {
    block.len() + ENTRY_OVERHEAD_BYTES
}

impl Cache {
    /// Creates an empty cache with a capacity of `bytes_max`.
    pub fn new(bytes_max: usize) -> Cache {
        Cache { bytes_max, ..Cache::default() }
    }

    /// The capacity in bytes.
    #[cfg(test)]
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Changes the capacity, evicting blocks if necessary.
    pub fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.shrink();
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

    /// Caches a block, unless it is too large or already present.
    pub fn insert(&mut self, table: TableId, number: u32, block: Bytes) {
        let id = (table, number);
        let bytes = weight(&block);
        if bytes > self.bytes_max / LARGEST_SHARE || self.blocks.contains_key(&id) {
            return;
        }
        if self.ghost_set.remove(&id) {
            self.main.push(id, bytes);
        } else {
            self.small.push(id, bytes);
        }
        self.blocks.insert(id, CachedBlock { block, hits: 0 });
        self.shrink();
    }

    fn shrink(&mut self) {
        // Terminates: each eviction removes a block, promotes one, or consumes one of at most HITS_MAX hits.
        while self.bytes() > self.bytes_max {
            self.evict();
        }
    }

    /// The size of all cached blocks, including overhead.
    pub fn bytes(&self) -> usize {
        self.small.bytes + self.main.bytes
    }

    fn evict(&mut self) {
        let from_small = self.small.bytes > self.bytes_max / SMALL_SHARE || self.main.ids.is_empty();
        let queue = if from_small { &mut self.small } else { &mut self.main };
        let Some(id) = queue.pop(&self.blocks) else { return };
        if let Some(cached) = self.blocks.get_mut(&id).filter(|cached| cached.hits > 0) {
            cached.hits = if from_small { 0 } else { cached.hits - 1 };
            self.main.push(id, weight(&cached.block));
        } else {
            self.blocks.remove(&id);
            if from_small {
                self.add_ghost(id);
            }
        }
    }

    fn add_ghost(&mut self, id: BlockId) {
        if self.ghost_set.insert(id) {
            self.ghosts.push_back(id);
        }
        while self.ghosts.len() > GHOSTS_MIN.max(self.blocks.len()) {
            let Some(oldest) = self.ghosts.pop_front() else { return };
            self.ghost_set.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: TableId = TableId(1);

    fn block() -> Bytes {
        Bytes::from(alloc::vec![0; 1000 - ENTRY_OVERHEAD_BYTES])
    }

    #[test]
    fn cache_stays_within_its_capacity() {
        let mut cache = Cache::new(20_000);
        for number in 0..1000 {
            cache.insert(TABLE, number, block());
            assert!(cache.bytes() <= 20_000);
            if number % 3 == 0 {
                assert!(cache.get(TABLE, number).is_some());
            }
        }
        assert_eq!(cache.bytes(), 20_000);
        assert!(cache.ghosts.len() <= GHOSTS_MIN && cache.ghost_set.len() <= GHOSTS_MIN);
        cache.insert(TABLE, 5000, Bytes::from(alloc::vec![0; 10_000]));
        assert_eq!(cache.get(TABLE, 5000), None, "too large to cache");
    }

    #[test]
    fn shrinking_evicts_blocks() {
        let mut cache = Cache::new(20_000);
        for number in 0..20 {
            cache.insert(TABLE, number, block());
            cache.get(TABLE, number);
        }
        cache.resize(5_000);
        assert_eq!(cache.bytes(), 5_000);
        cache.resize(0);
        assert_eq!(cache.bytes(), 0);
        cache.insert(TABLE, 100, block());
        assert_eq!(cache.bytes(), 0);
    }

    #[test]
    fn scan_does_not_evict_hot_blocks() {
        let mut cache = Cache::new(20_000);
        for number in 0..10 {
            cache.insert(TABLE, number, block());
            cache.get(TABLE, number);
        }
        for number in 100..1000 {
            cache.insert(TABLE, number, block());
        }
        let kept = (0..10).filter(|number| cache.get(TABLE, *number).is_some()).count();
        assert_eq!(kept, 10);
    }
}
