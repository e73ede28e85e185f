//! Scrubs one SSTable or value table: reads every chunk and verifies its checksum, in small steps. Also has
//! the stored form of the position that scrubbing has reached.
//!
//! Deliberately absent: which keys the damage affects. The compaction that follows finds that out.

use super::chunks::{ChunkReader, ChunkSource};
use super::manifest::Manifest;
use super::manifest::value_tables::value_tables_of;
use super::tree_store::StoreError;
use crate::table::chunk;
use alloc::format;
use alloc::vec::Vec;
use anser_machine::TableId;
use anser_model::encoding::{ByteReader, put_varint};

const POSITION_VERSION: u8 = 1;

/// The tables that remain in the current pass of scrubbing.
///
/// Encoding: version (1 byte), then both IDs (LEB128). The slot that stores it has a checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubPosition {
    /// Tables with lower IDs are done.
    pub next: TableId,
    /// Tables from this ID on were written during the pass, and wait for the next.
    pub end: TableId,
}

impl ScrubPosition {
    /// Encodes the position with its version.
    pub fn encode(self) -> Vec<u8> {
        let mut out = alloc::vec![POSITION_VERSION];
        put_varint(&mut out, self.next.0);
        put_varint(&mut out, self.end.0);
        out
    }

    /// Decodes a position. Never panics.
    pub fn decode(stored: &[u8]) -> Option<ScrubPosition> {
        let mut reader = ByteReader::new(stored);
        reader.byte().filter(|version| *version == POSITION_VERSION)?;
        let position = ScrubPosition { next: TableId(reader.varint()?), end: TableId(reader.varint()?) };
        reader.rest().is_empty().then_some(position)
    }
}

/// A scrub in progress.
#[derive(Debug)]
pub struct TableScrub {
    reader: ChunkReader,
    next_chunk: u32,
    bytes_left: u64,
}

impl TableScrub {
    /// Starts a scrub, or returns `None` if the manifest does not list the table.
    pub fn begin(manifest: &Manifest, table: TableId) -> Option<TableScrub> {
        let entry = manifest.tables.iter().find(|entry| entry.id == table.0 || entry.references(table))?;
        let bytes_left = value_tables_of([entry]).get(&table).copied().unwrap_or(entry.bytes);
        Some(TableScrub::of(table, bytes_left))
    }

    /// Starts the scrub of a table whose chunks total `bytes`.
    pub(super) fn of(table: TableId, bytes: u64) -> TableScrub {
        TableScrub { reader: ChunkReader::of(table), next_chunk: 0, bytes_left: bytes }
    }

    /// The bytes that are left to verify. The scrub is complete at 0.
    pub fn bytes_left(&self) -> u64 {
        self.bytes_left
    }

    /// Verifies about `bytes` more. Fails at the first chunk that is corrupt, missing or unreadable.
    pub fn step(&mut self, store: &impl ChunkSource, bytes: u64) -> Result<(), StoreError> {
        let table = self.reader.table();
        let until = self.bytes_left.saturating_sub(bytes);
        while self.bytes_left > until {
            let number = self.next_chunk;
            let stored = self.reader.chunk(store, number)?;
            let Some(stored) = stored.filter(|stored| chunk::is_intact(table, number, stored)) else {
                return Err(StoreError::Corrupt(format!("table {}: chunk {number} is damaged", table.0)));
            };
            self.bytes_left = self.bytes_left.saturating_sub(stored.len() as u64);
            self.next_chunk += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::shard::{fingerprint, key, state};
    use crate::conformance::table_store::MemoryTables;
    use anser_machine::{FrozenMemtable, Lsn, MemtableEntry, Separation, Superseded};

    fn is_intact(store: &MemoryTables, table: TableId) -> bool {
        let mut scrub = TableScrub::begin(&store.manifest, table).unwrap();
        while scrub.bytes_left() > 0 {
            if scrub.step(&store.chunks, 10_000).is_err() {
                return false;
            }
        }
        true
    }

    #[test]
    fn position_matches_golden_bytes() {
        let position = ScrubPosition { next: TableId(5), end: TableId(300) };
        assert_eq!(position.encode(), [1, 5, 0xac, 2]);
        assert_eq!(ScrubPosition::decode(&position.encode()), Some(position));
        for invalid in [&[][..], &[2, 5, 6], &[1, 5], &[1, 5, 0xac], &[1, 5, 6, 0]] {
            assert_eq!(ScrubPosition::decode(invalid), None, "{invalid:?}");
        }
    }

    #[test]
    fn scrub_finds_a_flipped_bit_in_any_chunk_of_either_kind_of_table() {
        let entry = |number: u32| {
            let key = key(number);
            let state = state(number.into(), [1_000, 6_000][number as usize % 2]);
            let fingerprint = fingerprint(&key, &state);
            let entry = MemtableEntry { state, lsn: Lsn(1), fingerprint, replaces: Superseded::NOTHING };
            (key.memtable_key().clone(), entry)
        };
        let separation = Separation { inline_bytes_max: 4_000, table_bytes_min: 0 };
        let mut store = MemoryTables::default();
        store.flush(&FrozenMemtable { separation, ..(0..80).map(entry).collect() }, Lsn(1));
        assert!(TableScrub::begin(&store.manifest, TableId(2)).is_none());
        for table in [TableId(0), TableId(1)] {
            let mut chunk = 0;
            while store.flip_bit(table, chunk) {
                assert!(!is_intact(&store, table), "{table:?}, chunk {chunk}");
                store.flip_bit(table, chunk);
                chunk += 1;
            }
            assert!(chunk > 8 && is_intact(&store, table), "{table:?} has {chunk} chunks");
        }
    }
}
