//! The log's segments: the next one is laid out before it is needed, and one goes once tables hold all that is in it.

use super::{Store, lock};
use crate::disk::config::CommitLog;
use anser_machine::{LogRecord, Lsn};
use anser_proto::Version;
use anser_storage::store::{Manifest, Part, Segments, StoreError, TreeName, TreeStore as _, log, recovery};
use std::sync::MutexGuard;

impl Store {
    /// What no table holds of a shard's log. The first time it is known from the start; later, whoever asks has written since.
    pub fn log_of(&self, shard: u32) -> Result<(Vec<LogRecord>, Lsn), StoreError> {
        let manifest = self.manifest().clone();
        let at_start = lock(&self.unflushed).take_once(&manifest, shard);
        at_start.map_or_else(|| recovery::log_of(&self.background(), &manifest, shard), Ok)
    }

    /// More was written to the log of these shards.
    pub fn logs_grew<'a>(&self, shards: impl IntoIterator<Item = &'a u32>) {
        let mut unflushed = lock(&self.unflushed);
        shards.into_iter().for_each(|shard| unflushed.forget(*shard));
    }

    pub fn segments(&self) -> MutexGuard<'_, Segments> {
        lock(&self.segments)
    }

    /// Changes the manifest, and drops the segments that are needless then.
    pub fn drop_needless(&self, change: impl FnOnce(&mut Manifest)) -> Result<(), StoreError> {
        let mut needless = Vec::new();
        self.change_manifest(|manifest| {
            change(manifest);
            needless = self.segments().needless(manifest);
            manifest.segments.retain(|segment| !needless.contains(segment));
        })?;
        for segment in needless {
            self.trees.drop_tree(TreeName::Log(segment))?;
            self.segments().remove(segment);
        }
        match self.configured_log {
            // After a switch from files, no segment would reuse the spare file.
            CommitLog::Sled => self.trees.segments.trim(),
            CommitLog::Files => Ok(()),
        }
    }

    /// Lays out the segment that comes next, unless there is one.
    pub fn prepare_segment(&self) -> Result<(), StoreError> {
        let mut prepared = lock(&self.prepared);
        if let Some(segment) = *prepared {
            if !self.is_outdated(segment) {
                return Ok(());
            }
            self.segments().entry(segment).sealed = true;
        }
        let segment = self.manifest().next_segment;
        // It must be there once it is listed; and be listed before it holds anything, since what is not listed is void.
        if self.logs_in_files() {
            self.trees.segments.begin(segment)?;
        } else {
            log::begin(&self.trees, segment)?;
            self.trees.sync_part(Part::Log)?;
        }
        self.change_manifest(|manifest| {
            manifest.next_segment = segment + 1;
            manifest.segments.push(segment);
        })?;
        self.segments().entry(segment);
        *prepared = Some(segment);
        Ok(())
    }

    /// Whether new segments are files. Not while 0.1.0 may still open the directory: it reads the log from sled only.
    fn logs_in_files(&self) -> bool {
        self.configured_log == CommitLog::Files && lock(&self.identity).left_to >= Version::TWO
    }

    /// Whether a segment was begun in sled, and the log goes on in files.
    pub fn is_outdated(&self, segment: u64) -> bool {
        !self.trees.segments.has(segment) && self.logs_in_files()
    }

    /// Closes a segment for writes. It is dropped once SSTables hold all its records.
    pub fn seal_segment(&self, segment: u64) -> Result<(), StoreError> {
        self.trees.segments.end(segment)?;
        self.segments().entry(segment).sealed = true;
        Ok(())
    }

    /// The segment that the log goes on in; `before` takes no more.
    pub fn next_segment(&self, before: Option<u64>) -> Result<u64, StoreError> {
        self.prepare_segment()?;
        let segment = lock(&self.prepared).take();
        if let Some(before) = before {
            self.seal_segment(before)?;
        }
        segment.ok_or_else(|| StoreError::Failed("no segment of the log was prepared".into()))
    }
}
