//! Decides which entries corruption hides, for lookups, scans and repairs alike.
//!
//! Invariant (I-142): a key that may have had an entry in a bad block reads as absent, unless a newer SSTable
//! or a memtable has it. Older SSTables are not consulted, since the lost entry may have been the marker with
//! which tombstone GC purged theirs. Keys that the Bloom filter rules out are unaffected.

use crate::table::{Stored, TableMeta};
use anser_machine::{DamagedTable, TableId};

/// One damaged SSTable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mask<'a> {
    pub damaged: &'a DamagedTable,
    /// The SSTable's metadata, if it is open.
    pub table: Option<&'a TableMeta>,
}

impl Mask<'_> {
    /// Whether a key of the SSTable's group may have had an entry in a part that is lost.
    pub fn may_have_lost(&self, key: &[u8]) -> bool {
        let is_in_bad_block = |table: &TableMeta| {
            table.may_contain(key) && table.block_of(key).is_some_and(|block| self.is_bad(table.id(), block))
        };
        self.damaged.is_index_lost || self.table.is_some_and(is_in_bad_block)
    }

    /// Whether the mask hides a key's entry in the SSTable `source`, which has the given age.
    pub fn hides(&self, key: &[u8], entry: &Stored, source: TableId, age: u64) -> bool {
        match entry {
            Stored::Head(head) if source == self.damaged.id => {
                self.is_bad(head.location.table, head.location.block)
            }
            Stored::Head(_) | Stored::State(_) => age < self.damaged.age && self.may_have_lost(key),
        }
    }

    fn is_bad(&self, table: TableId, block: u32) -> bool {
        self.damaged.blocks.contains(&(table, block))
    }
}
