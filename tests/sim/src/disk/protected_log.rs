//! The protected commit log of the simulated disk: its slot copies and tail, and its recovery at a start.
//!
//! Deliberately absent: the LSNs in the witness, which a power failure may roll back anyway.

use super::trees::SimTrees;
use super::{Disk, DiskEffects, DiskTask};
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
}

impl Disk {
    /// Opens the log and the slots.
    pub(super) fn open_log(&mut self, manifest: Manifest) -> Result<RecoveredStore, StoreError> {
        self.log = SimLog { files: std::mem::take(&mut self.log.files), ..SimLog::default() };
        // A disk that ignores syncs has not kept these files either.
        if self.trees.is_lying() {
            self.log.files.clear();
        }
        let Some(salt) = find_salt(&mut self.log.files)? else {
            return recovery::open(&self.trees, manifest);
        };
        // About half of the starts act as if the disk had no room for a new database.
        let lacks_space = manifest.changes.is_multiple_of(2);
        let plan = self.plan_recovery(salt, manifest)?;
        plan.check_slots()?;
        self.log.damage.clone_from(&plan.damage);
        let loss = plan.damage.iter().find(|damage| matches!(damage, LogDamage::LostRecords { .. }));
        if let Some(loss) = loss
            && !self.was_corrupted
        {
            self.reporter.check(false, || format!("an undamaged log: {loss}"));
        }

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

    fn plan_recovery(&self, salt: Salt, manifest: Manifest) -> Result<RecoveryPlan, StoreError> {
        let mut files = self.log.files.clone();
        files.insert(LogFile::Database, self.trees.raw_bytes());
        let mut survey = LogSurvey::read(&mut files, salt, manifest, DurablePosition::default())?;
        for segment in survey.unframed_segments() {
            // The records after any corruption count as lost.
            let _ = log::replay(&self.trees, segment, &mut |entry| {
                let bytes = Bytes::copy_from_slice(entry.bytes);
                survey.add_unframed(segment, LogEntry { shard: entry.shard, lsn: entry.lsn, bytes });
            });
        }
        RecoveryPlan::of(survey)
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
        let listed = &self.manifest.segments;
        self.log.files.retain(|file, _| !matches!(file, LogFile::Tail(segment) if !listed.contains(segment)));
    }

    /// The damage that the last start has found in the log, the slots and the tail.
    pub fn log_damage(&self) -> &[LogDamage] {
        &self.log.damage
    }
}
