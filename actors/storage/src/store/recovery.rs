//! Opens a store after a restart, recovers each shard's SSTables and log, and reads SSTable blocks.

use super::cell;
use super::chunks::{ChunkReader, ChunkSource};
use super::log;
use super::manifest::{Manifest, TableEntry};
use super::segments::{Segment, Segments};
use super::tree_store::{StoreError, TreeName, TreeStore};
use crate::table::{self, TableMeta, chunk};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use anser_machine::{DamagedTable, FETCH_BYTES_MAX, LogRecord, Lsn, PartitionGroup, StoredTable, TableId};
use bytes::Bytes;

/// Maximum blocks per read.
const READ_BLOCKS_MAX: usize = 64;
/// Maximum number of unsealed segments at the end of the log: the current one and its prepared successor.
const OPEN_SEGMENTS_MAX: usize = 2;

/// The recovered state of a store.
#[derive(Debug, Default)]
pub struct RecoveredStore {
    /// The manifest.
    pub manifest: Manifest,
    /// The log segments, all sealed.
    pub segments: Segments,
    /// The segments that end in a torn group.
    pub torn: Vec<u64>,
    /// The number of pieces in each segment.
    pub pieces: BTreeMap<u64, u64>,
    /// The log records that are in no SSTable yet.
    pub unflushed: Unflushed,
}

/// Unflushed log records, by shard and LSN. Duplicates are merged, since an old segment's live records may
/// have been appended again. The records fit in memory because [`crate::LOG_PER_MEMTABLE`] bounds them.
#[derive(Debug, Default)]
pub struct Unflushed {
    records: BTreeMap<u32, BTreeMap<Lsn, Bytes>>,
    /// Shards for which these records are no longer available.
    taken: BTreeSet<u32>,
}

impl Unflushed {
    pub(super) fn of(by_shard: BTreeMap<u32, Vec<LogRecord>>) -> Unflushed {
        let mut unflushed = Unflushed::default();
        for (shard, records) in by_shard {
            let by_lsn = records.into_iter().map(|record| (record.lsn, record.bytes));
            unflushed.records.insert(shard, by_lsn.collect());
        }
        unflushed
    }

    fn add(&mut self, entry: &log::LogEntry<&[u8]>, manifest: &Manifest) {
        if entry.lsn > manifest.flushed(entry.shard) {
            let of_shard = self.records.entry(entry.shard).or_default();
            of_shard.insert(entry.lsn, Bytes::copy_from_slice(entry.bytes));
        }
    }

    /// Checks that no shard's LSNs have gaps. Valid segments are not enough: on a faulty disk, individual
    /// trees can roll back to an earlier state.
    fn check(&self, manifest: &Manifest) -> Result<(), StoreError> {
        for (shard, records) in &self.records {
            let mut expected = (manifest.flushed(*shard).0..).skip(1).zip(records.keys());
            if let Some((expected, _)) = expected.find(|(at, lsn)| *at != lsn.0) {
                let problem =
                    format!("the commit log of shard {shard}: the record at LSN {expected} is missing");
                return Err(StoreError::Corrupt(problem));
            }
        }
        Ok(())
    }

    /// Discards a shard's records, because it has written more since they were read.
    pub fn forget(&mut self, shard: u32) {
        self.taken.insert(shard);
        self.records.remove(&shard);
    }

    /// Takes a shard's records and next LSN. Succeeds only once, since the shard may write more afterwards.
    pub fn take_once(&mut self, manifest: &Manifest, shard: u32) -> Option<(Vec<LogRecord>, Lsn)> {
        self.taken.insert(shard).then(|| self.take(manifest, shard))
    }

    /// A shard's records in order, without dropped ones, and its next LSN.
    fn take(&mut self, manifest: &Manifest, shard: u32) -> (Vec<LogRecord>, Lsn) {
        let records = self.records.remove(&shard).unwrap_or_default();
        let last = records.last_key_value().map_or(manifest.flushed(shard), |(lsn, _)| *lsn);
        let records = records.into_iter().filter(|(lsn, bytes)| !manifest.is_dropped(shard, *lsn, bytes));
        let records = records.map(|(lsn, bytes)| LogRecord { lsn, bytes }).collect();
        (records, Lsn(last.0 + 1))
    }
}

impl RecoveredStore {
    /// Whether the store is at least as recent as a position recorded earlier: `changes` manifest changes,
    /// and `pieces` pieces in `segment`. If not, it was rolled back.
    pub fn has_reached(&self, changes: u64, segment: u64, pieces: u64) -> bool {
        let dropped = segment < self.manifest.next_segment;
        let written = self.pieces.get(&segment).map_or(dropped, |found| *found >= pieces);
        self.manifest.changes >= changes && (written || pieces == 0)
    }
}

/// Opens a store with the manifest of its catalogue: verifies the slots and the entire log, and drops
/// unlisted segments. SSTables are verified when they are read, and a corrupt one does not keep the store
/// from opening. A protected log is opened by [`log_recovery`](super::log_recovery) instead.
pub fn open(trees: &impl TreeStore, manifest: Manifest) -> Result<RecoveredStore, StoreError> {
    open_with_progress(trees, manifest, &mut |_, _| ())
}

/// Like [`open`], but reports progress as the number of log segments read and their total.
pub fn open_with_progress(
    trees: &impl TreeStore,
    mut manifest: Manifest,
    on_progress: &mut dyn FnMut(usize, usize),
) -> Result<RecoveredStore, StoreError> {
    let names = trees.names()?;
    // A corrupt tree may survive its drop, so its name must never be reused.
    for name in &names {
        if let TreeName::Log(segment) = name {
            manifest.next_segment = manifest.next_segment.max(segment.saturating_add(1));
        }
    }
    for name in manifest.unlisted(&names) {
        trees.drop_tree(name)?;
    }
    cell::sweep_tree(trees, TreeName::Slots)?;
    cell::check_tree(trees, TreeName::Slots)?;
    let mut opened = RecoveredStore { manifest, ..RecoveredStore::default() };
    for (index, segment) in opened.manifest.segments.iter().copied().enumerate() {
        on_progress(index, opened.manifest.segments.len());
        if !names.contains(&TreeName::Log(segment)) {
            return Err(StoreError::Corrupt(format!("commit log segment {segment} is missing")));
        }
        let mut record_bytes = BTreeMap::new();
        let mut keep = |entry: log::LogEntry<&[u8]>| {
            if entry.lsn > opened.manifest.flushed(entry.shard) {
                *record_bytes.entry(entry.shard).or_default() += entry.bytes.len() as u64;
            }
            opened.unflushed.add(&entry, &opened.manifest);
        };
        let log::Replayed { last, bytes, pieces, torn } = log::replay(trees, segment, &mut keep)?;
        opened.pieces.insert(segment, pieces);
        *opened.segments.entry(segment) = Segment { last, record_bytes, bytes, sealed: true };
        if torn {
            opened.torn.push(segment);
        }
    }
    opened.unflushed.check(&opened.manifest)?;
    Ok(opened)
}

/// The recovered SSTables of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardTables {
    /// The readable SSTables, with their metadata.
    pub tables: Vec<StoredTable>,
    /// The SSTables whose index is unreadable.
    pub corrupt: Vec<DamagedTable>,
}

/// Reads and verifies the metadata of a shard's SSTables, and notes their dropped trees.
pub fn tables_of(
    store: &impl ChunkSource,
    manifest: &Manifest,
    shard: u32,
) -> Result<ShardTables, StoreError> {
    read_tables(store, manifest, manifest.tables_of(shard))
}

/// Like [`tables_of`], one partition group at a time. The encoded metadata of a shard is several times the
/// size of what the shard keeps of it.
pub fn tables_by_group<'a>(
    store: &'a impl ChunkSource,
    manifest: &'a Manifest,
    shard: u32,
) -> impl Iterator<Item = Result<ShardTables, StoreError>> {
    let mut groups: BTreeMap<PartitionGroup, Vec<&TableEntry>> = BTreeMap::new();
    manifest.tables_of(shard).for_each(|entry| groups.entry(entry.group).or_default().push(entry));
    groups.into_values().map(|entries| read_tables(store, manifest, entries))
}

fn read_tables<'a>(
    store: &impl ChunkSource,
    manifest: &Manifest,
    entries: impl IntoIterator<Item = &'a TableEntry>,
) -> Result<ShardTables, StoreError> {
    let mut read = ShardTables::default();
    for entry in entries {
        match stored_table(store, manifest, entry) {
            Ok(table) => read.tables.push(table),
            Err(StoreError::Corrupt(_) | StoreError::Unreadable(_)) => {
                let TableEntry { id, group, age, .. } = *entry;
                let blocks = BTreeSet::new();
                read.corrupt.push(DamagedTable { id: TableId(id), group, age, is_index_lost: true, blocks });
            }
            Err(failed @ StoreError::Failed(_)) => return Err(failed),
        }
    }
    Ok(read)
}

/// Reads and verifies the metadata of one SSTable.
pub(crate) fn stored_table(
    store: &impl ChunkSource,
    manifest: &Manifest,
    entry: &TableEntry,
) -> Result<StoredTable, StoreError> {
    let meta = meta_of(store, entry)?;
    TableMeta::open(TableId(entry.id), meta.clone()).map_err(|error| corrupt(entry.id, &error))?;
    Ok(StoredTable { dropped: manifest.dropped_in(entry), ..entry.with(meta) })
}

/// Reads a shard's unflushed log records in order, without dropped ones, and its next LSN.
///
/// Other shards may write concurrently, but this one must not. Its earlier appends must be synced, so that no
/// record is returned that a power failure could undo.
pub fn log_of(
    trees: &impl TreeStore,
    manifest: &Manifest,
    shard: u32,
) -> Result<(Vec<LogRecord>, Lsn), StoreError> {
    let mut unflushed = Unflushed::default();
    let sealed = manifest.segments.len().saturating_sub(OPEN_SEGMENTS_MAX);
    for (index, segment) in manifest.segments.iter().enumerate() {
        let mut visit = |entry: log::LogEntry<&[u8]>| {
            if entry.shard == shard {
                unflushed.add(&entry, manifest);
            }
        };
        // Other shards may be appending to the open segments.
        let replay = if index < sealed { log::replay } else { log::replay_open };
        replay(trees, *segment, &mut visit)?;
    }
    unflushed.check(manifest)?;
    Ok(unflushed.take(manifest, shard))
}

/// The unflushed records of a segment.
pub fn unflushed_in(
    trees: &impl TreeStore,
    manifest: &Manifest,
    segment: u64,
) -> Result<Vec<log::LogEntry>, StoreError> {
    let mut rest = Vec::new();
    log::replay(trees, segment, &mut |entry| {
        if entry.lsn > manifest.flushed(entry.shard) {
            let log::LogEntry { shard, lsn, bytes } = entry;
            rest.push(log::LogEntry { shard, lsn, bytes: Bytes::copy_from_slice(bytes) });
        }
    })?;
    Ok(rest)
}

/// Reads, verifies and decompresses one SSTable block.
pub fn read_block(store: &impl ChunkSource, table: TableId, block: u32) -> Result<Bytes, StoreError> {
    read_block_of(store, &mut ChunkReader::of(table), block).map(|(content, _)| content)
}

/// Reads, verifies and decompresses up to `count` adjacent blocks, starting at `first`. Stops early at
/// [`FETCH_BYTES_MAX`] or at an unreadable block, and fails only if the first block is unreadable.
pub fn read_blocks(
    store: &impl ChunkSource,
    table: TableId,
    first: u32,
    count: u32,
) -> Result<Vec<Bytes>, StoreError> {
    let mut reader = ChunkReader::of(table);
    read_blocks_by(table, first, count, &mut |number| reader.chunk(store, number))
}

/// Returns an SSTable's chunk by number, if it exists.
pub type GetChunk<'a> = dyn FnMut(u32) -> Result<Option<Bytes>, StoreError> + 'a;

/// Like [`read_blocks`], with chunks supplied by the caller.
pub fn read_blocks_by(
    table: TableId,
    first: u32,
    count: u32,
    get: &mut GetChunk<'_>,
) -> Result<Vec<Bytes>, StoreError> {
    let (content, mut next) = read_block_by(table, first, get)?;
    let mut bytes = content.len();
    let mut blocks = Vec::with_capacity(usize::try_from(count).unwrap_or_default().min(READ_BLOCKS_MAX));
    blocks.push(content);
    for _ in 1..count {
        if bytes >= FETCH_BYTES_MAX || blocks.len() >= READ_BLOCKS_MAX {
            break;
        }
        let Ok((content, after)) = read_block_by(table, next, get) else { break };
        bytes += content.len();
        next = after;
        blocks.push(content);
    }
    Ok(blocks)
}

/// Reads a block, and also returns the number of the next one.
pub(crate) fn read_block_of(
    store: &impl ChunkSource,
    reader: &mut ChunkReader,
    block: u32,
) -> Result<(Bytes, u32), StoreError> {
    read_block_by(reader.table(), block, &mut |number| reader.chunk(store, number))
}

fn read_block_by(table: TableId, block: u32, get: &mut GetChunk<'_>) -> Result<(Bytes, u32), StoreError> {
    let (packed, chunks) = read_chunks(table, block, get)?;
    let content = table::block::unpack(&packed).map_err(|error| corrupt(table.0, &error))?;
    Ok((content, block.saturating_add(chunks)))
}

/// Reads an SSTable's encoded metadata, from its index copy if its own is damaged (I-202).
pub(crate) fn meta_of(store: &impl ChunkSource, entry: &TableEntry) -> Result<Bytes, StoreError> {
    let own = own_meta_of(store, entry);
    let is_damaged = matches!(own, Err(StoreError::Corrupt(_) | StoreError::Unreadable(_)));
    match entry.copy {
        Some(copy) if is_damaged => match super::index_copy::read_meta(store, copy) {
            // The index counts as corrupt only if both are, since a retry may read the other one.
            Err(StoreError::Corrupt(_)) => own,
            copied => copied,
        },
        Some(_) | None => own,
    }
}

/// Reads the encoded metadata at the end of an SSTable.
pub(super) fn own_meta_of(store: &impl ChunkSource, entry: &TableEntry) -> Result<Bytes, StoreError> {
    let mut reader = ChunkReader::of(TableId(entry.id));
    let read = read_chunks(reader.table(), entry.meta_at, &mut |number| reader.chunk(store, number));
    read.map(|(meta, _)| meta)
}

fn read_chunks(table: TableId, first: u32, get: &mut GetChunk<'_>) -> Result<(Bytes, u32), StoreError> {
    chunk::join(table, first, |number| get(number).map_err(ChunkReadError::Store)).map_err(
        |error| match error {
            ChunkReadError::Store(error) => error,
            ChunkReadError::Chunk(error) => corrupt(table.0, &error),
        },
    )
}

/// Why chunks could not be read.
pub(super) enum ChunkReadError {
    Store(StoreError),
    Chunk(chunk::BadChunk),
}

impl From<chunk::BadChunk> for ChunkReadError {
    fn from(error: chunk::BadChunk) -> ChunkReadError {
        ChunkReadError::Chunk(error)
    }
}

pub(crate) fn corrupt(table: u64, error: &dyn core::fmt::Display) -> StoreError {
    StoreError::Corrupt(format!("table {table}: {error}"))
}
