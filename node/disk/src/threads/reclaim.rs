//! Returns disk space that holds no live data to the file system.
//!
//! The commit log and sled recycle such space only as a side effect of new writes. Reclaiming has two causes:
//!
//! - The node refuses writes for lack of space. It would otherwise wait for space in order to accept writes,
//!   and for writes in order to release space.
//! - The log or the SSTables take twice the space of their live data ([`surplus`]). The log's live records
//!   are relocated first. The database is then replaced with a copy, or cleaned if that fails.
//!
//! Invariants: a node whose data does not change eventually writes nothing here. Data that moves is dropped
//! from its old place only once it is durable in the new one.
//!
//! Deliberately absent: obsolete data within SSTables, which compaction removes, and garbage in volumes,
//! which are [rewritten](super::rewrites). The SSTables here are those of the table database, while it is
//! written.

mod shrinking;
mod surplus;

use crate::jobs::CommitJob;
use crate::sled_trees::SledTrees;
use crate::sled_trees::replacement::Replacement;
use crate::store::Store;
use crate::table_store::ReplaceError;
use anser_storage::store::{Part, StoreError};
use shrinking::{Shrinking, working_bytes};
use std::sync::Arc;
use surplus::{Surplus, Usage};

const LOG_TARGET: &str = "anser_node::disk::threads::reclaim";

/// A copy takes up to this percentage of the size of the live data.
const COPY_SIZE_PERCENT: u64 = 130;
/// A copy is abandoned once it has written this multiple of the database's size, because the data is replaced
/// faster than it is copied.
const COPY_WRITES_FACTOR: u64 = 2;

/// A unit of the work.
enum Task {
    /// Clean a database until it shrinks no further. The progress is `None` until the task starts.
    Shrink(Part, Option<Shrinking>),
    /// Have the open log segment sealed.
    Seal,
    /// Wait until that is done.
    AwaitSeal,
    /// Relocate all sealed log segments.
    RelocateSealed,
    /// Append the live records of a log segment again.
    Relocate(u64),
    /// Replace a database with a copy, which is `None` until the task starts.
    Replace(Part, Option<Replacement>),
    /// Record how much unused space the part has kept.
    Settle(Part),
}

/// The state of reclaiming the log and the table database.
#[derive(Default)]
pub(super) struct Reclaim {
    /// The remaining tasks, the last one first.
    pending: Vec<Task>,
    /// Whether writes are refused until the tasks are done.
    is_urgent: bool,
    /// The manifest's change count and first log segment when low space last scheduled the tables and the
    /// log.
    changes: Option<u64>,
    first_segment: Option<u64>,
    log: Surplus,
    tables: Surplus,
}

fn usage(store: &Store, part: Part) -> Usage {
    let Some(trees) = store.trees.sled(part) else { return Usage { file_bytes: 0, live_bytes: 0 } };
    let file_bytes = store.trees.bytes_on_disk(part).saturating_sub(working_bytes(&trees.database()));
    Usage { file_bytes, live_bytes: store.live_bytes(part) }
}

impl Reclaim {
    /// While space is low: drops flushed log segments, and schedules each database from which data may have
    /// been dropped since the last time.
    pub fn on_low_space(&mut self, store: &Store) -> Result<(), StoreError> {
        store.trees.segments.trim()?;
        self.is_urgent = true;
        if !store.has_free(store.config.compaction_free_bytes_min) {
            self.pending.retain(|task| !matches!(task, Task::Replace(_, Some(_))));
        }
        if !self.pending.is_empty() || !store.has_space_to_reclaim() {
            return Ok(());
        }
        store.replace_sealed_segments()?;
        let manifest = store.manifest().clone();
        let changes = Some(manifest.changes);
        let first_segment = manifest.segments.first().copied();
        if self.first_segment != first_segment {
            self.pending.push(Task::Shrink(Part::Log, None));
        }
        if self.changes != changes {
            self.pending.push(Task::Shrink(Part::Tables, None));
        }
        self.changes = changes;
        self.first_segment = first_segment;
        Ok(())
    }

    /// Schedules each part whose unused space has grown enough. `recent_bytes` were logged since the last
    /// call.
    pub fn check_surplus(&mut self, store: &Store, recent_bytes: u64) {
        if !self.pending.is_empty() {
            return;
        }
        self.is_urgent = false;
        if self.log.check(usage(store, Part::Log), recent_bytes) {
            // Sealing again lets the relocated records be copied without blocking commits.
            let replace = Task::Replace(Part::Log, None);
            self.schedule([Task::Seal, Task::RelocateSealed, Task::Seal, replace, Task::Settle(Part::Log)]);
        }
        if self.tables.check(usage(store, Part::Tables), recent_bytes) {
            self.schedule([Task::Replace(Part::Tables, None), Task::Settle(Part::Tables)]);
        }
    }

    /// Abandons the work on the table database, after new tables have stopped going there.
    pub fn forget_tables(&mut self) {
        self.pending
            .retain(|task| !matches!(task, Task::Shrink(Part::Tables, _) | Task::Replace(Part::Tables, _)));
    }

    /// Adds tasks that run in this order, before all others.
    fn schedule(&mut self, tasks: impl IntoIterator<Item = Task, IntoIter: DoubleEndedIterator>) {
        self.pending.extend(tasks.into_iter().rev());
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
            Task::Shrink(part, progress) => self.shrink(store, part, progress)?,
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
            Task::Replace(part, copy) => self.replace(store, part, copy)?,
            Task::Settle(Part::Log) => self.log.settle(usage(store, Part::Log)),
            Task::Settle(Part::Tables) => self.tables.settle(usage(store, Part::Tables)),
        }
        Ok(())
    }

    fn shrink(&mut self, store: &Store, part: Part, progress: Option<Shrinking>) -> Result<(), StoreError> {
        let Some(trees) = store.trees.sled(part) else { return Ok(()) };
        let database = &trees.database();
        let working_bytes = working_bytes(database);
        if database.bytes_on_disk() <= working_bytes {
            return Ok(());
        }
        if !store.has_free(working_bytes.saturating_sub(database.vacant_bytes())) {
            // Scheduled again next time: there may be more space by then.
            match part {
                Part::Log => self.first_segment = None,
                Part::Tables => self.changes = None,
            }
            return Ok(());
        }
        let mut shrinking = progress.unwrap_or_else(|| Shrinking::new(database));
        if shrinking.step(database)? {
            self.pending.push(Task::Shrink(part, Some(shrinking)));
        }
        store.publish_size();
        Ok(())
    }

    /// Continues the copy, and installs it once it has caught up. A failed copy does not affect the store.
    fn replace(&mut self, store: &Store, part: Part, copy: Option<Replacement>) -> Result<(), StoreError> {
        let Some(trees) = store.trees.sled(part) else { return Ok(()) };
        let database = trees.database();
        if database.bytes_on_disk() <= working_bytes(&database) {
            // The log is in files.
            return Ok(());
        }
        drop(database);
        let replaced = match continue_copy(store, part, trees, copy) {
            Ok((copy, true)) => store.replace(copy),
            Ok((copy, false)) => {
                self.pending.push(Task::Replace(part, Some(copy)));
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
                    ?part,
                    "cannot copy a database to a smaller file; new data will reuse its free space: {error}"
                );
                self.pending.push(Task::Shrink(part, None));
            }
        }
        Ok(())
    }
}

/// Starts or continues the copy of a database. Also returns whether it has caught up.
fn continue_copy(
    store: &Store,
    part: Part,
    trees: Arc<SledTrees>,
    copy: Option<Replacement>,
) -> Result<(Replacement, bool), StoreError> {
    let copied_bytes = copy.as_ref().map_or(0, Replacement::copied_bytes);
    let left_bytes = store.live_bytes(part).saturating_sub(copied_bytes);
    if !store.has_space_to_copy(left_bytes / 100 * COPY_SIZE_PERCENT) {
        return Err(StoreError::Failed("the disk has no room for the copy".into()));
    }
    if copied_bytes / COPY_WRITES_FACTOR > store.trees.bytes_on_disk(part) {
        return Err(StoreError::Failed("the data changes faster than it is copied".into()));
    }
    let mut copy = copy.map_or_else(|| Replacement::begin(trees), Ok)?;
    let has_caught_up = store.copy_some(&mut copy)?;
    Ok((copy, has_caught_up))
}
