//! Disk space checks for compaction and copies, and the store's size gauges.

use super::Store;
use crate::space::Space;
use anser_storage::store::Part;
use std::sync::atomic::Ordering;

/// Free bytes that sealing a log segment and changing the manifest may need.
const RECLAIM_FREE_BYTES_MIN: u64 = 2 << 20;

impl Store {
    /// Whether compaction can continue, in free disk space or in vacant parts of the table database.
    pub fn has_space_to_compact(&self) -> bool {
        self.has_free(self.config.compaction_free_bytes_min) || self.vacant_bytes() > 0
    }

    /// Whether log segments can be sealed and dropped without running out of disk space.
    pub fn has_space_to_reclaim(&self) -> bool {
        self.has_free(RECLAIM_FREE_BYTES_MIN)
    }

    /// Whether `bytes` can be written outside the databases, without making the node refuse writes that it
    /// accepts now.
    pub fn has_space_to_copy(&self, bytes: u64) -> bool {
        let reserve = self.config.reserve_bytes;
        let vacant = self.vacant_bytes();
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

    /// Bytes that new tables can take without using free disk space. Vacant space in the log database is
    /// unavailable to them, and so is garbage in volumes.
    fn vacant_bytes(&self) -> u64 {
        self.trees.tables.written_database().map_or(0, |database| database.vacant_bytes())
    }

    /// Publishes the store's size to the gauges and handles. The shards report the number of SSTables.
    pub fn publish_size(&self) {
        let [log, tables] = Part::ALL.map(|part| self.trees.bytes_on_disk(part));
        metrics::gauge!("anser_disk_bytes").set((log + tables) as f64);
        let vacant = self.vacant_bytes();
        metrics::gauge!("anser_disk_vacant_bytes").set(vacant as f64);
        self.port.vacant_bytes.store(vacant, Ordering::Relaxed);
        let database = self.trees.tables.written_database();
        let is_near_table_limit = database.is_some_and(|database| database.is_near_table_limit());
        self.port.is_near_table_limit.store(is_near_table_limit, Ordering::Relaxed);

        let volumes = self.trees.tables.volumes.usage();
        let dead_bytes: u64 = volumes.iter().map(|volume| volume.dead_bytes).sum();
        metrics::gauge!("anser_volumes").set(volumes.len() as f64);
        metrics::gauge!("anser_volume_garbage_bytes").set(dead_bytes as f64);
        metrics::gauge!("anser_migration_remaining_bytes").set(self.unmigrated_bytes() as f64);
    }

    /// The size of the tables that the directory's format would have in volumes, but that are not there yet.
    pub fn unmigrated_bytes(&self) -> u64 {
        if self.awaits_migration() {
            return self.live_bytes(Part::Tables);
        }
        self.trees.tables.unmigrated().values().sum()
    }
}
