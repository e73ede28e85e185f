//! The [index copies](crate::store::index_copy) in the manifest, and their table IDs.
//!
//! Invariant (I-201): a copy is a field of its SSTable's entry, so one commit lists or unlists both.

use super::{Manifest, TableEntry};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::TableId;
use serde::{Deserialize, Serialize};

/// Set in the table ID of every copy, so that volumes can keep copies apart without the manifest.
const COPY_BIT: u64 = 1 << 63;

/// The new copy of each SSTable that was to get one; `None` if the SSTable could not be read.
pub type RebuiltCopies = BTreeMap<TableId, Option<IndexCopy>>;

/// The manifest's description of an SSTable's index copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexCopy {
    /// The ID of its SSTable, if both were written together. A later copy takes an unused ID, since a volume
    /// may still hold the chunks of its predecessor.
    pub number: u64,
    /// The number of the first metadata chunk. The chunks before it hold the hashes.
    pub meta_at: u32,
    /// The total size of the chunks.
    pub bytes: u64,
}

impl IndexCopy {
    /// The table ID under which its chunks are stored.
    pub fn id(&self) -> TableId {
        IndexCopy::id_for(self.number)
    }

    /// The table ID of the copy with this number.
    pub fn id_for(number: u64) -> TableId {
        TableId(number | COPY_BIT)
    }

    /// Whether a table is an index copy.
    pub fn is_copy(table: TableId) -> bool {
        table.0 & COPY_BIT != 0
    }

    /// The number that was allocated for a table of any kind.
    pub(crate) fn number_of(table: TableId) -> u64 {
        table.0 & !COPY_BIT
    }
}

impl TableEntry {
    /// The table ID of the SSTable's index copy, if it has one.
    pub fn copy_id(&self) -> Option<TableId> {
        self.copy.as_ref().map(IndexCopy::id)
    }

    /// The size on disk of the SSTable and its index copy.
    pub fn bytes_with_copy(&self) -> u64 {
        self.bytes + self.copy.map_or(0, |copy| copy.bytes)
    }
}

impl Manifest {
    /// Records the new copies of the SSTables that are still listed. Returns the copies that they replace.
    pub fn set_index_copies(&mut self, rebuilt: &RebuiltCopies) -> Vec<TableId> {
        let mut replaced = Vec::new();
        for entry in &mut self.tables {
            if let Some(Some(copy)) = rebuilt.get(&TableId(entry.id)) {
                replaced.extend(entry.copy_id());
                entry.copy = Some(*copy);
                self.next_table = self.next_table.max(copy.number + 1);
            }
        }
        replaced
    }
}

/// The stored form of the copies: one element for each SSTable.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct IndexCopyList(Vec<Option<IndexCopy>>);

impl IndexCopyList {
    /// The list for the SSTables of a manifest; `None` if they have no copies.
    pub fn of(sstables: &[TableEntry]) -> Option<IndexCopyList> {
        let has_copies = sstables.iter().any(|sstable| sstable.copy.is_some());
        has_copies.then(|| IndexCopyList(sstables.iter().map(|sstable| sstable.copy).collect()))
    }

    /// Gives decoded SSTables their copies. Returns `None` if the list is invalid.
    pub fn assign_to(self, sstables: &mut [TableEntry]) -> Option<()> {
        if self.0.len() != sstables.len() || self.0.iter().all(Option::is_none) {
            return None;
        }
        for (sstable, copy) in sstables.iter_mut().zip(self.0) {
            sstable.copy = copy;
        }
        Some(())
    }
}
