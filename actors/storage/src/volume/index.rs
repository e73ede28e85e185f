//! The index from the chunks of readable tables to their volumes, and each volume's live bytes.
//!
//! Invariant: a volume is in the index exactly as long as it holds an extent of a table in the index.

use super::map::{ChunkExtent, RowMap};
use crate::store::IndexCopy;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::TableId;
use core::sync::atomic::{AtomicBool, Ordering};

/// The effect of one commit on the set of volumes, apart from dropped tables.
#[derive(Debug, Default)]
pub struct VolumeChange {
    /// New, sealed volumes.
    pub added: Vec<Arc<RowMap>>,
    /// Volumes whose live extents were all copied to the new ones.
    pub replaced: Vec<u64>,
}

/// Consecutive bundles of one table.
#[derive(Clone, Copy, Debug)]
pub struct ChunkSpan {
    /// The table.
    pub table: TableId,
    /// The number of the first chunk.
    pub first_chunk: u32,
    /// The total size of the chunks.
    pub bytes: u64,
}

/// A sealed volume.
#[derive(Debug)]
pub(super) struct Volume {
    pub map: Arc<RowMap>,
    /// Whether it has damage that a rewrite may repair.
    is_damaged: AtomicBool,
    /// Whether it has damage that may have cost data.
    is_suspect: AtomicBool,
    data_bytes: u64,
}

impl Volume {
    /// Whether no damage was found in it.
    pub fn is_sound(&self) -> bool {
        !self.is_damaged.load(Ordering::Relaxed) && !self.is_suspect.load(Ordering::Relaxed)
    }

    /// Notes that its tables need a survey. Returns whether this is the first such finding.
    pub fn mark_suspect(&self) -> bool {
        !self.is_suspect.swap(true, Ordering::Relaxed)
    }

    /// Has the volume rewritten. Returns whether this is the first finding.
    pub fn mark_damaged(&self) -> bool {
        !self.is_damaged.swap(true, Ordering::Relaxed)
    }
}

/// How much of a volume is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeUsage {
    /// The volume's number.
    pub id: u64,
    /// The size of its file.
    pub file_bytes: u64,
    /// The size of the chunks of live tables.
    pub live_bytes: u64,
    /// The size of the chunks of dropped tables.
    pub dead_bytes: u64,
    /// Whether it has damage that a rewrite may repair.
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
pub struct VolumeIndex {
    /// Each table's extents, in order.
    tables: BTreeMap<TableId, Vec<Place>>,
    volumes: BTreeMap<u64, IndexedVolume>,
}

impl VolumeIndex {
    /// Adds a volume, with the extents of the tables that `is_live` selects.
    pub(crate) fn add(&mut self, map: Arc<RowMap>, is_live: impl Fn(TableId) -> bool) {
        let data_bytes = map.data_bytes();
        let volume = Arc::new(Volume {
            map,
            is_damaged: AtomicBool::new(false),
            is_suspect: AtomicBool::new(false),
            data_bytes,
        });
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

    /// Applies a change that both catalogues have recorded. A table that only a pin keeps is not listed, but
    /// moves with a rewrite too.
    pub fn apply(&mut self, change: VolumeChange, is_listed: impl Fn(TableId) -> bool) {
        let extents = change.added.iter().flat_map(|map| &map.extents);
        let moved: BTreeSet<TableId> =
            extents.map(ChunkExtent::table).filter(|id| self.has_table(*id)).collect();
        let is_live = |table| is_listed(table) || moved.contains(&table);
        change.replaced.iter().for_each(|id| self.vacate(*id));
        change.added.into_iter().for_each(|map| self.add(map, is_live));
    }

    /// Removes the extents in a volume, after they were copied.
    fn vacate(&mut self, id: u64) {
        let Some(indexed) = self.volumes.get_mut(&id) else { return };
        indexed.live_bytes = 0;
        for extent in &indexed.volume.map.extents {
            if let Some(places) = self.tables.get_mut(&extent.table()) {
                places.retain(|place| place.volume.map.id != id);
            }
        }
    }

    /// Removes a table that neither catalogue lists any longer.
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

    /// Whether a table is readable.
    pub fn has_table(&self, table: TableId) -> bool {
        self.tables.contains_key(&table)
    }

    /// The readable tables, in order.
    pub fn tables(&self) -> Vec<TableId> {
        self.tables.keys().copied().collect()
    }

    /// An ID above those of all tables in the volumes, including dropped ones. Their extents would belong to
    /// a new table with the same ID.
    pub fn next_table_min(&self) -> u64 {
        let extents = self.volumes.values().flat_map(|indexed| &indexed.volume.map.extents);
        extents.map(|extent| IndexCopy::number_of(extent.table()) + 1).max().unwrap_or(0)
    }

    /// The extents of a volume whose tables are live.
    pub fn live_spans(&self, id: u64) -> Vec<ChunkSpan> {
        let Some(volume) = self.volume(id) else { return Vec::new() };
        let live = volume.map.extents.iter().filter(|extent| self.has_table(extent.table()));
        live.map(|extent| ChunkSpan {
            table: extent.table(),
            first_chunk: extent.first,
            bytes: extent.bytes(),
        })
        .collect()
    }

    /// The volumes that are scrubbed with a table: those in which it is the live table with the lowest ID.
    pub fn scrubbed_with(&self, table: TableId) -> Vec<u64> {
        let maps = self.tables.get(&table).into_iter().flatten().map(|place| &place.volume.map);
        let is_led = |map: &&Arc<RowMap>| {
            map.extents.iter().all(|extent| extent.table() >= table || !self.has_table(extent.table()))
        };
        let mut ids: Vec<u64> = maps.filter(is_led).map(|map| map.id).collect();
        ids.dedup();
        ids
    }

    pub(super) fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.values().map(|indexed| &*indexed.volume)
    }

    pub(super) fn volume(&self, id: u64) -> Option<&Volume> {
        self.volumes.get(&id).map(|indexed| &*indexed.volume)
    }

    /// Whether a volume may have lost data.
    pub(super) fn is_suspect(&self, id: u64) -> bool {
        self.volume(id).is_some_and(|volume| volume.is_suspect.load(Ordering::Relaxed))
    }

    /// A volume's row map.
    pub fn map(&self, id: u64) -> Option<Arc<RowMap>> {
        self.volumes.get(&id).map(|indexed| indexed.volume.map.clone())
    }

    /// The last extent of a table that starts at or before a chunk, and its volume.
    #[inline]
    pub(super) fn find(&self, table: TableId, chunk: u32) -> Option<(&Volume, &ChunkExtent)> {
        let places = self.tables.get(&table)?;
        let place = places.get(places.partition_point(|place| place.first_chunk <= chunk).checked_sub(1)?)?;
        Some((&place.volume, place.volume.map.extents.get(place.extent)?))
    }

    /// The usage of each volume.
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
