//! The kinds of compaction that the compactor requests from the disk.

use crate::damage::Repair;
use crate::table::TableId;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The input of a compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompactionInputs {
    /// SSTables of one group that are adjacent in age, to be merged.
    Adjacent(Vec<TableId>),
    /// One SSTable, to be rewritten without dropped entries and those superseded by newer SSTables.
    Single(TableId),
    /// Like `Single`, and the SSTable's live states in some value tables are copied to new ones.
    Relocation {
        /// The SSTable.
        table: TableId,
        /// The value tables that its replacement no longer references.
        value_tables: Vec<TableId>,
    },
    /// A damaged SSTable, to be rewritten without its bad blocks. The shard receives `GroupRepaired`.
    Repair(Arc<Repair>),
}

impl CompactionInputs {
    /// The input SSTables.
    pub fn tables(&self) -> &[TableId] {
        match self {
            CompactionInputs::Adjacent(tables) => tables,
            CompactionInputs::Single(table) | CompactionInputs::Relocation { table, .. } => {
                core::slice::from_ref(table)
            }
            CompactionInputs::Repair(repair) => core::slice::from_ref(&repair.sstable),
        }
    }
}
