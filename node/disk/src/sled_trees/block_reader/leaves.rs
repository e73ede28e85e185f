//! A cache of the leaves of each SSTable piece, filled on first read. A piece's leaves never change once it
//! is readable.
//!
//! When the cache is full, no piece is added until one is dropped, and reads of the others go through sled.
//! Eviction would make a large store thrash.

use super::pages::Location;
use crate::sled_trees::pieces::Piece;
use anser_storage::store::row::{ROW_CHUNKS, begins};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock, TryLockError};

/// A sled leaf. In an SSTable's trees each holds one row.
#[derive(Debug)]
pub(super) struct Leaf {
    /// The lowest row number that the leaf can hold.
    least: u32,
    pub page: u32,
    pub offsets: ChunkOffsets,
}

impl Leaf {
    /// `least` is the lower bound of the leaf's keys.
    pub fn new(least: &[u8], page: u64) -> Option<Leaf> {
        let mut number = [0; 4];
        number.iter_mut().zip(least).for_each(|(to, from)| *to = *from);
        // A row's filler keys are one byte longer, and sort after it.
        let least = u32::from_be_bytes(number).saturating_add(u32::from(least.len() > number.len()));
        Some(Leaf { least, page: u32::try_from(page).ok()?, offsets: ChunkOffsets::default() })
    }

    /// Finds the leaf whose range includes `row`.
    pub fn of(leaves: &[Leaf], row: u32) -> Option<&Leaf> {
        leaves.get(leaves.partition_point(|leaf| leaf.least <= row).checked_sub(1)?)
    }
}

/// The offsets of the chunks in a leaf's row, as last read. A reader that races with an update may see mixed
/// offsets, and then fails the chunk's checksum.
#[derive(Debug, Default)]
pub(super) struct ChunkOffsets {
    /// The file offset of the message to which the offsets apply; 0 if they are unset.
    of: AtomicU64,
    /// Relative to the message; 0 for an absent chunk.
    begins: [AtomicU16; ROW_CHUNKS as usize],
}

impl ChunkOffsets {
    /// Records the offsets of `row`, which occupies `range` within the message at `location`.
    pub fn record(&self, location: Location, row: &[u8], range: &Range<usize>) {
        self.invalidate();
        let mut found = begins(row).map(|begin| u16::try_from(range.start + begin).unwrap_or_default());
        self.begins.iter().for_each(|begin| begin.store(found.next().unwrap_or_default(), Relaxed));
        self.of.store(location.at, Relaxed);
    }

    /// Invalidates the offsets.
    pub fn invalidate(&self) {
        self.of.store(0, Relaxed);
    }

    /// The file range of a chunk, including its length prefix and possibly trailing bytes.
    pub fn find(&self, location: Location, within: usize) -> Option<Range<u64>> {
        let begin = |within: usize| {
            let begin = self.begins.get(within).map_or(0, |begin| begin.load(Relaxed));
            (begin > 0).then_some(begin.into())
        };
        let end = begin(within + 1).or(location.length.and_then(|length| u64::try_from(length).ok()));
        (self.of.load(Relaxed) == location.at).then_some(location.at + begin(within)?..location.at + end?)
    }
}

type Pieces = BTreeMap<Piece, Arc<[Leaf]>>;

/// The leaves of the pieces read so far.
#[derive(Debug)]
pub(super) struct Leaves {
    /// Each piece's leaves in key order; empty if loading them failed.
    pieces: RwLock<Pieces>,
    count: AtomicUsize,
    max: usize,
}

impl Leaves {
    /// The last piece added may exceed `max` leaves.
    pub fn new(max: usize) -> Leaves {
        Leaves { pieces: RwLock::default(), count: AtomicUsize::new(0), max }
    }

    /// The number of cached leaves.
    pub fn count(&self) -> usize {
        self.count.load(Relaxed)
    }

    /// Returns a piece's leaves. On a miss, calls `load` unless the cache is full.
    pub fn get_or(&self, piece: Piece, load: impl FnOnce() -> Option<Arc<[Leaf]>>) -> Option<Arc<[Leaf]>> {
        let known = self.pieces.read().unwrap_or_else(PoisonError::into_inner).get(&piece).cloned();
        if known.is_some() || self.count() >= self.max {
            return known;
        }
        let loaded = load().unwrap_or_default();
        self.change(|pieces| drop(pieces.insert(piece, loaded.clone())));
        Some(loaded)
    }

    /// Returns a piece's cached leaves, without waiting for the lock.
    pub fn try_get(&self, piece: Piece) -> Option<Arc<[Leaf]>> {
        match self.pieces.try_read() {
            Ok(pieces) => pieces.get(&piece).cloned(),
            Err(TryLockError::Poisoned(pieces)) => pieces.into_inner().get(&piece).cloned(),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Removes a dropped piece.
    pub fn invalidate(&self, piece: Piece) {
        self.change(|pieces| drop(pieces.remove(&piece)));
    }

    /// Allows failed loads to be retried. Retrying on every read would slow reads down.
    pub fn retry_failed(&self) {
        let is_missing = |pieces: &Pieces| pieces.values().any(|leaves| leaves.is_empty());
        if is_missing(&self.pieces.read().unwrap_or_else(PoisonError::into_inner)) {
            self.change(|pieces| pieces.retain(|_, leaves| !leaves.is_empty()));
        }
    }

    fn change(&self, change: impl FnOnce(&mut Pieces)) {
        let mut pieces = self.pieces.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut pieces);
        self.count.store(pieces.values().map(|leaves| leaves.len()).sum(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::TableId;
    use anser_storage::store::TreeName;

    #[test]
    fn failed_load_is_not_retried_on_every_read() {
        let leaves = Leaves::new(2);
        let piece = |table| Piece::of(TreeName::Table(TableId(table)), &[0; 4]);
        let mut tried = 0;
        let mut get = |table, found: Option<u64>| {
            let load = || {
                tried += 1;
                found.map(|count| (0..count).filter_map(|page| Leaf::new(&[], page)).collect())
            };
            (leaves.get_or(piece(table), load).map(|leaves| leaves.len()), tried)
        };
        assert_eq!([get(1, None), get(1, Some(1))], [(Some(0), 1), (Some(0), 1)]);
        leaves.retry_failed();
        assert_eq!([get(1, Some(1)), get(2, Some(3))], [(Some(1), 2), (Some(3), 3)]);
        assert_eq!(get(3, Some(1)), (None, 3), "the cache is full");
        leaves.invalidate(piece(2));
        assert_eq!(get(3, Some(1)), (Some(1), 4));
    }
}
