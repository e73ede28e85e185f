//! The compactions that a partition group could start, and their priority.

use crate::GroupId;
use alloc::vec::Vec;
use anser_machine::{CompactionInputs, TableSummary};
use anser_storage::compaction::choice::is_crowded;
use anser_storage::compaction::{
    CompactionChoice, PartitionMerge, ShardActivity, ShardConditions, SortedRun, choose,
};
use core::cmp::Reverse;

/// A compaction that could be started.
pub(crate) struct CompactionCandidate {
    pub group_id: GroupId,
    pub inputs: CompactionInputs,
    /// If it is a step of a large merge, the progress of that merge afterwards.
    pub progress: Option<PartitionMerge>,
    pub urgent: bool,
    runs: usize,
    /// The estimated bytes to write, in all steps.
    pub bytes: u64,
}

impl CompactionCandidate {
    /// The priority: urgent first, then most runs merged, then fewest bytes.
    pub fn rank(&self) -> impl Ord + use<> {
        (self.urgent, self.runs, Reverse(self.bytes))
    }
}

/// What the candidates of one group are chosen from.
pub(crate) struct GroupState<'a> {
    pub group_id: GroupId,
    /// Newest first.
    pub runs: &'a [SortedRun],
    pub conditions: ShardConditions,
    /// Consecutive failed compactions.
    pub failures: usize,
    /// A larger merge proceeds one partition at a time.
    pub merge_bytes_max: u64,
}

impl GroupState<'_> {
    /// The best compaction of the group. While a large merge is in progress, that is its next step, or a
    /// merge of newer runs.
    pub fn best(&self, large_merge: Option<&PartitionMerge>) -> Option<CompactionCandidate> {
        let Some((merge, step)) = large_merge.and_then(|merge| Some((merge, self.step_of(merge)?))) else {
            return self.chosen_from(self.runs, self.conditions);
        };
        // What the newer runs make obsolete lies mostly in the older ones, so merging only the newer runs
        // would not reclaim it.
        let without_obsoletes = |run: &SortedRun| SortedRun { obsoletes: 0, ..run.clone() };
        let newer = self.runs.iter().filter(|run| run.age > merge.newest_age());
        let newer: Vec<SortedRun> = newer.map(without_obsoletes).collect();
        let busy = ShardConditions { activity: ShardActivity::Busy, ..self.conditions };
        let of_newer = GroupState { merge_bytes_max: u64::MAX, ..*self }.chosen_from(&newer, busy);
        of_newer.or(Some(step))
    }

    fn tables(&self) -> impl Iterator<Item = &TableSummary> {
        self.runs.iter().flat_map(|run| &run.tables)
    }

    fn summaries_of(&self, inputs: &CompactionInputs) -> Vec<&TableSummary> {
        self.tables().filter(|table| inputs.tables().contains(&table.id)).collect()
    }

    fn step_of(&self, merge: &PartitionMerge) -> Option<CompactionCandidate> {
        let (inputs, progress) = merge.step(self.tables())?;
        Some(CompactionCandidate {
            group_id: self.group_id,
            bytes: self.summaries_of(&inputs).iter().map(|table| table.bytes).sum(),
            inputs,
            progress: Some(progress),
            urgent: is_crowded(self.runs),
            runs: self.runs.iter().filter(|run| run.age <= merge.newest_age()).count(),
        })
    }

    /// Each failure excludes another old run, provided that the remaining runs are worth compacting, so that
    /// a corrupt run does not block the rest.
    fn chosen_from(&self, runs: &[SortedRun], conditions: ShardConditions) -> Option<CompactionCandidate> {
        let newer = runs.get(..runs.len() - self.failures % runs.len().max(1)).unwrap_or_default();
        let choice = match choose(newer, conditions) {
            CompactionChoice::Nothing if newer.len() < runs.len() => choose(runs, conditions),
            choice => choice,
        };
        let CompactionChoice::Compaction { inputs, bytes, runs, urgent } = choice else { return None };
        let whole =
            CompactionCandidate { group_id: self.group_id, inputs, progress: None, urgent, runs, bytes };
        if bytes <= self.merge_bytes_max || !matches!(whole.inputs, CompactionInputs::Adjacent(_)) {
            return Some(whole);
        }
        let first_step = self.step_of(&PartitionMerge::of(&self.summaries_of(&whole.inputs))?)?;
        Some(CompactionCandidate { inputs: first_step.inputs, progress: first_step.progress, ..whole })
    }
}
