//! The index from the chunks of readable tables to their volumes, and each volume's live bytes.
//!
//! Invariant: a volume is in the index exactly as long as it holds an extent of a table in the index.

use super::map::{Extent, RowMap};
use anser_machine::TableId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const LOG_TARGET: &str = "anser_node::disk::volumes";

/// A sealed volume.
#[derive(Debug)]
pub(super) struct Volume {
    pub map: Arc<RowMap>,
    /// Whether a read has needed the parity row, or a scrub has found a bad row.
    is_damaged: AtomicBool,
    data_bytes: u64,
}

impl Volume {
    /// Has the volume rewritten. Reports only the first finding.
    pub fn note_damage(&self, finding: std::fmt::Arguments<'_>) {
        if !self.is_damaged.swap(true, Ordering::Relaxed) {
            metrics::counter!("anser_damaged_volumes_total").increment(1);
            tracing::warn!(
                target: LOG_TARGET,
                "volume {} is damaged ({finding}), and will be rewritten; check the disk if this recurs",
                self.map.id
            );
        }
    }
}

/// How much of a volume is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VolumeUsage {
    pub id: u64,
    pub file_bytes: u64,
    /// The size of the chunks of live tables.
    pub live_bytes: u64,
    /// The size of the chunks of dropped tables.
    pub dead_bytes: u64,
    /// Whether a read has needed the parity row, or a scrub has found a bad row.
    pub is_damaged: bool,
}

/// One extent of a table.
#[derive(Debug)]
struct Place {
    volume: Arc<Volume>,
    /// The extent's index in the row map.
    extent: usize,
    first_chunk: u32,
    bytes: u64,
}

#[derive(Debug)]
struct IndexedVolume {
    volume: Arc<Volume>,
    live_bytes: u64,
}

/// The readable tables and their volumes.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// Each table's extents, in order.
    tables: BTreeMap<TableId, Vec<Place>>,
    volumes: BTreeMap<u64, IndexedVolume>,
}

impl Index {
    /// Adds a volume, with the extents of the tables that `is_live` selects.
    pub fn add(&mut self, map: Arc<RowMap>, is_live: impl Fn(TableId) -> bool) {
        let data_bytes = map.data_bytes();
        let volume = Arc::new(Volume { map, is_damaged: AtomicBool::new(false), data_bytes });
        let mut live_bytes = 0;
        for (index, extent) in volume.map.extents.iter().enumerate() {
            if !is_live(extent.table()) {
                continue;
            }
            let place = Place {
                volume: volume.clone(),
                extent: index,
                first_chunk: extent.first,
                bytes: extent.bytes(),
            };
            let places = self.tables.entry(extent.table()).or_default();
            places.insert(places.partition_point(|other| other.first_chunk < extent.first), place);
            live_bytes += extent.bytes();
        }
        self.volumes.insert(volume.map.id, IndexedVolume { volume, live_bytes });
    }

    /// Removes the extents in a volume, after they were copied.
    pub fn vacate(&mut self, id: u64) {
        let Some(indexed) = self.volumes.get_mut(&id) else { return };
        indexed.live_bytes = 0;
        for extent in &indexed.volume.map.extents {
            if let Some(places) = self.tables.get_mut(&extent.table()) {
                places.retain(|place| place.volume.map.id != id);
            }
        }
    }

    pub fn remove_table(&mut self, table: TableId) {
        for place in self.tables.remove(&table).unwrap_or_default() {
            if let Some(indexed) = self.volumes.get_mut(&place.volume.map.id) {
                indexed.live_bytes -= place.bytes;
            }
        }
    }

    /// Removes the volumes that hold no table, and returns their IDs.
    pub fn take_unused(&mut self) -> Vec<u64> {
        self.volumes.extract_if(.., |_, indexed| indexed.live_bytes == 0).map(|(id, _)| id).collect()
    }

    pub fn has_table(&self, table: TableId) -> bool {
        self.tables.contains_key(&table)
    }

    pub fn tables(&self) -> Vec<TableId> {
        self.tables.keys().copied().collect()
    }

    /// The greatest ID of a live or dropped table in any volume.
    pub fn last_table(&self) -> Option<TableId> {
        self.volumes.values().flat_map(|indexed| &indexed.volume.map.extents).map(Extent::table).max()
    }

    /// The volumes in which a table is the live table with the lowest ID.
    pub fn volumes_led_by(&self, table: TableId) -> Vec<u64> {
        let maps = self.tables.get(&table).into_iter().flatten().map(|place| &place.volume.map);
        let is_led = |map: &&Arc<RowMap>| {
            map.extents.iter().all(|extent| extent.table() >= table || !self.has_table(extent.table()))
        };
        let mut ids: Vec<u64> = maps.filter(is_led).map(|map| map.id).collect();
        ids.dedup();
        ids
    }

    pub fn volume(&self, id: u64) -> Option<&Volume> {
        self.volumes.get(&id).map(|indexed| &*indexed.volume)
    }

    pub fn map(&self, id: u64) -> Option<Arc<RowMap>> {
        self.volumes.get(&id).map(|indexed| indexed.volume.map.clone())
    }

    /// The last extent of a table that starts at or before a chunk, and its volume.
    pub fn find(&self, table: TableId, chunk: u32) -> Option<(&Volume, &Extent)> {
        let places = self.tables.get(&table)?;
        let place = places.get(places.partition_point(|place| place.first_chunk <= chunk).checked_sub(1)?)?;
        Some((&place.volume, place.volume.map.extents.get(place.extent)?))
    }

    pub fn usage(&self) -> Vec<VolumeUsage> {
        let usage = |IndexedVolume { volume, live_bytes }: &IndexedVolume| VolumeUsage {
            id: volume.map.id,
            file_bytes: volume.map.file_bytes,
            live_bytes: *live_bytes,
            dead_bytes: volume.data_bytes - live_bytes,
            is_damaged: volume.is_damaged.load(Ordering::Relaxed),
        };
        self.volumes.values().map(usage).collect()
    }
}
