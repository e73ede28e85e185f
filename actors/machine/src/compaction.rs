//! The kinds of compaction that the compactor requests from the disk.

use crate::damage::Repair;
use crate::table::TableId;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

/// The number of compactions that a node with this many shards runs at a time.
pub fn compactions_max(shards: usize) -> usize {
    (shards / 2).max(1)
}

/// The input of a compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompactionInputs {
    /// SSTables of one group that are adjacent in age, to be merged.
    Adjacent(Vec<TableId>),
    /// SSTables of adjacent runs that have some partitions to themselves, to be merged.
    Partitions {
        /// The SSTables. No other SSTable of those runs has any of their partitions.
        tables: Vec<TableId>,
        /// The ages of the runs. The output joins the newest.
        ages: RangeInclusive<u64>,
        /// The number of those other SSTables. If it has changed, nothing is done.
        others: usize,
    },
    /// One SSTable, to be rewritten as one for each of its partitions.
    Split(TableId),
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
            CompactionInputs::Adjacent(tables) | CompactionInputs::Partitions { tables, .. } => tables,
            CompactionInputs::Split(table)
            | CompactionInputs::Single(table)
            | CompactionInputs::Relocation { table, .. } => core::slice::from_ref(table),
            CompactionInputs::Repair(repair) => core::slice::from_ref(&repair.sstable),
        }
    }
}
