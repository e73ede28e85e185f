//! The `anser-tables` thread: flushes memtables, recovers shards and manages log segments. It begins and
//! installs compactions. Between jobs it runs rewrites, surveys, scrubs and reclaiming in small steps.

use super::compactions::Compactions;
use super::flushed_memtables::FlushedMemtables;
use super::reclaim::Reclaim;
use super::recovery::recover;
use super::rewrites::Rewrites;
use super::scrubs::ActiveScrub;
use super::surveys::Surveyor;
use crate::jobs::{Origin, TableJob, TreeDrop, shard_of};
use crate::store::{Store, listed};
use anser_machine::{Feedback, FrozenMemtable, Lsn, PartitionGroup};
use anser_storage::store::{StoreError, install, total_bytes};
use anser_storage::volume::VolumeChange;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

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
    compactions: Compactions,
    scrub: Option<ActiveScrub>,
    surveyor: Surveyor,
    /// A rewrite takes the place of one compaction, which bounds the volumes that are being written.
    rewrites: Rewrites,
    reclaim: Reclaim,
    /// When the last job or compaction ended.
    idle_since: Option<Instant>,
    flushed: FlushedMemtables,
}

impl BackgroundWork {
    /// Executes a job, or else one step of the background work that is due.
    fn work(&mut self, store: &Store, job: Option<TableJob>) -> Result<(), StoreError> {
        if self.compactions.count() > 0 {
            self.rewrites.on_compacting();
        }
        // A rewrite waits for the surveys, so that it restores all their findings together.
        let has_place = self.compactions.count() < store.compactions_max() && !self.surveyor.has_work(store);
        self.rewrites.start_if_due(store, has_place, &mut self.surveyor.surveys);
        let began = Instant::now();
        let mut is_busy = false;
        match job {
            Some(job) => {
                // A scrub adds nothing to reclaim.
                is_busy = !matches!(job, TableJob::Scrub { .. } | TableJob::DamageFound);
                execute(store, job, self)?;
                self.rewrites.take_share(store, &mut self.surveyor.surveys, began.elapsed())?;
            }
            None if self.rewrites.is_running() => {
                self.rewrites.step_if_due(store, &mut self.surveyor.surveys)?
            }
            None if self.can_reclaim() && self.reclaims_in().is_zero() => {
                // The delay after busy steps keeps reclaiming to about half of the thread's time.
                is_busy = !self.reclaim.is_urgent();
                self.reclaim.step(store, &mut self.relocating)?;
            }
            None => {}
        }
        self.compactions.dispatch(store, store.compactions_max() - usize::from(self.rewrites.is_running()));
        if is_busy {
            self.idle_since = Some(Instant::now());
        }
        ActiveScrub::step_if_due(&mut self.scrub, store, &mut self.surveyor.surveys)?;
        self.surveyor.take_turn(store, began.elapsed())
    }

    /// Time until the next step of the background work, or the next search for a rewrite.
    fn pause_left(&self) -> Duration {
        let reclaim = (self.can_reclaim() && !self.rewrites.is_running()).then(|| self.reclaims_in());
        let scrub = self.scrub.as_ref().map(ActiveScrub::pause_left);
        let survey = self.surveyor.pause_left();
        reclaim.into_iter().chain(scrub).chain(survey).fold(self.rewrites.pause_left(), Duration::min)
    }

    /// Time until reclaiming may continue.
    fn reclaims_in(&self) -> Duration {
        self.idle_since.map_or(Duration::ZERO, |since| RECLAIM_DELAY.saturating_sub(since.elapsed()))
    }

    fn can_reclaim(&self) -> bool {
        self.reclaim.has_work() && self.relocating.is_none() && self.compactions.count() == 0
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
        TableJob::Compaction { origin, request } => {
            return background.compactions.begin(store, origin, request);
        }
        TableJob::CompactionEnded(compaction, end) => {
            background.rewrites.on_compaction_ended();
            return background.compactions.end(store, *compaction, end);
        }
        TableJob::Scrub { origin, table } => {
            // Only a restarted compactor asks during a scrub, and it does not await that one.
            background.scrub = ActiveScrub::begin(store, origin, table);
            return Ok(());
        }
        TableJob::Flush { origin, frozen, through } => {
            background.flushed.wait();
            flush(store, origin, &frozen, through)?;
            background.flushed.hold(frozen);
        }
        TableJob::Recover { origin } => return recover(store, origin, &mut background.surveyor),
        // The job only wakes this thread.
        TableJob::DamageFound => return Ok(()),
        TableJob::Wipe { origin, group } => wipe(store, origin, group, &background.compactions)?,
        TableJob::DropTrees { origin, trees } => drop_trees(store, origin, trees)?,
        TableJob::DropReleased => store.drop_released_tables(),
        TableJob::FreeMemtables(memtables) => {
            memtables.into_iter().for_each(|frozen| background.flushed.hold(frozen));
            return Ok(());
        }
        TableJob::Prepare => store.prepare_segment()?,
        TableJob::Reclaim => {
            background.rewrites.on_low_space();
            background.reclaim.on_low_space(store)?;
        }
        TableJob::Sealed => background.reclaim.on_sealed(store)?,
        TableJob::Relocate { segments } => background.reclaim.relocate(segments),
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
    let mut output = store.volume_writer();
    let job = store.background().writing_to(&mut output);
    let written = install::write_frozen(&job, &mut || store.next_table(), shard, frozen)?;
    let volumes = VolumeChange { added: output.finish()?, replaced: Vec::new() };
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
    group: PartitionGroup,
    compactions: &Compactions,
) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    compactions.cancel(shard, group);
    let mut wiped = Vec::new();
    store.change_manifest(|manifest| wiped = manifest.wipe(shard, group))?;
    store.drop_tables(&wiped);
    store.port.feed(origin, vec![Feedback::Wiped { group }]);
    Ok(())
}

/// Writes a drop marker for Merkle trees. A running compaction continues, since the marker also covers its
/// output.
fn drop_trees(store: &Store, origin: Origin, dropped: TreeDrop) -> Result<(), StoreError> {
    let shard = shard_of(origin)?;
    let TreeDrop { trees, through, is_log_done } = dropped;
    let number = store.next_table();
    store.update_and_drop_segments(|manifest| {
        manifest.drop_trees(shard, number, &trees, through, is_log_done)
    })?;
    store.port.feed(origin, vec![Feedback::TreesDropped { trees }]);
    Ok(())
}

/// If the log is too large, has the live records of its oldest segment appended again.
fn relocate_oldest(store: &Store) -> Result<Option<u64>, StoreError> {
    let Some(segment) = store.segments().overdue(store.config.log_bytes_max) else { return Ok(None) };
    store.relocate(segment)?;
    Ok(Some(segment))
}
