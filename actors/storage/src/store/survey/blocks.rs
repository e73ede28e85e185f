//! The search for the lost blocks and values of one SSTable, for surveys and failed compactions.

use crate::dropped_trees::DroppedTrees;
use crate::store::chunks::{ChunkReader, ChunkSource};
use crate::store::recovery::{corrupt, read_block_of};
use crate::store::tree_store::StoreError;
use crate::store::value_table::ValueReader;
use crate::table::block::{self, BadBlock};
use crate::table::{BLOCK_BYTES, Head, Stored, TableMeta};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use anser_machine::{Damage, DamagedPart, TableId};
use bytes::Bytes;

/// Bytes read per step.
pub(super) const STEP_BYTES: usize = 256 << 10;

/// A search in progress.
#[derive(Debug)]
pub(in crate::store) struct BlockSurvey {
    /// The tables that may be damaged. Only their values are read.
    pub suspects: BTreeSet<TableId>,
    /// Whether a block with an I/O error counts as lost.
    pub gives_up_unreadable: bool,
    /// The values of these trees are skipped.
    pub dropped: DroppedTrees,
    /// So are those of all keys up to this one.
    skipped_through: Bytes,
    /// The index position of the next block.
    position: usize,
    reader: ChunkReader,
    /// The keys and heads of the last block whose values remain to be read.
    heads: VecDeque<(Bytes, Head)>,
    values: ValueReader,
}

impl BlockSurvey {
    /// A search of all blocks of an SSTable.
    pub fn of(sstable: TableId) -> BlockSurvey {
        BlockSurvey {
            suspects: BTreeSet::new(),
            gives_up_unreadable: false,
            dropped: DroppedTrees::default(),
            skipped_through: Bytes::new(),
            position: 0,
            reader: ChunkReader::of(sstable),
            heads: VecDeque::new(),
            values: ValueReader::default(),
        }
    }

    /// A search of the parts that follow a damaged one. Nothing follows an index.
    pub fn after(sstable: &TableMeta, part: &DamagedPart) -> Option<BlockSurvey> {
        let mut survey = BlockSurvey::of(sstable.id());
        match part {
            DamagedPart::Index => return None,
            DamagedPart::Block(damaged) => {
                survey.position = sstable.blocks().position(|block| block > *damaged)?;
            }
            DamagedPart::Value { table, key, .. } => {
                survey.position = sstable.position_from(key)?;
                survey.skipped_through = key.clone();
                survey.suspects.insert(*table);
            }
        }
        Some(survey)
    }

    /// Reads some blocks and values, and adds the lost ones to `found`. Returns whether the search has ended.
    pub fn step(
        &mut self,
        store: &impl ChunkSource,
        table: &TableMeta,
        found: &mut Vec<Damage>,
    ) -> Result<bool, StoreError> {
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
                Err(StoreError::Corrupt(_) | StoreError::Unreadable(_)) => {
                    found.push(Damage { sstable: table.id(), part });
                }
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
        if table.references().is_empty() {
            return Ok(content);
        }
        let malformed = |error: BadBlock| corrupt(table.id().0, &error);
        for (key, entry) in block::entries(&content).map_err(malformed)? {
            if let Stored::Head(head) = table.decode_entry(entry).map_err(malformed)?
                && self.suspects.contains(&head.location.table)
                && key > self.skipped_through
                && !self.dropped.hides(&key)
            {
                self.heads.push_back((key, head));
            }
        }
        Ok(content)
    }
}
