//! One shard's LSM tree: the active memtable, frozen memtables and SSTables, searched in that order. Each
//! entry is a key's complete state, so a lookup ends at the first hit.
//!
//! Deliberately absent: tracking of durability. A state from a memtable comes with its LSN, which the machine
//! compares with the last synced one.

mod batch;
mod block_range;
mod damage;
mod dropping;
mod expiry;
mod feeds;
mod lookup;
mod merkle;
mod pinned;
mod scan;
mod tables;
#[cfg(test)]
mod tests;

use crate::cache::BlockCache;
use crate::memtable::Memtable;
use crate::merkle_deltas::fingerprint_of;
use crate::record::{self, BadLogRecord};
use crate::store_key::StoreKey;
use crate::table::BadTable;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{
    DamagedTable, FrozenMemtable, HoleMask, LogRecord, Lsn, MemtableEntry, MemtableKey, PartitionGroup,
    Separation, StoredTable, Superseded, TableId, TableIndexes, TableSummary, UncompressedKeyspaces,
};
use anser_model::KeyState;
use anser_model::merkle::{Fingerprint, TreeId};
pub use batch::{BATCH_KEYS_MAX, BatchStep, FoundState, LookupBatch};
pub use block_range::{BlockId, BlockRange};
use bytes::Bytes;
pub use damage::DamageExtent;
use dropping::{DROPS_MAX, is_dropped, trees_in};
use feeds::FeedTracker;
pub use lookup::{Lookup, PendingLookup};
use merkle::MerkleTrees;
pub use pinned::PinnedData;
pub use scan::{EntryPage, NeedsValues, Scan, ScanStep};
use tables::Tables;

/// A memtable is frozen once it pins this multiple of its size limit in the commit log. Overwrites grow the
/// log but not the memtable.
pub const LOG_PER_MEMTABLE: usize = 2;

/// The memory limits of one shard's engine.
#[derive(Clone, Copy, Debug)]
pub struct EngineLimits {
    /// Size at which the active memtable is frozen.
    pub memtable_bytes: usize,
    /// Maximum number of frozen memtables that await a flush.
    pub frozen_max: usize,
    /// Size of the block cache. Indexes, Bloom filters, Merkle trees and the disk's row maps may use the same
    /// amount again; any excess is taken from the cache.
    pub cache_bytes: usize,
}

/// Maximum number of memtable entries examined per call when searching for tombstones.
const TOMBSTONE_SEARCH_MAX: usize = 8192;

/// The block cache keeps at least this share (one in n) of its configured size.
const CACHE_SHARE_MIN: usize = 8;
/// New SSTables get sparse indexes once indexes and Bloom filters exceed this share (one in n) of the block
/// cache's configured size.
const DENSE_INDEXES_SHARE: usize = 8;

impl EngineLimits {
    /// The size of the block cache when the metadata of the tables uses `metadata_bytes`.
    fn cache_bytes_given(&self, metadata_bytes: usize) -> usize {
        let over = metadata_bytes.saturating_sub(self.cache_bytes);
        self.cache_bytes.saturating_sub(over).max(self.cache_bytes / CACHE_SHARE_MIN)
    }
}

impl Default for EngineLimits {
    fn default() -> EngineLimits {
        EngineLimits { memtable_bytes: 8 << 20, frozen_max: 2, cache_bytes: 16 << 20 }
    }
}

/// A frozen memtable that awaits its flush.
#[derive(Clone, Debug)]
struct PendingFlush {
    frozen: Arc<FrozenMemtable>,
    bytes: usize,
    stubs: u64,
    through: Lsn,
    /// Trees dropped since the freeze.
    dropped: Vec<DropSet>,
    /// Whether it has entries from before the last change of the damaged SSTables.
    predates_damage: bool,
}

/// The trees of one drop request.
type DropSet = Arc<BTreeSet<TreeId>>;

impl PendingFlush {
    fn get(&self, key: &StoreKey) -> Option<&MemtableEntry> {
        if is_dropped(&self.dropped, key.as_bytes()) {
            return None;
        }
        self.frozen.entries.get(key.memtable_key())
    }
}

/// One shard's memtables, SSTables, Merkle trees and block cache.
#[derive(Debug)]
pub struct Engine {
    limits: EngineLimits,
    active: Memtable,
    /// Oldest first.
    flushing: VecDeque<PendingFlush>,
    tables: Tables,
    trees: MerkleTrees,
    damaged: Vec<DamagedTable>,
    /// In the order of their partitions.
    masks: Vec<HoleMask>,
    /// Whether the active memtable has entries from before the last change of `damaged`.
    active_predates_damage: bool,
    /// Drops in flight. SSTables that arrive before a drop's reply predate the drop.
    dropping: VecDeque<DropSet>,
    plain: UncompressedKeyspaces,
    separation: Separation,
    feeds: FeedTracker,
    /// Incremented when `tables` or a horizon changes, which invalidates the position of a suspended lookup.
    generation: u64,
    /// The total size of the keys and states ever inserted.
    inserted_bytes: u64,
    cache: BlockCache,
}

impl Engine {
    /// Creates an empty engine.
    pub fn new(limits: EngineLimits) -> Engine {
        Engine {
            limits,
            active: Memtable::new(),
            flushing: VecDeque::new(),
            tables: Tables::default(),
            trees: MerkleTrees::default(),
            damaged: Vec::new(),
            masks: Vec::new(),
            active_predates_damage: false,
            dropping: VecDeque::new(),
            plain: UncompressedKeyspaces::default(),
            separation: Separation::default(),
            feeds: FeedTracker::default(),
            generation: 0,
            inserted_bytes: 0,
            cache: BlockCache::new(limits.cache_bytes),
        }
    }

    /// Loads all recovered SSTables of some partition groups. Only their indexes and filters, and the Merkle
    /// trees, stay in memory.
    pub fn recovered_tables(&mut self, tables: Vec<StoredTable>) -> Result<(), BadTable> {
        let groups = tables.iter().map(|table| table.group).collect();
        self.replace(&[], tables, groups)
    }

    /// Replays unflushed log records in order, and calls `see` with each key and state.
    ///
    /// All records go into one memtable, whatever its size; [`LOG_PER_MEMTABLE`] bounds it. Flushing only
    /// some of them could give a wiped group SSTables again. The next recovery would then trust the remaining
    /// records' references to states that were lost in the wipe.
    pub fn recovered_log(
        &mut self,
        records: &[LogRecord],
        mut see: impl FnMut(&StoreKey, &Bytes),
    ) -> Result<(), BadLogRecord> {
        for log_record in records {
            let record = record::decode(&log_record.bytes)?;
            see(&record.key, &record.state);
            let fingerprint =
                fingerprint_of(record.key.as_bytes(), &record.state).map_err(BadLogRecord::State)?;
            let replaces = self.superseded(&record.key, record.replaces);
            self.insert(&record.key, record.state, fingerprint, log_record.lsn, replaces);
        }
        Ok(())
    }

    /// Inserts a key's new complete state, logged at `lsn`, with its fingerprint and the state that it
    /// replaces. LSNs must ascend.
    pub fn insert(
        &mut self,
        key: &StoreKey,
        state: Bytes,
        fingerprint: Fingerprint,
        lsn: Lsn,
        replaces: Superseded,
    ) {
        self.inserted_bytes += (key.as_bytes().len() + state.len()) as u64;
        let old = self.active.insert(key, state, fingerprint, lsn, replaces);
        self.update_tree(key, old, fingerprint);
        self.feeds.on_insert(key.as_bytes(), lsn);
    }

    /// Whether writes must be refused as busy until a flush completes.
    pub fn is_full(&self) -> bool {
        self.is_due() && self.flushing.len() >= self.limits.frozen_max
    }

    /// Sets the sizes from which flushes write states to value tables.
    pub fn separate_values(&mut self, separation: Separation) {
        self.separation = separation;
    }

    /// Sets the keyspaces that new SSTables store uncompressed.
    pub fn set_uncompressed(&mut self, plain: UncompressedKeyspaces) {
        self.plain = plain;
    }

    /// The first position at or after `key` where SSTables may contain a tombstone, or a value expired by
    /// `at_ms` (milliseconds since 1970).
    pub fn dead_from(&self, key: &[u8], at_ms: u64) -> Option<Bytes> {
        self.tables.first_listed(key, |table| table.dead_from(key, at_ms))
    }

    /// Searches part of the active memtable, starting at `from`, for tombstones and expiring values. Returns
    /// each such key with the time from which it has no live version (milliseconds since 1970), and the key
    /// at which to continue.
    pub fn memtable_tombstones(&self, from: &Bytes) -> (Vec<(StoreKey, u64)>, Option<Bytes>) {
        let mut entries = self.active.entries().range(&MemtableKey::from(from.clone()));
        let dead = |(key, stored): (&MemtableKey, &MemtableEntry)| {
            Some((StoreKey::parse(key.as_bytes().clone())?, KeyState::encoded_dead_from_ms(&stored.state)?))
        };
        let found = entries.by_ref().take(TOMBSTONE_SEARCH_MAX).filter_map(dead).collect();
        (found, entries.next().map(|(key, _)| key.as_bytes().clone()))
    }

    /// Whether the active memtable should be frozen: it is full, pins too much of the log or too many drop
    /// markers, or delays a repair.
    pub fn is_due(&self) -> bool {
        self.is_active_full() || self.active.drops() >= DROPS_MAX || self.is_active_outdated()
    }

    /// Whether the active memtable, or its part of the log, has reached its size limit.
    pub fn is_active_full(&self) -> bool {
        let log_bytes = self.limits.memtable_bytes.saturating_mul(LOG_PER_MEMTABLE);
        self.active.bytes() >= self.limits.memtable_bytes || self.active.logged() >= log_bytes
    }

    /// Freezes the active memtable if it is due and the flush queue has capacity. Returns the memtable to
    /// flush and its last LSN. Call this after inserts and after [`Engine::flushed`].
    pub fn freeze(&mut self) -> Option<(Arc<FrozenMemtable>, Lsn)> {
        if self.is_due() { self.freeze_early() } else { None }
    }

    /// Like [`Engine::freeze`], but for a non-empty memtable of any size.
    pub fn freeze_early(&mut self) -> Option<(Arc<FrozenMemtable>, Lsn)> {
        if self.active.is_empty() || self.flushing.len() >= self.limits.frozen_max {
            return None;
        }
        let bytes = self.active.bytes();
        let stubs = self.active.stubs();
        let through = self.active.through();
        let indexes = self.next_indexes();
        let frozen = self.active.freeze(FrozenMemtable {
            depths: self.trees.depths(),
            indexes,
            plain: self.plain.clone(),
            separation: self.separation,
            feeds: self.feeds.horizons.clone(),
            ..FrozenMemtable::default()
        });
        self.flushing.push_back(PendingFlush {
            frozen: frozen.clone(),
            bytes,
            stubs,
            through,
            dropped: Vec::new(),
            predates_damage: core::mem::take(&mut self.active_predates_damage),
        });
        Some((frozen, through))
    }

    /// The indexes of the next flush. A compaction that includes a sparse SSTable writes sparse ones too.
    fn next_indexes(&self) -> TableIndexes {
        let are_large = self.index_bytes() > self.limits.cache_bytes / DENSE_INDEXES_SHARE;
        if are_large { TableIndexes::Sparse } else { TableIndexes::Dense }
    }

    /// Replaces a frozen memtable with its SSTables.
    pub fn flushed(&mut self, tables: Vec<StoredTable>, through: Lsn) -> Result<(), BadTable> {
        self.flushing.retain(|flushing| flushing.through != through);
        self.replace(&[], tables, BTreeSet::new())
    }

    /// Replaces the inputs of a compaction with its outputs.
    pub fn replaced(&mut self, removed: &[TableId], added: Vec<StoredTable>) -> Result<(), BadTable> {
        self.replace(removed, added, BTreeSet::new())
    }

    /// Replaces SSTables. For the groups in `reloaded`, `added` has all SSTables, and the trees are built
    /// anew.
    fn replace(
        &mut self,
        removed: &[TableId],
        added: Vec<StoredTable>,
        reloaded: BTreeSet<PartitionGroup>,
    ) -> Result<(), BadTable> {
        self.generation += 1;
        let groups = added.iter().map(|table| table.group).collect();
        let dropping = &self.dropping;
        self.tables.replace(removed, added, |group| trees_in(dropping.iter(), group))?;
        reloaded.iter().for_each(|group| self.build_trees(*group));
        self.on_tables_added(&groups);
        let metadata_bytes = self.tree_bytes() + self.index_bytes() + self.tables.row_map_bytes();
        self.cache.resize(self.limits.cache_bytes_given(metadata_bytes));
        Ok(())
    }

    /// The partition group of an SSTable, if the SSTable exists.
    pub fn group_of_table(&self, table: TableId) -> Option<PartitionGroup> {
        self.tables.get(table).map(|open| open.group())
    }

    /// Loads the active memtable's entries for these prefixes ([`StoreKey::first_word`]) into the CPU cache.
    pub fn prefetch(&self, prefixes: &[u64]) {
        self.active.entries().prefetch(prefixes);
    }

    /// The total size of the active and frozen memtables.
    pub fn memtable_bytes(&self) -> usize {
        self.active.bytes() + self.flushing.iter().map(|flushing| flushing.bytes).sum::<usize>()
    }

    /// The total size of the keys and states ever inserted.
    pub fn inserted_bytes(&self) -> u64 {
        self.inserted_bytes
    }

    /// The obsolete bytes that the log and compaction can release once the active memtable is flushed.
    pub fn pinned_bytes(&self) -> u64 {
        self.active.obsoletes() as u64
    }

    /// The uncompressed size of the SSTables and of the active memtable's log records, obsolete or not.
    pub fn stored_bytes(&self) -> u64 {
        self.tables().iter().map(|table| table.data_bytes).sum::<u64>() + self.active.logged() as u64
    }

    /// The memory used by SSTable indexes and Bloom filters.
    pub fn index_bytes(&self) -> usize {
        self.tables.index_bytes()
    }

    /// A counter that increases whenever the SSTables or the horizons change.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The SSTable statistics from which compactions are chosen.
    pub fn tables(&self) -> Arc<[TableSummary]> {
        self.tables.summaries(&self.horizons(), |group, age| self.awaits_repair(group, age))
    }

    /// A key's state and LSN, if the key is in a memtable.
    pub fn remembered(&self, key: &StoreKey) -> Option<(Bytes, Lsn)> {
        self.stored(key).map(|stored| (stored.state.clone(), stored.lsn))
    }
}
