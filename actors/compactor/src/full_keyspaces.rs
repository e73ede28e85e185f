//! Frees the obsolete data of the keyspaces that are full on this node.
//!
//! The usual thresholds are shares of a whole partition group, which a small keyspace never reaches beside a
//! large one. A group is therefore compacted as soon as a run with keys of a full keyspace makes anything
//! obsolete. At the margin, all keyspaces are also compacted as if space were low.
//!
//! Invariant (I-633): this work is paced by its size, since it rewrites the data of all keyspaces, and a
//! keyspace can stay full for months.

use crate::candidate::{CompactionCandidate, GroupState};
use crate::{Compactor, GroupId, Job, Start, is_backing_off};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Now, TableSummary};
use anser_proto::Tick;
use anser_proto::keyspace_limit::{FullKeyspaces, KeyspaceLimit};
use anser_storage::compaction::choice::{obsolete_bytes, runs};
use anser_storage::compaction::{ShardActivity, ShardConditions, SortedRun};

/// The average rate at which data is rewritten for full keyspaces: 32 MiB per second.
const BYTES_PER_MS: u64 = (32 << 20) / 1000;

/// The full keyspaces, and the pace of the work for them.
#[derive(Debug, Default)]
pub(crate) struct FullKeyspaceWork {
    pub keyspaces: Arc<FullKeyspaces>,
    pub not_before: Tick,
}

impl FullKeyspaceWork {
    fn is_at_margin(&self) -> bool {
        self.keyspaces.values().any(|limit| *limit == KeyspaceLimit::Margin)
    }

    fn has_keys_in(&self, run: &SortedRun) -> bool {
        let is_affected =
            |table: &TableSummary| table.keyspaces.iter().any(|id| self.keyspaces.contains_key(id));
        run.tables.iter().any(is_affected)
    }
}

impl Compactor {
    /// Starts the next compaction for a full keyspace, if the pace allows one.
    pub(crate) fn start_for_full_keyspace(&mut self, now: Now) -> Option<Start> {
        if self.full.keyspaces.is_empty() || now.tick < self.full.not_before {
            return None;
        }
        let at_margin = || self.best_under(now, Compactor::conditions_when_full);
        let candidate = self.most_obsolete_group(now).or_else(|| self.full.is_at_margin().then(at_margin)?);
        let (start, bytes) = match candidate {
            Some(candidate) => {
                let bytes = candidate.bytes;
                (Job::start_of(candidate), bytes)
            }
            None => self.start_relocation_at_margin(now)?,
        };
        self.full.not_before = now.tick.plus_ms(bytes / BYTES_PER_MS);
        Some(start)
    }

    /// A margin stops the writes that would make space low. Only low space would otherwise lower the
    /// thresholds, and let a large SSTable be rewritten in the reserve.
    fn conditions_when_full(&self, activity: ShardActivity, failures: usize) -> ShardConditions {
        if !self.full.is_at_margin() {
            return self.conditions(activity, failures);
        }
        let share = u64::try_from(failures.saturating_add(1)).unwrap_or(u64::MAX);
        ShardConditions {
            activity,
            low_space: true,
            free_bytes: self.space.free_bytes_with_reserve() / share,
        }
    }

    /// The compaction that frees the most of what the runs with full keyspaces have made obsolete.
    fn most_obsolete_group(&self, now: Now) -> Option<CompactionCandidate> {
        let groups = self.available_shards().flat_map(|(number, shard)| {
            runs(&shard.tables).into_iter().map(move |(group, runs)| ((number, group), runs))
        });
        let candidates = groups.filter_map(|(group_id, runs)| {
            let obsolete = obsolete_bytes(&runs, |run| self.full.has_keys_in(run));
            let is_busy =
                self.large_merges.contains_key(&group_id) || is_backing_off(&self.backoffs, group_id, now);
            if obsolete == 0 || is_busy {
                return None;
            }
            Some((obsolete, self.choose_without_threshold(group_id, runs)?))
        });
        candidates.max_by_key(|(obsolete, _)| *obsolete).map(|(_, candidate)| candidate)
    }

    fn choose_without_threshold(
        &self,
        group_id: GroupId,
        mut runs: Vec<SortedRun>,
    ) -> Option<CompactionCandidate> {
        // The threshold is a share of this size.
        runs.iter_mut().for_each(|run| run.data_bytes = 0);
        let failures = self.backoffs.get(&group_id).map_or(0, |backoff| backoff.failures);
        let conditions = self.conditions_when_full(ShardActivity::Busy, failures);
        let merge_bytes_max = self.merge_bytes_max;
        GroupState { group_id, runs: &runs, conditions, failures, merge_bytes_max }.best(None)
    }

    /// Starts a batch of value tables, and returns its size too. Their garbage counts against no quota, but
    /// takes space from the margin.
    fn start_relocation_at_margin(&mut self, now: Now) -> Option<(Start, u64)> {
        if !self.full.is_at_margin() {
            return None;
        }
        let conditions = self.conditions_when_full(ShardActivity::Busy, 0);
        let mut available = self.shards.iter_mut().filter(|(number, _)| !self.running.contains_key(number));
        available.find_map(|(number, shard)| {
            // The usual relocations continue a batch.
            if shard.value_gc.batch_bytes(&shard.tables) > 0 {
                return None;
            }
            let inputs = shard.value_gc.start(now.tick, &shard.tables, conditions)?;
            Some(((*number, Job::ValueGc, inputs), shard.value_gc.batch_bytes(&shard.tables)))
        })
    }
}
