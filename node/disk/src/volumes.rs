//! The [volumes](anser_storage::volume) of a store, each a sealed sled database.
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
mod files;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

pub(crate) use database::unmapped::UnmappedVolume;
pub(crate) use database::{FILE, verify_through_sled};
pub(crate) use writer::VolumeWriter;

use crate::probes::DiskProbes;
use crate::sled_trees::errors::failed;
use anser_machine::TableId;
use anser_storage::store::{ChunkSource, StoreError, SurveyReport, recovery};
use anser_storage::table::chunk;
use anser_storage::volume::{RowMap, VolumeChange, VolumeIndex, VolumeReader, VolumeUsage};
use bytes::Bytes;
use descriptors::Descriptors;
use directory::VolumeDirectory;
use files::{SealedFiles, Wait};
use std::collections::{BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};

/// Maximum number of chunks in one read: about 288 KiB.
const READ_CHUNKS_MAX: u32 = 64;
/// Maximum number of chunks in a non-blocking read. Copying a larger value would itself stall the thread.
const INLINE_CHUNKS_MAX: u32 = 8;
/// Volumes take up to this percentage of the size of their tables.
const VOLUME_SIZE_PERCENT: u64 = 110;

/// The disk space that tables of this size take in volumes.
pub(crate) fn space_for(table_bytes: u64) -> u64 {
    table_bytes.saturating_mul(VOLUME_SIZE_PERCENT) / 100
}

/// The volumes of a store.
#[derive(Debug)]
pub(crate) struct Volumes {
    directory: Arc<VolumeDirectory>,
    /// Read-locked during each read, so that its volume is not deleted meanwhile.
    index: RwLock<VolumeIndex>,
    descriptors: Descriptors,
    /// The tables of the volumes that may have lost data, until the surveys take them.
    suspects: Mutex<BTreeSet<TableId>>,
    probes: DiskProbes,
}

impl Volumes {
    /// The volumes of an index, which are in `dir`. Does not access the disk.
    pub fn new(dir: PathBuf, index: VolumeIndex, open_files_max: usize, probes: DiskProbes) -> Volumes {
        let directory = Arc::new(VolumeDirectory::new(dir));
        index.usage().iter().for_each(|volume| directory.reserve(volume.id));
        Volumes {
            directory,
            index: RwLock::new(index),
            descriptors: Descriptors::new(open_files_max),
            suspects: Mutex::default(),
            probes,
        }
    }

    /// The index. Call no other method while holding it.
    pub fn index(&self) -> RwLockReadGuard<'_, VolumeIndex> {
        self.index.read().unwrap_or_else(PoisonError::into_inner)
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

    /// Reports the volumes whose files are missing or short. Call it at startup.
    pub fn check_sizes(&self) {
        let file_bytes = |id: u64| match self.path_of(id).join(FILE).metadata() {
            Ok(file) => Some(file.len()),
            Err(error) if error.kind() == ErrorKind::NotFound => Some(0),
            // The reads of the volume classify and retry such an error.
            Err(_) => None,
        };
        let index = self.index();
        VolumeReader { index: &index, files: &self.files(Wait::Allowed) }.check_sizes(file_bytes);
    }

    /// Takes the tables that need a survey.
    pub fn take_suspects(&self) -> BTreeSet<TableId> {
        std::mem::take(&mut *self.suspects.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// See [`VolumeReader::restore_index`].
    pub fn restore_index(&self, report: &SurveyReport) {
        let index = self.index();
        VolumeReader { index: &index, files: &self.files(Wait::Allowed) }.restore_index(report);
    }

    /// A writer of new volumes.
    pub fn writer(&self, volume_bytes_max: u64) -> VolumeWriter {
        VolumeWriter::new(self.directory.clone(), self.probes.clone(), volume_bytes_max)
    }

    /// Applies a change that both catalogues have recorded.
    pub fn apply(&self, change: VolumeChange, is_listed: impl Fn(TableId) -> bool) {
        self.change_index(|index| index.apply(change, is_listed));
    }

    /// Removes tables that neither catalogue lists any longer.
    pub fn drop_tables(&self, tables: &[TableId]) {
        self.change_index(|index| tables.iter().for_each(|table| index.remove_table(*table)));
    }

    /// Changes the index, and deletes the volumes that then hold no table.
    fn change_index(&self, change: impl FnOnce(&mut VolumeIndex)) {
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

    pub fn has_table(&self, table: TableId) -> bool {
        self.index().has_table(table)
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
        if let Some(blocks) = self.blocks_as_stored(table, first, count, chunks, Wait::Allowed) {
            return Ok(blocks);
        }
        let mut restoring = |number: u32| self.read(Wait::Allowed, |reader| reader.chunk(table, number));
        recovery::read_blocks_by(table, first, count, &mut restoring)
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
        let mut read_ahead: VecDeque<Bytes> = VecDeque::new();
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
                let wanted = wanted.min(READ_CHUNKS_MAX);
                read_ahead = self.read(wait, |reader| reader.chunks_as_stored(table, number, wanted))?.into();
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

    /// See [`VolumeReader::scrub_row`].
    pub fn scrub_row(&self, id: u64, number: usize) -> Result<bool, StoreError> {
        let _call = self.probes.begin_delayed();
        self.read(Wait::Allowed, |reader| reader.scrub_row(id, number))
    }

    /// The numbers of a volume's rows that fail their checksums.
    pub fn damaged_rows(&self, map: &RowMap) -> Result<Vec<usize>, StoreError> {
        self.read(Wait::Allowed, |reader| reader.damaged_rows(map))
    }

    fn files(&self, wait: Wait) -> SealedFiles<'_> {
        SealedFiles {
            directory: &self.directory,
            descriptors: &self.descriptors,
            suspects: &self.suspects,
            wait,
        }
    }

    /// Runs `read` while no volume can be deleted.
    fn read<T>(
        &self,
        wait: Wait,
        read: impl FnOnce(VolumeReader<'_, SealedFiles<'_>>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let index = match wait {
            Wait::Allowed => self.index(),
            Wait::Never => self.index.try_read().map_err(failed)?,
        };
        let files = self.files(wait);
        read(VolumeReader { index: &index, files: &files })
    }
}

impl ChunkSource for Volumes {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        let _call = self.probes.begin_delayed();
        self.read(Wait::Allowed, |reader| reader.chunks_from(table, first))
    }
}
