//! Locates the damage behind a failed read of an SSTable, so that its shard loses no more keys than
//! necessary.

use super::chunks::ChunkSource;
use super::survey::BlockSurvey;
use super::tree_store::StoreError;
use crate::table::TableMeta;
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedPart, Feedback, PartitionGroup, TableId};

/// The search after a failure ends once it has this many findings.
const SURVEY_FINDINGS_MAX: usize = 512;
/// It also ends after this many steps, which read about 64 MiB, since flushes wait for it.
const SURVEY_STEPS_MAX: usize = 256;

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
    /// Damage comes in clusters, and each finding would otherwise cost a compaction. The survey of its volume
    /// does not suffice: it runs only once, and the table database has none.
    pub(crate) fn surveyed(mut self, store: &impl ChunkSource, table: &TableMeta) -> CompactionError {
        let (StoreError::Corrupt(_), Some(first)) = (&self.error, self.damage.first()) else { return self };
        let Some(mut survey) = BlockSurvey::after(table, &first.part) else { return self };
        for _ in 0..SURVEY_STEPS_MAX {
            // Another error only ends the search, since the compaction has failed already.
            let has_ended = survey.step(store, table, &mut self.damage).unwrap_or(true);
            if has_ended || self.damage.len() >= SURVEY_FINDINGS_MAX {
                break;
            }
        }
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
