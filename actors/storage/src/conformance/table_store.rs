//! The tables of one shard in memory, written and read by the production code. It has no commit log, and
//! never crashes.

use crate::compaction::{Compaction, RemainingTables, replacement};
use crate::store::row::{ROW_CHUNKS, begins};
use crate::store::{
    CompactionError, Manifest, Part, StoreError, TablePins, TreeName, TreeStore, Visit, install, recovery,
};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{
    CompactionInputs, Feedback, FrozenMemtable, Lsn, StoredTable, TableId, Ticket, UncompressedKeyspaces,
};
use bytes::Bytes;
use core::cell::RefCell;

type Tree = BTreeMap<Vec<u8>, Bytes>;

/// Trees whose values are kept compressed, so that gigabytes of repetitive data fit in memory.
#[derive(Debug, Default)]
pub struct CompressedTrees(RefCell<BTreeMap<TreeName, Tree>>);

fn decompress(value: &Bytes) -> Bytes {
    if value.is_empty() {
        return Bytes::new();
    }
    lz4_flex::block::decompress_size_prepended(value).unwrap().into()
}

fn compress(value: &[u8]) -> Bytes {
    if value.is_empty() {
        return Bytes::new();
    }
    // The copy has no spare capacity.
    Bytes::copy_from_slice(&lz4_flex::block::compress_prepend_size(value))
}

impl TreeStore for CompressedTrees {
    fn get(&self, tree: TreeName, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.0.borrow().get(&tree).and_then(|tree| tree.get(key)).map(decompress))
    }

    fn put(&self, tree: TreeName, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.0.borrow_mut().entry(tree).or_default().insert(key.to_vec(), compress(value));
        Ok(())
    }

    fn remove(&self, tree: TreeName, key: &[u8]) -> Result<(), StoreError> {
        if let Some(tree) = self.0.borrow_mut().get_mut(&tree) {
            tree.remove(key);
        }
        Ok(())
    }

    fn walk(&self, tree: TreeName, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        if let Some(tree) = self.0.borrow().get(&tree) {
            let _ = tree.iter().try_for_each(|(key, value)| visit(key, &decompress(value)));
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<TreeName>, StoreError> {
        Ok(self.0.borrow().keys().copied().collect())
    }

    fn drop_tree(&self, tree: TreeName) -> Result<(), StoreError> {
        self.0.borrow_mut().remove(&tree);
        Ok(())
    }

    fn sync_part(&self, _: Part) -> Result<(), StoreError> {
        Ok(())
    }
}

/// The tables of shard 0.
#[derive(Debug, Default)]
pub struct TableStore {
    /// The stored tables.
    pub trees: CompressedTrees,
    /// The list of the tables.
    pub manifest: Manifest,
    /// The pins, which defer the drops of compactions.
    pub pins: TablePins,
}

/// A completed compaction.
#[derive(Debug)]
pub struct Replacement {
    /// The replaced SSTables.
    pub removed: Vec<TableId>,
    /// The new SSTables.
    pub added: Vec<StoredTable>,
    /// The bytes written.
    pub bytes: u64,
    remaining: Option<RemainingTables>,
}

impl Replacement {
    /// The notification for the shard.
    pub fn into_feedback(self) -> Feedback {
        replacement(self.removed, self.added, self.remaining)
    }
}

impl TableStore {
    fn unused_ids(&self) -> impl FnMut() -> TableId + use<> {
        let mut ids = self.manifest.next_table..;
        move || TableId(ids.next().unwrap())
    }

    /// Flushes a memtable, and returns the new SSTables.
    pub fn flush(&mut self, frozen: &FrozenMemtable, through: Lsn) -> Vec<StoredTable> {
        let written = install::write_frozen(&self.trees, &mut self.unused_ids(), 0, frozen).unwrap();
        let tables = written.iter().map(|(entry, meta)| entry.with(meta.clone())).collect();
        self.pins.on_listed(written.iter().flat_map(|(entry, _)| entry.ids()));
        self.manifest.install(0, written.into_iter().map(|(entry, _)| entry), through);
        tables
    }

    /// Runs a compaction of existing SSTables, and drops the tables that it makes obsolete.
    pub fn compact(
        &mut self,
        inputs: &CompactionInputs,
        plain: &UncompressedKeyspaces,
    ) -> Result<Replacement, CompactionError> {
        let mut compaction = Compaction::begin(&self.trees, &self.manifest, 0, inputs, plain)?.unwrap();
        assert!(compaction.step(&self.trees, usize::MAX, &mut self.unused_ids())?);
        let remaining = compaction.remaining_tables(&self.trees, &self.manifest)?;
        let compacted = compaction.finish();
        let bytes = compacted.bytes();
        let mut added: Vec<StoredTable> =
            compacted.added.iter().map(|(entry, meta)| entry.with(meta.clone())).collect();
        self.pins.on_listed(compacted.added.iter().flat_map(|(entry, _)| entry.ids()));
        let entries = compacted.added.into_iter().map(|(entry, _)| entry);
        let unlisted = self.manifest.replace(&compacted.removed, entries, compacted.clear_through);
        for table in self.pins.on_unlisted(&unlisted) {
            self.trees.drop_tree(TreeName::Table(table))?;
        }
        self.manifest.fill_dropped(&mut added);
        Ok(Replacement { removed: compacted.removed, added, bytes, remaining })
    }

    /// Ends a pin, and drops the tables that only it has kept.
    pub fn unpin(&mut self, ticket: Ticket) {
        self.pins.unpin(0, ticket);
        for table in self.pins.take_released() {
            self.trees.drop_tree(TreeName::Table(table)).unwrap();
        }
    }

    /// Reads adjacent blocks, as a disk does.
    pub fn fetch(&self, ticket: Ticket, table: TableId, block: u32, count: u32) -> Feedback {
        let exists = self.manifest.lists(TreeName::Table(table)) || self.pins.deferred().contains_key(&table);
        match recovery::read_blocks(&self.trees, table, block, count) {
            _ if !exists => Feedback::TableGone { ticket },
            Ok(blocks) => Feedback::Fetched { ticket, blocks },
            Err(_) => Feedback::FetchFailed { ticket },
        }
    }

    /// Flips a bit in a chunk of a table, and returns whether the chunk exists. A second call undoes the
    /// first.
    pub fn flip_bit(&self, table: TableId, chunk: u32) -> bool {
        let tree = TreeName::Table(table);
        let key = (chunk / ROW_CHUNKS * ROW_CHUNKS).to_be_bytes();
        let mut row = self.trees.get(tree, &key).unwrap().unwrap_or_default().to_vec();
        let begin = begins(&row).nth((chunk % ROW_CHUNKS) as usize);
        let Some(first_byte) = begin.and_then(|begin| row.get_mut(begin + size_of::<u32>())) else {
            return false;
        };
        *first_byte ^= 0x40;
        self.trees.put(tree, &key, &row).unwrap();
        true
    }
}
