//! The life cycle of commit log segments: each is prepared ahead of use, and dropped once SSTables hold all
//! its records.

use super::{Store, lock};
use crate::config::CommitLog;
use crate::jobs::{CommitJob, TailJob};
use anser_machine::{LogRecord, Lsn};
use anser_storage::store::{Manifest, Segments, StoreError, TreeName, TreeStore as _, log, recovery};
use anser_storage::volume::VolumeChange;
use std::sync::MutexGuard;

impl Store {
    /// A shard's unflushed log records and its next LSN. The first call uses the records found at startup;
    /// later calls read the log again.
    pub fn log_of(&self, shard: u32) -> Result<(Vec<LogRecord>, Lsn), StoreError> {
        let manifest = self.manifest().clone();
        let at_start = lock(&self.unflushed).take_once(&manifest, shard);
        at_start.map_or_else(|| recovery::log_of(&self.background(), &manifest, shard), Ok)
    }

    /// Discards the startup records of `shards`, which new appends have made stale.
    pub fn logs_grew<'a>(&self, shards: impl IntoIterator<Item = &'a u32>) {
        let mut unflushed = lock(&self.unflushed);
        shards.into_iter().for_each(|shard| unflushed.forget(*shard));
    }

    pub fn segments(&self) -> MutexGuard<'_, Segments> {
        lock(&self.segments)
    }

    /// Changes the manifest, then drops the segments that are no longer needed.
    pub fn update_and_drop_segments(&self, change: impl FnOnce(&mut Manifest)) -> Result<(), StoreError> {
        self.commit_and_drop_segments(VolumeChange::default(), change)
    }

    /// Like [`Store::update_and_drop_segments`], for a change that needs new volumes.
    pub fn commit_and_drop_segments(
        &self,
        volumes: VolumeChange,
        change: impl FnOnce(&mut Manifest),
    ) -> Result<(), StoreError> {
        let mut obsolete = Vec::new();
        self.commit_tables(volumes, |manifest| {
            change(manifest);
            obsolete = self.segments().obsolete(manifest);
            manifest.segments.retain(|segment| !obsolete.contains(segment));
        })?;
        for segment in obsolete {
            self.trees.drop_tree(TreeName::Log(segment))?;
            self.segments().remove(segment);
            self.port.tail.push([TailJob::Drop { segment }]);
        }
        match self.config.commit_log {
            // After a switch from files, no segment would reuse the spare file.
            CommitLog::Sled => self.trees.segments.trim(),
            CommitLog::Files => Ok(()),
        }
    }

    /// Prepares the next segment and drops the obsolete ones, after the open segment was sealed early.
    pub fn replace_sealed_segments(&self) -> Result<(), StoreError> {
        self.prepare_segment()?;
        let manifest = self.manifest().clone();
        if !self.segments().obsolete(&manifest).is_empty() {
            self.update_and_drop_segments(|_| ())?;
        }
        self.trees.segments.trim()
    }

    /// Has the live records of a segment appended again. [`TableJob::Relocated`] follows.
    ///
    /// [`TableJob::Relocated`]: crate::jobs::TableJob::Relocated
    pub fn relocate(&self, segment: u64) -> Result<(), StoreError> {
        let manifest = self.manifest().clone();
        let rest = recovery::unflushed_in(&self.background(), &manifest, segment)?;
        self.port.commit.push([CommitJob::Relocate { segment, rest }]);
        Ok(())
    }

    /// Creates the next segment, unless one is prepared.
    pub fn prepare_segment(&self) -> Result<(), StoreError> {
        let mut prepared = lock(&self.prepared);
        if prepared.is_some() {
            return Ok(());
        }
        let segment = self.manifest().next_segment;
        // A segment must exist before the manifest lists it, and be listed before it is written, since
        // unlisted trees are obsolete.
        if self.config.commit_log == CommitLog::Files {
            self.trees.segments.begin(segment)?;
        } else {
            log::begin(&self.trees, segment)?;
            self.trees.sync()?;
        }
        self.change_manifest(|manifest| {
            manifest.next_segment = segment + 1;
            manifest.segments.push(segment);
        })?;
        self.segments().entry(segment);
        *prepared = Some(segment);
        Ok(())
    }

    /// Closes a segment for writes. It is dropped once SSTables hold all its records.
    pub fn seal_segment(&self, segment: u64) -> Result<(), StoreError> {
        self.trees.segments.seal(segment)?;
        self.segments().entry(segment).sealed = true;
        Ok(())
    }

    /// Seals the segment `before`, and returns the next one to write.
    pub fn next_segment(&self, before: Option<u64>) -> Result<u64, StoreError> {
        self.prepare_segment()?;
        let segment = lock(&self.prepared).take();
        if let Some(before) = before {
            self.seal_segment(before)?;
        }
        segment.ok_or_else(|| StoreError::Failed("no log segment was prepared".into()))
    }
}
