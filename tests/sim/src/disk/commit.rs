//! Group commit: batches requests into one log write and one sync, and manages the log segments.

use super::{Disk, DiskEffects, DiskRequester, DiskTask, cell_of, shard_of, tables::TableJob};
use anser_machine::{DiskRequest, Feedback, Lsn, SlotName};
use anser_proto::Version;
use anser_storage::store::cell::{FramedSlot, StalePieces};
use anser_storage::store::{Manifest, StoreError, TreeName, TreeStore, log};
use anser_storage::volume::VolumeChange;
use std::collections::BTreeMap;

/// Maximum number of requests in a batch.
const BATCH_MAX: usize = 256;

/// Requests that become durable with one sync.
#[derive(Debug, Default)]
pub(super) struct Batch {
    content: log::Content,
    last: BTreeMap<u32, Lsn>,
    durable: BTreeMap<DiskRequester, Lsn>,
    answers: Vec<(DiskRequester, Feedback)>,
    saves: bool,
    /// The slot write of a protected log, which ends the batch and awaits its second copy.
    saved: Option<FramedSlot>,
    stale: Vec<StalePieces>,
    /// SSTable jobs that start once the batch is durable.
    for_tables: Vec<TableJob>,
    /// Requests to raise the directory's minimum protocol version.
    version_raises: Vec<(DiskRequester, Version)>,
}

impl Disk {
    /// Writes the queued requests as one batch and starts its sync, unless a sync is running.
    pub(super) fn begin_batch(&mut self, outcome: &mut DiskEffects) -> Result<(), StoreError> {
        if self.batch.is_some() || self.waiting.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::default();
        for _ in 0..self.waiting.len().min(BATCH_MAX) {
            let Some((origin, request)) = self.waiting.pop_front() else { break };
            self.add(&mut batch, origin, request)?;
            if batch.saved.is_some() {
                break;
            }
        }
        if batch.saves && batch.content.is_empty() {
            batch.content.push_marker();
        }
        if !batch.content.is_empty() {
            self.write(&batch)?;
        }
        self.batch = Some(batch);
        outcome.tasks.push((self.sync_us(), DiskTask::Commit));
        Ok(())
    }

    fn add(
        &mut self,
        batch: &mut Batch,
        origin: DiskRequester,
        request: DiskRequest,
    ) -> Result<(), StoreError> {
        match request {
            DiskRequest::Append(record) => {
                let shard = shard_of(origin.0);
                batch.content.push(shard, record.lsn, record.bytes);
                let last = batch.last.entry(shard).or_default();
                *last = record.lsn.max(*last);
                batch.durable.insert(origin, record.lsn);
            }
            DiskRequest::Save { slot, bytes } => {
                if slot == SlotName::Ring {
                    self.min_version = self.min_version.max(Version::OLDEST);
                }
                let cell = cell_of(origin, slot);
                if let Some(protection) = &self.log.protection {
                    self.log.history.on_slot_written(cell, bytes.clone());
                    let (stale, saved) = protection.save(&self.trees, cell, &bytes)?;
                    batch.stale.push(stale);
                    batch.saved = Some(saved);
                } else {
                    batch.stale.push(cell.write(&self.trees, &bytes)?);
                }
                batch.saves = true;
                batch.answers.push((origin, Feedback::Saved { slot }));
            }
            DiskRequest::Load { slot } => {
                let bytes = cell_of(origin, slot).read(&self.trees)?;
                if let Some(written) = self.trees.as_written() {
                    let fine = cell_of(origin, slot).read(&written) == Ok(bytes.clone());
                    self.note_corrupt_read(fine, || format!("slot {slot:?}"));
                }
                batch.answers.push((origin, Feedback::Loaded { slot, bytes }));
            }
            DiskRequest::Recover => batch.for_tables.push(TableJob::Recover { origin }),
            DiskRequest::DropTrees { .. } => {
                batch.for_tables.push(TableJob::DropTrees { origin, request });
            }
            DiskRequest::UpgradeFormat(version) => batch.version_raises.push((origin, version)),
            DiskRequest::Fetch { .. }
            | DiskRequest::FetchKeyHashes { .. }
            | DiskRequest::Flush { .. }
            | DiskRequest::Scrub { .. }
            | DiskRequest::Wipe { .. }
            | DiskRequest::PinTables { .. }
            | DiskRequest::UnpinTables { .. }
            | DiskRequest::Compaction { .. } => {
                unreachable!("not a request of the commit queue")
            }
        }
        Ok(())
    }

    fn write(&mut self, batch: &Batch) -> Result<(), StoreError> {
        let mut writer = match self.writer.take() {
            Some(writer) if !writer.is_full() => writer,
            before => log::SegmentWriter::new(self.next_segment(before)?, log::SEGMENT_BYTES_MIN),
        };
        batch.last.keys().for_each(|shard| self.unflushed.forget(*shard));
        let bytes = match &self.log.protection {
            Some(protection) => protection.append(&self.trees, &mut writer, &batch.content)?,
            None => writer.append(&self.trees, &batch.content)?,
        };
        let known = self.segments.entry(writer.segment());
        self.writer = Some(writer);
        known.bytes += bytes;
        for (shard, lsn) in &batch.last {
            let last = known.last.entry(*shard).or_default();
            *last = (*last).max(*lsn);
        }
        Ok(())
    }

    fn next_segment(&mut self, before: Option<log::SegmentWriter>) -> Result<u64, StoreError> {
        let segment = self.manifest.next_segment;
        log::begin(&self.trees, segment)?;
        self.trees.sync()?;
        self.change_manifest(VolumeChange::default(), |manifest| {
            manifest.next_segment = segment + 1;
            manifest.segments.push(segment);
        })?;
        self.segments.entry(segment);
        if let Some(before) = before {
            self.segments.entry(before.segment()).sealed = true;
        }
        Ok(segment)
    }

    /// Durably changes the manifest, together with the volumes that it needs.
    pub(super) fn change_manifest(
        &mut self,
        volumes: VolumeChange,
        change: impl FnOnce(&mut Manifest),
    ) -> Result<(), StoreError> {
        let mut changed = self.manifest.clone();
        change(&mut changed);
        changed.changes += 1;
        self.catalogues.commit(&changed, &volumes)?;
        self.volumes.apply(volumes, |table| changed.lists(table));
        self.manifest = changed;
        Ok(())
    }

    /// Changes the manifest, and drops the log segments that this makes obsolete.
    pub(super) fn drop_obsolete(
        &mut self,
        volumes: VolumeChange,
        change: impl FnOnce(&mut Manifest),
    ) -> Result<(), StoreError> {
        let mut manifest = self.manifest.clone();
        change(&mut manifest);
        let obsolete = self.segments.obsolete(&manifest);
        manifest.segments.retain(|segment| !obsolete.contains(segment));
        self.change_manifest(volumes, |old| *old = Manifest { changes: old.changes, ..manifest })?;
        for segment in obsolete {
            self.trees.drop_tree(TreeName::Log(segment))?;
            self.segments.remove(segment);
        }
        Ok(())
    }

    /// Completes the current batch after its sync, and starts the next.
    pub(super) fn end_batch(&mut self, outcome: &mut DiskEffects) -> Result<(), StoreError> {
        let Some(batch) = self.batch.take() else { return Ok(()) };
        self.trees.sync()?;
        self.log.history.on_synced(&batch.last);
        if !batch.content.is_empty() {
            self.complete_group(&batch.content, batch.saved.as_ref(), outcome)?;
        }
        // A raise is answered first, since a node requests it ahead of its first ring record.
        for (origin, version) in batch.version_raises {
            // The version is a separate small file, which keeps its old value if the disk is full.
            if self.trees.has_space() {
                self.min_version = self.min_version.max(version);
            }
            outcome.answers.push((origin, Feedback::FormatUpgraded(self.min_version)));
        }
        self.protect_log_if_due()?;
        outcome.answers.extend(batch.answers);
        let durable = batch.durable.into_iter();
        outcome.answers.extend(durable.map(|(origin, through)| (origin, Feedback::Durable { through })));
        for stale in batch.stale {
            stale.sweep(&self.trees)?;
        }
        self.table_jobs.extend(batch.for_tables);
        self.begin_tables(outcome)?;
        self.begin_batch(outcome)
    }
}
