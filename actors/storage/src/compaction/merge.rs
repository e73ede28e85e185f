//! Executes a compaction in small steps: merges SSTables that are adjacent in age, or prunes or splits one.
//!
//! A merge keeps the newest state of each key, and sums the inputs' Merkle deltas. Pruning omits the entries
//! that newer SSTables supersede and leaves those SSTables unchanged, so it needs little space however large
//! the group is. Large outputs are split at partition boundaries where possible, so that dropping or moving a
//! partition touches few others.
//!
//! Invariant: lookups return the same results before and after, even across a crash, because one manifest
//! write replaces the inputs with the outputs. Data dropped before the compaction starts is omitted; data
//! dropped while it runs is obsolete in the output too.

mod horizons;
mod repair;

use super::relocation::Relocation;
use crate::merkle_deltas::{MerkleDeltas, count, tree_of};
use crate::store::install::{TableInstaller, out_of_order};
use crate::store::merge_iterator::{InputEntry, MergeIterator, MergedEntry};
use crate::store::{ChunkSource, ChunkStore, CompactionError, Manifest, TableEntry, value_tables_of};
use crate::table::{BLOCK_BYTES, PURGED_STATE, Stored};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{
    CompactionInputs, FeedHorizons, Lsn, PartitionGroup, TableId, TableIndexes, UncompressedKeyspaces,
};
use anser_model::merkle::{HashSum, MerkleDelta, TreeId, depth_for};
use bytes::Bytes;
use core::ops::RangeInclusive;
use repair::Repairing;
pub use repair::{RemainingTables, replacement};

/// An output of this size ends at the next partition boundary, unless the compaction is a split.
const TABLE_BYTES: u64 = 16 << 20;
/// An output of this size ends immediately, which bounds the metadata kept in memory while writing.
const TABLE_BYTES_MAX: u64 = 64 << 20;
/// Length of the partition number at the start of a store key.
const PARTITION_BYTES: usize = 2;

/// A compaction in progress.
#[derive(Debug)]
pub struct Compaction {
    shard: u32,
    group: PartitionGroup,
    age: u64,
    /// The outputs' values for the [`TableEntry`] fields with these names.
    pruned: u64,
    may_lack: u64,
    /// Data covered by drop markers up to this number is omitted.
    clear_through: u64,
    /// Whether the group has no older SSTables, so that keys purged by tombstone GC can be omitted.
    is_oldest: bool,
    horizons: FeedHorizons,
    /// The outputs are sparse if any input is.
    indexes: TableIndexes,
    plain: UncompressedKeyspaces,
    inputs: MergeIterator,
    relocation: Relocation,
    /// The SSTables that the outputs replace.
    replaced: Vec<TableId>,
    /// Whether this is pruning: only the oldest input is rewritten.
    is_prune: bool,
    /// Estimated bytes that the outputs make obsolete in SSTables outside this compaction.
    obsoletes: u64,
    /// How many of the newest inputs contribute to that estimate. Older SSTables are already pruned of the
    /// entries that the other inputs supersede.
    obsoleting_inputs: usize,
    /// An output of this size ends at the next partition boundary.
    table_bytes: u64,
    /// Whether the current output continues a partition. It then ends with that partition, whatever its size.
    continues_partition: bool,
    writing: Option<TableInstaller>,
    written: Vec<(TableEntry, Bytes)>,
    last: Vec<u8>,
    /// Merkle deltas for the outputs not yet finished.
    deltas: MerkleDeltas,
    /// Trees whose deltas are recomputed from the keys at a greater depth. This requires the group's oldest
    /// SSTables, whose deltas sum to the entire tree.
    finer: BTreeSet<TreeId>,
    repairing: Option<Repairing>,
}

/// The result of a compaction, to be recorded in the manifest.
#[derive(Debug)]
pub struct Compacted {
    /// The shard that owns the SSTables.
    pub shard: u32,
    /// The replaced SSTables.
    pub removed: Vec<TableId>,
    /// The new SSTables, each with its encoded metadata.
    pub added: Vec<(TableEntry, Bytes)>,
    /// The new SSTables contain no data covered by drop markers up to this number.
    pub clear_through: u64,
    /// The total size of the new value tables.
    pub relocated_bytes: u64,
}

impl Compacted {
    /// The total size of the new SSTables, index copies and value tables.
    pub fn bytes(&self) -> u64 {
        self.added.iter().map(|(entry, _)| entry.bytes_with_copy()).sum::<u64>() + self.relocated_bytes
    }
}

/// The inputs of a merge.
struct Neighbours {
    /// Newest first.
    entries: Vec<TableEntry>,
    /// The ages of their runs.
    ages: RangeInclusive<u64>,
}

/// The manifest entries of the inputs of a merge. `None` unless all exist and belong to one group, and their
/// runs have no SSTable that the request does not account for.
fn neighbours(manifest: &Manifest, shard: u32, inputs: &CompactionInputs) -> Option<Neighbours> {
    let wanted: BTreeSet<TableId> = inputs.tables().iter().copied().collect();
    let is_wanted = |entry: &&TableEntry| wanted.contains(&TableId(entry.id));
    let mut entries: Vec<TableEntry> = manifest.tables_of(shard).filter(is_wanted).cloned().collect();
    entries.sort_by_key(|entry| core::cmp::Reverse(entry.age));
    let group = entries.first()?.group;
    let (ages, others) = match inputs {
        CompactionInputs::Partitions { ages, others, .. } => (ages.clone(), *others),
        _ => (entries.last()?.age..=entries.first()?.age, 0),
    };
    let is_in_runs = |entry: &TableEntry| entry.group == group && ages.contains(&entry.age);
    let is_valid = entries.len() == inputs.tables().len()
        && entries.iter().all(is_in_runs)
        && manifest.tables_of(shard).filter(|entry| is_in_runs(entry)).count() == entries.len() + others;
    is_valid.then_some(Neighbours { entries, ages })
}

impl Compaction {
    /// Starts a compaction, or returns `None` if the inputs are no longer valid. Blocks of the `plain`
    /// keyspaces are not compressed.
    pub fn begin(
        store: &impl ChunkSource,
        manifest: &Manifest,
        shard: u32,
        inputs: &CompactionInputs,
        plain: &UncompressedKeyspaces,
    ) -> Result<Option<Compaction>, CompactionError> {
        let started = match inputs {
            CompactionInputs::Adjacent(_) | CompactionInputs::Partitions { .. } => {
                Compaction::begin_merge(store, manifest, shard, inputs)
            }
            CompactionInputs::Split(table) => Compaction::begin_split(store, manifest, shard, *table),
            CompactionInputs::Single(table) | CompactionInputs::Relocation { table, .. } => {
                Compaction::begin_prune(store, manifest, shard, *table)
            }
            CompactionInputs::Repair(repair) => {
                Compaction::begin_repair(store, manifest, shard, repair).map(Some)
            }
        };
        let vacated = match inputs {
            CompactionInputs::Relocation { value_tables, .. } => value_tables.as_slice(),
            _ => &[],
        };
        let entries = manifest.tables_of(shard).filter(|entry| inputs.tables().contains(&TableId(entry.id)));
        let relocation = Relocation::new(value_tables_of(entries), vacated, plain);
        Ok(started?.map(|merge| Compaction { plain: plain.clone(), relocation, ..merge }))
    }

    fn begin_prune(
        store: &impl ChunkSource,
        manifest: &Manifest,
        shard: u32,
        table: TableId,
    ) -> Result<Option<Compaction>, CompactionError> {
        let Some(entry) = manifest.tables_of(shard).find(|entry| entry.id == table.0) else {
            return Ok(None);
        };
        let newer = |other: &&TableEntry| other.group == entry.group && other.age > entry.age;
        let mut newer: Vec<TableEntry> = manifest.tables_of(shard).filter(newer).cloned().collect();
        newer.sort_by_key(|entry| core::cmp::Reverse(entry.age));
        let (inputs, deltas) = MergeIterator::for_pruning(store, manifest, entry, &newer)?;
        let newest = newer.first().map_or(entry.age, |newest| newest.age);
        Ok(Some(Compaction {
            pruned: newest,
            may_lack: newest.max(entry.may_lack),
            replaced: alloc::vec![table],
            is_prune: true,
            obsoletes: entry.obsoletes,
            // All deltas are kept, because those of newer SSTables are relative to them.
            ..Compaction::new(manifest, entry, inputs, deltas)
        }))
    }

    fn begin_split(
        store: &impl ChunkSource,
        manifest: &Manifest,
        shard: u32,
        table: TableId,
    ) -> Result<Option<Compaction>, CompactionError> {
        let Some(entry) = manifest.tables_of(shard).find(|entry| entry.id == table.0) else {
            return Ok(None);
        };
        let (inputs, deltas) = MergeIterator::open(store, manifest, core::slice::from_ref(entry))?;
        let TableEntry { pruned, may_lack, obsoletes, .. } = *entry;
        let copy = Compaction::new(manifest, entry, inputs, deltas);
        Ok(Some(Compaction { pruned, may_lack, obsoletes, table_bytes: 0, ..copy }))
    }

    fn begin_merge(
        store: &impl ChunkSource,
        manifest: &Manifest,
        shard: u32,
        inputs: &CompactionInputs,
    ) -> Result<Option<Compaction>, CompactionError> {
        let Some(Neighbours { entries: chosen, ages }) = neighbours(manifest, shard, inputs) else {
            return Ok(None);
        };
        let Some(newest @ &TableEntry { group, .. }) = chosen.first() else { return Ok(None) };
        let (oldest, age) = ages.into_inner();
        let older = manifest.tables_of(shard).filter(|entry| entry.group == group && entry.age < oldest);
        // Entries already pruned from older SSTables no longer count as obsolete. With no older SSTables,
        // none do.
        let pruned_before = older.map(|entry| entry.pruned).min().unwrap_or(u64::MAX);
        let obsoleting_inputs = chosen.iter().take_while(|entry| entry.age > pruned_before).count();
        let obsoletes = chosen.iter().take(obsoleting_inputs).map(|entry| entry.obsoletes).sum();
        // The output inherits the inputs' obsolete entries and missing keys, unless the SSTables that caused
        // them are inputs too.
        let pruned = chosen.iter().map(|entry| entry.pruned).min().unwrap_or(age).max(age);
        let may_lack = chosen.iter().map(|entry| entry.may_lack).max().unwrap_or(age).max(age);
        let (inputs, sum) = MergeIterator::open(store, manifest, &chosen)?;
        let is_oldest = pruned_before == u64::MAX;
        let (deltas, finer) = adjust_depths(&sum, is_oldest, may_lack == age);
        let merge = Compaction::new(manifest, newest, inputs, deltas);
        Ok(Some(Compaction {
            age,
            pruned,
            may_lack,
            is_oldest,
            obsoletes,
            obsoleting_inputs,
            finer,
            ..merge
        }))
    }

    /// A plain merge of `inputs`, whose outputs have the shard, group and age of `like`.
    fn new(
        manifest: &Manifest,
        like: &TableEntry,
        inputs: MergeIterator,
        deltas: MerkleDeltas,
    ) -> Compaction {
        Compaction {
            shard: like.shard,
            group: like.group,
            age: like.age,
            pruned: like.age,
            may_lack: like.age,
            clear_through: manifest.newest_drop(like.shard),
            is_oldest: false,
            horizons: FeedHorizons::default(),
            indexes: inputs.indexes(),
            plain: UncompressedKeyspaces::default(),
            replaced: inputs.tables().collect(),
            inputs,
            relocation: Relocation::default(),
            is_prune: false,
            obsoletes: 0,
            obsoleting_inputs: 0,
            table_bytes: TABLE_BYTES,
            continues_partition: false,
            writing: None,
            written: Vec::new(),
            last: Vec::new(),
            deltas,
            finer: BTreeSet::new(),
            repairing: None,
        }
    }

    /// Whether this compacts the given group of the given shard.
    pub fn is_of(&self, shard: u32, group: PartitionGroup) -> bool {
        self.shard == shard && self.group == group
    }

    /// The partition group being compacted.
    pub fn group(&self) -> PartitionGroup {
        self.group
    }

    /// Processes about `bytes` of entries, and returns whether the compaction is complete. `next_id`
    /// allocates IDs for new SSTables.
    pub fn step(
        &mut self,
        store: &impl ChunkStore,
        bytes: usize,
        next_id: &mut dyn FnMut() -> TableId,
    ) -> Result<bool, CompactionError> {
        self.keep_first(store, next_id)?;
        let mut left = bytes;
        while left > 0 {
            let ended = self.is_prune && self.inputs.has_last_ended();
            let next = if ended { None } else { self.inputs.pop(store)? };
            let Some(entry) = next else {
                self.keep_dropped(store, next_id)?;
                self.end_table(store, None)?;
                return Ok(true);
            };
            left = left.saturating_sub(entry.key.len() + self.relocation.cost_of(&entry.state));
            if self.repairing.is_some() {
                if let Some(state) = self.repair_entry(&entry)? {
                    self.push(store, entry.key, state, entry.lsn, next_id)?;
                }
                continue;
            }
            self.count(&entry)?;
            let MergedEntry { key, state, lsn, index, superseded_bytes, .. } = entry;
            if self.is_prune && (index < self.inputs.last_index() || key == self.last) {
                continue;
            }
            if index < self.obsoleting_inputs {
                self.obsoletes = self.obsoletes.saturating_sub(superseded_bytes);
            }
            let lsn = self.retained_lsn(&key, lsn);
            if self.is_oldest && lsn == Lsn::NONE && state.is_purge_marker() {
                continue;
            }
            self.push(store, key, state, lsn, next_id)?;
        }
        Ok(false)
    }

    /// Pruning keeps the first entry even if it is obsolete, so that an SSTable remains to carry the Merkle
    /// deltas.
    fn keep_first(
        &mut self,
        store: &impl ChunkStore,
        next_id: &mut dyn FnMut() -> TableId,
    ) -> Result<(), CompactionError> {
        if !self.is_prune || !self.last.is_empty() {
            return Ok(());
        }
        match self.inputs.next_of_last()? {
            Some(InputEntry { key, state, lsn }) if self.inputs.is_next_of_newer(&key) => {
                self.push(store, key, placeholder(state), lsn, next_id)
            }
            Some(InputEntry { key, state, lsn }) => self.push(store, key, state, lsn, next_id),
            None => Ok(()),
        }
    }

    /// Keeps one dropped key if no other key is left but pruned inputs have deltas for other trees, so that
    /// an SSTable remains to carry those deltas.
    fn keep_dropped(
        &mut self,
        store: &impl ChunkStore,
        next_id: &mut dyn FnMut() -> TableId,
    ) -> Result<(), CompactionError> {
        if self.repairing.is_some() {
            self.turn_to_oldest_run(store)?;
            return self
                .carrier_entry()
                .map_or(Ok(()), |(key, state)| self.push(store, key, state, Lsn::NONE, next_id));
        }
        let has_no_merkle_deltas = self.deltas.iter().all(|(_, delta)| delta.leaves().is_empty());
        if has_no_merkle_deltas || self.writing.is_some() || !self.written.is_empty() {
            return Ok(());
        }
        // The output takes the age of the key's input, so that the same drop markers hide the key.
        let index = if self.is_prune { self.inputs.last_index() } else { 0 };
        match self.inputs.first_of(store, index)? {
            Some(InputEntry { key, state, .. }) => {
                self.clear_through = 0;
                self.age = self.inputs.age_of(index).unwrap_or(self.age);
                self.push(store, key, placeholder(state), Lsn::NONE, next_id)
            }
            None => Ok(()),
        }
    }

    fn push(
        &mut self,
        store: &impl ChunkStore,
        key: Vec<u8>,
        state: Stored,
        lsn: Lsn,
        next_id: &mut dyn FnMut() -> TableId,
    ) -> Result<(), CompactionError> {
        if self.is_full_for(&key) {
            self.end_table(store, tree_of(&key).map(|(tree, _)| tree))?;
            self.continues_partition = self.is_in_last_partition(&key);
        }
        let state = self.relocation.apply(store, self.inputs.last_table(), &key, state, next_id)?;
        let Compaction { shard, group, age, indexes, plain, writing, .. } = self;
        let begin = || TableInstaller::new(next_id(), *shard, *group, *age, *indexes, plain);
        let table = writing.get_or_insert_with(begin);
        // The output checks the order of its own keys, but does not know those of the previous output.
        if table.is_empty() && key <= self.last {
            return Err(out_of_order(table.id()).into());
        }
        table.push(store, &key, &state, lsn)?;
        self.last = key;
        Ok(())
    }

    /// Returns the result. The outputs must be synced before it is recorded in the manifest.
    pub fn finish(mut self) -> Compacted {
        // Evenly, since a later merge may take the outputs one partition at a time.
        for (outputs_left, (entry, _)) in (1..=self.written.len() as u64).rev().zip(&mut self.written) {
            entry.obsoletes = self.obsoletes / outputs_left;
            self.obsoletes -= entry.obsoletes;
        }
        let clear_through = self.clear_through;
        Compacted {
            shard: self.shard,
            removed: self.replaced,
            added: self.written,
            clear_through,
            relocated_bytes: self.relocation.bytes,
        }
    }

    /// Whether the current output should end before this key.
    fn is_full_for(&self, key: &[u8]) -> bool {
        let Some(bytes) = self.writing.as_ref().map(TableInstaller::bytes) else { return false };
        let may_end = self.continues_partition || bytes >= self.table_bytes;
        bytes >= TABLE_BYTES_MAX || (may_end && !self.is_in_last_partition(key))
    }

    fn is_in_last_partition(&self, key: &[u8]) -> bool {
        self.last.get(..PARTITION_BYTES) == key.get(..PARTITION_BYTES)
    }

    /// Adds a key to its tree's delta, if that delta is being recomputed.
    fn count(&mut self, entry: &MergedEntry) -> Result<(), CompactionError> {
        if let Some((tree, within)) = tree_of(&entry.key).filter(|(tree, _)| self.finer.contains(tree)) {
            // The tree is already present, so the depth argument is ignored.
            self.deltas.push(tree, 0, within, HashSum::of(self.inputs.fingerprint(entry)?));
        }
        Ok(())
    }

    /// Finishes the current output before a key of the tree `next`. A tree's delta is stored in the SSTable
    /// in which the tree ends.
    fn end_table(&mut self, store: &impl ChunkStore, next: Option<TreeId>) -> Result<(), CompactionError> {
        if let Some(table) = self.writing.take() {
            let sizes = self.relocation.end_table(store)?;
            let deltas = match &mut self.repairing {
                Some(repairing) => repairing.take_deltas(&mut self.deltas, next),
                None => self.deltas.take_before(next),
            };
            let (entry, meta) = table.finish(store, 0, &deltas, sizes)?;
            self.written.push((TableEntry { pruned: self.pruned, may_lack: self.may_lack, ..entry }, meta));
        }
        Ok(())
    }
}

/// The entry to write for an obsolete or dropped key that must stay. A head would keep its value on disk, and
/// so would a large register or collection, which no later compaction would count as obsolete.
fn placeholder(obsolete: Stored) -> Stored {
    match obsolete {
        Stored::State(state) if state.len() <= BLOCK_BYTES => Stored::State(state),
        Stored::State(_) | Stored::Head(_) => Stored::State(Bytes::from_static(PURGED_STATE)),
    }
}

/// Adjusts the inputs' summed deltas to the depth that suits each tree's key count, where that count is
/// known. Also returns the trees that need a greater depth, and must be recomputed from all their keys.
fn adjust_depths(
    sum: &MerkleDeltas,
    is_oldest: bool,
    has_all_keys: bool,
) -> (MerkleDeltas, BTreeSet<TreeId>) {
    let mut deltas = MerkleDeltas::default();
    let mut finer = BTreeSet::new();
    for (tree, delta) in sum.iter() {
        let wanted = depth_for(count(delta.total().keys));
        if is_oldest && has_all_keys && wanted > delta.depth() {
            deltas.add(tree, MerkleDelta::new(wanted));
            finer.insert(tree);
        } else if is_oldest {
            deltas.add(tree, delta.coarsened(wanted));
        } else {
            deltas.add(tree, delta.clone());
        }
    }
    (deltas, finer)
}
