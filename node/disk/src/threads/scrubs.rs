//! Runs a scrub in small steps, for about half of the SSTable thread's spare time.
//!
//! It verifies the table's chunks, which are restored from parity if necessary. Before that, it verifies all
//! rows of each volume in which the table is the live table with the lowest ID. A pass thus also covers
//! parity rows and dropped tables. The volumes of its index copy count too, and a survey verifies that copy.

use crate::jobs::Origin;
use crate::sled_trees::errors::guarded;
use crate::store::Store;
use anser_machine::{Feedback, TableId};
use anser_storage::store::scrub::TableScrub;
use anser_storage::store::{StoreError, Surveys, TableEntry};
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::threads::scrub";

/// Bytes of chunks verified per step.
const STEP_BYTES: u64 = 256 << 10;
/// The longest pause between steps.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// A scrub in progress.
pub(super) struct ActiveScrub {
    origin: Origin,
    table: TableId,
    /// The volumes that remain, the current one last, and the next row of that one.
    volumes: Vec<u64>,
    next_row: usize,
    chunks: TableScrub,
    /// The time of the next step.
    due: Instant,
}

fn reply(store: &Store, origin: Origin, is_damaged: bool) {
    store.port.feed(origin, vec![Feedback::Scrubbed { is_damaged }]);
}

impl ActiveScrub {
    /// Starts a scrub, or replies at once if the table is gone.
    pub fn begin(store: &Store, origin: Origin, table: TableId) -> Option<ActiveScrub> {
        let chunks = TableScrub::begin(&store.manifest(), table);
        let Some(chunks) = chunks else {
            reply(store, origin, false);
            return None;
        };
        let copy = store.manifest().entry_of(table).and_then(TableEntry::copy_id);
        let index = store.trees.tables.volumes.index();
        let volumes = copy.into_iter().chain([table]).flat_map(|table| index.scrubbed_with(table)).collect();
        Some(ActiveScrub { origin, table, volumes, next_row: 0, chunks, due: Instant::now() })
    }

    /// The time until the next step.
    pub fn pause_left(&self) -> Duration {
        self.due.saturating_duration_since(Instant::now())
    }

    /// Runs the next step if it is due. The last step replies.
    pub fn step_if_due(
        running: &mut Option<ActiveScrub>,
        store: &Store,
        surveys: &mut Surveys,
    ) -> Result<(), StoreError> {
        let Some(mut scrub) = running.take_if(|scrub| scrub.pause_left().is_zero()) else { return Ok(()) };
        let began = Instant::now();
        match guarded(|| scrub.step(store)) {
            Ok(false) => {
                scrub.due = Instant::now() + began.elapsed().min(PAUSE_MAX);
                *running = Some(scrub);
            }
            Ok(true) => {
                if store.keeps_index_copies()
                    && let Some(entry) = store.manifest().entry_of(scrub.table)
                {
                    surveys.on_scrubbed(entry);
                }
                reply(store, scrub.origin, false);
            }
            Err(error @ StoreError::Failed(_)) => return Err(error),
            Err(error) => {
                tracing::error!(target: LOG_TARGET, "scrubbing has found damage: {error}");
                reply(store, scrub.origin, true);
            }
        }
        Ok(())
    }

    /// Verifies a row or some chunks, and returns whether the scrub is complete.
    fn step(&mut self, store: &Store) -> Result<bool, StoreError> {
        // Tables are dropped only by this thread, between steps.
        if store.with_table(self.table, |_| ()).is_none() {
            return Ok(true);
        }
        if let Some(volume) = self.volumes.last() {
            if store.trees.tables.volumes.scrub_row(*volume, self.next_row)? {
                self.next_row += 1;
            } else {
                self.volumes.pop();
                self.next_row = 0;
            }
            return Ok(false);
        }
        let bytes_before = self.chunks.bytes_left();
        self.chunks.step(&store.background(), STEP_BYTES)?;
        metrics::counter!("anser_scrub_bytes_total").increment(bytes_before - self.chunks.bytes_left());
        Ok(self.chunks.bytes_left() == 0)
    }
}
