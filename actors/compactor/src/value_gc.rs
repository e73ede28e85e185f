//! Schedules the garbage collection of one shard's value tables: takes a batch from [`choose_batch`], and
//! rewrites the SSTables that reference it, one at a time.
//!
//! A restart forgets the batch. Its tables are then the emptiest, and are chosen first.
//!
//! Invariant: a value table that cannot be read does not keep others from being vacated. After a failure,
//! half as many tables are attempted, and a table that fails alone is postponed.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{CompactionInputs, TableId, TableSummary};
use anser_model::backoff;
use anser_proto::Tick;
use anser_storage::compaction::ShardConditions;
use anser_storage::compaction::value_gc::choose_batch;

/// The delay after a failed relocation, which doubles with each consecutive failure.
const BACKOFF_MS: u64 = 500;
const BACKOFF_MS_MAX: u64 = 30_000;
/// How long a value table that failed alone is not chosen.
const POSTPONED_MS: u64 = 120_000;

/// The progress of one shard's collection.
#[derive(Debug, Default)]
pub(crate) struct ValueGc {
    /// The value tables that are being vacated.
    batch: BTreeSet<TableId>,
    /// The value tables of the relocation in progress.
    attempt: Vec<TableId>,
    /// After a failure, the most tables to attempt at once.
    attempt_max: Option<usize>,
    failures: u32,
    not_before: Tick,
    postponed: BTreeMap<TableId, Tick>,
    /// The value tables that cannot be freed, since an SSTable that awaits a repair references them.
    pinned: BTreeSet<TableId>,
}

impl ValueGc {
    /// Starts the next relocation, if there is one.
    pub(crate) fn start(
        &mut self,
        now: Tick,
        sstables: &[TableSummary],
        conditions: ShardConditions,
    ) -> Option<CompactionInputs> {
        if now < self.not_before {
            return None;
        }
        if self.next_sstable(sstables).is_none() {
            self.postponed.retain(|_, until| now < *until);
            let is_eligible = |table| !self.postponed.contains_key(&table) && !self.pinned.contains(&table);
            self.batch = choose_batch(sstables, is_eligible, conditions);
            self.attempt_max = None;
        }
        let sstable = self.next_sstable(sstables)?;
        self.attempt = self.vacated_by(sstable).take(self.attempt_max.unwrap_or(usize::MAX)).collect();
        Some(CompactionInputs::Relocation { table: sstable.id, value_tables: self.attempt.clone() })
    }

    /// The next SSTable to rewrite. It references the oldest table of the batch, so that this is freed soon.
    fn next_sstable<'a>(&self, sstables: &'a [TableSummary]) -> Option<&'a TableSummary> {
        let referrers =
            sstables.iter().filter_map(|sstable| Some((self.vacated_by(sstable).next()?, sstable)));
        referrers.min_by_key(|(oldest, _)| *oldest).map(|(_, sstable)| sstable)
    }

    /// The tables of the batch that an SSTable references.
    fn vacated_by(&self, sstable: &TableSummary) -> impl Iterator<Item = TableId> {
        sstable.values.iter().map(|reference| reference.table).filter(|table| self.batch.contains(table))
    }

    /// Leaves alone the value tables that these SSTables reference. Vacating them would only use more space.
    pub(crate) fn pin_values_of<'a>(&mut self, sstables: impl Iterator<Item = &'a TableSummary>) {
        let references = sstables.flat_map(|sstable| sstable.values.iter());
        self.pinned = references.map(|reference| reference.table).collect();
        self.batch.retain(|table| !self.pinned.contains(table));
    }

    /// The bytes that the rest of the batch will write: its live values, and their SSTables.
    pub(crate) fn batch_bytes(&self, sstables: &[TableSummary]) -> u64 {
        let referrers = sstables.iter().filter(|sstable| self.vacated_by(sstable).next().is_some());
        let bytes = |sstable: &TableSummary| {
            let vacated = sstable.values.iter().filter(|reference| self.batch.contains(&reference.table));
            sstable.bytes + vacated.map(|reference| reference.bytes).sum::<u64>()
        };
        referrers.map(bytes).sum()
    }

    pub(crate) fn has_batch(&self) -> bool {
        !self.batch.is_empty()
    }

    /// Abandons the batch, so that the next one fits the free space.
    pub(crate) fn on_low_space(&mut self) {
        self.batch.clear();
    }

    /// Records the end of the relocation.
    pub(crate) fn on_finished(&mut self, now: Tick, has_succeeded: bool) {
        if has_succeeded {
            self.failures = 0;
            return;
        }
        self.not_before = now.plus_ms(backoff(BACKOFF_MS, BACKOFF_MS_MAX, self.failures));
        self.failures = self.failures.saturating_add(1);
        if let [table] = self.attempt.as_slice() {
            self.batch.remove(table);
            self.postponed.insert(*table, now.plus_ms(POSTPONED_MS));
            self.attempt_max = None;
        } else {
            self.attempt_max = Some(self.attempt.len().div_ceil(2));
        }
    }
}
