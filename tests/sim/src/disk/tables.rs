//! SSTable jobs of the simulated disk: flush, compaction, rewrite, scrub and shard recovery.
//!
//! A flush writes, seals and lists its SSTables in separate steps, so that a crash can occur between any two.
//! Compaction advances in small steps while no other job is queued.

use super::volumes::VolumeOutput;
use super::{Disk, DiskEffects, DiskRequester, DiskTask, FIRST_SHARD, shard_of};
use anser_machine::{
    CompactionInputs, DiskRequest, FeedHorizons, Feedback, FrozenMemtable, LogRecord, Lsn, PartitionGroup,
    StoredTable, TableId, UncompressedKeyspaces,
};
use anser_proto::Capability;
use anser_storage::compaction::{Compaction, replacement};
use anser_storage::store::recovery::ShardTables;
use anser_storage::store::scrub::TableScrub;
use anser_storage::store::{
    ChunkSource, CompactionError, Manifest, StoreError, TableEntry, TreeStore, install, recovery,
};
use anser_storage::volume::{Rewrite, RewriteError, VolumeChange};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of log records in one recovery message.
const RECORDS_MAX: usize = 64;
/// Bytes compacted per step. Small, so that many events interleave with a compaction.
const COMPACTION_STEP_BYTES: usize = 2048;

/// A queued SSTable job.
#[derive(Debug)]
pub(super) enum TableJob {
    Flush { origin: DiskRequester, frozen: Arc<FrozenMemtable>, through: Lsn },
    Recover { origin: DiskRequester },
    Scrub { origin: DiskRequester, table: TableId },
    Wipe { origin: DiskRequester, group: PartitionGroup },
    DropTrees { origin: DiskRequester, request: DiskRequest },
}

/// The step that is in progress.
#[derive(Debug)]
pub(super) enum TableStep {
    /// The flushed SSTables are written, and are being synced.
    Written {
        origin: DiskRequester,
        through: Lsn,
        tables: Vec<(TableEntry, Bytes)>,
        output: Box<VolumeOutput>,
    },
    /// They are synced, and are being listed in the manifest.
    Synced { origin: DiskRequester, through: Lsn, tables: Vec<(TableEntry, Bytes)>, volumes: VolumeChange },
    /// One step of a compaction.
    ActiveCompaction,
    /// These volumes are being rewritten.
    Rewriting(Vec<u64>),
    /// SSTables are getting new index copies.
    RebuildingCopies,
    /// One step of a survey.
    Surveying,
    /// A table is being verified.
    Scrubbing { origin: DiskRequester, table: TableId },
    /// A partition group's SSTables are being dropped.
    Wiping { origin: DiskRequester, group: PartitionGroup },
    /// The data of some Merkle trees is being dropped.
    Dropping { origin: DiskRequester, request: DiskRequest },
    /// A shard is being recovered.
    Reading { origin: DiskRequester },
}

/// A compaction in progress.
#[derive(Debug)]
pub(super) struct ActiveCompaction {
    origin: DiskRequester,
    shard: u32,
    merge: Compaction,
    output: VolumeOutput,
    /// Whether all output is written, so that only the sync remains.
    written: bool,
}

impl ActiveCompaction {
    /// Discards the output.
    fn abort(self, outcome: &mut DiskEffects) {
        outcome.answers.push((self.origin, Feedback::Compacted { shard: self.shard, bytes: None }));
    }
}

/// Splits new SSTables into their manifest entries and the descriptions that their shard receives.
fn listed(written: Vec<(TableEntry, Bytes)>) -> (Vec<TableEntry>, Vec<StoredTable>) {
    written.into_iter().map(|(entry, meta)| (entry.clone(), entry.with(meta))).unzip()
}

fn allocate_id(next: &mut u64) -> TableId {
    *next += 1;
    TableId(*next - 1)
}

impl Disk {
    /// Starts the next job, unless one is running.
    pub(super) fn begin_tables(&mut self, outcome: &mut DiskEffects) -> Result<(), StoreError> {
        if self.at_tables.is_some() {
            return Ok(());
        }
        self.at_tables = Some(match self.table_jobs.pop_front() {
            Some(TableJob::Flush { origin, frozen, through }) => {
                let mut output = self.new_output();
                let mut next_id = || allocate_id(&mut self.next_table);
                let job = self.volumes.writing_to(&mut output);
                let tables = install::write_frozen(&job, &mut next_id, shard_of(origin.0), &frozen)?;
                TableStep::Written { origin, through, tables, output: Box::new(output) }
            }
            Some(TableJob::Recover { origin }) => TableStep::Reading { origin },
            Some(TableJob::Scrub { origin, table }) => TableStep::Scrubbing { origin, table },
            Some(TableJob::Wipe { origin, group }) => TableStep::Wiping { origin, group },
            Some(TableJob::DropTrees { origin, request }) => TableStep::Dropping { origin, request },
            None => match self.background_step() {
                Some(step) => step,
                None => return Ok(()),
            },
        });
        outcome.tasks.push((self.sync_us(), DiskTask::Tables));
        Ok(())
    }

    /// The next step of a survey, a rewrite or the compaction.
    fn background_step(&mut self) -> Option<TableStep> {
        if self.select_survey() {
            return Some(TableStep::Surveying);
        }
        if self.surveys.needs_copies() && self.has_space() {
            return Some(TableStep::RebuildingCopies);
        }
        let due = self.volumes.due_for_rewrite(&self.surveys.awaiting_repair(&self.manifest));
        if !due.is_empty() && self.has_space() {
            return Some(TableStep::Rewriting(due));
        }
        self.compaction.is_some().then_some(TableStep::ActiveCompaction)
    }

    /// Whether the current step ends with the commit of new volumes.
    pub(super) fn is_about_to_commit(&self) -> bool {
        let is_last_step = match &self.at_tables {
            Some(TableStep::Synced { .. } | TableStep::Rewriting(_) | TableStep::RebuildingCopies) => true,
            Some(TableStep::ActiveCompaction) => {
                self.compaction.as_ref().is_some_and(|active| active.written)
            }
            _ => false,
        };
        is_last_step && self.takes_writes() && self.has_space()
    }

    /// Makes the volumes of a flush or compaction durable.
    fn seal(&mut self, output: VolumeOutput) -> Result<VolumeChange, StoreError> {
        if !self.has_space() {
            return Err(StoreError::Failed("no space left".to_owned()));
        }
        Ok(VolumeChange { added: self.volumes.seal(output)?, replaced: Vec::new() })
    }

    fn keeps_index_copies(&self) -> bool {
        self.min_version.supports(Capability::DamageRecovery)
    }

    /// The output of a flush or compaction.
    fn new_output(&self) -> VolumeOutput {
        let mut output = self.volumes.new_output();
        output.keeps_index_copies = self.keeps_index_copies();
        output
    }

    /// Runs and commits a rewrite. A full disk only postpones it.
    fn rewrite(&mut self, rewrite: Rewrite) -> Result<(), StoreError> {
        if !self.has_space() {
            return Ok(());
        }
        let mut rewrite = rewrite.restoring_indexes(&self.manifest);
        let mut output = self.volumes.new_output();
        let job = self.volumes.writing_to(&mut output);
        let mut stepped = Ok(false);
        while matches!(stepped, Ok(false)) {
            stepped = rewrite.step(&job, |_| true);
        }
        if rewrite.has_new_suspect(&self.volumes.index) {
            return Ok(());
        }
        match stepped {
            Ok(_) => {}
            // Even a corrupt chunk can be copied, unless its file is missing or short.
            Err(RewriteError::Read(table, _)) if self.volumes.is_corrupt(table) => {
                self.volumes.immovable.insert(table);
                return Ok(());
            }
            Err(error) => panic!("a rewrite has failed: {error:?}"),
        }
        let added = self.volumes.seal(output)?;
        let rebuilt = rewrite.take_rebuilt();
        let mut replaced = Vec::new();
        self.change_manifest(rewrite.finish(added), |manifest| {
            replaced = manifest.set_index_copies(&rebuilt)
        })?;
        self.volumes.drop_tables(&self.pins.on_unlisted(&replaced));
        self.surveys.on_rebuilt(&rebuilt);
        Ok(())
    }

    fn rebuild_copies(&mut self) -> Result<(), StoreError> {
        let entries = self.surveys.next_copies(&self.manifest);
        let rewrite = Rewrite::of_index_copies(entries, &mut || allocate_id(&mut self.next_table));
        self.rewrite(rewrite)
    }

    /// Starts a compaction, if none is running and its inputs still exist.
    pub(super) fn begin_compaction(
        &mut self,
        origin: DiskRequester,
        shard: u32,
        inputs: &CompactionInputs,
        plain: &UncompressedKeyspaces,
        horizons: FeedHorizons,
        outcome: &mut DiskEffects,
    ) -> Result<(), StoreError> {
        let started = Compaction::begin(&self.volumes, &self.manifest, shard, inputs, plain);
        match started {
            Ok(Some(merge)) if self.compaction.is_none() => {
                let merge = merge.with_horizons(horizons);
                let output = self.new_output();
                self.compaction = Some(ActiveCompaction { origin, shard, merge, output, written: false });
            }
            Err(failure) => {
                self.report_corrupt(shard, failure, outcome)?;
                outcome.answers.push((origin, Feedback::Compacted { shard, bytes: None }));
            }
            Ok(_) => outcome.answers.push((origin, Feedback::Compacted { shard, bytes: None })),
        }
        Ok(())
    }

    /// Completes the current step, and starts the next.
    pub(super) fn next_step(&mut self, outcome: &mut DiskEffects) -> Result<(), StoreError> {
        match self.at_tables.take() {
            Some(TableStep::Written { origin, through, tables, output }) => {
                let volumes = self.seal(*output)?;
                self.at_tables = Some(TableStep::Synced { origin, through, tables, volumes });
                outcome.tasks.push((self.sync_us(), DiskTask::Tables));
                return Ok(());
            }
            Some(TableStep::Synced { origin, through, tables, volumes }) => {
                let (entries, tables) = listed(tables);
                let shard = shard_of(origin.0);
                self.pins.on_listed(entries.iter().flat_map(TableEntry::ids));
                self.drop_obsolete(volumes, |manifest| manifest.install(shard, entries, through))?;
                outcome.answers.push((origin, Feedback::Flushed { tables, through }));
            }
            Some(TableStep::ActiveCompaction) => self.step_compaction(outcome)?,
            // A read has found a suspect since the volumes were chosen, so its survey goes first.
            Some(TableStep::Rewriting(_)) if !self.volumes.suspects.borrow().is_empty() => {}
            Some(TableStep::Rewriting(replaced)) => {
                self.rewrite(Rewrite::of_volumes(&self.volumes.index, replaced))?
            }
            Some(TableStep::RebuildingCopies) => self.rebuild_copies()?,
            Some(TableStep::Surveying) => _ = self.step_survey(outcome)?,
            Some(TableStep::Scrubbing { origin, table }) => self.scrub(origin, table, outcome)?,
            Some(TableStep::Wiping { origin, group }) => self.wipe(origin, group, outcome)?,
            Some(TableStep::Dropping { origin, request }) => self.drop_trees(origin, request, outcome)?,
            Some(TableStep::Reading { origin }) => self.recover(origin, outcome)?,
            None => {}
        }
        self.begin_tables(outcome)
    }

    fn step_compaction(&mut self, outcome: &mut DiskEffects) -> Result<(), StoreError> {
        let Some(mut compaction) = self.compaction.take() else { return Ok(()) };
        if !compaction.written {
            let mut next_id = || allocate_id(&mut self.next_table);
            let job = self.volumes.writing_to(&mut compaction.output);
            match compaction.merge.step(&job, COMPACTION_STEP_BYTES, &mut next_id) {
                Err(failure) => {
                    self.report_corrupt(compaction.shard, failure, outcome)?;
                    compaction.abort(outcome);
                    return Ok(());
                }
                Ok(written) => compaction.written = written,
            }
            self.compaction = Some(compaction);
            return Ok(());
        }
        let remaining = match compaction.merge.remaining_tables(&self.volumes, &self.manifest) {
            Ok(remaining) => remaining,
            Err(failure) => {
                self.report_corrupt(compaction.shard, failure, outcome)?;
                compaction.abort(outcome);
                return Ok(());
            }
        };
        let ActiveCompaction { origin, shard, merge, output, .. } = compaction;
        let volumes = self.seal(output)?;
        let merged = merge.finish();
        let bytes = merged.bytes();
        let clear_through = merged.clear_through;
        let removed = merged.removed;
        let (entries, mut added) = listed(merged.added);
        self.pins.on_listed(entries.iter().flat_map(TableEntry::ids));
        let mut unlisted = Vec::new();
        self.change_manifest(volumes, |manifest| {
            unlisted = manifest.replace(&removed, entries, clear_through)
        })?;
        self.manifest.fill_dropped(&mut added);
        let index = FIRST_SHARD + shard as usize;
        if let Some(generation) = self.requesters.get(&index) {
            let feedback = replacement(removed, added, remaining);
            outcome.answers.push(((index, *generation), feedback));
        }
        self.volumes.drop_tables(&self.pins.on_unlisted(&unlisted));
        outcome.answers.push((origin, Feedback::Compacted { shard, bytes: Some(bytes) }));
        Ok(())
    }

    /// Tells a shard about the injected corruption that a compaction has found. Returns any other error.
    fn report_corrupt(
        &self,
        shard: u32,
        failure: CompactionError,
        outcome: &mut DiskEffects,
    ) -> Result<(), StoreError> {
        if !self.was_corrupted() || !matches!(failure.error, StoreError::Corrupt(_)) {
            return Err(failure.error);
        }
        let group = failure.damage.first().and_then(|damage| self.manifest.group_of(damage.sstable));
        let feedback = group.and_then(|group| failure.feedback(group));
        let feedback = feedback.unwrap_or_else(|| panic!("corruption without a location: {failure}"));
        let index = FIRST_SHARD + shard as usize;
        outcome
            .answers
            .extend(self.requesters.get(&index).map(|generation| ((index, *generation), feedback)));
        Ok(())
    }

    fn scrub(
        &mut self,
        origin: DiskRequester,
        table: TableId,
        outcome: &mut DiskEffects,
    ) -> Result<(), StoreError> {
        self.volumes.scrub_rows(table)?;
        let entry = self.manifest.entry_of(table);
        if let Some(copy) = entry.and_then(TableEntry::copy_id) {
            self.volumes.scrub_rows(copy)?;
        }
        let scrub = TableScrub::begin(&self.manifest, table);
        let is_damaged = match scrub.map_or(Ok(()), |mut scrub| scrub.step(&self.volumes, u64::MAX)) {
            Ok(()) => false,
            Err(StoreError::Corrupt(_)) if self.was_corrupted() => true,
            Err(error) => return Err(error),
        };
        outcome.answers.push((origin, Feedback::Scrubbed { is_damaged }));
        if !is_damaged
            && self.keeps_index_copies()
            && let Some(entry) = entry
        {
            self.surveys.on_scrubbed(entry);
            // In the same step, so that frequent scrubs leave time for compactions.
            self.finish_surveys(outcome)?;
        }
        Ok(())
    }

    fn wipe(
        &mut self,
        origin: DiskRequester,
        group: PartitionGroup,
        outcome: &mut DiskEffects,
    ) -> Result<(), StoreError> {
        let shard = shard_of(origin.0);
        if let Some(compaction) = self.compaction.take_if(|compaction| compaction.merge.is_of(shard, group)) {
            compaction.abort(outcome);
        }
        let mut wiped = Vec::new();
        self.change_manifest(VolumeChange::default(), |manifest| wiped = manifest.wipe(shard, group))?;
        self.volumes.drop_tables(&self.pins.on_unlisted(&wiped));
        outcome.answers.push((origin, Feedback::Wiped { group }));
        Ok(())
    }

    /// Drops the unlisted tables whose pins have ended. A read-only disk leaves them to the next start.
    pub(super) fn drop_released(&mut self) {
        let released = self.pins.take_released();
        if !self.read_only {
            self.volumes.drop_tables(&released);
        }
    }

    /// The number of pins, and of the unlisted tables that they keep.
    pub fn pins(&self) -> (usize, usize) {
        (self.pins.count(), self.pins.deferred().len())
    }

    fn drop_trees(
        &mut self,
        origin: DiskRequester,
        request: DiskRequest,
        outcome: &mut DiskEffects,
    ) -> Result<(), StoreError> {
        let DiskRequest::DropTrees { trees, through, is_log_done } = request else { return Ok(()) };
        let number = allocate_id(&mut self.next_table);
        let shard = shard_of(origin.0);
        self.drop_obsolete(VolumeChange::default(), |manifest| {
            manifest.drop_trees(shard, number, &trees, through, is_log_done)
        })?;
        outcome.answers.push((origin, Feedback::TreesDropped { trees }));
        Ok(())
    }

    fn recover(&mut self, origin: DiskRequester, outcome: &mut DiskEffects) -> Result<(), StoreError> {
        let shard = shard_of(origin.0);
        let read = match self.unflushed.take_once(&self.manifest, shard) {
            Some((records, next)) => recovery::tables_of(&self.volumes, &self.manifest, shard)
                .map(|tables| (tables, records, next)),
            None => read_shard(&self.trees, &self.volumes, &self.manifest, shard),
        };
        if self.has_corruption()
            && let Ok(content) = &read
        {
            let fine = read_shard(&self.trees.originals(), &self.volumes.written, &self.manifest, shard)
                .is_ok_and(|original| matches_written(content, &original));
            self.note_corrupt_read(fine, || format!("shard {shard}"));
        }
        let (tables, records, next) = match read {
            Ok(read) => read,
            Err(error) if self.was_corrupted() => return Err(error),
            Err(error) => panic!("synced data is unreadable: {error}"),
        };
        let ShardTables { tables, corrupt } = tables;
        assert!(corrupt.is_empty() || self.was_corrupted(), "synced data is corrupt");
        let groups = tables.iter().map(|table| table.group).chain(corrupt.iter().map(|table| table.group));
        for group in BTreeSet::from_iter(groups) {
            let tables = tables.iter().filter(|table| table.group == group).cloned().collect();
            let corrupt = corrupt.iter().filter(|table| table.group == group).cloned().collect();
            outcome.answers.push((origin, Feedback::RecoveredTables { tables, corrupt }));
        }
        let mut records = records.as_slice();
        while records.len() > RECORDS_MAX {
            let (first, rest) = records.split_at(RECORDS_MAX);
            outcome.answers.push((origin, Feedback::RecoveredLog { records: first.to_vec(), next: None }));
            records = rest;
        }
        let last = Feedback::RecoveredLog { records: records.to_vec(), next: Some(next) };
        outcome.answers.push((origin, last));
        self.surveys.on_recovery(shard, BTreeSet::new());
        self.finish_surveys(outcome)
    }
}

/// A recovered shard: its SSTables, its log records, and the position of the next record.
type Shard = (ShardTables, Vec<LogRecord>, Lsn);

/// Whether a shard was recovered as written, apart from the SSTables reported as corrupt.
fn matches_written(read: &Shard, original: &Shard) -> bool {
    let known = |table: &StoredTable| {
        read.0.tables.contains(table) || read.0.corrupt.iter().any(|lost| lost.id == table.id)
    };
    let as_written = read.0.tables.iter().all(|table| original.0.tables.contains(table));
    as_written && original.0.tables.iter().all(known) && (&read.1, read.2) == (&original.1, original.2)
}

fn read_shard(
    trees: &impl TreeStore,
    chunks: &impl ChunkSource,
    manifest: &Manifest,
    shard: u32,
) -> Result<Shard, StoreError> {
    let tables = recovery::tables_of(chunks, manifest, shard)?;
    let (records, next) = recovery::log_of(trees, manifest, shard)?;
    Ok((tables, records, next))
}
