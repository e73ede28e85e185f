//! The keys of a backup as a source of the bulk writer, and the counts of their outcomes.

use super::record::RestoreRecord;
use super::selection::KeySelection;
use crate::backup::format::BackupBatches;
use crate::bulk::saved::SavedKey;
use crate::bulk::siblings::{self, KeyModel};
use crate::bulk::writer::{BulkJob, BulkKeyspace, JobError, JobOutcome, JobSource};
use crate::failure::{Failure, FailureKind};
use crate::output;
use indicatif::ProgressBar;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum number of refused keys that are listed.
const LISTED_MAX: u64 = 10;

/// The outcomes so far.
#[derive(Debug, Default)]
pub(super) struct RestoreCounts {
    pub restored: u64,
    /// Restored keys that an earlier run has written, and that were unchanged.
    skipped: Arc<AtomicU64>,
    /// Keys that the backups lack.
    pub deleted: u64,
    /// Restored keys whose versions have all expired since the backup.
    pub expired: u64,
    /// Keys with siblings in a last-write-wins keyspace, which keeps only the newest.
    pub resolved: u64,
    /// Keys that exceed a limit of this cluster.
    pub failed: u64,
    pub first_failure: Option<Failure>,
}

impl RestoreCounts {
    pub fn skipped(&self) -> u64 {
        self.skipped.load(Ordering::Relaxed)
    }
}

/// The selected keys of one backup.
pub(super) struct BackupKeys<'a> {
    pub batches: BackupBatches,
    /// For each keyspace of the backup, where it is restored.
    pub targets: Vec<Option<Arc<BulkKeyspace>>>,
    pub selection: &'a KeySelection,
    pub record: &'a mut RestoreRecord,
    /// Whether no key may be written, so that one which differs ends the restore.
    pub only_compares: bool,
    pub bar: &'a ProgressBar,
    pub counts: &'a mut RestoreCounts,
}

/// A key in flight, or a piece of one.
pub(super) struct StartedKey {
    target: Arc<BulkKeyspace>,
    /// Its number in the record.
    number: u64,
    /// Whether further pieces follow. The last one counts as the key.
    is_continued: bool,
    is_expired: bool,
    /// The number of siblings that are not written, because of the sibling limits.
    left_out: usize,
}

impl JobSource for BackupKeys<'_> {
    type Tag = StartedKey;

    async fn next(&mut self) -> Result<Option<BulkJob<StartedKey>>, Failure> {
        while let Some(entry) = self.batches.next().await? {
            if let Some(Some(target)) = self.targets.get(entry.keyspace).cloned()
                && self.selection.has_key(&entry.saved.key)
            {
                return Ok(Some(self.job(&target, entry.saved)));
            }
        }
        Ok(None)
    }

    /// A key that exceeds a limit is reported; any other failure ends the restore.
    fn record(&mut self, JobOutcome { tag, key, result, .. }: JobOutcome<StartedKey>) -> Result<(), Failure> {
        let StartedKey { target, number, is_continued, is_expired, left_out } = tag;
        let at = |failure: Failure| failure.at(format_args!("{}/{}", target.name, output::key(&key)));
        // The repetition tries a refused key again, since that differs.
        if result.as_ref().err().is_none_or(|error| error.exceeds_limit) {
            self.record.on_acknowledged(number);
        }
        if is_continued {
            return result.map_err(|error| at(error.failure));
        }
        self.bar.inc(1);
        let failure = match result {
            Ok(()) if left_out == 0 => {
                self.counts.restored += 1;
                self.counts.skipped.fetch_add(self.only_compares.into(), Ordering::Relaxed);
                self.counts.expired += u64::from(is_expired);
                return Ok(());
            }
            Ok(()) => {
                let line =
                    format!("the oldest {left_out} versions were left out, to meet {}", siblings::limits());
                at(Failure::new(FailureKind::Conflict, line))
            }
            Err(JobError { failure, exceeds_limit: true }) => at(failure),
            Err(JobError { failure, exceeds_limit: false }) => return Err(at(failure)),
        };
        self.counts.failed += 1;
        if self.counts.failed <= LISTED_MAX {
            self.bar.suspend(|| output::note(&failure.line));
        }
        self.counts.first_failure.get_or_insert(failure);
        Ok(())
    }
}

impl BackupKeys<'_> {
    fn job(&mut self, target: &Arc<BulkKeyspace>, mut saved: SavedKey) -> BulkJob<StartedKey> {
        let mut left_out = 0;
        if saved.collections.is_empty() {
            match target.model.get() {
                Some(KeyModel::Siblings) => left_out = drop_excess(&mut saved),
                Some(KeyModel::LastWriteWins) => {
                    self.counts.resolved += u64::from(saved.versions.len() > 1);
                    drop_excess(&mut saved);
                }
                Some(KeyModel::Register) | None => {}
            }
        }
        let has_passed = |time: Option<u64>| time.is_some_and(|at_ms| at_ms <= target.clock.now_ms());
        let is_expired = match saved.collections.first() {
            Some(collection) => has_passed(collection.expires_at_ms),
            None => saved.versions.iter().all(|version| has_passed(version.expires_at_ms)),
        };
        let is_continued = saved.piece.is_some_and(|piece| !piece.is_last);
        let number = self.record.start_entry();
        let tag = StartedKey { target: Arc::clone(target), number, is_continued, is_expired, left_out };
        // A large collection is written again from its first piece, which replaces the key. A difference in a
        // later piece would show only once the earlier ones are gone.
        let may_be_unchanged = number < self.record.earlier.entries && saved.piece.is_none();
        if !self.only_compares && !may_be_unchanged {
            return BulkJob::store(tag, target, saved.into());
        }
        if target.model.get() == Some(KeyModel::LastWriteWins) && saved.collections.is_empty() {
            saved.versions.drain(..saved.versions.len().saturating_sub(1));
        }
        if self.only_compares {
            return BulkJob::verify(tag, target, saved.into(), 0);
        }
        BulkJob::store_if_different(tag, target, saved.into(), Arc::clone(&self.counts.skipped))
    }
}

/// Removes the oldest versions beyond the sibling limits, and returns their number.
fn drop_excess(saved: &mut SavedKey) -> usize {
    let excess = siblings::excess(&saved.versions);
    saved.versions.drain(..excess);
    excess
}
