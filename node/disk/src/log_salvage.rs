//! Reads whatever is left of the commit log and the slots of a closed data directory, in any format.
//!
//! Invariant: the directory is never modified. Where sled is needed, it opens a copy.

use super::directory::STORE;
use super::log_files::LogDirectory;
use super::log_replay::{ReplayedLog, replay_copy};
use super::witness::{SyncedPositions, Witness};
use anser_machine::{LogRecord, Lsn, SlotName};
use anser_storage::record::LossRecord;
use anser_storage::store::cell::DurableCell;
use anser_storage::store::log_files::find_salt;
use anser_storage::store::log_recovery::{LogDamage, LogSurvey, RecoveryPlan};
use anser_storage::store::{Manifest, StoreError};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::Path;

/// The readable contents of a commit log.
#[derive(Debug, Default)]
pub(crate) struct SalvagedLog {
    /// The records that are neither flushed nor dropped, by shard and in LSN order, with loss records.
    pub records: BTreeMap<u32, Vec<LogRecord>>,
    /// The slots, each with its shard, or 0 if it belongs to the node.
    pub slots: BTreeMap<(SlotName, u32), Bytes>,
    /// Descriptions of the damage that has cost data, or may have.
    pub problems: Vec<String>,
}

/// Reads the log of the data directory `dir`. Without a manifest, a gap may have been flushed. Every intact
/// record is then returned, and no loss record is added. `copy` is an unused path for a temporary directory.
pub(crate) fn read(dir: &Path, copy: &Path, manifest: Option<&Manifest>) -> Result<SalvagedLog, StoreError> {
    let store = dir.join(STORE);
    let witness = Witness::peek(dir)?;
    let mut files = LogDirectory::of(&store);
    let mut salvaged = SalvagedLog::default();
    if let Some(salt) = find_salt(&mut files)? {
        let mut known = manifest.cloned().unwrap_or_default();
        // The identity may be lost, and one shard suffices to report an unknown end.
        let durable = witness.durable().with_shards(1);
        let mut survey = LogSurvey::read(&mut files, salt, known.clone(), durable)?;
        known.segments = survey.unframed_segments();
        if !known.segments.is_empty() {
            for (segment, entry) in replay_copy(&mut files, copy, Some(&known))?.entries {
                survey.add_unframed(segment, entry);
            }
        }
        salvaged.add_survey(survey, manifest.is_some())?;
    } else {
        salvaged.add_replay(replay_copy(&mut files, copy, manifest)?, manifest, &witness);
    }
    if let Some(manifest) = manifest {
        for (shard, records) in &mut salvaged.records {
            records.retain(|record| !manifest.is_dropped(*shard, record.lsn, &record.bytes));
        }
    }
    Ok(salvaged)
}

impl SalvagedLog {
    fn add_slot(&mut self, name: u8, value: Bytes) {
        if let Some(slot) = DurableCell::named(name).slot() {
            self.slots.insert(slot, value);
        }
    }

    fn add_survey(&mut self, mut survey: LogSurvey, has_manifest: bool) -> Result<(), StoreError> {
        for (name, value) in survey.slots() {
            self.add_slot(name, value.bytes);
        }
        if !has_manifest {
            self.records = survey.take_records();
            return Ok(());
        }
        let plan = RecoveryPlan::of(survey)?;
        let losses = plan.damage.iter().filter(|damage| matches!(damage, LogDamage::LostRecords { .. }));
        self.problems.extend(losses.map(LogDamage::to_string));
        self.problems.extend(plan.check_slots().err().map(|error| error.to_string()));
        self.records = plan.records;
        Ok(())
    }

    fn add_replay(&mut self, replayed: ReplayedLog, manifest: Option<&Manifest>, witness: &SyncedPositions) {
        let ReplayedLog { mut entries, pieces, slots, problems } = replayed;
        self.problems = problems;
        for (name, value) in slots {
            self.add_slot(name, value);
        }
        for segment in manifest.iter().flat_map(|manifest| &manifest.segments) {
            let expected = if *segment == witness.segment { witness.pieces } else { 0 };
            if pieces.get(segment).is_none_or(|found| *found < expected) {
                self.problems.push(format!("records of commit log segment {segment} are missing"));
            }
        }
        // A relocated record is in several segments.
        entries.sort_by_key(|(_, entry)| (entry.shard, entry.lsn));
        entries.dedup_by_key(|(_, entry)| (entry.shard, entry.lsn));
        for (_, entry) in entries {
            let records = self.records.entry(entry.shard).or_default();
            if let Some(manifest) = manifest {
                let last = records.last().map_or(manifest.flushed(entry.shard), |record| record.lsn);
                for lost in last.0 + 1..entry.lsn.0 {
                    records.push(LogRecord { lsn: Lsn(lost), bytes: LossRecord::UnknownKeys.encode() });
                }
            }
            records.push(LogRecord { lsn: entry.lsn, bytes: entry.bytes });
        }
    }
}
