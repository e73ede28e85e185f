//! The value tables of a compaction. Heads are copied unchanged, unless their value table is to be vacated:
//! those states move to new value tables.
//!
//! Invariant (I-105): relocation changes only a head's location, so no read result or Merkle sum changes.

use crate::store::value_table::{ValueReader, ValueTableWriter};
use crate::store::{ChunkStore, CompactionError, StoreError};
use crate::table::references::ValueTableSizes;
use crate::table::{Head, Stored, TableMeta};
use alloc::collections::BTreeSet;
use anser_machine::{TableId, UncompressedKeyspaces};

/// A new value table ends at this size, so that it can itself be vacated within the disk reserve.
const VALUE_TABLE_BYTES: u64 = 24 << 20;

/// Moves states between value tables.
#[derive(Debug, Default)]
pub(super) struct Relocation {
    vacated: BTreeSet<TableId>,
    /// The inputs' value tables, and the finished new ones.
    sizes: ValueTableSizes,
    plain: UncompressedKeyspaces,
    reader: ValueReader,
    writing: Option<ValueTableWriter>,
    /// The total size of the new value tables.
    pub bytes: u64,
}

impl Relocation {
    /// `sizes` lists the value tables of the compaction's inputs.
    pub fn new(sizes: ValueTableSizes, vacated: &[TableId], plain: &UncompressedKeyspaces) -> Relocation {
        let vacated = vacated.iter().copied().collect();
        Relocation { vacated, sizes, plain: plain.clone(), ..Relocation::default() }
    }

    /// The bytes that the compaction processes for an entry.
    pub fn cost_of(&self, stored: &Stored) -> usize {
        match stored {
            Stored::Head(head) if !self.vacated.contains(&head.location.table) => head.metadata.len(),
            Stored::Head(_) | Stored::State(_) => stored.state_bytes(),
        }
    }

    /// Returns the entry for the output, after copying its state if necessary. Only the heads of `rewritten`
    /// are relocated.
    pub fn apply(
        &mut self,
        store: &impl ChunkStore,
        rewritten: Option<&TableMeta>,
        key: &[u8],
        stored: Stored,
        next_id: &mut dyn FnMut() -> TableId,
    ) -> Result<Stored, CompactionError> {
        let (head, sstable) = match (stored, rewritten) {
            (Stored::Head(head), Some(sstable)) if self.vacated.contains(&head.location.table) => {
                (head, sstable)
            }
            (unchanged, _) => return Ok(unchanged),
        };
        let located =
            |error| CompactionError::at(sstable.id(), head.part(key), error).surveyed(store, sstable);
        let state = self.reader.read(store, key, &head).map_err(located)?;
        let writer = self.writing.get_or_insert_with(|| ValueTableWriter::new(next_id(), &self.plain));
        let location = writer.push(store, key, &state)?;
        self.bytes += u64::from(location.bytes);
        if writer.bytes() >= VALUE_TABLE_BYTES {
            self.end_table(store)?;
        }
        Ok(Stored::Head(Head { location, ..head }))
    }

    /// Finishes the current value table, and returns the sizes of all that the output may reference.
    pub fn end_table(&mut self, store: &impl ChunkStore) -> Result<&ValueTableSizes, StoreError> {
        if let Some(writer) = self.writing.take() {
            self.sizes.insert(writer.id(), writer.finish(store)?);
        }
        Ok(&self.sizes)
    }
}
