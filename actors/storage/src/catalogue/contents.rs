//! The state that a catalogue records, and the check that a commit loses no table.

use super::records::{CatalogueListing, CatalogueRoot, ListedVolume, hash_of};
use crate::store::{IndexCopy, Manifest, StoreError, value_tables_of};
use crate::volume::{RowMap, VolumeChange, VolumeIndex};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use anser_machine::TableId;
use bytes::Bytes;

/// Tables with the total size of their chunks.
pub type TableSizes = BTreeMap<TableId, u64>;

/// A listed volume.
#[derive(Clone, Debug)]
pub(super) struct VolumeEntry {
    pub map: Arc<RowMap>,
    /// The hash and size of the encoded row map.
    pub hash: u64,
    pub record_bytes: u64,
}

impl VolumeEntry {
    pub fn new(map: Arc<RowMap>, record: &[u8]) -> VolumeEntry {
        VolumeEntry { map, hash: hash_of(record), record_bytes: record.len() as u64 }
    }
}

/// The state after one commit.
#[derive(Debug)]
pub struct CatalogueContents {
    pub(super) root: CatalogueRoot,
    /// The encoded listing.
    pub(super) listing: Bytes,
    pub(super) volumes: BTreeMap<u64, VolumeEntry>,
    /// The encoded manifest.
    pub manifest: Bytes,
    /// The tables of the manifest.
    pub tables: TableSizes,
    /// Those that are in no volume, because they still await the migration.
    pub unmigrated: TableSizes,
}

fn sizes_of(manifest: &Manifest) -> TableSizes {
    let mut sizes = value_tables_of(&manifest.tables);
    sizes.extend(manifest.tables.iter().map(|table| (TableId(table.id), table.bytes)));
    sizes.extend(manifest.tables.iter().filter_map(|table| table.copy).map(|copy| (copy.id(), copy.bytes)));
    sizes
}

/// Whether a volume holds both index copies and other tables (I-200).
fn is_mixed(map: &RowMap) -> bool {
    let copies = map.extents.iter().filter(|extent| IndexCopy::is_copy(extent.table())).count();
    copies > 0 && copies < map.extents.len()
}

impl CatalogueContents {
    /// The state with this manifest, and those of `volumes` that hold its tables. Fails if the volumes hold
    /// only a part of some table.
    pub(super) fn new(
        manifest: &Manifest,
        mut volumes: BTreeMap<u64, VolumeEntry>,
    ) -> Result<CatalogueContents, String> {
        let tables = sizes_of(manifest);
        let mut stored = TableSizes::new();
        volumes.retain(|_, entry| {
            let mut is_used = false;
            for extent in entry.map.extents.iter().filter(|extent| tables.contains_key(&extent.table())) {
                *stored.entry(extent.table()).or_default() += extent.bytes();
                is_used = true;
            }
            is_used
        });
        let mut unmigrated = TableSizes::new();
        for (table, bytes) in &tables {
            match stored.get(table) {
                None => unmigrated.extend([(*table, *bytes)]),
                Some(found) if found == bytes => {}
                Some(found) => return Err(format!("table {} has {found} of its {bytes} bytes", table.0)),
            }
        }
        let listed = volumes.iter().map(|(id, entry)| ListedVolume { id: *id, map_hash: entry.hash });
        let listing = CatalogueListing { manifest: manifest.encode().into(), volumes: listed.collect() };
        let encoded = Bytes::from(listing.encode());
        let root = CatalogueRoot { changes: manifest.changes, listing_hash: hash_of(&encoded) };
        Ok(CatalogueContents {
            root,
            listing: encoded,
            volumes,
            manifest: listing.manifest,
            tables,
            unmigrated,
        })
    }

    /// The state after the next commit. Refuses one that would lose a table, or list one that was not
    /// written.
    pub(super) fn after(
        &self,
        manifest: &Manifest,
        change: &VolumeChange,
    ) -> Result<CatalogueContents, StoreError> {
        let refused = |reason| StoreError::Failed(format!("refusing to change the catalogue: {reason}"));
        if manifest.changes != self.root.changes + 1 {
            return Err(refused(format!("change {} is out of sequence", manifest.changes)));
        }
        if let Some(map) = change.added.iter().find(|map| is_mixed(map)) {
            return Err(refused(format!("volume {} mixes index copies with other tables", map.id)));
        }
        let mut volumes = self.volumes.clone();
        volumes.retain(|id, _| !change.replaced.contains(id));
        volumes.extend(change.added.iter().map(|map| (map.id, VolumeEntry::new(map.clone(), &map.encode()))));
        let next = CatalogueContents::new(manifest, volumes).map_err(refused)?;
        match next.unmigrated.keys().find(|table| !self.unmigrated.contains_key(table)) {
            Some(table) => Err(refused(format!("table {} is in no volume", table.0))),
            None => Ok(next),
        }
    }

    /// The index of the listed tables and their volumes.
    pub fn index(&self) -> VolumeIndex {
        let mut index = VolumeIndex::default();
        for entry in self.volumes.values() {
            index.add(entry.map.clone(), |table| self.tables.contains_key(&table));
        }
        index
    }

    /// The total size of the records.
    pub fn bytes(&self) -> u64 {
        self.listing.len() as u64 + self.volumes.values().map(|entry| entry.record_bytes).sum::<u64>()
    }
}
