//! Writes SSTables into a [`TreeStore`], for flushes and compactions. An SSTable is live once it has been
//! synced and then listed in the manifest.
//!
//! Chunks are stored in rows (`row.rs`). Rows are preallocated as empty values, so that the tree's leaves
//! split while they are still small.

use super::manifest::TableEntry;
use super::row::{ROW_CHUNKS, preallocate, put_chunk};
use super::tree_store::{StoreError, TreeName, TreeStore};
use crate::merkle_deltas::{MerkleDeltas, tree_of};
use crate::store_key::group_of_key;
use crate::table::{Finished, Writer};
use alloc::vec::Vec;
use anser_machine::{
    FrozenMemtable, Group, GroupTrees, MemtableEntry, StoredTable, Superseded, TableId, UncompressedKeyspaces,
};
use anser_model::merkle::Fingerprint;
use bytes::Bytes;

/// Chunks stored per batch: one row, because background work can yield only between batches.
const BATCH_CHUNKS: usize = 8;
/// Chunks for which rows are preallocated at a time. Unused rows stay empty.
const PREALLOCATED_CHUNKS: u32 = 256;

/// An SSTable that is being written to the store.
#[derive(Debug)]
pub struct TableInstaller {
    writer: Writer,
    rows: RowWriter,
}

/// Packs an SSTable's chunks into rows and stores them.
#[derive(Debug)]
struct RowWriter {
    entry: TableEntry,
    /// The number of chunks whose rows are preallocated.
    allocated: u32,
    /// The row being filled.
    row: Vec<u8>,
}

impl TableInstaller {
    /// Starts an empty SSTable.
    pub fn new(
        id: TableId,
        shard: u32,
        group: Group,
        age: u64,
        indexes_tombstones: bool,
        plain: &UncompressedKeyspaces,
    ) -> TableInstaller {
        let entry =
            TableEntry { id: id.0, shard, group, age, pruned: age, may_lack: age, ..TableEntry::default() };
        let writer = Writer::new(id, indexes_tombstones, plain.clone());
        TableInstaller { writer, rows: RowWriter { entry, allocated: 0, row: Vec::new() } }
    }

    /// Adds an entry. Keys must be strictly ascending.
    pub fn push(&mut self, trees: &impl TreeStore, key: &[u8], state: &[u8]) -> Result<(), StoreError> {
        self.writer.push(key, state);
        self.rows.entry.data_bytes += entry_bytes(key, state.len());
        if self.writer.ready() < BATCH_CHUNKS {
            return Ok(());
        }
        self.rows.store(trees, &self.writer.take(), PREALLOCATED_CHUNKS)
    }

    /// The SSTable's ID.
    pub fn id(&self) -> TableId {
        TableId(self.rows.entry.id)
    }

    /// Bytes stored so far.
    pub fn bytes(&self) -> u64 {
        self.rows.entry.bytes
    }

    /// Stores the remaining chunks, and returns the manifest entry and the encoded metadata. The arguments
    /// are the bytes that the SSTable makes obsolete, and its Merkle deltas.
    pub fn finish(
        self,
        trees: &impl TreeStore,
        obsoletes: u64,
        deltas: &MerkleDeltas,
    ) -> Result<(TableEntry, Bytes), StoreError> {
        let TableInstaller { writer, mut rows } = self;
        let Finished { chunks, meta_at, meta } = writer.finish(deltas);
        rows.store(trees, &chunks, 0)?;
        rows.end_row(trees)?;
        Ok((TableEntry { meta_at, obsoletes, ..rows.entry }, meta))
    }
}

impl RowWriter {
    /// Stores chunks. If the preallocated rows run out, preallocates rows for at least `ahead` more chunks.
    fn store(&mut self, trees: &impl TreeStore, chunks: &[Vec<u8>], ahead: u32) -> Result<(), StoreError> {
        let after = self.entry.chunks.saturating_add(u32::try_from(chunks.len()).unwrap_or(u32::MAX));
        if after > self.allocated {
            let until = after.max(self.allocated.saturating_add(ahead));
            while self.allocated < until {
                preallocate(trees, TableId(self.entry.id), self.allocated)?;
                self.allocated = self.allocated.saturating_add(ROW_CHUNKS);
            }
        }
        for chunk in chunks {
            put_chunk(&mut self.row, chunk);
            self.entry.bytes += u64::try_from(chunk.len()).unwrap_or(u64::MAX);
            self.entry.chunks = self.entry.chunks.saturating_add(1);
            if self.entry.chunks.is_multiple_of(ROW_CHUNKS) {
                self.end_row(trees)?;
            }
        }
        Ok(())
    }

    /// Stores the current row.
    fn end_row(&mut self, trees: &impl TreeStore) -> Result<(), StoreError> {
        if self.row.is_empty() {
            return Ok(());
        }
        let first = self.entry.chunks.saturating_sub(1) / ROW_CHUNKS * ROW_CHUNKS;
        trees.put(TreeName::Table(TableId(self.entry.id)), &first.to_be_bytes(), &self.row)?;
        self.row.clear();
        Ok(())
    }
}

impl TableEntry {
    /// Describes the SSTable for its shard, with no dropped trees.
    pub fn with(&self, meta: Bytes) -> StoredTable {
        let TableEntry { id, group, age, data_bytes, obsoletes, pruned, bytes, .. } = *self;
        let dropped = GroupTrees::new();
        StoredTable { id: TableId(id), group, age, data_bytes, obsoletes, pruned, dropped, bytes, meta }
    }
}

/// The contribution of one entry to an SSTable's uncompressed size.
pub(crate) fn entry_bytes(key: &[u8], state_bytes: usize) -> u64 {
    u64::try_from(key.len().saturating_add(state_bytes)).unwrap_or(u64::MAX)
}

/// The uncompressed bytes that a memtable entry makes obsolete in older SSTables.
fn superseded_bytes(key: &[u8], stored: &MemtableEntry) -> u64 {
    let Superseded { fingerprint, bytes } = stored.replaces;
    if fingerprint == Fingerprint::NONE {
        0
    } else {
        entry_bytes(key, usize::try_from(bytes).unwrap_or(usize::MAX))
    }
}

/// Flushes a frozen memtable as one SSTable per partition group, with IDs from `next_id`.
pub fn write_frozen(
    trees: &impl TreeStore,
    next_id: &mut dyn FnMut() -> TableId,
    shard: u32,
    frozen: &FrozenMemtable,
) -> Result<Vec<(TableEntry, Bytes)>, StoreError> {
    let mut tables = Vec::new();
    let mut writing: Option<GroupFlush> = None;
    for (key, stored) in frozen.entries.iter() {
        let key = key.as_bytes();
        let group = group_of_key(key).unwrap_or_default();
        if let Some(before) = writing.take_if(|writing| writing.table.rows.entry.group != group) {
            tables.push(before.finish(trees)?);
        }
        let into = writing.get_or_insert_with(|| {
            let id = next_id();
            // Its ID serves as its age, which makes it newer than all earlier SSTables.
            let table = TableInstaller::new(id, shard, group, id.0, frozen.indexes_tombstones, &frozen.plain);
            GroupFlush { table, obsoletes: 0, deltas: MerkleDeltas::default() }
        });
        into.table.push(trees, key, &stored.state)?;
        into.obsoletes += superseded_bytes(key, stored);
        if let Some((tree, within)) = tree_of(key) {
            let depth = frozen.depths.get(&tree).copied().unwrap_or_default();
            into.deltas.push(tree, depth, within, stored.change());
        }
    }
    if let Some(last) = writing {
        tables.push(last.finish(trees)?);
    }
    Ok(tables)
}

/// The SSTable of one group during a flush.
struct GroupFlush {
    table: TableInstaller,
    obsoletes: u64,
    deltas: MerkleDeltas,
}

impl GroupFlush {
    fn finish(self, trees: &impl TreeStore) -> Result<(TableEntry, Bytes), StoreError> {
        self.table.finish(trees, self.obsoletes, &self.deltas)
    }
}
