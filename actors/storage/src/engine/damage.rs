//! The engine's knowledge of corrupt SSTables. It avoids their bad blocks, and [hides](crate::mask) what lost
//! entries may have superseded.
//!
//! Until a repair, the Merkle trees still include the lost entries. Deliberately absent: refusing reads of
//! the affected keys, and storing the list of bad blocks, which are the shard's duties.

use super::Engine;
use super::tables::OpenTable;
use crate::mask::{has_lost_value, masks_of};
use crate::store_key::{StoreKey, hash_of_key};
use crate::table::{BadTable, PURGED_STATE, Stored};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{
    Damage, DamagedPart, DamagedTable, HoleMask, Lsn, MemtableKey, PartitionGroup, StoredTable, Superseded,
    TableId,
};
use anser_model::PartitionId;
use anser_model::merkle::{Fingerprint, TreeId};
use bytes::Bytes;
use core::ops::{Range, RangeInclusive};

/// The extent of one damaged part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamageExtent {
    /// The SSTable, with only this part marked as bad.
    pub table: DamagedTable,
    /// The encoded store keys that the part may have held; `None` for all keys of the group.
    pub keys: Option<Range<Bytes>>,
}

impl Engine {
    /// The extent of some damage, or `None` if its SSTable no longer exists.
    pub fn extent_of(&self, damage: &Damage) -> Option<DamageExtent> {
        let open = self.tables.get(damage.sstable)?;
        let keys = match &damage.part {
            DamagedPart::Index => None,
            DamagedPart::Block(block) => open.table.keys_of(*block),
            DamagedPart::Value { key, .. } => StoreKey::parse(key.clone()).map(|at| key.clone()..at.behind()),
        };
        let blocks = damage.block().into_iter().collect();
        let table = DamagedTable {
            id: damage.sstable,
            group: open.group(),
            age: open.age(),
            is_index_lost: keys.is_none(),
            blocks,
        };
        Some(DamageExtent { table, keys })
    }

    /// The block that lookups of a key read first, for a key whose stored state turned out to be invalid.
    pub fn damage_at(&self, key: &StoreKey) -> Option<Damage> {
        let key = key.as_bytes();
        let newest = self.tables.newest_admitting(key)?;
        Some(Damage { sstable: newest.table.id(), part: DamagedPart::Block(newest.table.block_of(key)?) })
    }

    /// The SSTables that are newer than `sstable`, each with its blocks that may have some of these keys.
    pub fn newer_blocks(&self, sstable: TableId, keys: &Range<Bytes>) -> Vec<(TableId, RangeInclusive<u32>)> {
        let Some(older) = self.tables.get(sstable) else { return Vec::new() };
        let start: &[u8] = &keys.start;
        let end: &[u8] = &keys.end;
        let blocks_of = |open: &OpenTable| {
            let (smallest, greatest) = open.table.range();
            let first = open.table.block_of(start.max(smallest))?;
            let last = open.table.block_of(end.min(greatest))?;
            Some((open.table.id(), first..=last))
        };
        let tables = self.tables.in_group(older.group()).iter();
        tables.filter(|open| open.age() > older.age()).filter_map(blocks_of).collect()
    }

    /// The hash and the LSN of each memtable entry in a range of keys.
    pub fn memtable_hashes(&self, keys: &Range<Bytes>) -> Vec<(u64, Lsn)> {
        let start = MemtableKey::from(keys.start.clone());
        let frozen = self.flushing.iter().map(|flushing| flushing.frozen.entries.range(&start));
        let mut hashes = Vec::new();
        for entries in frozen.chain([self.active.entries().range(&start)]) {
            let within = entries.take_while(|(key, _)| *key.as_bytes() < keys.end);
            hashes.extend(within.map(|(key, entry)| (hash_of_key(key.as_bytes()), entry.lsn)));
        }
        hashes
    }

    /// The damaged SSTables.
    pub fn damaged(&self) -> &[DamagedTable] {
        &self.damaged
    }

    /// The masks of their holes.
    pub fn masks(&self) -> &[HoleMask] {
        &self.masks
    }

    /// Whether the loss of an SSTable may change a key of a tree. That holds for any tree if it is not open.
    pub fn may_change(&self, table: &DamagedTable, tree: TreeId) -> bool {
        let open = self.tables.in_group(table.group).iter().find(|open| open.table.id() == table.id);
        open.is_none_or(|open| self.tables.may_change(open, tree))
    }

    /// Whether an SSTable's keys of a tree were dropped, so that their loss costs nothing.
    pub fn has_dropped(&self, table: &DamagedTable, tree: TreeId) -> bool {
        let mut tables = self.tables.in_group(table.group).iter();
        tables.any(|open| open.table.id() == table.id && open.hidden.has(tree))
    }

    /// Whether an SSTable is older than a damaged one of its group, whose holes may hide its entries.
    pub fn is_beneath_damage(&self, sstable: TableId) -> bool {
        let Some(open) = self.tables.get(sstable) else { return false };
        self.damaged.iter().any(|damaged| damaged.group == open.group() && open.age() < damaged.age)
    }

    /// Whether a frozen memtable awaits its flush.
    pub fn is_flushing(&self) -> bool {
        !self.flushing.is_empty()
    }

    /// Makes the next flush write an SSTable for a partition's group, and cover the log through `lsn`,
    /// although it has no data.
    pub fn insert_stand_in(&mut self, partition: PartitionId, lsn: Lsn) {
        let purged = Bytes::from_static(PURGED_STATE);
        self.active.insert(&StoreKey::unused(partition), purged, Fingerprint::NONE, lsn, Superseded::NOTHING);
    }

    /// Replaces the masks, which must be in the order of their partitions. If they hide other entries than
    /// before, [`Engine::set_damaged`] must be called too.
    pub fn set_masks(&mut self, masks: Vec<HoleMask>) {
        self.masks = masks;
    }

    /// Replaces the list of damaged SSTables, which may change the results of lookups.
    ///
    /// The memtables then become due for a flush: their entries describe the states that they supersede, and
    /// a repair can recompute the Merkle trees only once no such description predates the change.
    pub fn set_damaged(&mut self, damaged: Vec<DamagedTable>) {
        self.generation += 1;
        self.damaged = damaged;
        self.active_predates_damage = !self.active.is_empty();
        self.flushing.iter_mut().for_each(|flushing| flushing.predates_damage = true);
    }

    /// Whether all writes from before the last [`Engine::set_damaged`] are in SSTables.
    pub fn is_ready_for_repair(&self) -> bool {
        !self.is_active_outdated() && !self.flushing.iter().any(|flushing| flushing.predates_damage)
    }

    pub(super) fn is_active_outdated(&self) -> bool {
        self.active_predates_damage && !self.active.is_empty()
    }

    /// A repair has replaced `sstable`: loads all SSTables of its group again, and rebuilds their Merkle
    /// trees.
    pub fn repaired(
        &mut self,
        sstable: TableId,
        group: PartitionGroup,
        tables: Vec<StoredTable>,
    ) -> Result<(), BadTable> {
        self.damaged.retain(|damaged| damaged.id != sstable);
        self.masks.retain(|mask| mask.sstable != sstable);
        let previous: Vec<TableId> = self.tables.in_group(group).iter().map(|open| open.table.id()).collect();
        self.replace(&previous, tables, BTreeSet::from([group]))
    }

    /// Whether a compaction of an SSTable would read a damaged one. Pruning reads all newer SSTables.
    pub(super) fn awaits_repair(&self, group: PartitionGroup, age: u64) -> bool {
        self.damaged.iter().any(|damaged| damaged.group == group && age <= damaged.age)
    }

    pub(super) fn damage_of(&self, sstable: TableId) -> Option<&DamagedTable> {
        self.damaged.iter().find(|damaged| damaged.id == sstable)
    }

    /// The masks of the holes in which a key may have lost an entry.
    pub(super) fn masks_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a HoleMask> {
        masks_of(&self.masks, key, move |id| {
            self.tables.of(key).iter().map(|open| &*open.table).find(|table| table.id() == id)
        })
    }

    fn is_beneath_hole(&self, open: &OpenTable, key: &[u8]) -> bool {
        self.masks_of(key).any(|mask| open.age() < mask.age)
    }

    /// Whether a lookup must not search an SSTable for a key.
    pub(super) fn skips(&self, open: &OpenTable, key: &[u8]) -> bool {
        let is_unreadable = |damaged: &DamagedTable| {
            damaged.is_index_lost
                || open.table.block_of(key).is_some_and(|block| damaged.blocks.contains(&(damaged.id, block)))
        };
        !self.damaged.is_empty()
            && (self.damage_of(open.table.id()).is_some_and(is_unreadable) || self.is_beneath_hole(open, key))
    }

    /// Whether a key's entry in an SSTable reads as absent.
    pub(super) fn hides(&self, open: &OpenTable, key: &[u8], entry: &Stored) -> bool {
        let is_lost = |damaged: &DamagedTable| has_lost_value(damaged, entry);
        !self.damaged.is_empty()
            && (self.damage_of(open.table.id()).is_some_and(is_lost) || self.is_beneath_hole(open, key))
    }
}
