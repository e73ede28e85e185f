//! The data of a snapshot's pin: the frozen memtables, SSTables, dropped trees and damage of one moment.
//!
//! Invariant: reads of the pinned trees return what the engine returned at that moment, whatever it does
//! afterwards. Only immutable data is shared with the engine.
//!
//! Deliberately absent: the block cache, since a backup reads each block once, and keeping the tables on
//! disk, which the shard must request.

use super::{BatchStep, Engine, EngineLimits, LookupBatch, NeedsValues, PendingFlush, Scan, ScanStep};
use crate::merkle_deltas::{end_of_tree, tree_of};
use crate::store_key::group_of;
use crate::table::Stored;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{FrozenMemtable, Lsn, MemtableKey, MemtableMap, Outbox, PartitionGroup, PinnedTables};
use anser_model::merkle::TreeId;
use bytes::Bytes;

/// An immutable view of some trees. The results for any other tree are arbitrary.
#[derive(Debug)]
pub struct PinnedData {
    /// Receives no writes, flushes or compactions.
    engine: Engine,
    tables: PinnedTables,
}

/// Whether a memtable has a key of one of the trees. Takes one search per tree in the memtable.
fn has_key_of(entries: &MemtableMap, trees: &BTreeSet<TreeId>) -> bool {
    let mut from = MemtableKey::from(Bytes::new());
    while let Some((tree, _)) = entries.range(&from).next().and_then(|(key, _)| tree_of(key.as_bytes())) {
        if trees.contains(&tree) {
            return true;
        }
        if trees.last().is_none_or(|last| *last < tree) {
            break;
        }
        from = MemtableKey::from(Bytes::from(end_of_tree(tree)));
    }
    false
}

impl Engine {
    /// Pins the current data of some trees. Returns `None` if the active memtable must be frozen first,
    /// because it has keys of them.
    pub fn pin(&self, trees: &BTreeSet<TreeId>) -> Option<PinnedData> {
        if has_key_of(self.active.entries(), trees) {
            return None;
        }
        let groups: BTreeSet<PartitionGroup> = trees.iter().map(|tree| group_of(tree.partition)).collect();
        let is_needed = |flushing: &&PendingFlush| has_key_of(&flushing.frozen.entries, trees);
        let engine = Engine {
            flushing: self.flushing.iter().filter(is_needed).cloned().collect(),
            tables: self.tables.copy_for_reads(&groups),
            damaged: self.damaged.clone(),
            masks: self.masks.clone(),
            feeds: self.feeds.clone(),
            ..Engine::new(EngineLimits { cache_bytes: 0, ..self.limits })
        };
        let mut tables = BTreeMap::new();
        for open in groups.iter().flat_map(|group| self.tables.in_group(*group)) {
            tables.insert(open.table.id(), open.bytes());
            let references = open.table.references();
            if references.trees.keys().any(|tree| trees.contains(tree)) {
                tables.extend(references.tables.iter().map(|values| (values.table, values.table_bytes)));
            }
        }
        Some(PinnedData { engine, tables: Arc::new(tables) })
    }
}

impl PinnedData {
    /// The tables that must stay readable.
    pub fn tables(&self) -> &PinnedTables {
        &self.tables
    }

    /// Gives up everything but the memtables.
    pub fn into_memtables(self) -> Vec<Arc<FrozenMemtable>> {
        self.engine.flushing.into_iter().map(|flushing| flushing.frozen).collect()
    }

    /// Like [`Engine::scan_heads`].
    pub fn scan_heads(&mut self, scan: &mut Scan, needs_values: &NeedsValues<'_>) -> ScanStep<Stored> {
        self.engine.scan_heads(scan, needs_values)
    }

    /// Like [`Engine::highest_lsn`].
    pub fn highest_lsn(&self, tree: TreeId) -> Lsn {
        self.engine.highest_lsn(tree)
    }

    /// Like [`Engine::batch`].
    pub fn batch(&mut self, batch: &mut LookupBatch, out: &mut Outbox) -> BatchStep {
        self.engine.batch(batch, out)
    }
}
