//! The protected commit log of the simulated disk: its slot copies and tail, and its recovery at a start.
//!
//! Deliberately absent: the LSNs in the witness, which a power failure may roll back anyway.

use super::log_history::LogHistory;
use super::log_loss::{LogLosses, losses_in};
use super::trees::SimTrees;
use super::written_log::WrittenLog;
use super::{Disk, DiskEffects, DiskTask, SHARDS};
use crate::recorder::Situation;
use crate::rng::SimRng;
use anser_proto::Capability;
use anser_storage::store::cell::FramedSlot;
use anser_storage::store::frame::Salt;
use anser_storage::store::log::{self, LogEntry};
use anser_storage::store::log_files::{LogFile, MemoryLogFiles, find_salt};
use anser_storage::store::log_recovery::{DurablePosition, LogDamage, LogSurvey, RecoveryPlan};
use anser_storage::store::protection::LogProtection;
use anser_storage::store::recovery::{self, RecoveredStore};
use anser_storage::store::{Manifest, StoreError};
use bytes::Bytes;

/// The time from a commit until the tail knows it, at most.
const TAIL_DELAY_US: u64 = 500_000;
/// The probability, per million, that an interrupted start ends at a given step.
const CRASH_AT_STEP: u64 = 400_000;

/// The state of the log outside its trees.
#[derive(Debug, Default)]
pub(super) struct SimLog {
    /// The slot copies and the tail files. Every write to them is durable at once.
    pub files: MemoryLogFiles,
    pub protection: Option<LogProtection>,
    /// The frames that await the next write of the tail, each with its segment.
    unwritten_tail: Vec<(u64, Vec<u8>)>,
    /// The damage that the last start has found.
    damage: Vec<LogDamage>,
    pub history: LogHistory,
    /// After a fault, the most that the next start may lose. After that start, what it has lost.
    pub losses: LogLosses,
}

impl Disk {
    /// Opens the log and the slots.
    pub(super) fn open_log(&mut self, manifest: Manifest) -> Result<RecoveredStore, StoreError> {
        self.log = SimLog {
            files: std::mem::take(&mut self.log.files),
            history: std::mem::take(&mut self.log.history),
            ..SimLog::default()
        };
        // A disk that ignores syncs has not kept these files either.
        if self.trees.is_lying() {
            self.log.files.clear();
        }
        let Some(salt) = find_salt(&mut self.log.files)? else {
            return recovery::open(&self.trees, manifest);
        };
        // About half of the starts act as if the disk had no room for a new database.
        let lacks_space = manifest.changes.is_multiple_of(2);
        let plan = self.plan_recovery(salt, manifest.clone())?;
        self.log.damage.clone_from(&plan.damage);
        self.log.losses = losses_in(&plan.records, &manifest);
        self.log.history = LogHistory::after(&plan);

        let files = &mut self.log.files;
        plan.rewrite_tail(files)?;
        let restored = if lacks_space && plan.damage.is_empty() && self.trees.as_written().is_none() {
            plan.restore(&self.trees, files, || Ok(()))?
        } else {
            let new = SimTrees::default();
            plan.restore(&new, files, || {
                self.trees.restore(new.image());
                Ok(())
            })?
        };
        self.log.protection = Some(restored.protection);
        Ok(restored.store)
    }

    /// Runs a start of a stopped node that crashes before the manifest lists the repaired log.
    pub(crate) fn crash_during_start(&mut self, rng: &mut SimRng) {
        // The next start meets any other error again.
        let _crashed = self.begin_start(rng);
    }

    fn begin_start(&mut self, rng: &mut SimRng) -> Result<(), StoreError> {
        let manifest = self.catalogues.open(&mut self.rng)?;
        let Some(salt) = find_salt(&mut self.log.files)? else { return Ok(()) };
        let plan = self.plan_recovery(salt, manifest)?;
        self.reporter.sometimes_if(Situation::CrashAtLogRepair, !plan.damage.is_empty());
        let mut may_crash = || -> Result<(), StoreError> {
            if rng.chance(CRASH_AT_STEP) { Err(StoreError::Failed("a crash".to_owned())) } else { Ok(()) }
        };
        plan.rewrite_tail(&mut self.log.files)?;
        let new = SimTrees::default();
        plan.restore(&new, &mut self.log.files, || {
            may_crash()?;
            self.trees.restore(new.image());
            may_crash()
        })?;
        Ok(())
    }

    /// Has the production code plan the recovery, and the oracle judge that plan.
    fn plan_recovery(&self, salt: Salt, manifest: Manifest) -> Result<RecoveryPlan, StoreError> {
        let written = WrittenLog::read(&self.trees, &manifest);
        let mut files = self.log.files.clone();
        files.insert(LogFile::Database, self.trees.raw_bytes());
        let durable = DurablePosition::default().with_shards(SHARDS);
        let mut survey = LogSurvey::read(&mut files, salt, manifest, durable)?;
        for segment in survey.unframed_segments() {
            // The records after any corruption count as lost.
            let _ = log::replay(&self.trees, segment, &mut |entry| {
                let bytes = Bytes::copy_from_slice(entry.bytes);
                survey.add_unframed(segment, LogEntry { shard: entry.shard, lsn: entry.lsn, bytes });
            });
        }
        let plan = RecoveryPlan::of(survey)?;
        self.reporter.note_log_recovery(self.log.history.check(&plan, written.as_ref()));
        plan.check_slots()?;
        Ok(plan)
    }

    /// Starts to protect the log, once the directory's format allows that. The log must be synced.
    pub(super) fn protect_log_if_due(&mut self) -> Result<(), StoreError> {
        if self.log.protection.is_some() || !self.min_version.supports(Capability::DamageRecovery) {
            return Ok(());
        }
        if let Some(writer) = self.writer.take() {
            self.segments.entry(writer.segment()).sealed = true;
        }
        let salt = Salt((self.manifest.changes + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
        let protection = LogProtection::begin(&self.trees, &mut self.log.files, &self.segments, salt)?;
        self.log.protection = Some(protection);
        self.log.history = LogHistory::default();
        Ok(())
    }

    /// After the sync of a group: writes the second copy of its slot, and schedules the write of the tail.
    pub(super) fn complete_group(
        &mut self,
        content: &log::Content,
        saved: Option<&FramedSlot>,
        outcome: &mut DiskEffects,
    ) -> Result<(), StoreError> {
        let (Some(protection), Some(writer)) = (&mut self.log.protection, &self.writer) else {
            return Ok(());
        };
        let frames = protection.complete(&mut self.log.files, content, saved)?;
        if self.log.unwritten_tail.is_empty() {
            outcome.tasks.push((TAIL_DELAY_US, DiskTask::Tail));
        }
        self.log.unwritten_tail.push((writer.segment(), frames));
        Ok(())
    }

    /// Brings the tail up to date, as its regular write and a clean stop do.
    pub fn write_tail(&mut self) {
        for (segment, frames) in self.log.unwritten_tail.drain(..) {
            self.log.files.entry(LogFile::Tail(segment)).or_default().extend(frames);
        }
        self.log.history.on_tail_written();
        let listed = &self.manifest.segments;
        self.log.files.retain(|file, _| !matches!(file, LogFile::Tail(segment) if !listed.contains(segment)));
    }

    /// The damage that the last start has found in the log, the slots and the tail.
    pub fn log_damage(&self) -> &[LogDamage] {
        &self.log.damage
    }

    /// The most that the damage to a stopped node's log may cost.
    pub(crate) fn log_losses(&self) -> &LogLosses {
        &self.log.losses
    }

    /// Takes the keys that the last start has lost.
    pub(crate) fn take_log_losses(&mut self) -> LogLosses {
        std::mem::take(&mut self.log.losses)
    }
}
