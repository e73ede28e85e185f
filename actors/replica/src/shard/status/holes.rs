//! The holes of a shard: the keys that damage has made unreadable, and the SSTables that caused them.
//!
//! A hole is *open* while it misses keys, which it refuses. Other replicas supply them, all at once or some
//! at a time. It is then *filled*. It is *closed*, and forgotten, once a repair has rewritten its SSTable.
//!
//! Invariant (I-140): a hole refuses a key until the status slot durably says that the key is restored.
//!
//! Invariant (I-144): an SSTable is repaired only when all its holes are durably filled.

mod stored;

use crate::shard::assignment::ShardAssignment;
use crate::span;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{DamagedTable, FetchId, HoleCause, HoleMask, HoleReport, Repair, StoredTable, TableId};
use anser_model::{Hlc, NodeId, PartitionId};
use anser_proto::replicate::{KeySet, KeySpan};
use anser_storage::{StoreKey, group_of, hash_of_key};
use core::ops::RangeInclusive;
use serde::{Deserialize, Serialize};
pub(super) use stored::{StoredAcceptances, StoredHoles, StoredKeys};

/// The holes list at most this many keys, which is more than a volume has. Further holes refuse their whole
/// spans.
const LISTED_KEYS_MAX: usize = 2 << 20;
/// Each save rewrites all holes. If they take more than this, their progress is saved in batches.
const SMALL_SLOT_BYTES_MAX: usize = 128 << 10;
/// The typical size of a stored hole without its keys.
const STORED_HOLE_BYTES: usize = 64;

/// Identifies a hole until the actor restarts.
pub(crate) type HoleId = (PartitionId, u64);

/// The extent of a new hole. One without keys only has the Merkle trees of its partition recomputed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LostKeys {
    pub span: KeySpan,
    pub keys: KeySet,
}

/// The keys of a hole whose loss an operator has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AcceptedKeys {
    pub keys: KeySet,
    /// A time above that of every lost ballot.
    pub ballot_floor: Hlc,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Open,
    /// Some fetched keys are durable. No save has started yet.
    Fetched,
    /// The save with this number is recording that.
    Saving(u64),
    Filled,
}

#[derive(Clone, Debug)]
struct Hole {
    span: KeySpan,
    cause: HoleCause,
    /// `None` for lost log records, until their stand-in is flushed.
    sstable: Option<TableId>,
    /// The keys whose older entries are hidden.
    lost: KeySet,
    /// Those that must still be fetched.
    missing: KeySet,
    /// Those that are missing according to the durable slot.
    refused: KeySet,
    progress: Progress,
}

impl Hole {
    /// The slot durably has the missing keys.
    fn settle(&mut self) {
        self.refused = self.missing.clone();
        self.progress = if self.missing.is_empty() { Progress::Filled } else { Progress::Open };
    }
}

/// The holes and damaged SSTables of a shard.
#[derive(Debug, Default)]
pub(crate) struct Holes {
    holes: BTreeMap<HoleId, Hole>,
    /// The damaged SSTables that still exist. A compaction that read one without error may have replaced it.
    tables: BTreeMap<TableId, DamagedTable>,
    /// The acceptances that the slot keeps. Each covers only its own hole, until its keys are read (I-399).
    pub accepted: BTreeMap<HoleId, AcceptedKeys>,
    /// The nodes that were dead at the latest of them.
    pub abandoned: BTreeSet<NodeId>,
    last_number: u64,
    /// How many holes this actor generation has opened, and closed.
    pub found: u64,
    pub repaired: u64,
    has_unsaved_hole: bool,
    has_unsaved_close: bool,
    /// Whether more holes may be filled soon, so that one save can record them all.
    pub is_batching: bool,
    /// The number of the save that records the newest hole.
    opening_save: u64,
    /// Identifies the current damage in repairs. `None` until the engine has been told of any.
    pub ticket: Option<FetchId>,
}

impl Holes {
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

    /// The number of keys that the holes list by their hashes.
    fn listed_keys(&self) -> usize {
        self.holes.values().map(|hole| hole.lost.listed().max(hole.missing.listed())).sum()
    }

    /// How many more keys they may list.
    pub fn room_for_keys(&self) -> usize {
        LISTED_KEYS_MAX.saturating_sub(self.listed_keys())
    }

    /// The known damage of an SSTable.
    pub fn damage_of(&self, sstable: TableId) -> Option<&DamagedTable> {
        self.tables.get(&sstable)
    }

    /// Whether some damage is recorded already.
    pub fn includes(&self, found: &DamagedTable) -> bool {
        self.damage_of(found.id).is_some_and(|known| {
            known.is_index_lost || (!found.is_index_lost && found.blocks.is_subset(&known.blocks))
        })
    }

    pub fn damaged_tables(&self) -> impl Iterator<Item = &DamagedTable> {
        self.tables.values()
    }

    /// Records new damage. The caller must open its holes in the same step.
    pub fn add_damage(&mut self, damage: DamagedTable) {
        let known = self.tables.entry(damage.id).or_insert_with(|| damage.clone());
        known.is_index_lost |= damage.is_index_lost;
        known.blocks.extend(damage.blocks);
        self.has_unsaved_hole = true;
    }

    /// Opens a hole for each part.
    ///
    /// Earlier holes stay, even where they overlap. The new ones then fetch those keys again, which is
    /// necessary if the damage has destroyed what was fetched.
    pub(super) fn open(&mut self, cause: HoleCause, sstable: Option<TableId>, parts: Vec<LostKeys>) {
        let mut room = self.room_for_keys();
        for LostKeys { span, keys } in parts {
            // Every start reports lost log records again, until they are flushed.
            let is_repeated =
                |hole: &Hole| hole.sstable.is_none() && hole.span == span && keys.is_subset(&hole.lost);
            if sstable.is_none() && self.in_partition(span.partition).any(is_repeated) {
                continue;
            }
            let lost = if keys.listed() <= room { keys } else { KeySet::all() };
            room -= lost.listed();
            let progress = if lost.is_empty() { Progress::Fetched } else { Progress::Open };
            self.found += 1;
            self.insert(Hole {
                span,
                cause,
                sstable,
                missing: lost.clone(),
                refused: lost.clone(),
                lost,
                progress,
            });
        }
        self.has_unsaved_hole = true;
    }

    /// The partitions with lost log records that have no stand-in yet.
    pub fn awaiting_stand_in(&self) -> BTreeSet<PartitionId> {
        self.holes.values().filter(|hole| hole.sstable.is_none()).map(|hole| hole.span.partition).collect()
    }

    /// Makes an SSTable the stand-in for the lost log records of its group.
    pub fn set_stand_in(&mut self, table: &StoredTable) {
        let StoredTable { id, group, age, .. } = *table;
        for hole in self.holes.values_mut().filter(|hole| group_of(hole.span.partition) == group) {
            hole.sstable.get_or_insert(id);
        }
        self.add_damage(DamagedTable { id, group, age, is_index_lost: false, blocks: BTreeSet::new() });
    }

    /// Forgets the damage of the SSTables that no longer exist, but keeps their holes. Returns whether there
    /// were any.
    pub fn forget_tables(&mut self, is_gone: impl Fn(TableId) -> bool) -> bool {
        self.tables.extract_if(.., |id, _| is_gone(*id)).count() > 0
    }

    /// The keys of a hole are durable, apart from those still `missing`. It serves them after the next save.
    pub fn fill(&mut self, id: HoleId, missing: &KeySet) {
        if let Some(hole) = self.holes.get_mut(&id).filter(|hole| !hole.missing.is_subset(missing)) {
            hole.missing = hole.missing.intersection(missing);
            hole.progress = Progress::Fetched;
        }
    }

    /// Closes the holes of an SSTable that was repaired.
    pub fn close(&mut self, sstable: TableId) {
        self.tables.remove(&sstable);
        self.repaired += self.holes.extract_if(.., |_, hole| hole.sstable == Some(sstable)).count() as u64;
        self.has_unsaved_close = true;
    }

    fn in_partition(&self, partition: PartitionId) -> impl Iterator<Item = &Hole> {
        self.holes.range((partition, 0)..=(partition, u64::MAX)).map(|(_, hole)| hole)
    }

    /// The spans of the holes that are not durably filled, and the keys that they refuse.
    pub fn unfilled(&self) -> impl Iterator<Item = (&KeySpan, &KeySet)> {
        self.holes
            .values()
            .filter(|hole| hole.progress != Progress::Filled)
            .map(|hole| (&hole.span, &hole.refused))
    }

    /// The holes with keys that must still be fetched, and those keys.
    pub fn needing_fetch(&self) -> impl Iterator<Item = (HoleId, &KeySpan, &KeySet)> {
        let open = self.holes.iter().filter(|(_, hole)| !hole.missing.is_empty());
        open.map(|(id, hole)| (*id, &hole.span, &hole.missing))
    }

    /// Whether a hole refuses a key.
    pub fn lacks_key(&self, partition: PartitionId, key: &StoreKey) -> bool {
        self.in_partition(partition)
            .any(|hole| span::contains(&hole.span, key) && hole.refused.contains(hash_of_key(key.as_bytes())))
    }

    /// Whether a hole may refuse some keys of a span.
    pub fn lacks_part_of(&self, keys: &KeySpan) -> bool {
        let mut holes = self.in_partition(keys.partition);
        holes.any(|hole| !hole.refused.is_empty() && span::overlap(&hole.span, keys))
    }

    /// Those of the `wanted` keys of a span that a hole may refuse.
    pub fn lacking(&self, keys: &KeySpan, wanted: &KeySet) -> KeySet {
        let holes = self.in_partition(keys.partition).filter(|hole| span::overlap(keys, &hole.span));
        holes.fold(KeySet::none(), |lacking, hole| lacking.union(&hole.refused.intersection(wanted)))
    }

    /// Whether the Merkle hash of a span may still include lost entries, as it does until the hole is closed.
    pub fn distorts_hash_of(&self, keys: &KeySpan) -> bool {
        self.in_partition(keys.partition).any(|hole| span::overlap(&hole.span, keys))
    }

    /// Describes the holes that refuse keys of the shard's replicas.
    pub fn reports(&self, ring: &ShardAssignment) -> Vec<HoleReport> {
        let mut reports = Vec::new();
        for hole in self.holes.values().filter(|hole| !hole.refused.is_empty()) {
            let keys = if hole.refused.is_all() { None } else { Some(hole.refused.listed()) };
            reports.extend(ring.trees_in(&hole.span).map(|tree| HoleReport {
                tree,
                cause: hole.cause,
                keys,
            }));
        }
        reports
    }

    /// The masks of the holes whose SSTables exist, in the order of their partitions.
    pub fn masks(&self) -> Vec<HoleMask> {
        self.holes.values().filter_map(|hole| self.mask_of(hole)).collect()
    }

    fn mask_of(&self, hole: &Hole) -> Option<HoleMask> {
        let table = self.damage_of(hole.sstable?)?;
        Some(HoleMask {
            sstable: table.id,
            age: table.age,
            span: hole.span.clone(),
            lost: hole.lost.clone(),
            uses_filter: hole.lost.is_all() && hole.cause == HoleCause::Table && !table.is_index_lost,
            missing: hole.refused.clone(),
        })
    }

    /// The repairs of the SSTables whose holes are all filled.
    pub fn repairs(&self) -> Vec<Arc<Repair>> {
        let Some(ticket) = self.ticket else { return Vec::new() };
        let mut sstables: BTreeMap<TableId, RangeInclusive<PartitionId>> = BTreeMap::new();
        let mut unfilled: BTreeSet<TableId> = BTreeSet::new();
        for hole in self.holes.values() {
            let Some(sstable) = hole.sstable else { continue };
            let last = hole.span.partition;
            let first = sstables.get(&sstable).map_or(last, |partitions| *partitions.start());
            sstables.insert(sstable, first..=last);
            if hole.progress != Progress::Filled {
                unfilled.insert(sstable);
            }
        }
        // A repair omits the entries of which it finds newer ones. Those beneath an open hole must stay.
        let is_beneath_open_hole = |table: &DamagedTable| {
            let mut others = unfilled.iter().filter_map(|other| self.damage_of(*other));
            others.any(|other| other.group == table.group && other.age > table.age)
        };
        let mut repairs = Vec::new();
        for (sstable, partitions) in sstables {
            if unfilled.contains(&sstable) || self.damage_of(sstable).is_some_and(is_beneath_open_hole) {
                continue;
            }
            let group = group_of(*partitions.start());
            let damaged = self.tables.values().filter(|table| table.group == group).cloned().collect();
            let holes = self.holes.values().filter(|hole| group_of(hole.span.partition) == group);
            let masks = holes.filter_map(|hole| self.mask_of(hole)).collect();
            repairs.push(Arc::new(Repair { ticket, sstable, group, partitions, damaged, masks }));
        }
        repairs
    }

    pub(super) fn is_save_due(&self) -> bool {
        let bytes = self.listed_keys() * size_of::<u64>() + self.len() * STORED_HOLE_BYTES;
        let is_small = bytes <= SMALL_SLOT_BYTES_MAX;
        let has_fetched = self.holes.values().any(|hole| hole.progress == Progress::Fetched);
        let is_fill_due = has_fetched && (is_small || !self.is_batching);
        // If a close is not saved, a restart only recomputes the Merkle trees again.
        let is_close_due = self.has_unsaved_close && is_small;
        self.has_unsaved_hole || is_fill_due || is_close_due
    }

    /// Whether a hole is not durably recorded, given that all saves up to number `done` are durable.
    pub(super) fn is_recording(&self, done: u64) -> bool {
        self.has_unsaved_hole || done < self.opening_save
    }

    /// Starts the save with this number.
    pub(super) fn begin_save(&mut self, number: u64) {
        if core::mem::take(&mut self.has_unsaved_hole) {
            self.opening_save = number;
        }
        self.has_unsaved_close = false;
        for hole in self.holes.values_mut() {
            if hole.progress == Progress::Fetched {
                hole.progress = Progress::Saving(number);
            }
        }
    }

    /// All saves up to number `done` are durable.
    pub(super) fn saved(&mut self, done: u64) {
        for hole in self.holes.values_mut() {
            if matches!(hole.progress, Progress::Saving(save) if save <= done) {
                hole.settle();
            }
        }
    }
}
