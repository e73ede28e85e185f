//! Verifies one SSTable: its chunks, its metadata, that its blocks agree with the metadata and the manifest,
//! that each head resolves to its state (I-101), and that its index copy matches it.

use super::{Finding, Location, Reporter, TableStats, count, message_of, partition_in_table};
use crate::dropped_trees::DroppedTrees;
use crate::merkle_deltas::tree_of;
use crate::store::chunks::{ChunkReader, ChunkSource};
use crate::store::index_copy;
use crate::store::manifest::index_copies::IndexCopy;
use crate::store::manifest::value_tables::value_tables_of;
use crate::store::manifest::{Manifest, TableEntry};
use crate::store::recovery::{ChunkReadError, meta_of};
use crate::store::tree_store::StoreError;
use crate::store::value_table::ValueReader;
use crate::store_key::{group_of_key, hash_of_key};
use crate::table::references::ReferenceCounter;
use crate::table::{Head, Stored, TableMeta, ValueLocation, block, chunk};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use anser_machine::TableId;
use anser_model::KeyState;
use bytes::Bytes;

/// Verifies an entire SSTable.
pub(super) fn check(
    store: &impl ChunkSource,
    manifest: &Manifest,
    entry: &TableEntry,
    report: &mut Reporter<'_>,
) {
    let id = TableId(entry.id);
    let own = join(store, &mut ChunkReader::of(id), entry.meta_at);
    let meta = match &own {
        Ok(joined) => Ok(joined.content.clone()),
        Err(description) => meta_of(store, entry).map_err(|_| description.clone()),
    };
    let opened = meta.and_then(|meta| {
        let table = TableMeta::open(id, meta.clone()).map_err(|error| error.to_string())?;
        Ok((table, meta))
    });
    let (table, meta) = match opened {
        Ok(opened) => opened,
        Err(description) => return report(lost_index(entry, &description)),
    };
    let hidden = DroppedTrees::of(manifest.dropped_in(entry));
    let mut reader = Reader::new(store, entry, &table, hidden);
    match own {
        Ok(Joined { chunks, bytes, .. }) => {
            let end = u64::from(entry.meta_at) + u64::from(chunks);
            if end != u64::from(entry.chunks) {
                let listed = entry.chunks;
                let problem =
                    format!("the metadata ends at chunk {end}, but the manifest lists {listed} chunks");
                return report(lost_index(entry, &problem));
            }
            report(Finding::Block { bytes });
            reader.bytes = bytes;
        }
        Err(description) => {
            report(lost_redundancy(entry, format!("index and Bloom filter: {description}")));
            reader.corrupt = true;
        }
    }
    if let Some(copy) = entry.copy {
        match read_copy(store, copy, &meta) {
            Ok(hashes) => {
                report(Finding::Block { bytes: copy.bytes });
                reader.copied_hashes = Some(hashes);
            }
            Err(error) => report(lost_redundancy(entry, format!("index copy: {}", message_of(error)))),
        }
    }
    reader.read(report);
}

fn lost_index(entry: &TableEntry, problem: &str) -> Finding {
    let place = Location::Table { table: entry.id, shard: entry.shard };
    Finding::Corruption { place, description: format!("index and Bloom filter: {problem}") }
}

fn lost_redundancy(entry: &TableEntry, description: String) -> Finding {
    let place = Location::RedundantIndex { table: entry.id, shard: entry.shard };
    Finding::Corruption { place, description }
}

/// Verifies that an index copy has this metadata, and returns the hashes of each block.
fn read_copy(
    store: &impl ChunkSource,
    copy: IndexCopy,
    meta: &Bytes,
) -> Result<BTreeMap<u32, Vec<u64>>, StoreError> {
    if index_copy::read_meta(store, copy)? != *meta {
        return Err(StoreError::Corrupt("it differs from the index".into()));
    }
    index_copy::read_hashes(store, copy, 0..=u32::MAX)
}

/// A block or metadata, reassembled from its chunks.
struct Joined {
    content: Bytes,
    chunks: u32,
    /// Size on disk.
    bytes: u64,
}

fn join(store: &impl ChunkSource, reader: &mut ChunkReader, first: u32) -> Result<Joined, String> {
    let id = reader.table();
    let mut bytes = 0;
    let get = |number: u32| {
        let stored = reader.chunk(store, number).map_err(ChunkReadError::Store)?;
        bytes += stored.as_ref().map_or(0, |stored| count(stored.len()));
        Ok(stored)
    };
    match chunk::join(id, first, get) {
        Ok((content, chunks)) => Ok(Joined { content, chunks, bytes }),
        Err(ChunkReadError::Store(error)) => Err(message_of(error)),
        Err(ChunkReadError::Chunk(error)) => Err(error.to_string()),
    }
}

/// Verifies an SSTable's blocks in order.
struct Reader<'a, T> {
    store: &'a T,
    entry: &'a TableEntry,
    table: &'a TableMeta,
    reader: ChunkReader,
    values: ValueReader,
    references: ReferenceCounter,
    seen: TableStats,
    /// Dropped trees, whose keys are excluded from the partition counts.
    hidden: DroppedTrees,
    /// The expected number of the next block; `None` after an unreadable one.
    next: Option<u32>,
    /// Total size of the chunks read.
    bytes: u64,
    corrupt: bool,
    /// The hashes in the index copy, as long as they agree with the blocks.
    copied_hashes: Option<BTreeMap<u32, Vec<u64>>>,
}

impl<'a, T: ChunkSource> Reader<'a, T> {
    fn new(store: &'a T, entry: &'a TableEntry, table: &'a TableMeta, hidden: DroppedTrees) -> Reader<'a, T> {
        let seen = TableStats {
            entry: entry.clone(),
            values: table.references().tables.to_vec(),
            ..TableStats::default()
        };
        let reader = ChunkReader::of(table.id());
        Reader {
            store,
            entry,
            table,
            reader,
            values: ValueReader::default(),
            references: ReferenceCounter::default(),
            seen,
            hidden,
            next: Some(0),
            bytes: 0,
            corrupt: false,
            copied_hashes: None,
        }
    }

    fn read(mut self, report: &mut Reporter<'_>) {
        for block in self.table.blocks() {
            match self.block(block, report) {
                Ok(bytes) => report(Finding::Block { bytes }),
                Err(description) => {
                    self.corrupt = true;
                    let TableEntry { id: table, shard, .. } = *self.entry;
                    report(Finding::Corruption {
                        place: Location::Block { table, shard, block },
                        description,
                    });
                }
            }
        }
        if !self.corrupt
            && let Err(description) = self.check_totals()
        {
            let place = Location::Table { table: self.entry.id, shard: self.entry.shard };
            report(Finding::Corruption { place, description });
        }
        report(Finding::Table(self.seen));
    }

    /// Verifies a block, and returns its size on disk.
    fn block(&mut self, number: u32, report: &mut Reporter<'_>) -> Result<u64, String> {
        let expected = self.next.take();
        let joined = join(self.store, &mut self.reader, number)?;
        self.next = number.checked_add(joined.chunks);
        if expected.is_some_and(|expected| expected != number) {
            return Err("the block does not start where the previous one ends".into());
        }
        let content = block::unpack(&joined.content).map_err(|error| error.to_string())?;
        let entries = block::entries(&content).map_err(|error| error.to_string())?;
        if entries.is_empty() {
            return Err("the block is empty".into());
        }
        let hashes = Vec::from_iter(entries.iter().map(|(key, _)| hash_of_key(key)));
        if self.copied_hashes.take_if(|copied| copied.get(&number) != Some(&hashes)).is_some() {
            report(lost_redundancy(
                self.entry,
                format!("index copy: the hashes of block {number} are wrong"),
            ));
        }
        for (key, entry) in entries {
            let (stored, lsn) = self.table.decode_with_lsn(entry).map_err(|error| error.to_string())?;
            if tree_of(&key).is_some_and(|(tree, _)| lsn > self.table.lsns().highest_of(tree)) {
                return Err("an entry's LSN is above the highest in the index".into());
            }
            self.entry(number, &content, &key, &stored)?;
            if let Stored::Head(head) = &stored {
                self.references.add(&key, head.location);
                report(self.value(&key, head));
            }
        }
        self.seen.blocks += 1;
        self.bytes += joined.bytes;
        Ok(joined.bytes)
    }

    /// Verifies the block that a head references.
    fn value(&mut self, key: &[u8], head: &Head) -> Finding {
        let ValueLocation { table, block, bytes, .. } = head.location;
        let description = match self.values.read(self.store, key, head) {
            Ok(state) if Head::metadata_of(&state, 0).as_ref() == Some(&head.metadata) => {
                return Finding::Block { bytes: u64::from(bytes) };
            }
            Ok(_) => "the state differs from its head".into(),
            Err(error) => message_of(error),
        };
        Finding::Corruption {
            place: Location::Value { table: table.0, shard: self.entry.shard, block },
            description,
        }
    }

    fn entry(&mut self, number: u32, content: &Bytes, key: &Bytes, stored: &Stored) -> Result<(), String> {
        if self.seen.keys > 0 && *key <= self.seen.last {
            return Err("the keys are out of order".into());
        }
        if self.table.block_of(key) != Some(number) {
            return Err("a key is outside the block's range in the index".into());
        }
        let dead_from = KeyState::encoded_dead_from_ms(stored.metadata());
        let is_indexed =
            |from| self.table.dead_from(key, from).is_some_and(|indexed| indexed <= key.as_ref());
        if !dead_from.is_none_or(is_indexed) {
            return Err("a tombstone or expiring value is missing from the tombstone index".into());
        }
        let due_from = dead_from.and_then(|_| stored.without_values().ok()?.due_from_ms());
        let is_listed = |from| self.table.due_from(key, from).is_some_and(|listed| listed <= key.as_ref());
        if !due_from.is_none_or(is_listed) {
            return Err("an expiring value is missing from the expiry index".into());
        }
        if !self.table.may_contain(key) {
            return Err("a key is missing from the Bloom filter".into());
        }
        match self.table.search(content, key) {
            Ok(Some(found)) if found == *stored => {}
            Ok(_) | Err(_) => return Err("a search of the block does not find one of its keys".into()),
        }
        if group_of_key(key) != Some(self.entry.group) {
            return Err("a key belongs to another partition group".into());
        }
        let partition = partition_in_table(key, stored.metadata())?;
        if self.seen.keys == 0 {
            self.seen.first = key.clone();
        }
        self.seen.last = key.clone();
        self.seen.keys += 1;
        if !self.hidden.hides(key) {
            *self.seen.by_partition.entry(partition).or_default() += 1;
        }
        Ok(())
    }

    /// Verifies the totals, after all blocks have been read.
    fn check_totals(&self) -> Result<(), String> {
        let keys = self.seen.keys;
        let expected = self.table.entries();
        if keys != expected {
            return Err(format!("found {keys} keys, but the metadata lists {expected}"));
        }
        if self.next != Some(self.entry.meta_at) {
            return Err("the blocks do not end where the metadata starts".into());
        }
        if self.seen.last != self.table.range().1 {
            return Err("the last key differs from the metadata's greatest key".into());
        }
        let listed = value_tables_of([self.entry]);
        let counted = self.references.totals(&listed).filter(|counted| counted.tables.len() == listed.len());
        if counted.as_ref() != Some(self.table.references()) {
            return Err("the heads, the metadata and the manifest disagree about the value tables".into());
        }
        if self.bytes != self.entry.bytes {
            return Err(format!("found {} bytes, but the manifest lists {}", self.bytes, self.entry.bytes));
        }
        Ok(())
    }
}
