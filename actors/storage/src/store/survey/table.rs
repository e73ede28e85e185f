//! The survey of one SSTable, in small steps: its index copy, its index, its blocks and their values.

use crate::dropped_trees::DroppedTrees;
use crate::store::chunks::{ChunkReader, ChunkSource};
use crate::store::manifest::index_copies::IndexCopy;
use crate::store::manifest::{Manifest, TableEntry};
use crate::store::recovery::{corrupt, meta_of, own_meta_of, read_block_of};
use crate::store::scrub::TableScrub;
use crate::store::tree_store::StoreError;
use crate::store::value_table::ValueReader;
use crate::table::block::{self, BadBlock};
use crate::table::{BLOCK_BYTES, Head, Stored, TableMeta};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedPart, PartitionGroup, TableId};
use bytes::Bytes;
use core::ops::Range;

/// Bytes read per step.
const STEP_BYTES: usize = 256 << 10;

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
    /// Those of the SSTable, its copy and its value tables that may be damaged.
    suspects: BTreeSet<TableId>,
    /// Whether a block with an I/O error counts as lost.
    gives_up_unreadable: bool,
    dropped: DroppedTrees,
    /// The verification of the copy, until it ends.
    copy: Option<TableScrub>,
    /// The metadata, once it is read.
    table: Option<TableMeta>,
    /// The index position of the next block.
    position: usize,
    reader: ChunkReader,
    /// The keys and heads of the last block whose values remain to be read.
    heads: VecDeque<(Bytes, Head)>,
    values: ValueReader,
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
            suspects,
            gives_up_unreadable,
            dropped: DroppedTrees::of(manifest.dropped_in(entry)),
            copy: copy.map(|copy| TableScrub::of(copy.id(), copy.bytes)),
            table: None,
            position: 0,
            reader: ChunkReader::of(sstable),
            heads: VecDeque::new(),
            values: ValueReader::default(),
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
            return Ok(self.copy.is_none() && self.suspects.iter().copied().all(IndexCopy::is_copy));
        }
        let table = match self.table.take().map_or_else(|| self.read_index(store), Ok) {
            Ok(table) => table,
            Err(StoreError::Corrupt(_)) => {
                self.note(DamagedPart::Index);
                return Ok(true);
            }
            Err(StoreError::Unreadable(_)) => return Ok(true),
            Err(error @ StoreError::Failed(_)) => return Err(error),
        };
        let is_complete = self.read_parts(store, &table)?;
        self.table = Some(table);
        Ok(is_complete)
    }

    fn note(&mut self, part: DamagedPart) {
        self.report.damage.push(Damage { sstable: self.report.sstable, part });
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

    /// Reads some blocks and values, and returns whether the survey is complete.
    fn read_parts(&mut self, store: &impl ChunkSource, table: &TableMeta) -> Result<bool, StoreError> {
        let mut read_bytes = 0;
        while read_bytes < STEP_BYTES {
            let (part, read) = if let Some((key, head)) = self.heads.pop_front() {
                (head.part(&key), self.values.read(store, &key, &head))
            } else if let Some(number) = table.block_at(self.position) {
                self.position += 1;
                (DamagedPart::Block(number), self.read_block(store, table, number))
            } else {
                return Ok(true);
            };
            read_bytes += read.as_ref().map_or(BLOCK_BYTES, Bytes::len);
            match read {
                Ok(_) => {}
                // The error may be transient, and each further one may take seconds.
                Err(StoreError::Unreadable(_)) if !self.gives_up_unreadable => return Ok(true),
                Err(StoreError::Corrupt(_) | StoreError::Unreadable(_)) => self.note(part),
                Err(error @ StoreError::Failed(_)) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Reads a block, and queues its heads that lead to a suspect.
    fn read_block(
        &mut self,
        store: &impl ChunkSource,
        table: &TableMeta,
        number: u32,
    ) -> Result<Bytes, StoreError> {
        let (content, _) = read_block_of(store, &mut self.reader, number)?;
        if self.entry.value_tables.is_empty() {
            return Ok(content);
        }
        let malformed = |error: BadBlock| corrupt(table.id().0, &error);
        for (key, entry) in block::entries(&content).map_err(malformed)? {
            if let Stored::Head(head) = table.decode_entry(entry).map_err(malformed)?
                && self.suspects.contains(&head.location.table)
                && !self.dropped.hides(&key)
            {
                self.heads.push_back((key, head));
            }
        }
        Ok(content)
    }
}
