//! The migration from the table database to volumes: when it starts, what it copies next, and its progress.
//!
//! The table database frees no space before it is deleted. The migration therefore starts only if the disk
//! has room for a second copy of the tables beyond the reserve. Until then the node keeps writing the table
//! database. Not volumes, since compaction would move all data there and fill the disk.
//!
//! It keeps no state on disk: the tables that are left are those in no volume, also after a crash.

use super::rewrite::Span;
use crate::store::Store;
use crate::table_store::ReplaceError;
use anser_machine::TableId;
use anser_storage::store::{Part, StoreError};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::migration";
/// Volumes take up to this percentage of the size of their tables.
const VOLUME_SIZE_PERCENT: u64 = 110;
/// The interval between attempts to start.
const START_INTERVAL: Duration = Duration::from_secs(10);
/// The intervals between progress messages, and between warnings.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// The disk space that tables of this size take in volumes.
pub(super) fn space_for(table_bytes: u64) -> u64 {
    table_bytes.saturating_mul(VOLUME_SIZE_PERCENT) / 100
}

/// Returns whether `interval` has passed since `last`, and then restarts it.
fn take_turn(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_due = last.is_none_or(|last| last.elapsed() >= interval);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}

/// The times of the last attempt and messages.
#[derive(Debug, Default)]
pub(super) struct Migration {
    attempted_at: Option<Instant>,
    reported_at: Option<Instant>,
    warned_at: Option<Instant>,
}

impl Migration {
    /// Switches new tables to volumes, if the format and the free space allow it. Returns whether it did.
    pub fn start_if_due(&mut self, store: &Store) -> Result<bool, StoreError> {
        if !store.awaits_migration() || !take_turn(&mut self.attempted_at, START_INTERVAL) {
            return Ok(false);
        }
        let table_bytes = store.live_bytes(Part::Tables);
        let needed_bytes = store.config.reserve_bytes.saturating_add(space_for(table_bytes));
        if table_bytes > 0 && !store.has_free(needed_bytes) {
            self.warn_of_space(needed_bytes);
            store.publish_size();
            return Ok(false);
        }
        let manifest = store.manifest();
        match store.trees.tables.start_migration(&manifest) {
            Ok(()) => Ok(true),
            Err(ReplaceError::Fatal(error)) => Err(error),
            Err(ReplaceError::Abandoned(error)) => {
                tracing::warn!(target: LOG_TARGET, "cannot start the migration to volumes, will retry: {error}");
                Ok(false)
            }
        }
    }

    /// The next tables to copy, as far as they fit into one volume. After the last, deletes the table
    /// database, once no pin needs it.
    pub fn next_tables(&mut self, store: &Store, unreadable: &BTreeSet<TableId>) -> Vec<Span> {
        let tables = &store.trees.tables;
        if tables.database().is_none() {
            return Vec::new();
        }
        let unmigrated = tables.unmigrated();
        if unmigrated.is_empty() && store.pins_need_database() {
            return Vec::new();
        }
        if unmigrated.is_empty() {
            tables.finish_migration();
            store.publish_size();
            if self.reported_at.is_some() {
                tracing::info!(target: LOG_TARGET, "the migration to volumes is complete");
            }
            return Vec::new();
        }
        // Finishing frees the table database, so the rest may use a part of the reserve.
        let bytes_left: u64 = unmigrated.values().sum();
        let needed_bytes = store.config.compaction_free_bytes_min.saturating_add(space_for(bytes_left));
        if !store.has_free(needed_bytes) {
            self.warn_of_space(needed_bytes);
            return Vec::new();
        }
        let mut spans = Vec::new();
        let mut batch_bytes = 0;
        for (table, bytes) in unmigrated.iter().filter(|(table, _)| !unreadable.contains(table)) {
            batch_bytes += bytes;
            if batch_bytes > store.config.volume_bytes_max && !spans.is_empty() {
                break;
            }
            spans.push(Span { table: *table, first_chunk: 0, bytes: *bytes });
        }
        if !spans.is_empty() && take_turn(&mut self.reported_at, PROGRESS_INTERVAL) {
            tracing::info!(
                target: LOG_TARGET,
                "migrating to volumes: {} tables with {} MiB are left",
                unmigrated.len(),
                bytes_left >> 20
            );
        }
        spans
    }

    fn warn_of_space(&mut self, needed_bytes: u64) {
        if take_turn(&mut self.warned_at, WARNING_INTERVAL) {
            tracing::warn!(
                target: LOG_TARGET,
                "the migration to volumes waits for {} MiB of free disk space; the node works meanwhile, but starts \
                 and reads more slowly; free or add disk space, or replace the node",
                needed_bytes.div_ceil(1 << 20)
            );
        }
    }
}
