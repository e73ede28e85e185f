//! Disk space checks for compaction and copies, and the store's size gauges.

use super::Store;
use crate::space::Space;

/// Free bytes that sealing a log segment and changing the manifest may need.
const RECLAIM_FREE_BYTES_MIN: u64 = 2 << 20;

impl Store {
    /// Whether compaction can continue.
    pub fn has_space_to_compact(&self) -> bool {
        self.has_free(self.config.compaction_free_bytes_min)
    }

    /// Whether log segments can be sealed and dropped without running out of disk space.
    pub fn has_space_to_reclaim(&self) -> bool {
        self.has_free(RECLAIM_FREE_BYTES_MIN)
    }

    /// Whether `bytes` can be written outside the databases, without making the node refuse writes that it
    /// accepts now.
    pub fn has_space_to_copy(&self, bytes: u64) -> bool {
        let reserve = self.config.reserve_bytes;
        let leaves_reserve = |bytes: u64| self.has_free(reserve.saturating_add(bytes));
        self.has_free(self.config.compaction_free_bytes_min + bytes)
            && (leaves_reserve(bytes) || !leaves_reserve(0))
    }

    /// Whether the file system has this many bytes free.
    pub fn has_free(&self, bytes: u64) -> bool {
        Space::of(&self.dir).is_ok_and(|space| space.free_bytes >= bytes)
    }

    /// The size of the log records that are not flushed.
    pub fn unflushed_bytes(&self) -> u64 {
        let manifest = self.manifest();
        self.segments().unflushed_bytes(&manifest)
    }

    /// Publishes the store's size to the gauges. The shards report the number of SSTables.
    pub fn publish_size(&self) {
        let disk_bytes = self.trees.log_bytes() + self.trees.tables.bytes_on_disk();
        metrics::gauge!("anser_disk_bytes").set(disk_bytes as f64);
        // Released alerts and dashboards add this gauge to the free space.
        metrics::gauge!("anser_disk_vacant_bytes").set(0.0);

        let volumes = self.trees.tables.volumes.usage();
        let dead_bytes: u64 = volumes.iter().map(|volume| volume.dead_bytes).sum();
        metrics::gauge!("anser_volumes").set(volumes.len() as f64);
        metrics::gauge!("anser_volume_garbage_bytes").set(dead_bytes as f64);
        metrics::gauge!("anser_migration_remaining_bytes").set(self.unmigrated_bytes() as f64);
    }

    /// The size of the tables that the migration has yet to copy.
    pub fn unmigrated_bytes(&self) -> u64 {
        self.trees.tables.unmigrated().values().sum()
    }
}
