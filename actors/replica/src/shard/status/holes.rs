//! The holes of a shard: the key ranges that corruption has made unreadable, and the SSTables that caused
//! them.
//!
//! A hole is *open* until other replicas have supplied its keys, and serves no reads. It is then *filled*,
//! and serves again. It is *closed*, and forgotten, once a repair has rewritten the damaged SSTable.
//!
//! Invariant (I-140): a hole serves no reads until the status slot durably says that it is filled.
//!
//! Invariant (I-144): an SSTable is repaired only when all its holes are durably filled.

use crate::span;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{DamagedTable, FetchId, PartitionGroup, Repair, TableId};
use anser_model::PartitionId;
use anser_proto::replicate::KeySpan;
use anser_storage::{StoreKey, group_of};
use serde::{Deserialize, Serialize};

/// Identifies a hole until the actor restarts.
pub(crate) type HoleId = (PartitionId, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Open,
    /// The fetched keys are durable. No save has started yet.
    Fetched,
    /// The save with this number is recording that the hole is filled.
    Saving(u64),
    Filled,
}

#[derive(Clone, Debug)]
struct Hole {
    span: KeySpan,
    sstable: TableId,
    progress: Progress,
}

/// The holes, as stored in the slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredHoles {
    holes: Vec<StoredHole>,
    tables: Vec<StoredDamage>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredHole {
    span: KeySpan,
    sstable: u64,
    is_filled: bool,
}

/// The fields of a [`DamagedTable`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredDamage {
    id: u64,
    group: PartitionGroup,
    age: u64,
    is_index_lost: bool,
    blocks: Vec<(u64, u32)>,
}

impl StoredHoles {
    pub fn is_empty(&self) -> bool {
        self.holes.is_empty()
    }
}

/// The holes and damaged SSTables of a shard.
#[derive(Debug, Default)]
pub(crate) struct Holes {
    holes: BTreeMap<HoleId, Hole>,
    /// The damaged SSTables that still exist. A compaction that read one without error may have replaced it.
    tables: BTreeMap<TableId, DamagedTable>,
    last_number: u64,
    /// How many holes this actor generation has opened, and closed.
    pub found: u64,
    pub repaired: u64,
    has_unsaved_hole: bool,
    has_unsaved_close: bool,
    /// The number of the save that records the newest hole.
    opening_save: u64,
    /// Identifies the current damage in repairs. `None` until the engine has been told of any.
    pub ticket: Option<FetchId>,
}

impl Holes {
    pub(super) fn restored(stored: StoredHoles) -> Holes {
        let mut restored = Holes::default();
        for StoredHole { span, sstable, is_filled } in stored.holes {
            let progress = if is_filled { Progress::Filled } else { Progress::Open };
            restored.insert(Hole { span, sstable: TableId(sstable), progress });
        }
        for StoredDamage { id, group, age, is_index_lost, blocks } in stored.tables {
            let id = TableId(id);
            let blocks = blocks.into_iter().map(|(table, block)| (TableId(table), block)).collect();
            restored.tables.insert(id, DamagedTable { id, group, age, is_index_lost, blocks });
        }
        restored
    }

    fn insert(&mut self, hole: Hole) {
        self.last_number += 1;
        self.holes.insert((hole.span.partition, self.last_number), hole);
    }

    pub fn is_empty(&self) -> bool {
        self.holes.is_empty()
    }

    pub fn len(&self) -> usize {
        self.holes.len()
    }

    /// The known damage of an SSTable.
    pub fn damage_of(&self, sstable: TableId) -> Option<&DamagedTable> {
        self.tables.get(&sstable)
    }

    pub fn damaged_tables(&self) -> impl Iterator<Item = &DamagedTable> {
        self.tables.values()
    }

    /// Records new damage, and opens a hole for each of its spans.
    ///
    /// Earlier holes stay, even where they overlap. The new ones then fetch those keys again, which is
    /// necessary if the damage has destroyed what was fetched.
    pub(super) fn open(&mut self, damage: DamagedTable, spans: Vec<KeySpan>) {
        for span in spans {
            self.found += 1;
            self.insert(Hole { span, sstable: damage.id, progress: Progress::Open });
        }
        let known = self.tables.entry(damage.id).or_insert_with(|| damage.clone());
        known.is_index_lost |= damage.is_index_lost;
        known.blocks.extend(damage.blocks);
        self.has_unsaved_hole = true;
    }

    /// Forgets the damage of the SSTables that no longer exist, but keeps their holes. Returns whether there
    /// were any.
    pub fn forget_tables(&mut self, is_gone: impl Fn(TableId) -> bool) -> bool {
        self.tables.extract_if(.., |id, _| is_gone(*id)).count() > 0
    }

    /// The keys of a hole are durable. It serves again after the next save.
    pub fn fill(&mut self, id: HoleId) {
        if let Some(hole) = self.holes.get_mut(&id).filter(|hole| hole.progress == Progress::Open) {
            hole.progress = Progress::Fetched;
        }
    }

    /// Closes the holes of an SSTable that was repaired.
    pub fn close(&mut self, sstable: TableId) {
        self.tables.remove(&sstable);
        self.repaired += self.holes.extract_if(.., |_, hole| hole.sstable == sstable).count() as u64;
        self.has_unsaved_close = true;
    }

    fn in_partition(&self, partition: PartitionId) -> impl Iterator<Item = &Hole> {
        self.holes.range((partition, 0)..=(partition, u64::MAX)).map(|(_, hole)| hole)
    }

    /// The spans that serve no reads.
    pub fn unfilled(&self) -> impl Iterator<Item = &KeySpan> {
        self.holes.values().filter(|hole| hole.progress != Progress::Filled).map(|hole| &hole.span)
    }

    /// The holes whose keys must still be fetched.
    pub fn needing_fetch(&self) -> impl Iterator<Item = (HoleId, &KeySpan)> {
        self.holes
            .iter()
            .filter(|(_, hole)| hole.progress == Progress::Open)
            .map(|(id, hole)| (*id, &hole.span))
    }

    /// Whether a key lies in a hole that serves no reads.
    pub fn lacks_key(&self, partition: PartitionId, key: &StoreKey) -> bool {
        self.in_partition(partition)
            .any(|hole| hole.progress != Progress::Filled && span::contains(&hole.span, key))
    }

    /// Whether some keys of a span lie in a hole that serves no reads.
    pub fn lacks_part_of(&self, keys: &KeySpan) -> bool {
        let mut holes = self.in_partition(keys.partition);
        holes.any(|hole| hole.progress != Progress::Filled && span::overlap(&hole.span, keys))
    }

    /// Whether the Merkle hash of a span may still include lost entries, as it does until the hole is closed.
    pub fn distorts_hash_of(&self, keys: &KeySpan) -> bool {
        self.in_partition(keys.partition).any(|hole| span::overlap(&hole.span, keys))
    }

    /// The repairs of the SSTables whose holes are all filled.
    pub fn repairs(&self) -> Vec<Arc<Repair>> {
        let sstables: BTreeSet<TableId> = self.holes.values().map(|hole| hole.sstable).collect();
        let repair = |sstable: TableId| {
            let holes = || self.holes.values().filter(move |hole| hole.sstable == sstable);
            let partitions = holes().next()?.span.partition..=holes().next_back()?.span.partition;
            let group = group_of(*partitions.start());
            let damaged = self.tables.values().filter(|table| table.group == group).cloned().collect();
            let repair = Repair { ticket: self.ticket?, sstable, group, partitions, damaged };
            holes().all(|hole| hole.progress == Progress::Filled).then(|| Arc::new(repair))
        };
        sstables.into_iter().filter_map(repair).collect()
    }

    pub(super) fn is_save_due(&self) -> bool {
        self.has_unsaved_hole
            || self.has_unsaved_close
            || self.holes.values().any(|hole| hole.progress == Progress::Fetched)
    }

    /// Whether a hole is not durably recorded, given that all saves up to number `done` are durable.
    pub(super) fn is_recording(&self, done: u64) -> bool {
        self.has_unsaved_hole || done < self.opening_save
    }

    /// Starts the save with this number, and returns what it must store.
    pub(super) fn begin_save(&mut self, number: u64) -> StoredHoles {
        if core::mem::take(&mut self.has_unsaved_hole) {
            self.opening_save = number;
        }
        self.has_unsaved_close = false;
        let mut stored = StoredHoles::default();
        for Hole { span, sstable, progress } in self.holes.values_mut() {
            if *progress == Progress::Fetched {
                *progress = Progress::Saving(number);
            }
            let is_filled = *progress != Progress::Open;
            stored.holes.push(StoredHole { span: span.clone(), sstable: sstable.0, is_filled });
        }
        for &DamagedTable { id, group, age, is_index_lost, ref blocks } in self.tables.values() {
            let blocks = blocks.iter().map(|(table, block)| (table.0, *block)).collect();
            stored.tables.push(StoredDamage { id: id.0, group, age, is_index_lost, blocks });
        }
        stored
    }

    /// All saves up to number `done` are durable.
    pub(super) fn saved(&mut self, done: u64) {
        for hole in self.holes.values_mut() {
            if matches!(hole.progress, Progress::Saving(save) if save <= done) {
                hole.progress = Progress::Filled;
            }
        }
    }
}
