//! The size-tiered compaction strategy: chooses which SSTables of a partition group to compact next.
//!
//! A *run* is a group's SSTables of one age, which have disjoint keys. There are four kinds of compaction:
//!
//! - Adjacent runs of similar size are merged. Lookups then search few runs, and each byte is rewritten once
//!   per size tier.
//! - All runs are merged when much of the group is obsolete, or when the shard has time to spare and the
//!   group has grown by half. An idle shard also rewrites a group whose Merkle deltas are too coarse, because
//!   only a pass over all keys can split leaves.
//! - A merge temporarily needs as much free space as its input. A group too large for that is *pruned* of
//!   obsolete entries, one SSTable at a time.
//! - An SSTable with enough dropped data is rewritten alone, which needs space only for its remaining data.
//!   Merges that speed up lookups take priority. Smaller amounts wait for the next merge or scrub.
//!
//! Invariant: the bytes that compaction writes are proportional to the shard's writes, at any write rate.
//!
//! Source: size-tiered compaction in Cassandra, and RocksDB's universal compaction. The estimate of obsolete
//! bytes is specific to Anser.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{CompactionInputs, PartitionGroup, TableSummary};

/// Number of adjacent runs of similar size that triggers a merge.
const MERGE_WIDTH: usize = 8;
/// Size ratio between consecutive tiers.
const TIER_RATIO: u64 = 8;
/// Runs smaller than this are all in the lowest tier.
const SMALL_BYTES: u64 = 256 << 10;
/// With more runs than this, lookups are slow, and the smallest adjacent runs are merged regardless of tier.
const RUNS_MAX: usize = 24;
/// Percentage of obsolete bytes at which all runs are merged. Bounds space amplification.
const OBSOLETE_PERCENT: u64 = 30;
/// The threshold while the shard is idle. Not lower, since bursts of writes would then each cause a merge:
/// at 8 %, twelve bytes are written to reclaim one.
const OBSOLETE_PERCENT_IDLE: u64 = 25;
/// The threshold for dropped data while the shard is idle.
const DROPPED_PERCENT_IDLE: u64 = 8;
/// The threshold while disk space is low: up to fifty bytes are written to reclaim one.
const OBSOLETE_PERCENT_LOW_SPACE: u64 = 2;
/// The threshold for a group with value tables, provided that the obsolete bytes also exceed the size of its
/// SSTables. The merge copies only heads, and reveals which value tables hold the garbage.
const OBSOLETE_PERCENT_HEADS: u64 = 5;
/// Unless the shard is busy, a group with more runs than this is merged completely.
const RUNS_QUIET: usize = 2;
/// Such a merge waits until the newer runs total this share (one in n) of the oldest.
const GROWTH_SHARE: u64 = 2;
/// A merge uses at most this share of the free space (one in n), because other writes continue and the store
/// has overhead. Pruning one SSTable may use all of it.
pub(super) const SPACE_SHARE: u64 = 2;
/// The share while space is low, for a merge that reclaims nothing.
const SPACE_SHARE_LOW: u64 = 8;
/// Such a merge may always use this many bytes: deletes continue, and their SSTables must not pile up.
const SMALL_MERGE_BYTES: u64 = 2 << 20;

/// All SSTables of a group that have the same age.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SortedRun {
    /// The SSTables.
    pub tables: Vec<TableSummary>,
    /// Their common age; greater is newer.
    pub age: u64,
    /// Size on disk, in bytes.
    pub bytes: u64,
    /// Uncompressed size of the keys and states, in bytes.
    pub data_bytes: u64,
    /// Estimated uncompressed bytes that this run makes obsolete in older runs.
    pub obsoletes: u64,
    /// Whether a Merkle tree has outgrown the depth of this run's deltas.
    pub coarse: bool,
}

/// The recent write load of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardActivity {
    /// It has just flushed a memtable.
    Busy,
    /// It has not flushed for seconds, but may still receive writes.
    Quiet,
    /// It has had no writes for minutes.
    Idle,
}

/// The load and disk space under which a compaction is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardConditions {
    /// The shard's write load.
    pub activity: ShardActivity,
    /// Writes are refused for lack of disk space.
    pub low_space: bool,
    /// Bytes that a compaction may write before its inputs are freed.
    pub free_bytes: u64,
}

/// The strategy's decision for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompactionChoice {
    /// No compaction is worthwhile.
    Nothing,
    /// Merge adjacent runs, or rewrite one SSTable.
    Compaction {
        /// The input SSTables.
        inputs: CompactionInputs,
        /// Estimated bytes to read, and to write.
        bytes: u64,
        /// The number of input runs.
        runs: usize,
        /// Whether the group has so many runs that lookups are slow.
        urgent: bool,
    },
}

/// Arranges a shard's SSTables into runs by group, newest first.
pub fn runs(tables: &[TableSummary]) -> BTreeMap<PartitionGroup, Vec<SortedRun>> {
    let mut by_age: BTreeMap<(PartitionGroup, core::cmp::Reverse<u64>), SortedRun> = BTreeMap::new();
    for table in tables {
        let run = by_age.entry((table.group, core::cmp::Reverse(table.age))).or_default();
        run.tables.push(table.clone());
        run.age = table.age;
        run.bytes += table.bytes;
        run.data_bytes += table.data_bytes;
        run.obsoletes += table.obsoletes;
        run.coarse |= table.coarse;
    }
    let mut groups: BTreeMap<PartitionGroup, Vec<SortedRun>> = BTreeMap::new();
    for ((group, _), run) in by_age {
        groups.entry(group).or_default().push(run);
    }
    groups
}

/// Chooses a compaction for one group. `runs` is ordered from newest to oldest.
pub fn choose(runs: &[SortedRun], conditions: ShardConditions) -> CompactionChoice {
    let within = |bytes_max: u64| move |candidate: &&[SortedRun]| bytes_of(candidate) <= bytes_max;
    let obsolete = is_obsolete_enough(runs, conditions);
    let is_full_due = obsolete || needs_optional_merge(runs, conditions);
    let has_space_for_full = bytes_of(runs) <= conditions.free_bytes / SPACE_SHARE;
    let full = if is_full_due && has_space_for_full { Some(runs) } else { None };
    let crowded = || if is_crowded(runs) { smallest_neighbours(runs) } else { None };
    let partial =
        |bytes_max| same_tier(runs).filter(within(bytes_max)).or_else(|| crowded().filter(within(bytes_max)));
    let table = || if obsolete { prunable(runs, conditions.free_bytes) } else { None };
    let neighbours = |merged: &[SortedRun]| CompactionChoice::Compaction {
        inputs: CompactionInputs::Adjacent(
            merged.iter().flat_map(|run| &run.tables).map(|table| table.id).collect(),
        ),
        bytes: bytes_of(merged),
        runs: merged.len(),
        urgent: is_crowded(runs),
    };
    let alone = |table: &TableSummary| CompactionChoice::Compaction {
        inputs: CompactionInputs::Single(table.id),
        bytes: table.bytes.saturating_sub(table.dropped),
        runs: 1,
        urgent: false,
    };
    let dropped = || most_dropped(runs, conditions).map(alone);
    let chosen = if conditions.low_space {
        let small_merge = || partial((conditions.free_bytes / SPACE_SHARE_LOW).max(SMALL_MERGE_BYTES));
        let reclaiming = || full.map(neighbours).or_else(|| table().map(alone));
        // Removing dropped data reclaims the most space per byte written.
        dropped().or_else(reclaiming).or_else(|| small_merge().map(neighbours))
    } else {
        let merged = full.or_else(|| partial(conditions.free_bytes / SPACE_SHARE)).map(neighbours);
        merged.or_else(dropped).or_else(|| table().map(alone))
    };
    chosen.unwrap_or(CompactionChoice::Nothing)
}

/// Whether a group has so many runs that lookups are slow.
pub fn is_crowded(runs: &[SortedRun]) -> bool {
    runs.len() > RUNS_MAX
}

fn bytes_of(runs: &[SortedRun]) -> u64 {
    runs.iter().map(|run| run.bytes).sum()
}

/// The percentage of obsolete bytes that justifies a rewrite.
pub(super) fn obsolete_percent(conditions: ShardConditions) -> u64 {
    match conditions {
        ShardConditions { low_space: true, .. } => OBSOLETE_PERCENT_LOW_SPACE,
        ShardConditions { activity: ShardActivity::Idle, .. } => OBSOLETE_PERCENT_IDLE,
        ShardConditions { .. } => OBSOLETE_PERCENT,
    }
}

/// The SSTable with the most dropped data, among those above the threshold whose remaining data fits on disk.
fn most_dropped(runs: &[SortedRun], conditions: ShardConditions) -> Option<&TableSummary> {
    let percent = match conditions.activity {
        ShardActivity::Idle => obsolete_percent(conditions).min(DROPPED_PERCENT_IDLE),
        ShardActivity::Busy | ShardActivity::Quiet => obsolete_percent(conditions),
    };
    let is_enough = |table: &&TableSummary| {
        // The rewrite costs only the SSTable's size, however large its values are.
        dropped_bytes(table).saturating_mul(100) >= table.bytes.saturating_mul(percent).max(1)
    };
    let fits = |table: &&TableSummary| table.bytes.saturating_sub(table.dropped) <= conditions.free_bytes;
    let tables = runs.iter().flat_map(|run| &run.tables);
    tables.filter(is_enough).filter(fits).max_by_key(|table| dropped_bytes(table))
}

fn dropped_bytes(table: &TableSummary) -> u64 {
    table.dropped.saturating_add(table.dropped_values)
}

/// The uncompressed bytes of a group that the selected runs have made obsolete.
pub fn obsolete_bytes(runs: &[SortedRun], is_selected: impl Fn(&SortedRun) -> bool) -> u64 {
    let selected = runs.iter().filter(|run| is_selected(run)).flat_map(|run| &run.tables);
    let mut obsolete: u64 = selected.map(|table| table.released_markers).sum();
    // All older SSTables are pruned up to this age.
    let mut pruned = u64::MAX;
    for run in runs.iter().rev() {
        obsolete =
            obsolete.saturating_add(if run.age > pruned && is_selected(run) { run.obsoletes } else { 0 });
        pruned = run.tables.iter().map(|table| table.pruned).min().unwrap_or(u64::MAX).min(pruned);
    }
    obsolete
}

/// Whether the group's obsolete bytes reach the threshold.
fn is_obsolete_enough(runs: &[SortedRun], conditions: ShardConditions) -> bool {
    let data_bytes: u64 = runs.iter().map(|run| run.data_bytes).sum();
    let obsolete = obsolete_bytes(runs, |_| true);
    let has_heads = runs.iter().flat_map(|run| &run.tables).any(|table| !table.values.is_empty());
    let mut percent = obsolete_percent(conditions);
    if has_heads && obsolete > bytes_of(runs) {
        percent = percent.min(OBSOLETE_PERCENT_HEADS);
    }
    obsolete.saturating_mul(100) >= data_bytes.saturating_mul(percent).max(1)
}

/// Whether spare time should be used to speed up lookups or to refine Merkle trees.
fn needs_optional_merge(runs: &[SortedRun], conditions: ShardConditions) -> bool {
    if conditions.low_space {
        return false;
    }
    let Some((oldest, newer)) = runs.split_last() else { return false };
    let has_grown = bytes_of(newer).saturating_mul(GROWTH_SHARE) >= oldest.bytes;
    let has_many_runs = runs.len() > RUNS_QUIET;
    let is_coarse = runs.iter().any(|run| run.coarse);
    match conditions.activity {
        ShardActivity::Busy => false,
        ShardActivity::Quiet => has_grown && (has_many_runs || is_coarse),
        ShardActivity::Idle => (has_grown && has_many_runs) || is_coarse,
    }
}

/// The next SSTable to prune: the least recently pruned, and among those the largest.
fn prunable(runs: &[SortedRun], bytes_max: u64) -> Option<&TableSummary> {
    let newest = runs.iter().find(|run| run.obsoletes > 0)?.age;
    let tables = runs.iter().flat_map(|run| &run.tables);
    let due = tables.filter(|table| table.pruned < newest && table.bytes <= bytes_max);
    due.min_by_key(|table| (table.pruned, core::cmp::Reverse(table.bytes)))
}

/// The size tier of a run.
fn tier(run: &SortedRun) -> u32 {
    let mut bytes = run.bytes / SMALL_BYTES;
    let mut tier = 0;
    while bytes > 0 {
        bytes /= TIER_RATIO;
        tier += 1;
    }
    tier
}

/// The newest sequence of at least [`MERGE_WIDTH`] adjacent runs whose tier is no higher than that of its
/// first run.
fn same_tier(runs: &[SortedRun]) -> Option<&[SortedRun]> {
    let mut from = 0;
    while from < runs.len() {
        let top = runs.get(from).map(tier)?;
        // Smaller runs in between are included: they result from repeated overwrites of the same keys.
        let rest = runs.get(from..)?;
        let length = rest.iter().take_while(|run| tier(run) <= top).count();
        if length >= MERGE_WIDTH {
            return rest.get(..length);
        }
        from += length.max(1);
    }
    None
}

/// The [`MERGE_WIDTH`] adjacent runs with the smallest total size.
fn smallest_neighbours(runs: &[SortedRun]) -> Option<&[SortedRun]> {
    runs.windows(MERGE_WIDTH).min_by_key(|window| window.iter().map(|run| run.bytes).sum::<u64>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::TableId;

    const BUSY: ShardConditions =
        ShardConditions { activity: ShardActivity::Busy, low_space: false, free_bytes: u64::MAX };
    const IDLE: ShardConditions = ShardConditions { activity: ShardActivity::Idle, ..BUSY };
    const QUIET: ShardConditions = ShardConditions { activity: ShardActivity::Quiet, ..BUSY };
    const LOW_SPACE: ShardConditions = ShardConditions { low_space: true, ..BUSY };

    fn within(conditions: ShardConditions, free_bytes: u64) -> ShardConditions {
        ShardConditions { free_bytes, ..conditions }
    }

    fn table(id: u64, age: u64, bytes: u64) -> TableSummary {
        TableSummary {
            awaits_repair: false,
            partitions: anser_model::PartitionId(0)..=anser_model::PartitionId(0),
            id: TableId(id),
            group: 0,
            age,
            bytes,
            data_bytes: bytes,
            obsoletes: 0,
            pruned: age,
            dropped: 0,
            values: [].into(),
            dropped_values: 0,
            released_markers: 0,
            keyspaces: [].into(),
            coarse: false,
        }
    }

    fn run(id: u64, age: u64, bytes: u64) -> SortedRun {
        runs(&[table(id, age, bytes)]).remove(&0).unwrap().remove(0)
    }

    fn inputs(choice: CompactionChoice) -> Vec<u64> {
        match choice {
            CompactionChoice::Nothing => Vec::new(),
            CompactionChoice::Compaction { inputs, .. } => inputs.tables().iter().map(|id| id.0).collect(),
        }
    }

    /// Runs of the given sizes, numbered from the newest.
    fn sized(sizes: &[u64]) -> Vec<SortedRun> {
        (0..).zip(sizes).map(|(id, bytes)| run(id, 100 - id, *bytes)).collect()
    }

    #[test]
    fn enough_runs_of_similar_size_are_merged() {
        let small = SMALL_BYTES / 2;
        assert!(inputs(choose(&sized(&[small; 7]), BUSY)).is_empty());
        assert_eq!(inputs(choose(&sized(&[small; 8]), BUSY)), (0..8).collect::<Vec<_>>());
        let large = SMALL_BYTES * 5;
        let mut sizes = alloc::vec![small; 3];
        sizes.extend([large; 8]);
        assert_eq!(inputs(choose(&sized(&sizes), BUSY)), (3..11).collect::<Vec<_>>());
        sizes[7] = small;
        assert_eq!(inputs(choose(&sized(&sizes), BUSY)), (3..11).collect::<Vec<_>>());
        assert!(inputs(choose(&sized(&sizes), within(BUSY, large * 3))).is_empty(), "not enough free space");
    }

    #[test]
    fn group_with_much_obsolete_data_is_merged_completely() {
        let mut runs = sized(&[1 << 20, 4 << 20, 200 << 20]);
        let data_bytes: u64 = runs.iter().map(|run| run.data_bytes).sum();
        assert!(inputs(choose(&runs, BUSY)).is_empty());
        runs[0].obsoletes = data_bytes * OBSOLETE_PERCENT / 100 + 1;
        assert_eq!(inputs(choose(&runs, BUSY)), [0, 1, 2]);
        runs[0].obsoletes -= 2;
        assert!(inputs(choose(&runs, BUSY)).is_empty());
        runs[0].obsoletes = data_bytes * OBSOLETE_PERCENT_IDLE / 100 + 1;
        assert_eq!(inputs(choose(&runs[..2], within(IDLE, u64::MAX))), [0, 1]);
        runs[0].obsoletes = data_bytes * OBSOLETE_PERCENT_LOW_SPACE / 100 + 1;
        assert_eq!(inputs(choose(&runs, LOW_SPACE)), [0, 1, 2]);
        assert!(inputs(choose(&runs, BUSY)).is_empty());
    }

    #[test]
    fn group_too_large_to_merge_is_pruned_one_sstable_at_a_time() {
        let mut tables: Vec<TableSummary> = (0..5).map(|id| table(id, 1, 60 + id)).collect();
        tables.push(table(5, 2, 10));
        tables.push(TableSummary { obsoletes: 200, ..table(6, 3, 10) });
        // This SSTable makes nothing obsolete.
        tables.push(table(7, 4, 10));
        for conditions in [BUSY, IDLE, LOW_SPACE] {
            let mut tables = tables.clone();
            let mut pruned = Vec::new();
            while let CompactionChoice::Compaction { inputs, bytes, runs: 1, urgent: false } =
                choose(&runs(&tables)[&0], within(conditions, 100))
            {
                let CompactionInputs::Single(id) = inputs else { panic!("{inputs:?}") };
                let table = tables.iter_mut().find(|table| table.id == id).unwrap();
                assert_eq!(bytes, table.bytes);
                table.pruned = 4;
                pruned.push(id.0);
            }
            assert_eq!(pruned, [4, 3, 2, 1, 0, 5], "the newest have no obsolete entries");
        }
        assert!(
            inputs(choose(&runs(&tables)[&0], within(LOW_SPACE, 9))).is_empty(),
            "no SSTable fits in the free space"
        );
        assert_eq!(
            inputs(choose(&sized(&[SMALL_BYTES; MERGE_WIDTH]), within(LOW_SPACE, 0))).len(),
            MERGE_WIDTH,
            "a small merge"
        );
        let same_tier = sized(&[8 * SMALL_BYTES; MERGE_WIDTH]);
        assert_eq!(
            inputs(choose(&same_tier, within(LOW_SPACE, 64 * SMALL_BYTES * SPACE_SHARE_LOW))).len(),
            MERGE_WIDTH
        );
        assert!(
            inputs(choose(&same_tier, within(LOW_SPACE, 64 * SMALL_BYTES))).is_empty(),
            "reclaims no space"
        );
        let full = choose(&runs(&tables)[&0], within(LOW_SPACE, 1000));
        assert_eq!(inputs(full).len(), tables.len(), "a full merge fits");
    }

    #[test]
    fn sstable_with_enough_dropped_data_is_rewritten() {
        let mut tables = [table(0, 3, 1000), table(1, 2, 1000), table(2, 1, 1000)];
        tables[1].dropped = 299;
        tables[2].dropped = 10;
        let chosen = |tables: &[TableSummary], conditions| inputs(choose(&runs(tables)[&0], conditions));
        assert!(chosen(&tables, BUSY).is_empty());
        tables[1].dropped = 300;
        assert_eq!(chosen(&tables, BUSY), [1]);
        assert!(chosen(&tables, within(BUSY, 699)).is_empty(), "the remaining data does not fit");
        assert_eq!(chosen(&tables[2..], IDLE), [0_u64; 0]);
        tables[2].dropped = 1000;
        assert_eq!(
            chosen(&tables[1..], within(LOW_SPACE, 0)),
            [2],
            "an entirely dropped SSTable needs no space"
        );
        assert_eq!(chosen(&tables[1..], IDLE), [2], "most dropped data first");
        let mut many: Vec<TableSummary> = (0..8).map(|id| table(id, 100 - id, 1000)).collect();
        many[3].dropped = 1000;
        assert_eq!(chosen(&many, BUSY).len(), 8, "lookups take priority");
        assert_eq!(chosen(&many, LOW_SPACE), [3]);
    }

    #[test]
    fn group_is_merged_for_its_run_count_only_after_growing_by_half() {
        let runs = sized(&[1000, 1000, 4000]);
        assert!(inputs(choose(&runs, BUSY)).is_empty());
        for conditions in [QUIET, IDLE] {
            assert_eq!(inputs(choose(&runs, conditions)), [0, 1, 2]);
            assert!(inputs(choose(&sized(&[1000, 1000, 4001]), conditions)).is_empty());
        }
        assert!(inputs(choose(&runs[1..], IDLE)).is_empty());
        assert!(inputs(choose(&runs[2..], IDLE)).is_empty());
    }

    #[test]
    fn idle_group_refines_its_merkle_trees() {
        let mut runs = sized(&[1000]);
        runs[0].coarse = true;
        assert!(inputs(choose(&runs, BUSY)).is_empty());
        assert!(inputs(choose(&runs, QUIET)).is_empty());
        assert_eq!(inputs(choose(&runs, IDLE)), [0]);
        assert!(inputs(choose(&runs, within(IDLE, 999))).is_empty(), "not enough free space");
    }

    #[test]
    fn too_many_runs_are_urgent() {
        let sizes: Vec<u64> = (0..=RUNS_MAX as u32).map(|run| SMALL_BYTES * (1 << run.min(20))).collect();
        let CompactionChoice::Compaction { inputs, urgent, .. } = choose(&sized(&sizes), BUSY) else {
            panic!("nothing chosen")
        };
        assert!(urgent);
        assert_eq!(inputs.tables().len(), MERGE_WIDTH);
    }

    #[test]
    fn sstables_of_one_age_form_a_run() {
        let table = |id, group, age| TableSummary {
            group,
            obsoletes: 1,
            coarse: id == 6,
            data_bytes: 20,
            ..table(id, age, 10)
        };
        let tables = [table(1, 0, 1), table(2, 1, 2), table(5, 0, 3), table(6, 0, 3)];
        let runs = runs(&tables);
        let newest = SortedRun {
            tables: tables[2..].to_vec(),
            age: 3,
            bytes: 20,
            data_bytes: 40,
            obsoletes: 2,
            coarse: true,
        };
        let oldest = SortedRun {
            tables: tables[..1].to_vec(),
            age: 1,
            bytes: 10,
            data_bytes: 20,
            obsoletes: 1,
            coarse: false,
        };
        assert_eq!(runs.get(&0), Some(&alloc::vec![newest, oldest]));
        assert_eq!(runs.get(&1).map(Vec::len), Some(1));
    }
}
