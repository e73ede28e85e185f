//! The survey of one SSTable, in small steps: its index copy, its index, its blocks and their values.

use super::blocks::{BlockSurvey, STEP_BYTES};
use crate::dropped_trees::DroppedTrees;
use crate::store::chunks::ChunkSource;
use crate::store::manifest::index_copies::IndexCopy;
use crate::store::manifest::{Manifest, TableEntry};
use crate::store::recovery::{corrupt, meta_of, own_meta_of};
use crate::store::scrub::TableScrub;
use crate::store::tree_store::StoreError;
use crate::table::TableMeta;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedPart, PartitionGroup, TableId};
use core::ops::Range;

/// The result of surveying one SSTable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurveyReport {
    /// The SSTable.
    pub sstable: TableId,
    /// The shard that owns it.
    pub shard: u32,
    /// The partition group of its keys.
    pub group: PartitionGroup,
    /// The parts that the disk cannot restore.
    pub damage: Vec<Damage>,
    /// The chunks of its metadata, if they are damaged and the copy has them. A rewrite restores them.
    pub restorable_index: Option<Range<u32>>,
    /// Whether a part of its index copy is unreadable.
    pub is_copy_lost: bool,
}

/// A survey in progress.
#[derive(Debug)]
pub(super) struct TableSurvey {
    pub entry: TableEntry,
    pub report: SurveyReport,
    /// The verification of the copy, until it ends.
    copy: Option<TableScrub>,
    /// The metadata, once it is read.
    table: Option<TableMeta>,
    blocks: BlockSurvey,
}

impl TableSurvey {
    pub fn new(
        manifest: &Manifest,
        entry: &TableEntry,
        suspects: BTreeSet<TableId>,
        gives_up_unreadable: bool,
    ) -> TableSurvey {
        let sstable = TableId(entry.id);
        let copy = entry.copy.filter(|copy| suspects.contains(&copy.id()));
        let mut blocks = BlockSurvey::of(sstable);
        blocks.suspects = suspects;
        blocks.gives_up_unreadable = gives_up_unreadable;
        blocks.dropped = DroppedTrees::of(manifest.dropped_in(entry));
        TableSurvey {
            entry: entry.clone(),
            report: SurveyReport {
                sstable,
                shard: entry.shard,
                group: entry.group,
                damage: Vec::new(),
                restorable_index: None,
                is_copy_lost: false,
            },
            copy: copy.map(|copy| TableScrub::of(copy.id(), copy.bytes)),
            table: None,
            blocks,
        }
    }

    /// Reads the next part, and returns whether the survey is complete.
    pub fn step(&mut self, store: &impl ChunkSource) -> Result<bool, StoreError> {
        if let Some(mut scrub) = self.copy.take() {
            match scrub.step(store, STEP_BYTES as u64) {
                Ok(()) if scrub.bytes_left() > 0 => self.copy = Some(scrub),
                Ok(()) => {}
                Err(error @ StoreError::Failed(_)) => return Err(error),
                Err(_) => self.report.is_copy_lost = true,
            }
            // Damage to the copy says nothing about the SSTable, which is in other volumes.
            return Ok(self.copy.is_none() && self.blocks.suspects.iter().copied().all(IndexCopy::is_copy));
        }
        let table = match self.table.take().map_or_else(|| self.read_index(store), Ok) {
            Ok(table) => table,
            Err(StoreError::Corrupt(_)) => {
                self.report.damage.push(Damage { sstable: self.report.sstable, part: DamagedPart::Index });
                return Ok(true);
            }
            Err(StoreError::Unreadable(_)) => return Ok(true),
            Err(error @ StoreError::Failed(_)) => return Err(error),
        };
        let is_complete = self.blocks.step(store, &table, &mut self.report.damage)?;
        self.table = Some(table);
        Ok(is_complete)
    }

    fn read_index(&mut self, store: &impl ChunkSource) -> Result<TableMeta, StoreError> {
        let meta = match own_meta_of(store, &self.entry) {
            Ok(meta) => meta,
            Err(_) => {
                let copied = meta_of(store, &self.entry)?;
                self.report.restorable_index = Some(self.entry.meta_at..self.entry.chunks);
                copied
            }
        };
        TableMeta::open(self.report.sstable, meta).map_err(|error| corrupt(self.entry.id, &error))
    }
}
