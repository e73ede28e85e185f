//! Volumes: the sealed sled databases that hold the SSTables and value tables, from data format 11.
//!
//! sled writes a volume once, and can read it. The node reads it by offset, through its row map, so a start
//! replays none of it, and damage to one volume affects no other.
//!
//! Invariants: a listed volume is sealed and never changes. It is deleted only after both catalogues have
//! stopped listing it, and while no read uses it.
//!
//! Deliberately absent: the durable list of volumes, which is the [catalogue](crate::catalogue).

mod database;
mod descriptors;
mod directory;
mod index;
mod map;
mod reader;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

pub(crate) use database::verify_through_sled;
pub(crate) use index::VolumeUsage;
pub(crate) use map::RowMap;
pub(crate) use writer::VolumeWriter;

use crate::probes::Probes;
use crate::sled_trees::errors::failed;
use anser_machine::TableId;
use anser_storage::store::row::{ROW_CHUNKS, put_chunk};
use anser_storage::store::{StoreError, recovery};
use anser_storage::table::chunk;
use bytes::Bytes;
use descriptors::Descriptors;
use directory::VolumeDirectory;
use index::Index;
use map::{Extent, total_length};
use reader::{VolumeReader, Wait, read_error};
use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

/// Maximum number of chunks in one read: about 288 KiB.
const READ_CHUNKS_MAX: u32 = 64;
/// Maximum number of chunks in a non-blocking read. Copying a larger value would itself stall the thread.
const INLINE_CHUNKS_MAX: u32 = 8;

/// The effect of one commit on the set of volumes, apart from dropped tables.
#[derive(Debug, Default)]
pub(crate) struct VolumeChange {
    /// New, sealed volumes.
    pub added: Vec<Arc<RowMap>>,
    /// Volumes whose live extents were all copied to the new ones.
    pub replaced: Vec<u64>,
}

/// The volumes of a store.
#[derive(Debug)]
pub(crate) struct Volumes {
    directory: Arc<VolumeDirectory>,
    /// Read-locked during each read, so that its volume is not deleted meanwhile.
    index: RwLock<Index>,
    descriptors: Descriptors,
    probes: Probes,
}

impl Volumes {
    /// An empty set, whose volumes are in `dir`. Does not access the disk.
    pub fn new(dir: PathBuf, open_files_max: usize, probes: Probes) -> Volumes {
        Volumes {
            directory: Arc::new(VolumeDirectory::new(dir)),
            index: RwLock::default(),
            descriptors: Descriptors::new(open_files_max),
            probes,
        }
    }

    fn index(&self) -> RwLockReadGuard<'_, Index> {
        self.index.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the listed volumes readable. Deletes nothing.
    pub fn load(&self, maps: impl Iterator<Item = Arc<RowMap>>, is_live: impl Fn(TableId) -> bool) {
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        for map in maps {
            self.directory.reserve(map.id);
            index.add(map, &is_live);
        }
    }

    /// Deletes the volumes that a crash has left unlisted. Call it at startup, once both catalogues agree.
    pub fn delete_unlisted(&self) -> Result<(), StoreError> {
        for id in self.directory.list().map_err(failed)? {
            self.directory.reserve(id);
            if self.map(id).is_none() {
                self.directory.delete(id);
            }
        }
        Ok(())
    }

    /// A writer of new volumes.
    pub fn writer(&self, volume_bytes_max: u64) -> VolumeWriter {
        VolumeWriter::new(self.directory.clone(), self.probes.clone(), volume_bytes_max)
    }

    /// Applies a change that both catalogues have recorded. A table that only a pin keeps is not listed, but
    /// moves with a rewrite too.
    pub fn apply(&self, change: VolumeChange, is_listed: impl Fn(TableId) -> bool) {
        self.change_index(|index| {
            let extents = change.added.iter().flat_map(|map| &map.extents);
            let moved: BTreeSet<TableId> =
                extents.map(Extent::table).filter(|id| index.has_table(*id)).collect();
            let is_live = |table| is_listed(table) || moved.contains(&table);
            change.replaced.iter().for_each(|id| index.vacate(*id));
            change.added.into_iter().for_each(|map| index.add(map, is_live));
        });
    }

    /// Removes tables that neither catalogue lists any longer.
    pub fn drop_tables(&self, tables: &[TableId]) {
        self.change_index(|index| tables.iter().for_each(|table| index.remove_table(*table)));
    }

    /// Changes the index, and deletes the volumes that then hold no table.
    fn change_index(&self, change: impl FnOnce(&mut Index)) {
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut index);
        let unused = index.take_unused();
        drop(index);
        for id in unused {
            let _call = self.probes.begin_delayed();
            self.descriptors.close(id);
            self.directory.delete(id);
        }
    }

    /// An ID above those of all tables in the volumes, including dropped ones. Their extents would belong to
    /// a new table with the same ID.
    pub fn next_table_min(&self) -> u64 {
        self.index().last_table().map_or(0, |table| table.0.saturating_add(1))
    }

    pub fn has_table(&self, table: TableId) -> bool {
        self.index().has_table(table)
    }

    pub fn tables(&self) -> Vec<TableId> {
        self.index().tables()
    }

    pub fn map(&self, id: u64) -> Option<Arc<RowMap>> {
        self.index().map(id)
    }

    pub fn usage(&self) -> Vec<VolumeUsage> {
        self.index().usage()
    }

    /// The directory of a volume.
    pub fn path_of(&self, id: u64) -> PathBuf {
        self.directory.path_of(id)
    }

    /// Reads, verifies and decompresses up to `count` adjacent blocks, of about `chunks` chunks. Restores
    /// damaged chunks if possible.
    pub fn blocks(
        &self,
        table: TableId,
        first: u32,
        count: u32,
        chunks: u32,
    ) -> Result<Vec<Bytes>, StoreError> {
        let _call = self.probes.begin_delayed();
        match self.blocks_as_stored(table, first, count, chunks, Wait::Allowed) {
            Some(blocks) => Ok(blocks),
            None => recovery::read_blocks_by(table, first, count, &mut |number| self.chunk(table, number)),
        }
    }

    /// Reads one small block, if it is intact, its file is open and it is in the OS page cache. Never blocks.
    pub fn cached_block(&self, table: TableId, block: u32, chunks: u32) -> Option<Vec<Bytes>> {
        self.blocks_as_stored(table, block, 1, chunks, Wait::Never)
    }

    /// Reads blocks in as few calls as possible. Returns `None` unless the first block is intact.
    fn blocks_as_stored(
        &self,
        table: TableId,
        first: u32,
        count: u32,
        chunks: u32,
        wait: Wait,
    ) -> Option<Vec<Bytes>> {
        let mut read_ahead = VecDeque::new();
        let mut chunks_left_in_block = 0_u32;
        let mut blocks_left = count;
        // The chunks are requested in order.
        let mut next_chunk = |number: u32| {
            if read_ahead.is_empty() {
                let at_least = chunks_left_in_block.max(1).saturating_add(blocks_left.saturating_sub(1));
                let wanted = at_least.max(first.saturating_add(chunks).saturating_sub(number));
                if wait == Wait::Never && (number - first).saturating_add(wanted) > INLINE_CHUNKS_MAX {
                    return Ok(None);
                }
                read_ahead = self.chunks_as_stored(table, number, wanted.min(READ_CHUNKS_MAX), wait)?.into();
            }
            let stored = read_ahead.pop_front();
            chunks_left_in_block = stored.as_deref().map_or(0, chunk::following_in_block);
            if chunks_left_in_block == 0 {
                blocks_left = blocks_left.saturating_sub(1);
            }
            Ok(stored)
        };
        recovery::read_blocks_by(table, first, count, &mut next_chunk).ok()
    }

    /// Reads up to `count` chunks of one extent, without verifying them. Returns none if `first` is absent.
    fn chunks_as_stored(
        &self,
        table: TableId,
        first: u32,
        count: u32,
        wait: Wait,
    ) -> Result<Vec<Bytes>, StoreError> {
        let index = match wait {
            Wait::Allowed => self.index(),
            Wait::Never => self.index.try_read().map_err(failed)?,
        };
        let Some((volume, extent)) = index.find(table, first) else { return Ok(Vec::new()) };
        let Some((start, lengths)) = extent.chunks_from(first) else { return Ok(Vec::new()) };
        let lengths = lengths.get(..count as usize).unwrap_or(lengths);
        let reader = self.reader(&volume.map, wait)?;
        let mut data = Bytes::from(reader.read(start..start + total_length(lengths), wait)?);
        Ok(lengths.iter().map(|length| data.split_to(usize::from(*length))).collect())
    }

    /// Reads a chunk, and restores it if it is corrupt or unreadable. If the parity row cannot restore it
    /// either, returns it as stored: the caller verifies it, and so locates the damage.
    pub fn chunk(&self, table: TableId, number: u32) -> Result<Option<Bytes>, StoreError> {
        let index = self.index();
        let Some((volume, extent)) = index.find(table, number) else { return Ok(None) };
        let Some((start, [length, ..])) = extent.chunks_from(number) else { return Ok(None) };
        let range = start..start + usize::from(*length);
        let reader = self.reader(&volume.map, Wait::Allowed)?;
        let stored = match reader.read(range.clone(), Wait::Allowed) {
            Ok(stored) if chunk::is_intact(table, number, &stored) => return Ok(Some(stored.into())),
            Err(error @ StoreError::Failed(_)) => return Err(error),
            damaged => damaged,
        };
        let Some(restored) = reader.restore(range, |restored| chunk::is_intact(table, number, restored))?
        else {
            return Ok(Some(stored?.into()));
        };
        metrics::counter!("anser_parity_restores_total").increment(1);
        volume.note_damage(format_args!("restored chunk {number} of table {} from parity", table.0));
        Ok(Some(restored.into()))
    }

    /// Reads the chunks from `first`, a multiple of eight, as [`anser_storage::store::row`] encodes them.
    pub fn packed_chunks(&self, table: TableId, first: u32) -> Result<Option<Bytes>, StoreError> {
        let _call = self.probes.begin_delayed();
        // After an error, each chunk is read again by itself.
        let mut stored = self.chunks_as_stored(table, first, ROW_CHUNKS, Wait::Allowed).unwrap_or_default();
        let stored_bytes: usize = stored.iter().map(|chunk| chunk.len() + size_of::<u32>()).sum();
        let mut packed = Vec::with_capacity(stored_bytes);
        stored.reverse();
        for number in first..first.saturating_add(ROW_CHUNKS) {
            let intact = stored.pop().filter(|stored| chunk::is_intact(table, number, stored));
            let found = if intact.is_some() { intact } else { self.chunk(table, number)? };
            let Some(found) = found else { break };
            put_chunk(&mut packed, &found);
        }
        Ok((!packed.is_empty()).then(|| packed.into()))
    }

    /// The volumes that are scrubbed with a table: those in which it is the live table with the lowest ID.
    pub fn scrubbed_with(&self, table: TableId) -> Vec<u64> {
        self.index().volumes_led_by(table)
    }

    /// Verifies one row of a volume, and has the volume rewritten if the row is damaged. Returns whether the
    /// row exists and is intact.
    ///
    /// No other read finds damage in the parity row or in a dropped table, although it weakens the parity.
    pub fn scrub_row(&self, id: u64, number: usize) -> Result<bool, StoreError> {
        let _call = self.probes.begin_delayed();
        let index = self.index();
        let Some(volume) = index.volume(id) else { return Ok(false) };
        let Some(row) = volume.map.rows.get(number) else { return Ok(false) };
        match self.reader(&volume.map, Wait::Allowed).and_then(|reader| reader.is_intact(row)) {
            Ok(true) => return Ok(true),
            Ok(false) => volume.note_damage(format_args!("row {number} fails its checksum")),
            Err(error @ StoreError::Failed(_)) => return Err(error),
            Err(error) => volume.note_damage(format_args!("{error}")),
        }
        Ok(false)
    }

    /// The numbers of a volume's rows that fail their checksums.
    pub fn damaged_rows(&self, map: &RowMap) -> Result<Vec<usize>, StoreError> {
        let reader = self.reader(map, Wait::Allowed)?;
        let mut damaged = Vec::new();
        for (number, row) in map.rows.iter().enumerate() {
            if !reader.is_intact(row)? {
                damaged.push(number);
            }
        }
        Ok(damaged)
    }

    fn reader<'a>(&self, map: &'a RowMap, wait: Wait) -> Result<VolumeReader<'a>, StoreError> {
        let file = match wait {
            Wait::Allowed => self
                .descriptors
                .get(map.id, || self.path_of(map.id).join(database::FILE))
                .map_err(|error| read_error(map.id, &error))?,
            Wait::Never => self.descriptors.try_get(map.id).ok_or_else(|| failed("the file is not open"))?,
        };
        Ok(VolumeReader { map, file })
    }
}
