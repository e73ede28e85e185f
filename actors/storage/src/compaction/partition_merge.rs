//! Divides a large merge into one compaction per partition.
//!
//! Each step frees its inputs, holds only their metadata in memory, and lets other compactions run before the
//! next. SSTables that span several partitions, which are those of the small runs, are split first.
//!
//! Invariant: a step has every SSTable of the merged runs that shares a partition with one of its inputs. The
//! group is therefore valid after any step, and an abandoned merge needs no cleanup.

use alloc::vec::Vec;
use anser_machine::{CompactionInputs, TableId, TableSummary};
use anser_model::PartitionId;
use core::ops::RangeInclusive;

/// The progress of a merge of adjacent runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMerge {
    ages: RangeInclusive<u64>,
    /// The newest input. Later SSTables are not split: one may span partitions only for its Merkle deltas.
    last_input: TableId,
    /// The last partition that is merged.
    merged_through: Option<PartitionId>,
}

fn overlap(a: &RangeInclusive<PartitionId>, b: &RangeInclusive<PartitionId>) -> bool {
    a.start() <= b.end() && b.start() <= a.end()
}

/// The smallest range that includes all `values`, if there are any.
fn span<T: Ord + Copy>(values: impl Iterator<Item = T> + Clone) -> Option<RangeInclusive<T>> {
    Some(values.clone().min()?..=values.max()?)
}

impl PartitionMerge {
    /// Plans the merge of `inputs`, which are all SSTables of some adjacent runs.
    pub fn of(inputs: &[&TableSummary]) -> Option<PartitionMerge> {
        let ages = span(inputs.iter().map(|table| table.age))?;
        let last_input = inputs.iter().map(|table| table.id).max()?;
        Some(PartitionMerge { ages, last_input, merged_through: None })
    }

    /// The age of the newest merged run. Only newer runs may be merged meanwhile.
    pub fn newest_age(&self) -> u64 {
        *self.ages.end()
    }

    /// The next compaction, given the group's current SSTables, and the progress once it has succeeded.
    /// `None` if the merge is complete.
    pub fn step<'a>(
        &self,
        group: impl Iterator<Item = &'a TableSummary>,
    ) -> Option<(CompactionInputs, PartitionMerge)> {
        let tables: Vec<&TableSummary> = group.filter(|table| self.ages.contains(&table.age)).collect();
        let unmerged = || tables.iter().filter(|table| Some(*table.partitions.end()) > self.merged_through);
        let spans_partitions = |table: &TableSummary| table.partitions.start() < table.partitions.end();
        if let Some(table) = unmerged().find(|table| table.id <= self.last_input && spans_partitions(table)) {
            return Some((CompactionInputs::Split(table.id), self.clone()));
        }

        let mut partitions = unmerged().min_by_key(|table| table.partitions.start())?.partitions.clone();
        // The range grows in each round but the last, so a group's size bounds the loop.
        let inputs = loop {
            let inputs = tables.iter().filter(|table| overlap(&table.partitions, &partitions));
            let inputs: Vec<&TableSummary> = inputs.copied().collect();
            let ends = inputs.iter().flat_map(|table| [*table.partitions.start(), *table.partitions.end()]);
            let wider = span(ends)?;
            if wider == partitions {
                break inputs;
            }
            partitions = wider;
        };
        let others = tables.len() - inputs.len();
        let tables = inputs.iter().map(|table| table.id).collect();
        let progress = PartitionMerge { merged_through: Some(*partitions.end()), ..self.clone() };
        Some((CompactionInputs::Partitions { tables, ages: self.ages.clone(), others }, progress))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compaction::Compaction;
    use crate::conformance::shard::{fingerprint, key, state};
    use crate::conformance::table_store::MemoryTables;
    use crate::table::PURGED_STATE;
    use crate::{Engine, EngineLimits};
    use anser_machine::{Lsn, Superseded};
    use bytes::Bytes;

    struct Fixture {
        engine: Engine,
        store: MemoryTables,
    }

    impl Fixture {
        /// Flushes one run for each list of keys. A key's partition is its number modulo 5.
        fn of(runs: &[&[(u32, Bytes)]]) -> Fixture {
            let mut engine = Engine::new(EngineLimits::default());
            let mut store = MemoryTables::default();
            let mut states = alloc::collections::BTreeMap::new();
            for (lsn, run) in (1..).zip(runs) {
                for (number, state) in *run {
                    let fingerprint = fingerprint(&key(*number), state);
                    let replaces =
                        states.insert(number, Superseded::of(state, fingerprint)).unwrap_or_default();
                    engine.insert(&key(*number), state.clone(), fingerprint, Lsn(lsn), replaces);
                }
                let (frozen, through) = engine.freeze_early().unwrap();
                engine.flushed(store.flush(&frozen, through), through).unwrap();
            }
            Fixture { engine, store }
        }

        /// Plans the merge of the `count` newest runs.
        fn plan(&self, count: usize) -> PartitionMerge {
            PartitionMerge::of(&Vec::from_iter(self.engine.tables().iter().take(count))).unwrap()
        }

        fn compact(&mut self, inputs: &CompactionInputs) {
            let replacement = self.store.compact(inputs, &Default::default()).unwrap();
            self.engine.replaced(&replacement.removed, replacement.added).unwrap();
        }

        /// Completes a merge, and returns the number of inputs of each step.
        fn run(&mut self, mut merge: PartitionMerge) -> Vec<usize> {
            let mut steps = Vec::new();
            while let Some((inputs, progress)) = merge.step(self.engine.tables().iter()) {
                self.compact(&inputs);
                steps.push(inputs.tables().len());
                merge = progress;
            }
            steps
        }

        /// The age and the first partition of each SSTable.
        fn layout(&self) -> Vec<(u64, u16)> {
            self.engine.tables().iter().map(|table| (table.age, table.partitions.start().0)).collect()
        }
    }

    fn values(seed: u64, numbers: &[u32]) -> Vec<(u32, Bytes)> {
        numbers.iter().map(|number| (*number, state(seed, 100))).collect()
    }

    #[test]
    fn runs_are_split_and_then_merged_into_one_run() {
        let mut fixture = Fixture::of(&[&values(1, &[0, 1, 2]), &values(2, &[1, 2]), &values(3, &[2])]);
        assert_eq!(fixture.run(fixture.plan(3)), [1, 1, 1, 2, 3]);
        assert_eq!(fixture.layout(), [(2, 0), (2, 1), (2, 2)]);
        assert!(fixture.engine.tables().iter().all(|table| table.obsoletes == 0));
    }

    #[test]
    fn purge_marker_is_omitted_only_with_the_oldest_run() {
        let purged = [(1, Bytes::from_static(PURGED_STATE))];
        let runs: [&[(u32, Bytes)]; 3] = [&values(1, &[0, 1]), &purged, &values(3, &[0])];
        let mut fixture = Fixture::of(&runs);
        fixture.run(fixture.plan(2));
        assert_eq!(fixture.layout(), [(2, 0), (2, 1), (0, 0)]);
        let mut fixture = Fixture::of(&runs);
        fixture.run(fixture.plan(3));
        assert_eq!(fixture.layout(), [(2, 0)]);
    }

    #[test]
    fn step_includes_every_sstable_that_shares_a_partition() {
        let mut fixture =
            Fixture::of(&[&values(1, &[4]), &values(2, &[0, 1]), &values(3, &[1, 2]), &values(4, &[2])]);
        let unsplit = PartitionMerge { last_input: TableId(0), ..fixture.plan(4) };
        assert_eq!(fixture.run(unsplit), [3, 1]);
    }

    #[test]
    fn step_is_refused_if_its_runs_have_gained_an_sstable() {
        let mut fixture = Fixture::of(&[&values(1, &[0]), &values(2, &[1, 2]), &values(3, &[0])]);
        let merge = PartitionMerge { last_input: TableId(0), ..fixture.plan(3) };
        let (inputs, _) = merge.step(fixture.engine.tables().iter()).unwrap();
        let is_accepted = |MemoryTables { chunks, manifest, .. }: &MemoryTables| {
            Compaction::begin(chunks, manifest, 0, &inputs, &Default::default()).unwrap().is_some()
        };
        assert!(is_accepted(&fixture.store));
        fixture.compact(&CompactionInputs::Split(TableId(1)));
        assert!(!is_accepted(&fixture.store));
    }
}
