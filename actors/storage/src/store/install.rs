//! Writes SSTables into a [`ChunkStore`], for flushes and compactions. An SSTable is live once it has been
//! synced, together with its value tables and its index copy, and then listed in the manifest (I-100).
//!
//! I-146: an SSTable whose keys are out of order is never listed.

use super::chunks::{BUNDLE_CHUNKS, ChunkStore, ChunkWriter};
use super::index_copy::IndexCopyWriter;
use super::manifest::TableEntry;
use super::tree_store::StoreError;
use super::value_table::ValueTableWriter;
use crate::merkle_deltas::{MerkleDeltas, tree_of};
use crate::store_key::group_of_key;
use crate::table::references::{ReferenceCounter, ValueTableSizes};
use crate::table::{FinishedTable, Head, Stored, TableEncoder};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use anser_machine::{
    FrozenMemtable, GroupTrees, Lsn, MemtableEntry, PartitionGroup, StoredTable, Superseded, TableId,
    TableIndexes, UncompressedKeyspaces,
};
use anser_model::merkle::Fingerprint;
use bytes::Bytes;

/// An SSTable that is being written to the store.
#[derive(Debug)]
pub struct TableInstaller {
    writer: TableEncoder,
    output: ChunkWriter,
    entry: TableEntry,
    references: ReferenceCounter,
    copy: Option<IndexCopyWriter>,
}

impl TableInstaller {
    /// Starts an empty SSTable.
    pub fn new(
        id: TableId,
        shard: u32,
        group: PartitionGroup,
        age: u64,
        indexes: TableIndexes,
        plain: &UncompressedKeyspaces,
    ) -> TableInstaller {
        let entry =
            TableEntry { id: id.0, shard, group, age, pruned: age, may_lack: age, ..TableEntry::default() };
        let writer = TableEncoder::new(id, indexes, plain.clone());
        TableInstaller {
            writer,
            output: ChunkWriter::new(id),
            entry,
            references: ReferenceCounter::default(),
            copy: None,
        }
    }

    /// Adds an entry. Refuses a key that is out of order, since lookups would miss it and its neighbours.
    pub fn push(
        &mut self,
        store: &impl ChunkStore,
        key: &[u8],
        stored: &Stored,
        lsn: Lsn,
    ) -> Result<(), StoreError> {
        if !self.writer.admits(key) {
            return Err(out_of_order(self.id()));
        }
        self.writer.push_stored(key, stored, lsn);
        if let Stored::Head(head) = stored {
            self.references.add(key, head.location);
        }
        // The first key decides, so that a copy has all keys.
        if self.is_empty() && store.keeps_index_copies() {
            self.copy = Some(IndexCopyWriter::new(self.entry.id));
        }
        if let Some(copy) = &mut self.copy {
            copy.push(store, self.writer.current_block(), key)?;
        }
        self.entry.data_bytes += entry_bytes(key, stored.state_bytes());
        if self.writer.ready() < BUNDLE_CHUNKS as usize {
            return Ok(());
        }
        self.output.extend(store, self.writer.take())
    }

    /// The SSTable's ID.
    pub fn id(&self) -> TableId {
        self.output.table
    }

    /// Whether the SSTable has no entry yet.
    pub fn is_empty(&self) -> bool {
        self.entry.data_bytes == 0
    }

    /// Bytes stored so far.
    pub fn bytes(&self) -> u64 {
        self.output.bytes
    }

    /// Stores the remaining chunks, and returns the manifest entry and the encoded metadata. The arguments
    /// are the bytes that the SSTable makes obsolete, its Merkle deltas, and the sizes of its value tables.
    pub fn finish(
        self,
        store: &impl ChunkStore,
        obsoletes: u64,
        deltas: &MerkleDeltas,
        sizes: &ValueTableSizes,
    ) -> Result<(TableEntry, Bytes), StoreError> {
        let TableInstaller { writer, mut output, entry, references, copy } = self;
        let references = references.totals(sizes).ok_or_else(|| {
            StoreError::Corrupt(format!("the heads for SSTable {} do not match their value tables", entry.id))
        })?;
        let FinishedTable { chunks, meta_at, meta } = writer.finish_with(deltas, &references);
        output.extend(store, chunks)?;
        output.end_bundle(store)?;
        let copy = copy.map(|copy| copy.finish(store, &meta)).transpose()?;
        let value_tables = references.tables.iter().map(|used| (used.table, used.table_bytes)).collect();
        Ok((
            TableEntry {
                meta_at,
                obsoletes,
                chunks: output.chunks,
                bytes: output.bytes,
                value_tables,
                copy,
                ..entry
            },
            meta,
        ))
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

/// The error for a key that does not sort after its predecessor in an output.
pub(crate) fn out_of_order(output: TableId) -> StoreError {
    StoreError::Corrupt(format!("a key for the new SSTable {} is out of order", output.0))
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

/// The value table of a flush, if it has one.
#[derive(Default)]
struct Separated<'a> {
    /// The heads of its states, by key.
    heads: BTreeMap<&'a [u8], Head>,
    sizes: ValueTableSizes,
}

/// Writes the large states of a memtable to a value table, if there are enough of them.
fn separate<'a>(
    store: &impl ChunkStore,
    next_id: &mut dyn FnMut() -> TableId,
    frozen: &'a FrozenMemtable,
) -> Result<Separated<'a>, StoreError> {
    let mut separated = Separated::default();
    let separation = frozen.separation;
    let mut large = Vec::new();
    for (key, MemtableEntry { state, .. }) in frozen.entries.iter() {
        if let Some(metadata) = Head::metadata_of(state, separation.inline_bytes_max) {
            large.push((key.as_bytes(), state, metadata));
        }
    }
    let large_bytes: usize = large.iter().map(|(_, state, _)| state.len()).sum();
    if large.is_empty() || large_bytes < separation.table_bytes_min {
        return Ok(separated);
    }
    let mut writer = ValueTableWriter::new(next_id(), &frozen.plain);
    for (key, state, metadata) in large {
        let location = writer.push(store, key, state)?;
        separated.heads.insert(key, Head { location, state_bytes: state.len(), metadata });
    }
    separated.sizes.insert(writer.id(), writer.finish(store)?);
    Ok(separated)
}

/// Flushes a frozen memtable as one SSTable per partition group and at most one value table, with IDs from
/// `next_id`.
pub fn write_frozen(
    store: &impl ChunkStore,
    next_id: &mut dyn FnMut() -> TableId,
    shard: u32,
    frozen: &FrozenMemtable,
) -> Result<Vec<(TableEntry, Bytes)>, StoreError> {
    let Separated { mut heads, sizes } = separate(store, next_id, frozen)?;
    let mut tables = Vec::new();
    let mut writing: Option<GroupFlush> = None;
    for (key, stored) in frozen.entries.iter() {
        let key = key.as_bytes();
        let group = group_of_key(key).unwrap_or_default();
        if let Some(before) = writing.take_if(|writing| writing.table.entry.group != group) {
            tables.push(before.finish(store, &sizes)?);
        }
        let into = writing.get_or_insert_with(|| {
            let id = next_id();
            // Its ID serves as its age, which makes it newer than all earlier SSTables.
            let table = TableInstaller::new(id, shard, group, id.0, frozen.indexes, &frozen.plain);
            GroupFlush { table, obsoletes: 0, deltas: MerkleDeltas::default() }
        });
        let entry =
            heads.remove(key.as_ref()).map_or_else(|| Stored::State(stored.state.clone()), Stored::Head);
        let position = tree_of(key);
        let lsn = position.map_or(Lsn::NONE, |(tree, _)| frozen.stored_lsn(tree.keyspace, stored));
        into.table.push(store, key, &entry, lsn)?;
        into.obsoletes += superseded_bytes(key, stored);
        if let Some((tree, within)) = position {
            let depth = frozen.depths.get(&tree).copied().unwrap_or_default();
            into.deltas.push(tree, depth, within, stored.change());
        }
    }
    if let Some(last) = writing {
        tables.push(last.finish(store, &sizes)?);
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
    fn finish(
        self,
        store: &impl ChunkStore,
        sizes: &ValueTableSizes,
    ) -> Result<(TableEntry, Bytes), StoreError> {
        self.table.finish(store, self.obsoletes, &self.deltas, sizes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::shard::{key, state};
    use crate::conformance::table_store::MemoryTables;
    use anser_machine::CompactionInputs;

    #[test]
    fn a_key_that_is_out_of_order_is_refused() {
        let store = MemoryTables::default();
        let mut table =
            TableInstaller::new(TableId(1), 0, 0, 1, TableIndexes::Dense, &UncompressedKeyspaces::default());
        let mut push = |number| {
            table.push(&store.chunks, key(number).as_bytes(), &Stored::State(state(1, 5)), Lsn::NONE)
        };
        assert_eq!(push(1), Ok(()));
        assert_eq!([push(0), push(1)], [0, 1].map(|_| Err(out_of_order(TableId(1)))));
        assert_eq!(push(2), Ok(()));
    }

    #[test]
    fn a_compaction_that_yields_keys_out_of_order_keeps_its_input() {
        let mut store = MemoryTables::default();
        let mut writer = TableEncoder::new(TableId(0), TableIndexes::Dense, UncompressedKeyspaces::default());
        [0, 2, 1, 3].into_iter().for_each(|number| writer.push(key(number).as_bytes(), &state(1, 5)));
        let FinishedTable { chunks, meta_at, .. } = writer.finish(&MerkleDeltas::default());
        let mut output = ChunkWriter::new(TableId(0));
        output.extend(&store.chunks, chunks).unwrap();
        output.end_bundle(&store.chunks).unwrap();
        store.manifest.install(
            0,
            [TableEntry { meta_at, chunks: output.chunks, ..TableEntry::default() }],
            Lsn(1),
        );
        let before = store.manifest.clone();
        let merged = store.compact(&CompactionInputs::Adjacent(alloc::vec![TableId(0)]), &Default::default());
        assert_eq!((merged.unwrap_err().error, store.manifest), (out_of_order(TableId(1)), before));
    }
}
