//! A scan-resistant cache of verified, decompressed SSTable blocks, bounded in bytes.
//!
//! Source: Yang et al., "FIFO queues are all you need for cache eviction" (S3-FIFO, 2023). A new block enters
//! a small queue, and is promoted to the main queue only if it is read again while there, or soon after its
//! eviction.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use anser_machine::TableId;
use bytes::Bytes;

/// An SSTable and a block number.
type Place = (TableId, u32);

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
struct Slot {
    block: Bytes,
    hits: u8,
}

/// A FIFO queue of blocks, with their total weight.
#[derive(Debug, Default)]
struct Queue {
    places: VecDeque<Place>,
    bytes: usize,
}

impl Queue {
    fn push(&mut self, place: Place, bytes: usize) {
        self.places.push_back(place);
        self.bytes += bytes;
    }

    fn pop(&mut self, slots: &BTreeMap<Place, Slot>) -> Option<Place> {
        let place = self.places.pop_front()?;
        self.bytes = self.bytes.saturating_sub(slots.get(&place).map_or(0, |slot| weight(&slot.block)));
        Some(place)
    }
}

/// A block cache, keyed by SSTable and block number.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    bytes_max: usize,
    slots: BTreeMap<Place, Slot>,
    small: Queue,
    main: Queue,
    ghosts: VecDeque<Place>,
    ghost_set: BTreeSet<Place>,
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
        let slot = self.slots.get_mut(&(table, block))?;
        slot.hits = HITS_MAX.min(slot.hits + 1);
        Some(slot.block.clone())
    }

    /// Returns a cached block without counting a hit, so that scans do not affect eviction.
    pub fn peek(&self, table: TableId, block: u32) -> Option<&Bytes> {
        self.slots.get(&(table, block)).map(|slot| &slot.block)
    }

    /// Caches a block, unless it is too large or already present.
    pub fn insert(&mut self, table: TableId, number: u32, block: Bytes) {
        let place = (table, number);
        let bytes = weight(&block);
        if bytes > self.bytes_max / LARGEST_SHARE || self.slots.contains_key(&place) {
            return;
        }
        if self.ghost_set.remove(&place) {
            self.main.push(place, bytes);
        } else {
            self.small.push(place, bytes);
        }
        self.slots.insert(place, Slot { block, hits: 0 });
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
        if self.small.bytes > self.bytes_max / SMALL_SHARE || self.main.places.is_empty() {
            let Some(place) = self.small.pop(&self.slots) else { return };
            match self.slots.get_mut(&place) {
                Some(slot) if slot.hits > 0 => {
                    slot.hits = 0;
                    self.main.push(place, weight(&slot.block));
                }
                Some(_) | None => {
                    self.slots.remove(&place);
                    self.remember(place);
                }
            }
        } else {
            let Some(place) = self.main.pop(&self.slots) else { return };
            match self.slots.get_mut(&place) {
                Some(slot) if slot.hits > 0 => {
                    slot.hits -= 1;
                    self.main.push(place, weight(&slot.block));
                }
                Some(_) | None => {
                    self.slots.remove(&place);
                }
            }
        }
    }

    fn remember(&mut self, place: Place) {
        if self.ghost_set.insert(place) {
            self.ghosts.push_back(place);
        }
        while self.ghosts.len() > GHOSTS_MIN.max(self.slots.len()) {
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
