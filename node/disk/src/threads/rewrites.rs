//! Schedules the rewrites, which copy tables to new volumes: out of damaged volumes, out of volumes that are
//! mostly garbage, and out of the table database during the [`migration`]. They also write missing index
//! copies.
//!
//! One rewrite runs at a time, in small steps, for about half of the thread's time. A failed one changes
//! nothing, and does not stop the store.

mod migration;

use crate::store::Store;
use crate::volumes::{VolumeWriter, space_for};
use anser_machine::TableId;
use anser_storage::store::{RebuiltCopies, StoreError, Surveys};
use anser_storage::volume::{ChunkSpan, DiskActivity, Rewrite, RewriteError, VolumeChange, choose_rewrite};
use migration::Migration;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::volumes";
/// The interval between searches for a rewrite, while they find none.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a rewrite, in which a compaction or reclaiming can start.
const REWRITE_INTERVAL: Duration = Duration::from_millis(10);
/// The longest pause between steps.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The pause after a failed write, and the time for which an unreadable table is left alone.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(30);
const READ_RETRY_DELAY: Duration = Duration::from_secs(600);
/// The compactor has nothing to do once it has paused for this long.
const COMPACTION_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Space counts as low for this long after a request to reclaim it. Those repeat while writes are refused.
const LOW_SPACE_DURATION: Duration = Duration::from_secs(15);
/// A store is idle once it has logged no more than its own bookkeeping for this long.
const IDLE_DELAY: Duration = Duration::from_secs(300);
const IDLE_LOGGED_BYTES_MAX: u64 = 256 << 10;

/// The running rewrite, and what decides on the next one.
#[derive(Debug)]
pub(super) struct Rewrites {
    /// The rewrite and its output.
    running: Option<(Rewrite, VolumeWriter)>,
    migration: Migration,
    /// The time of the next step or search.
    due: Instant,
    /// Whether the last search was due while compactions left no place.
    has_missed_search: bool,
    /// The tables that could not be read. They stay where they are until a repair replaces them.
    unreadable: BTreeSet<TableId>,
    unreadable_at: Instant,
    compacted_at: Option<Instant>,
    low_space_at: Option<Instant>,
    /// When the store last counted as written, and its logged bytes at that time.
    written_at: Instant,
    logged_bytes: u64,
}

impl Default for Rewrites {
    fn default() -> Rewrites {
        let now = Instant::now();
        Rewrites {
            running: None,
            migration: Migration::default(),
            due: now,
            has_missed_search: false,
            unreadable: BTreeSet::new(),
            unreadable_at: now,
            compacted_at: None,
            low_space_at: None,
            written_at: now,
            logged_bytes: 0,
        }
    }
}

impl Rewrites {
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// The time until the next step or search.
    pub fn pause_left(&self) -> Duration {
        self.due.saturating_duration_since(Instant::now())
    }

    /// Notes that a compaction is running.
    pub fn on_compacting(&mut self) {
        self.compacted_at = Some(Instant::now());
    }

    /// Notes that writes are refused for lack of disk space.
    pub fn on_low_space(&mut self) {
        self.low_space_at = Some(Instant::now());
    }

    /// Lets a rewrite have the place that a compaction has left, before the next compaction takes it.
    pub fn on_compaction_ended(&mut self) {
        if std::mem::take(&mut self.has_missed_search) {
            self.due = Instant::now();
        }
    }

    /// Starts the next rewrite if a search is due, and the compactions leave a place for it.
    pub fn start_if_due(&mut self, store: &Store, has_place: bool, surveys: &mut Surveys) {
        if self.is_running() || !self.pause_left().is_zero() {
            return;
        }
        self.has_missed_search = !has_place;
        if has_place {
            self.running = self.search(store, surveys).map(|rewrite| (rewrite, store.volume_writer()));
        }
        self.due = Instant::now() + if self.is_running() { Duration::ZERO } else { SEARCH_INTERVAL };
    }

    fn search(&mut self, store: &Store, surveys: &mut Surveys) -> Option<Rewrite> {
        if self.unreadable_at.elapsed() >= READ_RETRY_DELAY {
            self.unreadable.clear();
        }
        // The copies go first, since their damaged volume then needs no rewrite.
        let rewrite =
            search_copies(store, surveys).or_else(|| self.search_volumes(store, surveys)).or_else(|| {
                let spans = self.migration.next_tables(store, &self.unreadable);
                (!spans.is_empty()).then(|| Rewrite::of_tables(spans))
            })?;
        Some(rewrite.restoring_indexes(&store.manifest()))
    }

    fn search_volumes(&mut self, store: &Store, surveys: &Surveys) -> Option<Rewrite> {
        let volumes = &store.trees.tables.volumes;
        let mut usage = volumes.usage();
        let mut immovable = surveys.awaiting_repair(&store.manifest());
        immovable.extend(&self.unreadable);
        if !immovable.is_empty() {
            let is_movable = |span: &ChunkSpan| !immovable.contains(&span.table);
            usage.retain(|volume| volumes.index().live_spans(volume.id).iter().all(is_movable));
        }
        let chosen = choose_rewrite(&usage, self.activity(store), store.config.volume_bytes_max);
        if chosen.is_empty() {
            return None;
        }
        let rewrite = Rewrite::of_volumes(&volumes.index(), chosen);
        has_space_for(store, &rewrite).then_some(rewrite)
    }

    fn activity(&mut self, store: &Store) -> DiskActivity {
        let logged_bytes = store.logged_bytes.load(Ordering::Relaxed);
        if logged_bytes - self.logged_bytes > IDLE_LOGGED_BYTES_MAX {
            self.logged_bytes = logged_bytes;
            self.written_at = Instant::now();
        }
        if self.low_space_at.is_some_and(|at| at.elapsed() < LOW_SPACE_DURATION) {
            DiskActivity::LowSpace
        } else if self.compacted_at.is_some_and(|at| at.elapsed() < COMPACTION_PAUSE_MAX) {
            DiskActivity::Compacting
        } else if self.written_at.elapsed() < IDLE_DELAY {
            DiskActivity::Writing
        } else {
            DiskActivity::Idle
        }
    }

    /// Runs the next step if it is due.
    pub fn step_if_due(&mut self, store: &Store, surveys: &mut Surveys) -> Result<(), StoreError> {
        if self.pause_left().is_zero() { self.step(store, surveys) } else { Ok(()) }
    }

    /// Gives the rewrite its share of time after a job that took `took`, so that jobs cannot starve it.
    pub fn take_share(
        &mut self,
        store: &Store,
        surveys: &mut Surveys,
        took: Duration,
    ) -> Result<(), StoreError> {
        let began = Instant::now();
        while self.is_running() && began.elapsed() < took {
            self.step(store, surveys)?;
        }
        Ok(())
    }

    /// Runs one step. The last step commits the output, and only that can fail the store.
    fn step(&mut self, store: &Store, surveys: &mut Surveys) -> Result<(), StoreError> {
        let Some((mut rewrite, mut output)) = self.running.take() else { return Ok(()) };
        if !has_space_for(store, &rewrite) {
            self.abandon(RewriteError::Write(StoreError::Failed("the disk is nearly full".into())));
            return Ok(());
        }
        let began = Instant::now();
        // Tables are dropped only by this thread, between steps.
        let is_live = |table: TableId| store.with_table(table, |_| ()).is_some();
        let stepped = rewrite.step(&store.background().writing_to(&mut output), is_live);
        if rewrite.has_new_suspect(&store.trees.tables.volumes.index()) {
            return Ok(());
        }
        let finished = match stepped {
            Ok(true) => output.finish().map_err(RewriteError::Write),
            Ok(false) => {
                self.due = Instant::now() + began.elapsed().min(PAUSE_MAX);
                self.running = Some((rewrite, output));
                return Ok(());
            }
            Err(error) => Err(error),
        };
        match finished {
            Ok(added) => {
                let written_bytes = added.iter().map(|map| map.data_bytes()).sum();
                let rebuilt = rewrite.take_rebuilt();
                commit(store, rewrite.finish(added), &rebuilt)?;
                surveys.on_rebuilt(&rebuilt);
                metrics::counter!("anser_volume_rewrite_bytes_total").increment(written_bytes);
                store.publish_size();
                self.due = Instant::now() + REWRITE_INTERVAL;
            }
            Err(error) => self.abandon(error),
        }
        Ok(())
    }

    fn abandon(&mut self, error: RewriteError) {
        match error {
            RewriteError::Read(table, error) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    "cannot copy table {} to a new volume ({error}); its old place is kept until the table is \
                     readable or repaired",
                    table.0
                );
                self.unreadable.insert(table);
                self.unreadable_at = Instant::now();
            }
            RewriteError::Write(error) => {
                tracing::warn!(target: LOG_TARGET, "cannot copy tables to a new volume, will retry: {error}");
                self.due = Instant::now() + WRITE_RETRY_DELAY;
            }
        }
    }
}

/// The rewrite for the next SSTables that need an index copy. New copies do not use the disk reserve.
fn search_copies(store: &Store, surveys: &mut Surveys) -> Option<Rewrite> {
    if !surveys.needs_copies() {
        return None;
    }
    let entries = surveys.next_copies(&store.manifest());
    let needed_bytes = space_for(entries.iter().map(|entry| entry.bytes).sum());
    let kept_bytes = store.config.reserve_bytes.max(store.config.compaction_free_bytes_min);
    if entries.is_empty() || !store.has_free(kept_bytes.saturating_add(needed_bytes)) {
        return None;
    }
    Some(Rewrite::of_index_copies(entries, &mut || store.next_table()))
}

/// Lists the output of a rewrite, and drops the index copies that it replaces.
fn commit(store: &Store, change: VolumeChange, rebuilt: &RebuiltCopies) -> Result<(), StoreError> {
    let mut replaced = Vec::new();
    let mut entries = Vec::new();
    store.commit_tables(change, |manifest| {
        replaced = manifest.set_index_copies(rebuilt);
        entries
            .extend(manifest.tables.iter().filter(|entry| rebuilt.contains_key(&TableId(entry.id))).cloned());
    })?;
    store.tables_added(&entries);
    store.drop_tables(&replaced);
    Ok(())
}

/// Whether the rest of a rewrite leaves the space that a compaction must leave.
fn has_space_for(store: &Store, rewrite: &Rewrite) -> bool {
    store.has_free(store.config.compaction_free_bytes_min.saturating_add(space_for(rewrite.bytes_left())))
}
