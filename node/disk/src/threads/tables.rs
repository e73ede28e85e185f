//! The `anser-tables` thread: flushes memtables, recovers shards and manages log segments. Between jobs it
//! runs compaction, rewrites of volumes and reclaiming in small steps.

use super::compaction::ActiveCompaction;
use super::flushed_memtables::FlushedMemtables;
use super::reclaim::Reclaim;
use super::rewrites::Rewrites;
use crate::jobs::{DroppedTrees, Origin, TableJob, shard_of};
use crate::store::{Store, listed};
use anser_machine::{Feedback, FrozenMemtable, Group, LogRecord, Lsn};
use anser_storage::store::{StoreError, install, recovery, total_bytes};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Recovered log records are delivered in batches of about this size.
const RECOVER_BYTES: usize = 1 << 20;
/// Reclaiming waits for this long after other work, which is more than the compactor pauses between two
/// compactions. Reclaiming in those pauses would delay each compaction, only to move data that the next ones
/// drop.
const RECLAIM_DELAY: Duration = Duration::from_millis(250);
/// The size gauges follow the growth of the log at this interval.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the queue is closed and empty, or writes stop.
pub(super) fn run(store: &Store) {
    let mut background = BackgroundWork::default();
    let mut publishing = LogGrowth::every(PUBLISH_INTERVAL);
    let mut checking = LogGrowth::every(store.config.surplus_check_interval);
    while let Some(jobs) = next(store, &background, publishing.due_in().min(checking.due_in())) {
        if !store.port.accepts_writes() {
            return;
        }
        background.flushed.release();
        if publishing.take_if_due(store).is_some_and(|bytes| bytes > 0) {
            store.publish_size();
        }
        if let Some(recent_bytes) = checking.take_if_due(store) {
            background.reclaim.check_surplus(store, recent_bytes);
        }
        if let Err(error) = background.work(store, jobs.into_iter().next()) {
            store.write_failed(&error);
            return;
        }
    }
}

/// Measures the growth of the commit log at a regular interval.
struct LogGrowth {
    interval: Duration,
    measured_at: Instant,
    logged_bytes: u64,
}

impl LogGrowth {
    fn every(interval: Duration) -> LogGrowth {
        LogGrowth { interval, measured_at: Instant::now(), logged_bytes: 0 }
    }

    fn due_in(&self) -> Duration {
        self.interval.saturating_sub(self.measured_at.elapsed())
    }

    /// The bytes logged since the last measurement, if the next one is due.
    fn take_if_due(&mut self, store: &Store) -> Option<u64> {
        self.due_in().is_zero().then(|| {
            self.measured_at = Instant::now();
            let logged_bytes = store.logged_bytes.load(Ordering::Relaxed);
            logged_bytes - std::mem::replace(&mut self.logged_bytes, logged_bytes)
        })
    }
}

/// Work that spans several jobs.
#[derive(Default)]
struct BackgroundWork {
    /// The segment whose live records are being appended again.
    relocating: Option<u64>,
    compaction: Option<ActiveCompaction>,
    /// A rewrite starts only between compactions, and the next compaction waits for it. With a flush, at most
    /// two volumes are therefore being written.
    rewrites: Rewrites,
    reclaim: Reclaim,
    /// When the last job or compaction step ended.
    idle_since: Option<Instant>,
    flushed: FlushedMemtables,
}

impl BackgroundWork {
    /// Executes a job, or else one step of the background work that is due.
    fn work(&mut self, store: &Store, job: Option<TableJob>) -> Result<(), StoreError> {
        if self.compaction.is_some() {
            self.rewrites.on_compacting();
        } else if self.rewrites.start_if_due(store)? {
            self.reclaim.forget_tables();
        }
        let began = Instant::now();
        let mut is_busy = job.is_some() || self.compaction.is_some();
        match job {
            Some(job) => {
                execute(store, job, self)?;
                if self.rewrites.is_running() {
                    self.rewrites.take_share(store, began.elapsed())?;
                } else {
                    ActiveCompaction::take_share(&mut self.compaction, store, began.elapsed())?;
                }
            }
            None if self.rewrites.is_running() => self.rewrites.step_if_due(store)?,
            None if self.compaction.is_some() => ActiveCompaction::step_if_due(&mut self.compaction, store)?,
            None if self.can_reclaim() && self.reclaims_in().is_zero() => {
                // The delay after busy steps keeps reclaiming to about half of the thread's time.
                is_busy = !self.reclaim.is_urgent();
                self.reclaim.step(store, &mut self.relocating)?;
            }
            None => {}
        }
        if is_busy {
            self.idle_since = Some(Instant::now());
        }
        Ok(())
    }

    /// Time until the next step of the background work, or the next search for a rewrite.
    fn pause_left(&self) -> Duration {
        match &self.compaction {
            _ if self.rewrites.is_running() => self.rewrites.pause_left(),
            Some(compaction) => compaction.pause_left(),
            None if self.can_reclaim() => self.reclaims_in().min(self.rewrites.pause_left()),
            None => self.rewrites.pause_left(),
        }
    }

    /// Time until reclaiming may continue.
    fn reclaims_in(&self) -> Duration {
        self.idle_since.map_or(Duration::ZERO, |since| RECLAIM_DELAY.saturating_sub(since.elapsed()))
    }

    fn can_reclaim(&self) -> bool {
        self.reclaim.has_work() && self.relocating.is_none()
    }
}

/// Waits for the next job, for at most `wait_max`. Returns an empty batch when background work is due.
fn next(store: &Store, background: &BackgroundWork, wait_max: Duration) -> Option<Vec<TableJob>> {
    let pause = background.pause_left().min(wait_max);
    let within = background.flushed.next_poll().map_or(pause, |poll| poll.min(pause));
    store.port.tables.take_within(1, within)
}

fn execute(store: &Store, job: TableJob, background: &mut BackgroundWork) -> Result<(), StoreError> {
    let relocating = &mut background.relocating;
    match job {
        TableJob::Compaction { origin, shard, inputs, plain, duty } => {
            return ActiveCompaction::begin(
                &mut background.compaction,
                store,
                origin,
                shard,
                &inputs,
                &plain,
                duty,
            );
        }
        TableJob::Flush { origin, frozen, through } => {
            background.flushed.wait();
            flush(store, origin, &frozen, through)?;
            background.flushed.hold(frozen);
        }
        TableJob::Recover { origin } => return recover(store, origin),
        TableJob::Wipe { origin, group } => wipe(store, origin, group, &mut background.compaction)?,
        TableJob::DropTrees { origin, trees } => drop_trees(store, origin, trees)?,
        TableJob::Prepare => store.prepare_segment()?,
        TableJob::Reclaim => {
            background.rewrites.on_low_space();
            background.reclaim.on_low_space(store)?;
        }
        TableJob::Sealed => background.reclaim.on_sealed(store)?,
        TableJob::Relocated { segment } => {
            store.segments().relocated(segment);
            store.update_and_drop_segments(|_| ())?;
            *relocating = None;
        }
    }
    store.trees.check_blobs()?;
    store.publish_size();
    if relocating.is_none() {
        *relocating = relocate_oldest(store)?;
    }
    Ok(())
}

/// Writes a frozen memtable as SSTables, installs them, and drops the log segments that are no longer needed.
fn flush(
    store: &Store,
    origin: Origin,
    frozen: &Arc<FrozenMemtable>,
    through: Lsn,
) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    let mut output = store.new_output();
    let trees = store.background().writing_to(output.as_mut());
    let written = install::write_frozen(&trees, &mut || store.next_table(), shard, frozen)?;
    let volumes = store.seal(output)?;
    let (entries, tables) = listed(written);
    metrics::counter!("anser_flush_bytes_total").increment(total_bytes(&entries));
    store.commit_and_drop_segments(volumes, |manifest| manifest.install(shard, entries.clone(), through))?;
    store.tables_added(&entries);
    metrics::counter!("anser_flushes_total").increment(1);
    store.port.feed(origin, vec![Feedback::Flushed { tables, through }]);
    Ok(())
}

/// Drops all SSTables of a partition group, and aborts their compaction.
fn wipe(
    store: &Store,
    origin: Origin,
    group: Group,
    compaction: &mut Option<ActiveCompaction>,
) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    if let Some(compaction) = compaction.take_if(|compaction| compaction.is_of(shard, group)) {
        compaction.abort(store)?;
    }
    let mut wiped = Vec::new();
    store.change_manifest(|manifest| wiped = manifest.wipe(shard, group))?;
    store.drop_tables(&wiped)?;
    store.port.feed(origin, vec![Feedback::Wiped { group }]);
    Ok(())
}

/// Writes a drop marker for Merkle trees. A running compaction continues, since the marker also covers its
/// output.
fn drop_trees(store: &Store, origin: Origin, dropped: DroppedTrees) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    let DroppedTrees { trees, through, is_log_done } = dropped;
    let number = store.next_table();
    store.update_and_drop_segments(|manifest| {
        manifest.drop_trees(shard, number, &trees, through, is_log_done)
    })?;
    store.port.feed(origin, vec![Feedback::TreesDropped { trees }]);
    Ok(())
}

/// Sends a shard its SSTables and unflushed log records. Its earlier appends are synced and its flushes are
/// complete.
fn recover(store: &Store, origin: Origin) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    let manifest = store.manifest().clone();
    let recovery::ShardTables { tables, corrupt } =
        recovery::tables_of(&store.background(), &manifest, shard)?;
    store.port.feed(origin, vec![Feedback::RecoveredTables { tables, corrupt }]);
    let (records, next) = store.log_of(shard)?;
    let mut chunk: Vec<LogRecord> = Vec::new();
    let mut bytes = 0;
    for record in records {
        bytes += record.bytes.len();
        chunk.push(record);
        if bytes >= RECOVER_BYTES {
            bytes = 0;
            let records = std::mem::take(&mut chunk);
            store.port.feed(origin, vec![Feedback::RecoveredLog { records, next: None }]);
        }
    }
    store.port.feed(origin, vec![Feedback::RecoveredLog { records: chunk, next: Some(next) }]);
    Ok(())
}

/// If the log is too large, has the live records of its oldest segment appended again.
fn relocate_oldest(store: &Store) -> Result<Option<u64>, StoreError> {
    let Some(segment) = store.segments().overdue(store.config.log_bytes_max) else { return Ok(None) };
    store.relocate(segment)?;
    Ok(Some(segment))
}
