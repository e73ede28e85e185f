//! The tables of one shard in memory, written and read by the production code. It has no commit log, and
//! never crashes.

use crate::compaction::{Compaction, RemainingTables, replacement};
use crate::store::{
    ChunkSource, ChunkStore, CompactionError, Manifest, StoreError, TablePins, install, recovery,
};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{
    CompactionInputs, FeedHorizons, Feedback, FetchId, FrozenMemtable, Lsn, StoredTable, TableId,
    UncompressedKeyspaces,
};
use bytes::Bytes;
use core::cell::{Cell, RefCell};

/// Tables whose chunks are kept compressed, so that gigabytes of repetitive data fit in memory.
#[derive(Debug, Default)]
pub struct MemoryChunks {
    tables: RefCell<BTreeMap<TableId, Vec<Bytes>>>,
    keeps_index_copies: Cell<bool>,
}

fn decompress(stored: &[u8]) -> Vec<u8> {
    lz4_flex::block::decompress_size_prepended(stored).unwrap()
}

fn compress(chunk: &[u8]) -> Bytes {
    // The copy has no spare capacity.
    Bytes::copy_from_slice(&lz4_flex::block::compress_prepend_size(chunk))
}

impl MemoryChunks {
    /// Gives all later SSTables an index copy, as in data format 12.
    pub fn keep_index_copies(&self) {
        self.keeps_index_copies.set(true);
    }

    /// The stored tables, in order.
    pub fn tables(&self) -> Vec<TableId> {
        self.tables.borrow().keys().copied().collect()
    }

    /// All chunks of a table.
    pub fn all_of(&self, table: TableId) -> Vec<Vec<u8>> {
        self.tables.borrow().get(&table).into_iter().flatten().map(|stored| decompress(stored)).collect()
    }

    /// Replaces all chunks of a table.
    pub fn replace(&self, table: TableId, chunks: &[Vec<u8>]) {
        self.tables.borrow_mut().insert(table, chunks.iter().map(|chunk| compress(chunk)).collect());
    }

    /// Changes one chunk, and returns whether it exists.
    pub fn edit(&self, table: TableId, number: u32, edit: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut tables = self.tables.borrow_mut();
        let Some(stored) = tables.get_mut(&table).and_then(|chunks| chunks.get_mut(number as usize)) else {
            return false;
        };
        let mut chunk = decompress(stored);
        edit(&mut chunk);
        *stored = compress(&chunk);
        true
    }

    /// Removes a table.
    pub fn drop_table(&self, table: TableId) {
        self.tables.borrow_mut().remove(&table);
    }
}

impl ChunkSource for MemoryChunks {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        let tables = self.tables.borrow();
        let stored = tables.get(&table).and_then(|chunks| chunks.get(first as usize));
        Ok(Vec::from_iter(stored.map(|stored| Bytes::from(decompress(stored)))))
    }
}

impl ChunkStore for MemoryChunks {
    fn keeps_index_copies(&self) -> bool {
        self.keeps_index_copies.get()
    }

    fn append(&self, table: TableId, first: u32, bundle: &[Bytes]) -> Result<(), StoreError> {
        let mut tables = self.tables.borrow_mut();
        let chunks = tables.entry(table).or_default();
        if first == 0 {
            // A failed compaction may have used the ID.
            chunks.clear();
        }
        assert_eq!(chunks.len(), first as usize, "a bundle is out of order");
        chunks.extend(bundle.iter().map(|chunk| compress(chunk)));
        Ok(())
    }
}

/// The tables of shard 0.
#[derive(Debug, Default)]
pub struct MemoryTables {
    /// The stored tables.
    pub chunks: MemoryChunks,
    /// The list of the tables.
    pub manifest: Manifest,
    /// The pins, which defer the drops of compactions.
    pub pins: TablePins,
    /// The horizons that compactions get.
    pub horizons: FeedHorizons,
}

/// A completed compaction.
#[derive(Debug)]
pub struct TableReplacement {
    /// The replaced SSTables.
    pub removed: Vec<TableId>,
    /// The new SSTables.
    pub added: Vec<StoredTable>,
    /// The bytes written.
    pub bytes: u64,
    remaining: Option<RemainingTables>,
}

impl TableReplacement {
    /// The notification for the shard.
    pub fn into_feedback(self) -> Feedback {
        replacement(self.removed, self.added, self.remaining)
    }
}

impl MemoryTables {
    fn unused_ids(&self) -> impl FnMut() -> TableId + use<> {
        let mut ids = self.manifest.next_table..;
        move || TableId(ids.next().unwrap())
    }

    /// Flushes a memtable, and returns the new SSTables.
    pub fn flush(&mut self, frozen: &FrozenMemtable, through: Lsn) -> Vec<StoredTable> {
        let written = install::write_frozen(&self.chunks, &mut self.unused_ids(), 0, frozen).unwrap();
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
    ) -> Result<TableReplacement, CompactionError> {
        let begun = Compaction::begin(&self.chunks, &self.manifest, 0, inputs, plain)?.unwrap();
        let mut compaction = begun.with_horizons(self.horizons.clone());
        assert!(compaction.step(&self.chunks, usize::MAX, &mut self.unused_ids())?);
        let remaining = compaction.remaining_tables(&self.chunks, &self.manifest)?;
        let compacted = compaction.finish();
        let bytes = compacted.bytes();
        let mut added: Vec<StoredTable> =
            compacted.added.iter().map(|(entry, meta)| entry.with(meta.clone())).collect();
        self.pins.on_listed(compacted.added.iter().flat_map(|(entry, _)| entry.ids()));
        let entries = compacted.added.into_iter().map(|(entry, _)| entry);
        let unlisted = self.manifest.replace(&compacted.removed, entries, compacted.clear_through);
        for table in self.pins.on_unlisted(&unlisted) {
            self.chunks.drop_table(table);
        }
        self.manifest.fill_dropped(&mut added);
        Ok(TableReplacement { removed: compacted.removed, added, bytes, remaining })
    }

    /// Ends a pin, and drops the tables that only it has kept.
    pub fn unpin(&mut self, ticket: FetchId) {
        self.pins.unpin(0, ticket);
        for table in self.pins.take_released() {
            self.chunks.drop_table(table);
        }
    }

    /// Reads adjacent blocks, as a disk does.
    pub fn fetch(&self, ticket: FetchId, table: TableId, block: u32, count: u32) -> Feedback {
        let exists = self.manifest.lists(table) || self.pins.deferred().contains_key(&table);
        match recovery::read_blocks(&self.chunks, table, block, count) {
            _ if !exists => Feedback::TableGone { ticket },
            Ok(blocks) => Feedback::Fetched { ticket, blocks },
            Err(_) => Feedback::FetchFailed { ticket },
        }
    }

    /// Flips a bit in a chunk of a table, and returns whether the chunk exists. A second call undoes the
    /// first.
    pub fn flip_bit(&self, table: TableId, chunk: u32) -> bool {
        self.chunks.edit(table, chunk, |stored| stored[0] ^= 0x40)
    }
}
