//! The room that the store has and takes: what merges may do with it, and what gauges and shards are told.

use super::Store;
use crate::disk::sled_trees::database::Cleaning;
use crate::disk::space::Space;
use anser_storage::store::{Part, StoreError};
use std::sync::atomic::Ordering;

/// Room is short with less than so many times what merges leave.
const SHORT_TIMES: u64 = 3;
/// With room for less than so many segments of the tables' file, on the disk or in it, nothing is cleared any more.
const CLEANING_SEGMENTS: u64 = 8;
/// Free bytes that sealing a log segment and changing the manifest may need.
const RECLAIM_FREE_BYTES_MIN: u64 = 2 << 20;

impl Store {
    /// Whether merges may go on: on the disk, or in what is free of the tables' file.
    pub fn has_room_to_merge(&self) -> bool {
        self.has_free(self.merge_free_bytes_min) || self.trees.sled.vacant_bytes() > 0
    }

    /// Whether log segments can be sealed and dropped without running out of disk space.
    pub fn has_room_to_reclaim(&self) -> bool {
        self.has_free(RECLAIM_FREE_BYTES_MIN)
    }

    /// Whether the file system has this many bytes free.
    pub fn has_free(&self, bytes: u64) -> bool {
        Space::of(&self.dir).is_ok_and(|space| space.free_bytes >= bytes)
    }

    /// Clears some of the tables' file where room is short. Whether it may go on.
    pub fn clean(&self, cleaning: &mut Cleaning) -> Result<bool, StoreError> {
        let is_short = !self.has_free(self.merge_free_bytes_min.saturating_mul(SHORT_TIMES));
        // That writes, too, before it gives anything back.
        let has_some =
            self.has_free(self.trees.sled.segments(CLEANING_SEGMENTS)) || self.trees.sled.vacant_bytes() > 0;
        if !is_short || !has_some {
            return Ok(false);
        }
        let goes_on = self.trees.sled.clean(cleaning)?;
        self.measure();
        Ok(goes_on)
    }

    /// Tells how large the store is. (How many tables there are, the shards tell.)
    pub fn measure(&self) {
        let [log, tables] = [Part::Log, Part::Tables].map(|part| self.trees.bytes_on_disk(part));
        metrics::gauge!("anser_disk_bytes").set(as_f64(log + tables));
        // The log's database can't give its room to tables, and has enough for itself.
        let vacant = self.trees.sled.vacant_bytes();
        metrics::gauge!("anser_disk_vacant_bytes").set(as_f64(vacant));
        self.port.vacant_bytes.store(vacant, Ordering::Relaxed);
        self.port.is_crowded.store(self.trees.sled.is_crowded(), Ordering::Relaxed);
    }
}

/// For gauges, which are floating.
fn as_f64(count: u64) -> f64 {
    count as f64
}
