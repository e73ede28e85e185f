//! Locates the damage behind a failed read of an SSTable, so that its shard loses no more keys than
//! necessary.

use super::chunks::{ChunkReader, ChunkSource};
use super::recovery::read_block_of;
use super::tree_store::StoreError;
use super::value_table::ValueReader;
use crate::table::block::BlockCursor;
use crate::table::{Stored, TableMeta};
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedPart, Feedback, PartitionGroup, TableId};
use bytes::Bytes;

/// A survey ends with this many findings.
const SURVEY_FINDINGS_MAX: usize = 512;
/// It also ends once it has read this much, since flushes wait for it.
const SURVEY_BYTES_MAX: usize = 64 << 20;

/// A failed compaction. Its inputs are unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct CompactionError {
    /// The first error.
    pub error: StoreError,
    /// The parts of the inputs that could not be read, if that was the cause.
    pub damage: Vec<Damage>,
}

impl CompactionError {
    pub(crate) fn at(sstable: TableId, part: DamagedPart, error: StoreError) -> CompactionError {
        CompactionError { error, damage: alloc::vec![Damage { sstable, part }] }
    }

    /// The notification for the shard that owns the inputs, if they are damaged.
    pub fn feedback(&self, group: PartitionGroup) -> Option<Feedback> {
        let first = self.damage.first()?.clone();
        match self.error {
            StoreError::Corrupt(_) => Some(Feedback::GroupCorrupt { group, damage: self.damage.clone() }),
            StoreError::Unreadable(_) => Some(Feedback::GroupUnreadable { group, damage: first }),
            StoreError::Failed(_) => None,
        }
    }

    /// If a block of `table` or a value of its heads is corrupt, adds the later ones that are corrupt too.
    /// Damage comes in clusters, and each finding would otherwise cost a compaction.
    pub(crate) fn surveyed(mut self, store: &impl ChunkSource, table: &TableMeta) -> CompactionError {
        let (StoreError::Corrupt(_), Some(first)) = (&self.error, self.damage.first()) else { return self };
        let mut survey = Survey { table, found: Vec::new(), read_bytes: 0 };
        match &first.part {
            DamagedPart::Index => {}
            DamagedPart::Block(block) => survey.blocks_after(store, *block),
            DamagedPart::Value { table, key, .. } => survey.values_after(store, *table, key),
        }
        self.damage.extend(survey.found.into_iter().map(|part| Damage { sstable: table.id(), part }));
        self
    }
}

impl From<StoreError> for CompactionError {
    fn from(error: StoreError) -> CompactionError {
        CompactionError { error, damage: Vec::new() }
    }
}

impl From<CompactionError> for StoreError {
    fn from(failure: CompactionError) -> StoreError {
        failure.error
    }
}

/// A search of one SSTable for more corruption. It ends at the first I/O error, which takes seconds.
struct Survey<'a> {
    table: &'a TableMeta,
    found: Vec<DamagedPart>,
    read_bytes: usize,
}

impl Survey<'_> {
    /// Records the result of reading a part, and returns whether to continue.
    fn note(&mut self, read: Result<Bytes, StoreError>, part: impl FnOnce() -> DamagedPart) -> bool {
        match read {
            Ok(content) => self.read_bytes += content.len(),
            Err(StoreError::Corrupt(_)) => self.found.push(part()),
            Err(StoreError::Unreadable(_) | StoreError::Failed(_)) => return false,
        }
        self.found.len() < SURVEY_FINDINGS_MAX && self.read_bytes < SURVEY_BYTES_MAX
    }

    fn blocks_after(&mut self, store: &impl ChunkSource, first: u32) {
        let mut reader = ChunkReader::of(self.table.id());
        for block in self.table.blocks().filter(|block| *block > first) {
            let read = read_block_of(store, &mut reader, block).map(|(content, _)| content);
            if !self.note(read, || DamagedPart::Block(block)) {
                return;
            }
        }
    }

    fn values_after(&mut self, store: &impl ChunkSource, values: TableId, first: &[u8]) {
        let mut reader = ChunkReader::of(self.table.id());
        let mut states = ValueReader::default();
        for block in self.table.blocks().skip(self.table.position_from(first).unwrap_or(usize::MAX)) {
            let Ok((content, _)) = read_block_of(store, &mut reader, block) else { return };
            let Ok(mut cursor) = BlockCursor::of(content) else { return };
            while let Some((key, entry)) = cursor.entry() {
                if let Ok(Stored::Head(head)) = self.table.decode_entry(entry.share())
                    && head.location.table == values
                    && key > first
                    && !self.note(states.read(store, key, &head), || head.part(key))
                {
                    return;
                }
                if cursor.advance().is_err() {
                    return;
                }
            }
        }
    }
}
