//! The engine's knowledge of corrupt SSTables. It never reads their bad blocks again, and hides what those
//! may have superseded ([`Mask`]).
//!
//! Until a repair, the Merkle trees still include the lost entries. Deliberately absent: refusing reads of
//! the affected keys, and storing the list of bad blocks, which are the shard's duties.

use super::Engine;
use super::tables::OpenTable;
use crate::mask::Mask;
use crate::store_key::{StoreKey, group_of_key};
use crate::table::{BadTable, Stored};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedPart, DamagedTable, PartitionGroup, StoredTable, TableId};
use bytes::Bytes;
use core::ops::Range;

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

    /// The damaged SSTables.
    pub fn damaged(&self) -> &[DamagedTable] {
        &self.damaged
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

    fn masks<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = Mask<'a>> + use<'a> {
        let group = group_of_key(key);
        let mask = move |damaged: &'a DamagedTable| {
            let open = self.tables.in_group(damaged.group).iter().find(|open| open.table.id() == damaged.id);
            Mask { damaged, table: open.map(|open| &*open.table) }
        };
        self.damaged.iter().filter(move |damaged| Some(damaged.group) == group).map(mask)
    }

    /// Whether a lookup must not search an SSTable for a key.
    pub(super) fn skips(&self, open: &OpenTable, key: &[u8]) -> bool {
        let excludes = |mask: Mask<'_>| {
            (open.age() < mask.damaged.age || open.table.id() == mask.damaged.id) && mask.may_have_lost(key)
        };
        !self.damaged.is_empty() && self.masks(key).any(excludes)
    }

    /// Whether a key's entry in an SSTable reads as absent.
    pub(super) fn hides(&self, open: &OpenTable, key: &[u8], entry: &Stored) -> bool {
        !self.damaged.is_empty()
            && self.masks(key).any(|mask| mask.hides(key, entry, open.table.id(), open.age()))
    }
}
