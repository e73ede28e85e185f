//! Disk space checks for compaction and cleaning, and the store's size gauges.

use super::Store;
use crate::sled_trees::database::Cleaning;
use crate::space::Space;
use anser_storage::store::{Part, StoreError};
use std::sync::atomic::Ordering;

/// Cleaning starts when free space falls below this multiple of `compaction_free_bytes_min`.
const LOW_SPACE_FACTOR: u64 = 3;
/// Cleaning needs free disk space for this many sled segments, or vacant space within the file.
const CLEANING_SEGMENTS: u64 = 8;
/// Free bytes that sealing a log segment and changing the manifest may need.
const RECLAIM_FREE_BYTES_MIN: u64 = 2 << 20;

impl Store {
    /// Whether compaction can continue, in free disk space or in vacant parts of the SSTable database.
    pub fn has_space_to_compact(&self) -> bool {
        self.has_free(self.config.compaction_free_bytes_min) || self.trees.sled.vacant_bytes() > 0
    }

    /// Whether log segments can be sealed and dropped without running out of disk space.
    pub fn has_space_to_reclaim(&self) -> bool {
        self.has_free(RECLAIM_FREE_BYTES_MIN)
    }

    /// Whether `bytes` can be written outside the databases, without making the node refuse writes that it
    /// accepts now.
    pub fn has_space_to_copy(&self, bytes: u64) -> bool {
        let reserve = self.config.reserve_bytes;
        let vacant = self.trees.sled.vacant_bytes();
        let leaves_reserve = |bytes: u64| self.has_free(reserve.saturating_add(bytes).saturating_sub(vacant));
        self.has_free(self.config.compaction_free_bytes_min + bytes)
            && (leaves_reserve(bytes) || !leaves_reserve(0))
    }

    /// Whether the file system has this many bytes free.
    pub fn has_free(&self, bytes: u64) -> bool {
        Space::of(&self.dir).is_ok_and(|space| space.free_bytes >= bytes)
    }

    /// The size of a part's live data: the SSTables, or the log records that are not flushed.
    pub fn live_bytes(&self, part: Part) -> u64 {
        let manifest = self.manifest();
        match part {
            Part::Log => self.segments().unflushed_bytes(&manifest),
            Part::Tables => manifest.table_bytes(),
        }
    }

    /// Runs one cleaning step on the SSTable database if disk space is low. Returns whether to continue.
    pub fn clean(&self, cleaning: &mut Cleaning) -> Result<bool, StoreError> {
        let is_short = !self.has_free(self.config.compaction_free_bytes_min.saturating_mul(LOW_SPACE_FACTOR));
        // Cleaning writes before it frees anything.
        let has_some =
            self.has_free(self.trees.sled.segments(CLEANING_SEGMENTS)) || self.trees.sled.vacant_bytes() > 0;
        if !is_short || !has_some {
            return Ok(false);
        }
        let continues = self.trees.sled.clean(cleaning)?;
        self.publish_size();
        Ok(continues)
    }

    /// Publishes the store's size to the gauges and handles. The shards report the number of SSTables.
    pub fn publish_size(&self) {
        let [log, tables] = [Part::Log, Part::Tables].map(|part| self.trees.bytes_on_disk(part));
        metrics::gauge!("anser_disk_bytes").set((log + tables) as f64);
        // Vacant space in the log database is unavailable to SSTables, so it is not counted.
        let vacant = self.trees.sled.vacant_bytes();
        metrics::gauge!("anser_disk_vacant_bytes").set(vacant as f64);
        self.port.vacant_bytes.store(vacant, Ordering::Relaxed);
        self.port
            .is_near_table_limit
            .store(self.trees.sled.database(Part::Tables).is_near_table_limit(), Ordering::Relaxed);
    }
}
