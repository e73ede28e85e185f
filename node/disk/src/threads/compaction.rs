//! Runs a compaction in small steps, with pauses that keep it to the duty cycle chosen by the compactor.

use crate::jobs::Origin;
use crate::store::{Store, listed};
use crate::volumes::VolumeWriter;
use anser_machine::{CompactionInputs, Feedback, Group, UncompressedKeyspaces};
use anser_storage::compaction::{Compaction, replacement};
use anser_storage::store::{CompactionError, StoreError};
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::threads::compaction";

/// Bytes of entries compacted per step.
const STEP_BYTES: usize = 256 << 10;
/// Bytes compacted between two checks of free disk space.
const SPACE_CHECK_BYTES: usize = 4 << 20;
/// The longest pause between steps.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Reports corruption or an I/O error in a compaction's input to the shard. Returns any other error.
fn report_read_error(
    failure: CompactionError,
    store: &Store,
    shard: u32,
    group: Option<Group>,
) -> Result<(), StoreError> {
    if let StoreError::Failed(_) = failure.error {
        return Err(failure.error);
    }
    tracing::error!(target: LOG_TARGET, "compaction aborted: {failure}");
    if let Some(feedback) = group.and_then(|group| failure.feedback(group)) {
        store.port.notify_shard(shard, feedback);
    }
    Ok(())
}

/// A compaction in progress.
pub(super) struct ActiveCompaction {
    origin: Origin,
    shard: u32,
    merge: Compaction,
    output: Option<VolumeWriter>,
    duty: u8,
    /// Bytes compacted since the last check of free space.
    unchecked_bytes: usize,
    /// The time of the next step.
    due: Instant,
}

impl ActiveCompaction {
    /// Starts a compaction, unless one is running or its inputs are gone.
    pub fn begin(
        running: &mut Option<ActiveCompaction>,
        store: &Store,
        origin: Origin,
        shard: u32,
        inputs: &CompactionInputs,
        plain: &UncompressedKeyspaces,
        duty: u8,
    ) -> Result<(), StoreError> {
        let manifest = store.manifest().clone();
        let merge = match running {
            None => Compaction::begin(&store.background(), &manifest, shard, inputs, plain),
            Some(_) => Ok(None),
        };
        let merge = match merge {
            Err(error) => {
                let group = error.damage.first().and_then(|damage| manifest.group_of(damage.sstable));
                report_read_error(error, store, shard, group)?;
                None
            }
            Ok(begun) => begun,
        };
        match merge {
            Some(merge) => {
                let due = Instant::now();
                let output = store.new_output();
                *running =
                    Some(ActiveCompaction { origin, shard, merge, output, duty, unchecked_bytes: 0, due });
            }
            None => store.port.feed(origin, vec![Feedback::Compacted { shard, bytes: None }]),
        }
        Ok(())
    }

    /// The time until the next step.
    pub fn pause_left(&self) -> Duration {
        self.due.saturating_duration_since(Instant::now())
    }

    /// Runs the next step if it is due.
    pub fn step_if_due(running: &mut Option<ActiveCompaction>, store: &Store) -> Result<(), StoreError> {
        let is_paused = running.as_ref().is_some_and(|compaction| !compaction.pause_left().is_zero());
        if is_paused { Ok(()) } else { ActiveCompaction::step(running, store) }
    }

    /// Runs one step. The last step installs the output.
    pub fn step(running: &mut Option<ActiveCompaction>, store: &Store) -> Result<(), StoreError> {
        let Some(mut compaction) = running.take() else { return Ok(()) };
        let began = Instant::now();
        let trees = store.background().writing_to(compaction.output.as_mut());
        match compaction.merge.step(&trees, STEP_BYTES, &mut || store.next_table()) {
            Ok(true) => return compaction.install(store),
            Ok(false) => {}
            Err(error) => {
                report_read_error(error, store, compaction.shard, Some(compaction.merge.group()))?;
                return compaction.abort(store);
            }
        }
        compaction.unchecked_bytes += STEP_BYTES;
        if compaction.unchecked_bytes >= SPACE_CHECK_BYTES {
            compaction.unchecked_bytes = 0;
            if !store.has_space_to_compact() {
                tracing::warn!(target: LOG_TARGET, "compaction aborted: the disk is nearly full");
                return compaction.abort(store);
            }
        }
        let took = began.elapsed();
        let duty = u32::from(compaction.duty.clamp(1, 100));
        compaction.due = Instant::now() + (took * (100 - duty) / duty).min(PAUSE_MAX);
        *running = Some(compaction);
        Ok(())
    }

    /// Gives the compaction its share of time after another job that took `took`. Otherwise a stream of jobs
    /// would starve it, and SSTables would pile up.
    pub fn take_share(
        running: &mut Option<ActiveCompaction>,
        store: &Store,
        took: Duration,
    ) -> Result<(), StoreError> {
        let began = Instant::now();
        while let Some(compaction) = running
            && began.elapsed() < took * u32::from(compaction.duty) / 100
        {
            ActiveCompaction::step(running, store)?;
        }
        Ok(())
    }

    /// Whether it compacts this partition group.
    pub fn is_of(&self, shard: u32, group: Group) -> bool {
        self.merge.is_of(shard, group)
    }

    /// Aborts the compaction and drops its output.
    pub fn abort(self, store: &Store) -> Result<(), StoreError> {
        drop(self.output);
        store.trees.tables.drop_tables(&Vec::from_iter(self.merge.written()))?;
        store.publish_size();
        store.port.feed(self.origin, vec![Feedback::Compacted { shard: self.shard, bytes: None }]);
        Ok(())
    }

    fn install(self, store: &Store) -> Result<(), StoreError> {
        let manifest = store.manifest().clone();
        let remaining = match self.merge.remaining_tables(&store.background(), &manifest) {
            Ok(remaining) => remaining,
            Err(error) => {
                report_read_error(error, store, self.shard, Some(self.merge.group()))?;
                return self.abort(store);
            }
        };
        let volumes = store.seal(self.output)?;
        let merged = self.merge.finish();
        let bytes = merged.bytes();
        let clear_through = merged.clear_through;
        let removed = merged.removed;
        let (entries, mut added) = listed(merged.added);
        let mut unlisted = Vec::new();
        store.commit_tables(volumes, |manifest| {
            unlisted = manifest.replace(&removed, entries.clone(), clear_through)
        })?;
        store.manifest().fill_dropped(&mut added);
        store.tables_added(&entries);
        // Notify the shard before dropping the inputs, so that it can retry a read that finds one gone.
        store.port.notify_shard(self.shard, replacement(removed, added, remaining));
        store.drop_tables(&unlisted)?;
        store.publish_size();
        store.port.feed(self.origin, vec![Feedback::Compacted { shard: self.shard, bytes: Some(bytes) }]);
        Ok(())
    }
}
