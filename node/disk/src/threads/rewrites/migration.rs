//! The migration from the table database to volumes: what it copies next, and its progress.
//!
//! It keeps no state on disk: the tables that are left are those in no volume, also after a crash.

use crate::store::Store;
use crate::volumes::space_for;
use anser_machine::TableId;
use anser_storage::volume::ChunkSpan;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::migration";
/// The intervals between progress messages, and between warnings.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Returns whether `interval` has passed since `last`, and then restarts it.
fn take_turn(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_due = last.is_none_or(|last| last.elapsed() >= interval);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}

/// The times of the last messages.
#[derive(Debug, Default)]
pub(super) struct Migration {
    reported_at: Option<Instant>,
    warned_at: Option<Instant>,
}

impl Migration {
    /// The next tables to copy, as far as they fit into one volume. After the last, deletes the table
    /// database, once no pin needs it.
    pub fn next_tables(&mut self, store: &Store, unreadable: &BTreeSet<TableId>) -> Vec<ChunkSpan> {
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
            spans.push(ChunkSpan { table: *table, first_chunk: 0, bytes: *bytes });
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
