//! Runs the production code's surveys of damaged volumes, and delivers their findings.

use super::{Disk, DiskEffects, FIRST_SHARD};
use anser_storage::store::StoreError;

impl Disk {
    /// Takes over the suspects that reads have found, and returns whether an SSTable awaits its survey.
    pub(super) fn select_survey(&mut self) -> bool {
        self.surveys.suspect(self.volumes.suspects.take());
        self.surveys.select(&self.manifest)
    }

    /// Runs one step of a survey, and returns whether there was one.
    pub(super) fn step_survey(&mut self, outcome: &mut DiskEffects) -> Result<bool, StoreError> {
        if !self.select_survey() {
            return Ok(false);
        }
        let Some(report) = self.surveys.step(&self.volumes)? else { return Ok(true) };
        assert!(report.damage.is_empty() || self.was_corrupted(), "synced data is corrupt");
        self.volumes.reader().restore_index(&report);
        let index = FIRST_SHARD + report.shard as usize;
        if let Some(generation) = self.requesters.get(&index)
            && let Some(feedback) = self.surveys.feedback(report)
        {
            outcome.answers.push(((index, *generation), feedback));
        }
        Ok(true)
    }

    /// Completes all surveys.
    pub(super) fn finish_surveys(&mut self, outcome: &mut DiskEffects) -> Result<(), StoreError> {
        while self.step_survey(outcome)? {}
        Ok(())
    }
}
