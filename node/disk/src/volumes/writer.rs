//! Writes the tables of one flush, compaction or rewrite to as many volumes as their size requires.
//!
//! Invariant: at most one of a writer's volumes is open, and it exceeds the size limit by less than eight
//! chunks. That bounds the memory which sled holds for it.

use super::database::VolumeDatabase;
use super::directory::VolumeDirectory;
use super::map::{Extent, ROW_BYTES, RowMap};
use super::reader::xor_into;
use crate::probes::Probes;
use crate::sled_trees::errors::failed;
use anser_machine::TableId;
use anser_storage::store::StoreError;
use anser_storage::store::row::chunks_of;
use std::sync::Arc;

/// A table starts a new volume if the open one has this size, or half of its limit. Large tables thus have
/// their own volumes, which are deleted with them. Small tables share the fixed cost of a volume.
const SHARED_BYTES_MAX: u64 = 16 << 20;

/// A volume that is being written.
#[derive(Debug)]
struct OpenVolume {
    id: u64,
    database: VolumeDatabase,
    extents: Vec<Extent>,
    data_bytes: u64,
    /// The row being filled.
    row: Vec<u8>,
    /// The XOR of the rows written so far.
    parity: Vec<u8>,
}

impl OpenVolume {
    fn push(&mut self, table: TableId, first: u32, chunks: &[u8]) -> Result<(), StoreError> {
        let continues = |extent: &mut Extent| extent.table() == table && extent.end() == u64::from(first);
        let mut extent = self.extents.pop_if(continues).unwrap_or_else(|| Extent::new(table, first));
        for chunk in chunks_of(chunks) {
            extent.lengths.push(u16::try_from(chunk.len()).map_err(failed)?);
            self.data_bytes += chunk.len() as u64;
            let (head, tail) = chunk.split_at(chunk.len().min(ROW_BYTES - self.row.len()));
            self.row.extend_from_slice(head);
            if self.row.len() == ROW_BYTES {
                self.end_row()?;
                self.row.extend_from_slice(tail);
            }
        }
        self.extents.push(extent);
        Ok(())
    }

    fn end_row(&mut self) -> Result<(), StoreError> {
        self.database.append(&self.row)?;
        self.parity.resize(self.parity.len().max(self.row.len()), 0);
        xor_into(&mut self.parity, &self.row);
        self.row.clear();
        Ok(())
    }

    fn seal(mut self) -> Result<RowMap, StoreError> {
        if !self.row.is_empty() {
            self.end_row()?;
        }
        self.database.append(&self.parity)?;
        let (rows, file_bytes) = self.database.seal()?;
        let map = RowMap { id: self.id, file_bytes, rows, extents: self.extents };
        map.validated().ok_or_else(|| failed(format!("volume {} does not match its tables", self.id)))
    }
}

/// The volumes of one job. Dropping the writer deletes them, unless it was finished.
#[derive(Debug)]
pub(crate) struct VolumeWriter {
    directory: Arc<VolumeDirectory>,
    probes: Probes,
    volume_bytes_max: u64,
    open: Option<OpenVolume>,
    sealed: Vec<Arc<RowMap>>,
    /// Every volume that was started.
    started: Vec<u64>,
}

impl VolumeWriter {
    pub(super) fn new(
        directory: Arc<VolumeDirectory>,
        probes: Probes,
        volume_bytes_max: u64,
    ) -> VolumeWriter {
        VolumeWriter {
            directory,
            probes,
            volume_bytes_max,
            open: None,
            sealed: Vec::new(),
            started: Vec::new(),
        }
    }

    /// Appends chunks of a table, from chunk `first` on, as encoded by [`anser_storage::store::row`]. After
    /// an error, the writer must be dropped.
    pub fn put(&mut self, table: TableId, first: u32, chunks: &[u8]) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        let bytes_max = match first {
            0 => SHARED_BYTES_MAX.min(self.volume_bytes_max / 2),
            _ => self.volume_bytes_max,
        };
        if let Some(full) = self.open.take_if(|open| open.data_bytes >= bytes_max) {
            self.sealed.push(Arc::new(full.seal()?));
        }
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let id = self.directory.next_id();
                self.started.push(id);
                self.open.insert(OpenVolume {
                    id,
                    database: VolumeDatabase::create(self.directory.path_of(id))?,
                    extents: Vec::new(),
                    data_bytes: 0,
                    row: Vec::with_capacity(ROW_BYTES),
                    parity: Vec::new(),
                })
            }
        };
        open.push(table, first, chunks)
    }

    /// Seals the open volume. All volumes are then durable and verified.
    pub fn seal(&mut self) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        if let Some(last) = self.open.take() {
            self.sealed.push(Arc::new(last.seal()?));
        }
        Ok(())
    }

    /// Seals the open volume, and returns all row maps. If the catalogue does not list the volumes, the next
    /// start deletes them.
    pub fn finish(mut self) -> Result<Vec<Arc<RowMap>>, StoreError> {
        if self.open.is_some() {
            self.seal()?;
        }
        self.started.clear();
        Ok(std::mem::take(&mut self.sealed))
    }

    /// Makes sled write the complete rows of the open volume to its file.
    #[cfg(test)]
    pub fn flush(&self) {
        self.open.as_ref().unwrap().database.flush();
    }
}

impl Drop for VolumeWriter {
    fn drop(&mut self) {
        self.open = None;
        self.started.iter().for_each(|id| self.directory.delete(*id));
    }
}
