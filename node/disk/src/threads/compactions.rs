//! The SSTable thread's part of compactions: it begins them, hands them to the [compaction
//! threads](super::compact), and installs their outputs.
//!
//! Invariant: a shard has at most one compaction, so no two share an input or a value table.

use crate::jobs::{ActiveCompaction, Cancellation, CompactionEnd, CompactionRequest, Origin};
use crate::store::{Store, listed};
use anser_machine::{Feedback, PartitionGroup};
use anser_storage::compaction::{Compaction, replacement};
use anser_storage::store::{CompactionError, StoreError};
use anser_storage::volume::VolumeChange;
use std::collections::{BTreeMap, VecDeque};

const LOG_TARGET: &str = "anser_node::disk::threads::compaction";

/// The compactions that have begun and not ended. Dropping them cancels all.
#[derive(Default)]
pub(super) struct Compactions {
    /// The partition group of each, by shard.
    begun: BTreeMap<u32, (PartitionGroup, Cancellation)>,
    /// Those that no compaction thread has yet.
    waiting: VecDeque<ActiveCompaction>,
}

impl Compactions {
    /// The number of compactions, including those that wait.
    pub fn count(&self) -> usize {
        self.begun.len()
    }

    /// The number of compactions that the compaction threads have.
    fn running(&self) -> usize {
        self.begun.len() - self.waiting.len()
    }

    /// Begins a compaction, unless its shard has one, too many have begun, or its inputs are gone.
    pub fn begin(
        &mut self,
        store: &Store,
        origin: Origin,
        request: CompactionRequest,
    ) -> Result<(), StoreError> {
        let CompactionRequest { shard, inputs, plain, horizons, duty } = request;
        let manifest = store.manifest().clone();
        let merge = match self.begun.contains_key(&shard) || self.count() >= store.compactions_max() {
            true => Ok(None),
            false => Compaction::begin(&store.background(), &manifest, shard, &inputs, &plain),
        };
        match merge {
            Ok(Some(merge)) => {
                let merge = merge.with_horizons(horizons);
                let cancellation = Cancellation::default();
                self.begun.insert(shard, (merge.group(), cancellation.clone()));
                let output = store.volume_writer();
                self.waiting.push_back(ActiveCompaction { origin, shard, merge, output, duty, cancellation });
                return Ok(());
            }
            Ok(None) => {}
            Err(error) => {
                let group = error.damage.first().and_then(|damage| manifest.group_of(damage.sstable));
                report_read_error(error, store, shard, group)?;
            }
        }
        store.port.feed(origin, vec![Feedback::Compacted { shard, bytes: None }]);
        Ok(())
    }

    /// Hands waiting compactions to the compaction threads, until those have `running_max`.
    pub fn dispatch(&mut self, store: &Store, running_max: usize) {
        while self.running() < running_max
            && let Some(compaction) = self.waiting.pop_front()
        {
            store.port.compactions.push([Box::new(compaction)]);
        }
    }

    /// Cancels the compaction of a partition group, so that its inputs may be dropped.
    pub fn cancel(&self, shard: u32, group: PartitionGroup) {
        if let Some((_, cancellation)) = self.begun.get(&shard).filter(|(of, _)| *of == group) {
            cancellation.cancel();
        }
    }

    /// Installs the output of a compaction, or drops it.
    pub fn end(
        &mut self,
        store: &Store,
        compaction: ActiveCompaction,
        end: CompactionEnd,
    ) -> Result<(), StoreError> {
        self.begun.remove(&compaction.shard);
        match end {
            CompactionEnd::Sealed if !compaction.cancellation.is_cancelled() => install(compaction, store),
            CompactionEnd::Sealed | CompactionEnd::Abandoned => {
                abort(compaction, store);
                Ok(())
            }
            CompactionEnd::Failed(error) => fail(compaction, store, error),
        }
    }
}

impl Drop for Compactions {
    fn drop(&mut self) {
        self.begun.values().for_each(|(_, cancellation)| cancellation.cancel());
    }
}

/// Reports corruption or an I/O error in a compaction's input to the shard. Returns any other error.
fn report_read_error(
    failure: CompactionError,
    store: &Store,
    shard: u32,
    group: Option<PartitionGroup>,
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

fn fail(compaction: ActiveCompaction, store: &Store, error: CompactionError) -> Result<(), StoreError> {
    // The inputs of a cancelled compaction are gone, and their damage with them.
    let group = if compaction.cancellation.is_cancelled() { None } else { Some(compaction.merge.group()) };
    report_read_error(error, store, compaction.shard, group)?;
    abort(compaction, store);
    Ok(())
}

/// Drops the output of a compaction.
fn abort(compaction: ActiveCompaction, store: &Store) {
    let ActiveCompaction { origin, shard, output, .. } = compaction;
    drop(output);
    store.port.feed(origin, vec![Feedback::Compacted { shard, bytes: None }]);
}

fn install(compaction: ActiveCompaction, store: &Store) -> Result<(), StoreError> {
    let manifest = store.manifest().clone();
    let remaining = match compaction.merge.remaining_tables(&store.background(), &manifest) {
        Ok(remaining) => remaining,
        Err(error) => return fail(compaction, store, error),
    };
    let ActiveCompaction { origin, shard, merge, output, .. } = compaction;
    let volumes = VolumeChange { added: output.finish()?, replaced: Vec::new() };
    let merged = merge.finish();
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
    store.port.notify_shard(shard, replacement(removed, added, remaining));
    store.drop_tables(&unlisted);
    store.publish_size();
    store.port.feed(origin, vec![Feedback::Compacted { shard, bytes: Some(bytes) }]);
    Ok(())
}
