//! Garbage collection of value tables: chooses the value tables of a shard to vacate.
//!
//! A value table's *garbage* is the part that no head references. It is freed with the whole table, once
//! every SSTable that references the table has been rewritten, and the live states relocated. Tables are
//! vacated in batches, so that each SSTable is rewritten once for many of them. Numerous small tables are
//! vacated too, which merges them: each reference takes space in the manifest.
//!
//! Invariant (I-106): a batch counts the SSTables that it rewrites as part of its cost, so a few large values
//! never cause rewrites of much other data.

use super::choice::{SPACE_SHARE, ShardConditions, obsolete_percent};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{TableId, TableSummary};

/// A batch lowers the share of garbage to this many percentage points below its threshold.
const BATCH_PERCENT: u64 = 10;
/// A value table is small if it has fewer live bytes than this for each SSTable that references it.
const SMALL_BYTES: u64 = 4 << 20;
/// Small value tables are merged while a shard has more than this many.
const SMALL_TABLES_MAX: usize = 512;
/// The fewest small tables worth merging, and the number after which a batch ends if it is worth its cost.
const MERGE_WIDTH_MIN: usize = 16;
const MERGE_WIDTH: usize = 64;

#[derive(Debug, Default)]
struct ValueTable<'a> {
    bytes: u64,
    live_bytes: u64,
    /// The SSTables that reference it.
    referrers: Vec<&'a TableSummary>,
}

impl ValueTable<'_> {
    fn garbage_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.live_bytes)
    }

    fn is_small(&self) -> bool {
        self.live_bytes < SMALL_BYTES.saturating_mul(self.referrers.len() as u64)
    }
}

type ValueTables<'a> = BTreeMap<TableId, ValueTable<'a>>;

/// The value tables selected so far, and the cost of vacating them.
#[derive(Debug, Default)]
struct Selection {
    tables: BTreeSet<TableId>,
    live_bytes: u64,
    garbage_bytes: u64,
    sstables: BTreeSet<TableId>,
    sstable_bytes: u64,
}

impl Selection {
    /// Adds a table, unless the copies would not fit on disk. No space is freed until the batch ends.
    fn add_if_it_fits(&mut self, id: TableId, table: &ValueTable<'_>, conditions: ShardConditions) {
        let share = if self.tables.is_empty() { 1 } else { SPACE_SHARE };
        let largest = table.referrers.iter().map(|sstable| sstable.bytes).max().unwrap_or_default();
        if self.live_bytes + table.live_bytes + largest > conditions.free_bytes / share {
            return;
        }
        self.tables.insert(id);
        self.live_bytes += table.live_bytes;
        self.garbage_bytes += table.garbage_bytes();
        for sstable in &table.referrers {
            if self.sstables.insert(sstable.id) {
                self.sstable_bytes += sstable.bytes;
            }
        }
    }

    /// Whether the garbage is at least this percentage of everything that the batch replaces.
    fn reclaims(&self, percent: u64) -> bool {
        is_share(self.garbage_bytes, self.live_bytes + self.sstable_bytes, percent)
    }

    /// Whether the batch merges at least `width` tables, and mostly writes values.
    fn merges(&self, width: usize) -> bool {
        self.tables.len() >= width && self.live_bytes >= self.sstable_bytes
    }
}

/// Whether there is garbage, and it is at least `percent` of the total.
fn is_share(garbage_bytes: u64, other_bytes: u64, percent: u64) -> bool {
    garbage_bytes > 0
        && garbage_bytes.saturating_mul(100) >= (garbage_bytes + other_bytes).saturating_mul(percent)
}

/// The next value tables to vacate, if any, given all SSTables of a shard.
pub fn choose_batch(
    sstables: &[TableSummary],
    is_eligible: impl Fn(TableId) -> bool,
    conditions: ShardConditions,
) -> BTreeSet<TableId> {
    let mut tables = ValueTables::new();
    for sstable in sstables {
        for reference in sstable.values.iter().filter(|reference| is_eligible(reference.table)) {
            let table = tables.entry(reference.table).or_default();
            table.bytes = reference.table_bytes;
            table.live_bytes += reference.bytes;
            table.referrers.push(sstable);
        }
    }
    let selection = emptiest(&tables, conditions).or_else(|| smallest(sstables, &tables, conditions));
    selection.unwrap_or_default().tables
}

/// Selects the tables with the greatest share of garbage, if the shard has too much.
fn emptiest(tables: &ValueTables<'_>, conditions: ShardConditions) -> Option<Selection> {
    let percent = obsolete_percent(conditions);
    let live_bytes = tables.values().map(|table| table.live_bytes).sum();
    let garbage_bytes = tables.values().map(ValueTable::garbage_bytes).sum();
    if !is_share(garbage_bytes, live_bytes, percent) {
        return None;
    }
    let is_worthwhile = |table: &ValueTable<'_>| is_share(table.garbage_bytes(), table.live_bytes, percent);
    let mut candidates: Vec<_> = tables.iter().filter(|(_, table)| is_worthwhile(table)).collect();
    candidates.sort_by_key(|(_, table)| table.live_bytes.saturating_mul(1000) / table.bytes.max(1));
    let target_percent = percent.saturating_sub(BATCH_PERCENT);
    let mut selection = Selection::default();
    for (id, table) in candidates {
        selection.add_if_it_fits(*id, table, conditions);
        let has_more = is_share(garbage_bytes - selection.garbage_bytes, live_bytes, target_percent);
        if !has_more && selection.reclaims(percent) {
            break;
        }
    }
    selection.reclaims(percent).then_some(selection)
}

/// Selects small tables, if the shard has too many. One SSTable references them all, so they really merge.
fn smallest(
    sstables: &[TableSummary],
    tables: &ValueTables<'_>,
    conditions: ShardConditions,
) -> Option<Selection> {
    if tables.values().filter(|table| table.is_small()).count() <= SMALL_TABLES_MAX {
        return None;
    }
    let small_tables_of = |sstable: &TableSummary| -> Vec<_> {
        let referenced = sstable.values.iter().filter_map(|reference| tables.get_key_value(&reference.table));
        referenced.filter(|(_, table)| table.is_small()).collect()
    };
    let mut candidates = sstables.iter().map(small_tables_of).max_by_key(Vec::len)?;
    candidates.sort_by_key(|(_, table)| table.live_bytes / table.referrers.len() as u64);
    let mut selection = Selection::default();
    for (id, table) in candidates {
        selection.add_if_it_fits(*id, table, conditions);
        if selection.merges(MERGE_WIDTH) {
            break;
        }
    }
    selection.merges(MERGE_WIDTH_MIN).then_some(selection)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compaction::ShardActivity;
    use anser_machine::ValueReference;

    const BUSY: ShardConditions =
        ShardConditions { activity: ShardActivity::Busy, low_space: false, free_bytes: u64::MAX };
    const LOW_SPACE: ShardConditions = ShardConditions { low_space: true, ..BUSY };

    /// The batch for two SSTables that share value tables of 1,000 bytes, which are numbered from 0.
    fn batch(live_bytes: &[u64], sstable_bytes: u64, conditions: ShardConditions) -> Vec<u64> {
        let half = |(id, bytes): (u64, &u64)| ValueReference {
            table: TableId(id),
            table_bytes: 1000,
            bytes: bytes / 2,
        };
        let sstable = |group: u16| TableSummary {
            awaits_repair: false,
            partitions: anser_model::PartitionId(0)..=anser_model::PartitionId(0),
            id: TableId(10_000 + u64::from(group)),
            group,
            age: 1,
            bytes: sstable_bytes,
            data_bytes: 0,
            obsoletes: 0,
            pruned: 1,
            dropped: 0,
            coarse: false,
            values: (0..).zip(live_bytes).map(half).collect(),
            dropped_values: 0,
            released_markers: 0,
            keyspaces: [].into(),
        };
        choose_batch(&[sstable(0), sstable(1)], |_| true, conditions).iter().map(|id| id.0).collect()
    }

    #[test]
    fn emptiest_tables_are_vacated_from_thirty_percent_garbage_down_to_twenty() {
        assert!(batch(&[1000, 600, 400, 502, 1000], 10, BUSY).is_empty());
        assert_eq!(batch(&[1000, 600, 400, 500, 1000], 10, BUSY), [2, 3]);
    }

    #[test]
    fn low_space_vacates_as_much_as_fits() {
        let live_bytes = [900, 1000, 800, 950];
        assert_eq!(batch(&live_bytes, 10, LOW_SPACE), [0, 2, 3]);
        assert_eq!(batch(&live_bytes, 10, ShardConditions { free_bytes: 3_500, ..LOW_SPACE }), [0, 2]);
        assert_eq!(batch(&live_bytes, 10, ShardConditions { free_bytes: 810, ..LOW_SPACE }), [2]);
        assert!(batch(&live_bytes, 10, ShardConditions { free_bytes: 809, ..LOW_SPACE }).is_empty());
    }

    #[test]
    fn little_garbage_does_not_rewrite_large_sstables() {
        assert_eq!(batch(&[100, 100], 2_000, BUSY), [0, 1]);
        assert!(batch(&[100, 100], 2_001, BUSY).is_empty());
    }

    #[test]
    fn numerous_small_tables_are_merged() {
        assert!(batch(&[1000; SMALL_TABLES_MAX], 10, BUSY).is_empty());
        assert_eq!(batch(&[1000; SMALL_TABLES_MAX + 1], 10, BUSY).len(), MERGE_WIDTH);
        assert_eq!(batch(&[1000; SMALL_TABLES_MAX + 1], 50_000, BUSY).len(), 100);
    }
}
