//! Returns the unused disk space of the commit log to the file system.
//!
//! The commit log and sled recycle such space only as a side effect of new writes. Reclaiming has two causes:
//!
//! - The node refuses writes for lack of space. It would otherwise wait for space in order to accept writes,
//!   and for writes in order to release space. The database is cleaned, and copied if it stays large.
//! - The log takes twice the space of its live records ([`surplus`]). Those are relocated first. The
//!   database is then replaced with a copy, or cleaned if that fails.
//!
//! Invariants: a node whose data does not change eventually writes nothing here. Data that moves is dropped
//! from its old place only once it is durable in the new one.
//!
//! Deliberately absent: obsolete data within SSTables, which compaction removes, and garbage in volumes,
//! which are [rewritten](super::rewrites).

mod shrinking;
mod surplus;

use crate::jobs::CommitJob;
use crate::sled_trees::replacement::DatabaseCopy;
use crate::store::{ReplaceError, Store};
use anser_storage::store::StoreError;
use shrinking::{Shrinking, working_bytes};
use surplus::{DatabaseUsage, Surplus};

const LOG_TARGET: &str = "anser_node::disk::threads::reclaim";

/// A copy takes up to this percentage of the size of the live data.
const COPY_SIZE_PERCENT: u64 = 130;
/// A copy is abandoned once it has written this multiple of the database's size, because the data is replaced
/// faster than it is copied.
const COPY_WRITES_FACTOR: u64 = 2;

/// A unit of the work.
enum Task {
    /// Clean the database until it shrinks no further. The progress is `None` until the task starts.
    Shrink(Option<Shrinking>),
    /// Have the open log segment sealed.
    Seal,
    /// Wait until that is done.
    AwaitSeal,
    /// Relocate all sealed log segments.
    RelocateSealed,
    /// Append the live records of a log segment again.
    Relocate(u64),
    /// Replace the database with a copy, which is `None` until the task starts.
    Replace(Option<DatabaseCopy>),
    /// Record how much unused space the log has kept.
    Settle,
}

/// The state of reclaiming the log.
#[derive(Default)]
pub(super) struct Reclaim {
    /// The remaining tasks, the last one first.
    pending: Vec<Task>,
    /// Whether writes are refused until the tasks are done.
    is_urgent: bool,
    /// The first log segment when low space last scheduled the cleaning.
    first_segment: Option<u64>,
    /// Whether that cleaning may still be followed by a copy. One attempt each keeps the work finite.
    may_copy: bool,
    surplus: Surplus,
}

fn usage(store: &Store) -> DatabaseUsage {
    let file_bytes = store.trees.log_bytes().saturating_sub(working_bytes(&store.trees.log.database()));
    DatabaseUsage { file_bytes, live_bytes: store.unflushed_bytes() }
}

/// Whether the database's file has outgrown sled's first segment. A smaller one is never copied.
fn has_several_segments(store: &Store) -> bool {
    let database = store.trees.log.database();
    database.bytes_on_disk() > database.segment_bytes as u64
}

/// Whether a copy of the database fits on the disk, and would release more space than it takes.
///
/// The space that cleaning needs counts as released. sled fills it before it reuses any, even with writes
/// that add no data, and would take it from compaction.
fn is_worth_copying(store: &Store) -> bool {
    let segment_bytes = store.segments().bytes();
    let copy_bytes = segment_bytes / 100 * COPY_SIZE_PERCENT;
    has_several_segments(store)
        && store.trees.log.database().bytes_on_disk() > 2 * copy_bytes
        && store.has_space_to_copy(copy_bytes)
}

impl Reclaim {
    /// While space is low: drops flushed log segments, and schedules the cleaning if any were dropped
    /// since the last time. Cleaning can leave the end of the file pinned, so a later call schedules a copy.
    pub fn on_low_space(&mut self, store: &Store) -> Result<(), StoreError> {
        store.trees.segments.trim()?;
        self.is_urgent = true;
        if !store.has_free(store.config.compaction_free_bytes_min) {
            self.pending.retain(|task| !matches!(task, Task::Replace(Some(_))));
        }
        if !self.pending.is_empty() || !store.has_space_to_reclaim() {
            return Ok(());
        }
        store.replace_sealed_segments()?;
        let first_segment = store.manifest().segments.first().copied();
        if self.may_copy && is_worth_copying(store) {
            self.may_copy = false;
            self.pending.push(Task::Replace(None));
        } else if self.first_segment != first_segment {
            self.first_segment = first_segment;
            self.may_copy = true;
            self.pending.push(Task::Shrink(None));
        }
        Ok(())
    }

    /// Schedules a copy if the unused space has grown enough. `recent_bytes` were logged since the last call.
    pub fn check_surplus(&mut self, store: &Store, recent_bytes: u64) {
        if !self.pending.is_empty() {
            return;
        }
        self.is_urgent = false;
        if self.surplus.check(usage(store), recent_bytes) {
            // Sealing again lets the relocated records be copied without blocking commits.
            self.schedule([Task::Seal, Task::RelocateSealed, Task::Seal, Task::Replace(None), Task::Settle]);
        }
    }

    /// Adds tasks that run in this order, before all others.
    fn schedule(&mut self, tasks: impl IntoIterator<Item = Task, IntoIter: DoubleEndedIterator>) {
        self.pending.extend(tasks.into_iter().rev());
    }

    /// Schedules the relocation of sealed segments, after all other tasks.
    pub fn relocate(&mut self, segments: Vec<u64>) {
        for segment in segments {
            self.pending.insert(0, Task::Relocate(segment));
        }
    }

    /// Continues after the open log segment was sealed.
    pub fn on_sealed(&mut self, store: &Store) -> Result<(), StoreError> {
        self.pending.pop_if(|task| matches!(task, Task::AwaitSeal));
        if store.has_space_to_reclaim() { store.replace_sealed_segments() } else { Ok(()) }
    }

    /// Whether [`Reclaim::step`] has work.
    pub fn has_work(&self) -> bool {
        self.pending.last().is_some_and(|task| !matches!(task, Task::AwaitSeal))
    }

    /// Whether the steps should follow each other without a pause.
    pub fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Performs a short step of the work. No relocation or compaction may be in progress.
    pub fn step(&mut self, store: &Store, relocating: &mut Option<u64>) -> Result<(), StoreError> {
        let Some(task) = self.pending.pop() else { return Ok(()) };
        match task {
            Task::Shrink(progress) => self.shrink(store, progress)?,
            Task::Seal => {
                self.pending.push(Task::AwaitSeal);
                store.port.commit.push([CommitJob::Seal]);
            }
            Task::AwaitSeal => self.pending.push(Task::AwaitSeal),
            Task::RelocateSealed => {
                let sealed = store.segments().sealed();
                self.schedule(sealed.into_iter().map(Task::Relocate));
            }
            Task::Relocate(segment) => {
                let exists = store.segments().sealed().contains(&segment);
                if exists && store.has_free(store.config.compaction_free_bytes_min) {
                    store.relocate(segment)?;
                    *relocating = Some(segment);
                }
            }
            Task::Replace(copy) => self.replace(store, copy)?,
            Task::Settle => self.surplus.settle(usage(store)),
        }
        Ok(())
    }

    fn shrink(&mut self, store: &Store, progress: Option<Shrinking>) -> Result<(), StoreError> {
        let database = &store.trees.log.database();
        let working_bytes = working_bytes(database);
        if database.bytes_on_disk() <= working_bytes {
            return Ok(());
        }
        if !store.has_free(working_bytes.saturating_sub(database.vacant_bytes())) {
            // Scheduled again next time: there may be more space by then.
            self.first_segment = None;
            return Ok(());
        }
        let mut shrinking = progress.unwrap_or_else(|| Shrinking::new(database));
        if shrinking.step(database)? {
            self.pending.push(Task::Shrink(Some(shrinking)));
        }
        store.publish_size();
        Ok(())
    }

    /// Continues the copy, and installs it once it has caught up. A failed copy does not affect the store.
    fn replace(&mut self, store: &Store, copy: Option<DatabaseCopy>) -> Result<(), StoreError> {
        if !has_several_segments(store) {
            // The log is in files.
            return Ok(());
        }
        let replaced = match continue_copy(store, copy) {
            Ok((copy, true)) => store.replace(copy),
            Ok((copy, false)) => {
                self.pending.push(Task::Replace(Some(copy)));
                Ok(())
            }
            Err(error) => Err(ReplaceError::Abandoned(error)),
        };
        match replaced {
            Ok(()) => {}
            Err(ReplaceError::Fatal(error)) => return Err(error),
            Err(ReplaceError::Abandoned(error)) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    "cannot copy the log database to a smaller file; new data will reuse its free space: {error}"
                );
                self.pending.push(Task::Shrink(None));
            }
        }
        Ok(())
    }
}

/// Starts or continues the copy of the database. Also returns whether it has caught up.
fn continue_copy(store: &Store, copy: Option<DatabaseCopy>) -> Result<(DatabaseCopy, bool), StoreError> {
    let copied_bytes = copy.as_ref().map_or(0, DatabaseCopy::copied_bytes);
    let left_bytes = store.unflushed_bytes().saturating_sub(copied_bytes);
    if !store.has_space_to_copy(left_bytes / 100 * COPY_SIZE_PERCENT) {
        return Err(StoreError::Failed("the disk has no room for the copy".into()));
    }
    if copied_bytes / COPY_WRITES_FACTOR > store.trees.log_bytes() {
        return Err(StoreError::Failed("the data changes faster than it is copied".into()));
    }
    let mut copy = copy.map_or_else(|| DatabaseCopy::begin(store.trees.log.clone()), Ok)?;
    let has_caught_up = store.copy_some(&mut copy)?;
    Ok((copy, has_caught_up))
}
