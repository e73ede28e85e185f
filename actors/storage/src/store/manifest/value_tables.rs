//! The value tables in the manifest.
//!
//! Invariant (I-102): a value table is listed exactly as long as a listed SSTable references it. The manifest
//! has no separate list in memory, so the two cannot disagree.

use super::{Manifest, TableEntry};
use crate::table::references::ValueTableSizes;
use alloc::vec::Vec;
use anser_machine::TableId;
use serde::{Deserialize, Serialize};

/// The value tables that some SSTables reference, with their sizes on disk.
pub fn value_tables_of<'a>(tables: impl IntoIterator<Item = &'a TableEntry>) -> ValueTableSizes {
    tables.into_iter().flat_map(|table| table.value_tables.iter().copied()).collect()
}

/// The size on disk of some SSTables, their index copies and the value tables that they reference.
pub fn total_bytes(tables: &[TableEntry]) -> u64 {
    tables.iter().map(TableEntry::bytes_with_copy).chain(value_tables_of(tables).into_values()).sum()
}

impl TableEntry {
    /// The IDs of the SSTable, its index copy and its value tables.
    pub fn ids(&self) -> impl Iterator<Item = TableId> + '_ {
        self.value_tables.iter().map(|(id, _)| *id).chain([TableId(self.id)]).chain(self.copy_id())
    }

    /// Whether the SSTable has a head for this value table.
    pub fn references(&self, value_table: TableId) -> bool {
        self.value_tables.binary_search_by_key(&value_table, |(id, _)| *id).is_ok()
    }
}

impl Manifest {
    /// The IDs of SSTables that were just removed, their copies, and the value tables that only they used.
    pub(super) fn unlisted_with(&self, removed: &[TableEntry]) -> Vec<TableId> {
        // A compaction's outputs come last, and usually take over the references.
        let is_unused = |id: &TableId| !self.tables.iter().rev().any(|table| table.references(*id));
        let unused = value_tables_of(removed).into_keys().filter(is_unused);
        let copies = removed.iter().filter_map(TableEntry::copy_id);
        removed.iter().map(|table| TableId(table.id)).chain(copies).chain(unused).collect()
    }
}

/// The stored form of the value tables.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ValueTableList {
    /// The ID and size of each value table, in order.
    tables: Vec<(u64, u64)>,
    /// For each SSTable, its value tables. Each is given as the number of entries of `tables` to skip after
    /// the previous one, which usually takes one byte.
    references: Vec<Vec<usize>>,
}

impl ValueTableList {
    /// The list for the SSTables of a manifest; `None` if they have no heads.
    pub fn of(sstables: &[TableEntry]) -> Option<ValueTableList> {
        let tables: Vec<(u64, u64)> =
            value_tables_of(sstables).into_iter().map(|(id, bytes)| (id.0, bytes)).collect();
        if tables.is_empty() {
            return None;
        }
        let skips_of = |sstable: &TableEntry| {
            let mut skips = Vec::with_capacity(sstable.value_tables.len());
            let mut next = 0;
            for (id, _) in sstable.value_tables.iter() {
                let index = tables.partition_point(|(other, _)| *other < id.0);
                skips.push(index - next);
                next = index + 1;
            }
            skips
        };
        let references = sstables.iter().map(skips_of).collect();
        Some(ValueTableList { tables, references })
    }

    /// Gives decoded SSTables their value tables. Returns `None` if the list is invalid.
    pub fn assign_to(self, sstables: &mut [TableEntry]) -> Option<()> {
        if self.references.len() != sstables.len() || !self.tables.is_sorted_by(|a, b| a.0 < b.0) {
            return None;
        }
        for (sstable, skips) in sstables.iter_mut().zip(self.references) {
            let mut rest = self.tables.iter();
            let next = |skip: usize| rest.nth(skip).map(|(id, bytes)| (TableId(*id), *bytes));
            sstable.value_tables = skips.into_iter().map(next).collect::<Option<_>>()?;
        }
        let referenced = value_tables_of(&*sstables).len();
        (referenced > 0 && referenced == self.tables.len()).then_some(())
    }
}
