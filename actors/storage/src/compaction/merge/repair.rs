//! The compaction that removes corruption: rewrites one damaged SSTable, and corrects the Merkle trees.
//!
//! The output has the SSTable's readable entries, and a purge marker for each older entry that its holes
//! [hide](crate::mask). Lookups therefore return the same before and after. In the partitions with holes, the
//! output's Merkle deltas are the sums of all visible keys minus the deltas of all other SSTables, both taken
//! from the SSTables at the start.
//!
//! Invariant (I-145): afterwards, each Merkle leaf of those partitions equals the sum of its keys.

use super::Compaction;
use crate::mask::{has_lost_value, masks_of};
use crate::merkle_deltas::{MerkleDeltas, tree_of};
use crate::store::merge_iterator::{MergeIterator, MergedEntry};
use crate::store::recovery::stored_table;
use crate::store::{ChunkSource, ChunkStore, CompactionError, Manifest, TableEntry};
use crate::store_key::{StoreKey, bounds_of};
use crate::table::{PURGED_STATE, Stored};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{DamagedPart, DamagedTable, Feedback, HoleMask, Repair, StoredTable, TableId};
use anser_model::merkle::{HashSum, MerkleDelta, TreeId};
use bytes::Bytes;

/// The progress of a repair.
#[derive(Debug)]
pub(super) struct Repairing {
    request: Arc<Repair>,
    /// The request's damaged SSTables that still exist.
    damaged: Vec<DamagedTable>,
    /// The masks of their holes.
    masks: Vec<HoleMask>,
    /// The sums of the visible keys, for the trees whose deltas are in no output yet.
    sums: MerkleDeltas,
    /// An SSTable of the oldest run, if the deltas are held back for a separate output in that run.
    oldest: Option<TableEntry>,
}

impl Repairing {
    /// Takes the deltas for an output that ends before the tree `next`.
    pub fn take_deltas(&mut self, of_inputs: &mut MerkleDeltas, next: Option<TreeId>) -> MerkleDeltas {
        if self.oldest.is_some() {
            return MerkleDeltas::default();
        }
        let mut deltas = of_inputs.take_before(next);
        self.sums.take_before(next).iter().for_each(|(tree, sum)| deltas.add(tree, sum.clone()));
        deltas
    }

    fn is_recomputed(&self, tree: TreeId) -> bool {
        self.request.partitions.contains(&tree.partition)
    }

    fn has_lost_index(&self, entry: &TableEntry) -> bool {
        self.damaged.iter().any(|damaged| damaged.id.0 == entry.id && damaged.is_index_lost)
    }
}

/// The SSTables of a repaired group that the repair leaves unchanged.
#[derive(Debug)]
pub struct RemainingTables {
    repair: Arc<Repair>,
    tables: Vec<StoredTable>,
}

/// The notification for a shard whose SSTables a compaction has replaced. Only a repair has `remaining` ones.
pub fn replacement(
    removed: Vec<TableId>,
    added: Vec<StoredTable>,
    remaining: Option<RemainingTables>,
) -> Feedback {
    match remaining {
        Some(RemainingTables { repair, tables }) => {
            Feedback::GroupRepaired { repair, tables: [tables, added].concat() }
        }
        None => Feedback::TablesReplaced { removed, added },
    }
}

fn purged() -> Stored {
    Stored::State(Bytes::from_static(PURGED_STATE))
}

impl Compaction {
    pub(super) fn begin_repair(
        store: &impl ChunkSource,
        manifest: &Manifest,
        shard: u32,
        request: &Arc<Repair>,
    ) -> Result<Compaction, CompactionError> {
        let mut entries: Vec<&TableEntry> =
            manifest.tables_of(shard).filter(|entry| entry.group == request.group).collect();
        entries.sort_by_key(|entry| core::cmp::Reverse(entry.age));
        let exists = |damaged: &&DamagedTable| entries.iter().any(|entry| entry.id == damaged.id.0);
        let damaged: Vec<DamagedTable> = request.damaged.iter().filter(exists).cloned().collect();
        let mut masks = request.masks.clone();
        masks.retain(|mask| damaged.iter().any(|table| table.id == mask.sstable));
        let mut repairing = Repairing {
            request: request.clone(),
            damaged,
            masks,
            oldest: None,
            sums: MerkleDeltas::default(),
        };

        let recomputed =
            bounds_of(*request.partitions.start()).start..bounds_of(*request.partitions.end()).end;
        let mut inputs = MergeIterator::default();
        let mut deltas = MerkleDeltas::default();
        for entry in entries.iter().filter(|entry| !repairing.has_lost_index(entry)) {
            let is_replaced = entry.id == request.sstable.0;
            let keys = (!is_replaced).then_some(&recomputed);
            let damaged = repairing.damaged.iter().find(|damaged| damaged.id.0 == entry.id);
            for (tree, delta) in inputs.add(store, manifest, entry, keys, damaged)?.iter() {
                match (repairing.is_recomputed(tree), is_replaced) {
                    (false, true) => deltas.add(tree, delta.clone()),
                    (false, false) => {}
                    // Only its depth counts.
                    (true, true) => deltas.add(tree, MerkleDelta::new(delta.depth())),
                    (true, false) => deltas.add(tree, delta.negated()),
                }
            }
        }

        // Without an SSTable to replace, the correction joins the oldest run. No merge that recomputes the
        // trees from their keys can then remove the error but keep the correction.
        let replaced = entries.iter().find(|entry| entry.id == request.sstable.0);
        let no_table = TableEntry { shard, group: request.group, ..TableEntry::default() };
        let like = replaced.or(entries.last()).copied().unwrap_or(&no_table);
        // So does the correction for lost log records, whose error lies beneath their undamaged stand-in.
        let is_stand_in = |table: &DamagedTable| {
            table.id == request.sstable && !table.is_index_lost && table.blocks.is_empty()
        };
        if repairing.damaged.iter().any(is_stand_in) {
            repairing.oldest = entries.last().copied().filter(|oldest| oldest.age < like.age).cloned();
        }
        let newest = entries.iter().map(|entry| entry.age.max(entry.may_lack)).max().unwrap_or_default();
        Ok(Compaction {
            pruned: like.pruned,
            may_lack: newest,
            replaced: replaced.map(|entry| TableId(entry.id)).into_iter().collect(),
            obsoletes: replaced.map_or(0, |entry| entry.obsoletes),
            repairing: Some(repairing),
            ..Compaction::new(manifest, like, inputs, deltas)
        })
    }

    /// Adds a key's newest readable entry to its Merkle sum, and returns the key's entry for the output, if
    /// any.
    pub(super) fn repair_entry(&mut self, entry: &MergedEntry) -> Result<Option<Stored>, CompactionError> {
        let Some(repairing) = &mut self.repairing else { return Ok(None) };
        let MergedEntry { key, state, sstable, age, .. } = entry;
        let replaced = repairing.request.sstable;
        let inputs = &self.inputs;
        let masks: Vec<&HoleMask> = masks_of(&repairing.masks, key, move |id| inputs.table(id)).collect();
        let is_value_lost =
            repairing.damaged.iter().any(|table| table.id == *sstable && has_lost_value(table, state));
        let own_age = masks.iter().find(|mask| mask.sstable == replaced).map(|mask| mask.age);
        let needs_marker = Some(*age) < own_age || (is_value_lost && *sstable == replaced);
        if own_age.is_some() {
            // The writes that replaced the lost entries did not know the size of older ones.
            self.obsoletes += if needs_marker { entry.bytes() } else { 0 } + entry.superseded_bytes;
        }
        let is_visible = !is_value_lost && masks.iter().all(|mask| *age >= mask.age);
        if let Some((tree, within)) = tree_of(key).filter(|(tree, _)| repairing.is_recomputed(*tree))
            && is_visible
        {
            let depth = self.deltas.of(tree).map_or(0, |delta| delta.depth());
            repairing.sums.push(tree, depth, within, HashSum::of(self.inputs.fingerprint(entry)?));
        }
        Ok(if needs_marker { Some(purged()) } else { (*sstable == replaced).then(|| state.clone()) })
    }

    /// After the last entry: if the deltas were held back, ends the output, and lets the next join the oldest
    /// run.
    pub(super) fn turn_to_oldest_run(&mut self, store: &impl ChunkStore) -> Result<(), CompactionError> {
        if self.repairing.as_ref().is_some_and(|repairing| repairing.oldest.is_some()) {
            self.end_table(store, None)?;
        }
        if let Some(oldest) = self.repairing.as_mut().and_then(|repairing| repairing.oldest.take()) {
            self.age = oldest.age;
            self.pruned = oldest.pruned;
            self.last.clear();
        }
        Ok(())
    }

    /// If a repair has Merkle deltas but no entry, an entry with which an SSTable can carry them.
    pub(super) fn carrier_entry(&self) -> Option<(Vec<u8>, Stored)> {
        if !self.last.is_empty() {
            return None;
        }
        let repairing = self.repairing.as_ref()?;
        let mut total = self.deltas.clone();
        repairing.sums.iter().for_each(|(tree, sum)| total.add(tree, sum.clone()));
        let partition = *repairing.request.partitions.start();
        let key = StoreKey::unused(partition);
        total.iter().any(|(_, delta)| !delta.leaves().is_empty()).then(|| (key.as_bytes().to_vec(), purged()))
    }

    /// For a finished repair, reads what its shard needs to rebuild the group's Merkle trees. `manifest` must
    /// be current, and stay so until the result is installed.
    pub fn remaining_tables(
        &self,
        store: &impl ChunkSource,
        manifest: &Manifest,
    ) -> Result<Option<RemainingTables>, CompactionError> {
        let Some(repairing) = &self.repairing else { return Ok(None) };
        let remains = |entry: &&TableEntry| {
            entry.group == self.group
                && !self.replaced.contains(&TableId(entry.id))
                && !repairing.has_lost_index(entry)
        };
        let read = |entry: &TableEntry| {
            stored_table(store, manifest, entry)
                .map_err(|error| CompactionError::at(TableId(entry.id), DamagedPart::Index, error))
        };
        let tables = manifest.tables_of(self.shard).filter(remains).map(read).collect::<Result<_, _>>()?;
        Ok(Some(RemainingTables { repair: repairing.request.clone(), tables }))
    }
}
