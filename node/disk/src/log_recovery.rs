//! Opens a protected commit log: the effects of [`anser_storage::store::log_recovery`].
//!
//! sled takes its first bad message for the end of its file, and overwrites the rest while it opens. Intact
//! records do not prove that sled's own structures are intact. So a start does not let sled open the old
//! file, but writes the unflushed records and the slots to a new database. Copying the file would cost more,
//! since sled would then also replay the flushed records.
//!
//! Only a disk without room for that opens the old file, and only if the scan has found no damage in the log.

use super::durable::remove_dir_if_exists;
use super::log_files::LogDirectory;
use super::log_replay;
use super::probes::DiskProbes;
use super::segment_files::SegmentFiles;
use super::sled_trees::errors::{failed, guarded};
use super::sled_trees::{LOG, SledConfig, SledTrees, garbage, replacement};
use super::space::Space;
use super::store_trees::{SEGMENTS, StoreTrees};
use super::table_store::TableStore;
use anser_storage::store::frame::Salt;
use anser_storage::store::log_files::{LogFile, find_salt};
use anser_storage::store::log_recovery::{DurablePosition, LogDamage, LogSurvey, RecoveryPlan, RestoredLog};
use anser_storage::store::{Manifest, StoreError};
use std::path::Path;

/// The temporary copy of a log that still has segments of version 1, within the store.
const COPY: &str = "log.copy";
/// The space that a database needs beyond its data.
const WORKING_BYTES: u64 = 16 << 20;
/// The space for a record's frame, and for its key in the tail.
const RECORD_OVERHEAD_BYTES: u64 = 64;
/// sled may write a value again when it rewrites a leaf.
const WRITES_PER_BYTE: u64 = 2;
/// The keys of a slot are not preallocated, so its leaves are also rewritten when they split.
const WRITES_PER_SLOT_BYTE: u64 = 5;
/// The space for a record's key in the tail.
const TAIL_BYTES_PER_RECORD: u64 = 32;

/// Describes a log that the witness knows as protected, but whose salt is in no file.
pub(super) const PROTECTION_LOST: &str = "store/slots and store/tail are corrupt or missing";

/// The protected log of a store, before it is opened.
#[derive(Debug)]
pub(super) struct ProtectedLog<'a> {
    store: &'a Path,
    files: LogDirectory<'a>,
    salt: Salt,
    /// The disk space that recovery may use.
    pub free_bytes: u64,
}

impl<'a> ProtectedLog<'a> {
    /// Returns `None` if the log is not protected. Otherwise removes the leftovers of an interrupted start.
    pub fn find(store: &'a Path) -> Result<Option<ProtectedLog<'a>>, StoreError> {
        let mut files = LogDirectory::of(store);
        let Some(salt) = find_salt(&mut files)? else {
            return files.unreadable.first().map_or(Ok(None), |file| Err(unreadable(*file)));
        };
        replacement::remove_leftover(&store.join(LOG)).map_err(failed)?;
        remove_dir_if_exists(&store.join(COPY)).map_err(failed)?;
        let free_bytes = Space::of(store).map_err(failed)?.free_bytes;
        Ok(Some(ProtectedLog { store, files, salt, free_bytes }))
    }

    /// Recovers the log, and passes its damage to `report`. [`StoreError::Corrupt`] changes nothing.
    pub fn open(
        mut self,
        tables: TableStore,
        durable: DurablePosition,
        probes: DiskProbes,
        report: &mut dyn FnMut(LogDamage),
    ) -> Result<(StoreTrees, RestoredLog), StoreError> {
        let manifest = tables.manifest()?;
        let segments = SegmentFiles::open_despite_read_errors(self.store.join(SEGMENTS))?;
        self.files.sync_database()?;
        let mut survey = LogSurvey::read(&mut self.files, self.salt, manifest.clone(), durable)?;
        self.add_unframed(&mut survey, manifest, segments.bytes())?;
        survey.damage.extend(self.files.unreadable.iter().copied().map(LogDamage::Unreadable));

        let plan = RecoveryPlan::of(survey)?;
        if let Some(file) = plan.awaited_file() {
            return Err(unreadable(file));
        }
        plan.check_slots()?;
        for damage in &plan.damage {
            report(*damage);
        }

        let needed_bytes = bytes_to_rewrite(&plan);
        let has_space = self.free_bytes >= needed_bytes;
        if !has_space && plan.damage.iter().any(|damage| damage.is_in_log()) {
            return Err(self.no_space(needed_bytes));
        }
        let tail_bytes = record_count(&plan) * TAIL_BYTES_PER_RECORD;
        if self.free_bytes < tail_bytes {
            return Err(self.no_space(tail_bytes));
        }
        plan.rewrite_tail(&mut self.files)?;

        let restored = guarded(|| {
            let config = SledConfig::log(self.store);
            let database = if has_space {
                SledTrees::create_beside(config, probes.clone())?
            } else {
                config.read_ahead()?;
                SledTrees::open(config, probes.clone())?
            };
            let trees = StoreTrees::new(database, segments, tables, probes);
            let install = || if has_space { trees.log.move_into_place().map_err(failed) } else { Ok(()) };
            let is_damaged = !plan.damage.is_empty();
            let restored = plan.restore(&trees, &mut self.files, install)?;
            // A dropped segment file may have bad sectors, and must not be reused.
            if is_damaged {
                trees.segments.trim()?;
            }
            garbage::collect();
            Ok((trees, restored))
        });
        if restored.is_err() {
            // An unfinished database may have filled the disk, on which no node would start to remove it.
            replacement::remove_leftover(&self.store.join(LOG)).map_err(failed)?;
        }
        // The plan was complete, so no error from here on justifies a quarantine.
        restored.map_err(|error| match error {
            StoreError::Corrupt(_) if !has_space => self.no_space(needed_bytes),
            StoreError::Corrupt(reason) => failed(format!("cannot write the commit log: {reason}")),
            error => error,
        })
    }

    /// Adds the records from before the log was protected. They exist only shortly after the raise.
    fn add_unframed(
        &mut self,
        survey: &mut LogSurvey,
        mut manifest: Manifest,
        segment_bytes: u64,
    ) -> Result<(), StoreError> {
        manifest.segments = survey.unframed_segments();
        if manifest.segments.is_empty() {
            return Ok(());
        }
        let database_bytes = std::fs::metadata(self.store.join(LOG).join("db")).map_or(0, |file| file.len());
        let needed_bytes = database_bytes + segment_bytes + WORKING_BYTES;
        let replayed = if self.free_bytes >= needed_bytes {
            log_replay::replay_copy(&mut self.files, &self.store.join(COPY), Some(&manifest))?
        } else if survey.damage.is_empty() && self.files.unreadable.is_empty() {
            log_replay::replay_in_place(self.store, Some(&manifest))
                .map_err(|_| self.no_space(needed_bytes))?
        } else {
            return Err(self.no_space(needed_bytes));
        };
        for (segment, entry) in replayed.entries {
            survey.add_unframed(segment, entry);
        }
        Ok(())
    }

    fn no_space(&self, needed_bytes: u64) -> StoreError {
        failed(format!(
            "the recovery of the commit log needs {} MiB of disk space, but only {} MiB are free; free or \
             add disk space",
            needed_bytes.div_ceil(1 << 20),
            self.free_bytes >> 20
        ))
    }
}

fn unreadable(file: LogFile) -> StoreError {
    StoreError::Unreadable(format!(
        "cannot read parts of store/{file}, which may hold acknowledged writes (to give up only those parts, \
         replace the file with a copy made by `dd bs=4096 conv=noerror,sync`)"
    ))
}

fn record_count(plan: &RecoveryPlan) -> u64 {
    plan.records.values().map(|records| records.len() as u64).sum()
}

/// An upper bound on the disk space for a new database and a new tail.
fn bytes_to_rewrite(plan: &RecoveryPlan) -> u64 {
    let record_bytes: u64 = plan.records.values().flatten().map(|record| record.bytes.len() as u64).sum();
    let framed_bytes = record_bytes + record_count(plan) * RECORD_OVERHEAD_BYTES;
    let slot_bytes: u64 = plan.slots.values().map(|value| value.bytes.len() as u64).sum();
    framed_bytes * WRITES_PER_BYTE + slot_bytes * WRITES_PER_SLOT_BYTE + WORKING_BYTES
}
