//! Writes the volumes of one flush, compaction or rewrite, each as a sled database.

use super::database::VolumeDatabase;
use super::directory::VolumeDirectory;
use crate::probes::DiskProbes;
use crate::sled_trees::errors::failed;
use anser_machine::TableId;
use anser_storage::store::StoreError;
use anser_storage::volume::{ROW_BYTES, Row, RowMap, RowSink, VolumeBuilder};
use bytes::Bytes;
use std::sync::Arc;

/// The databases of one job.
#[derive(Debug)]
struct NewDatabases {
    directory: Arc<VolumeDirectory>,
    open: Option<VolumeDatabase>,
    /// The volumes to delete on drop.
    started: Vec<u64>,
}

impl RowSink for NewDatabases {
    fn create(&mut self) -> Result<u64, StoreError> {
        let id = self.directory.next_id();
        self.started.push(id);
        self.open = Some(VolumeDatabase::create(self.directory.path_of(id))?);
        Ok(id)
    }

    fn append_row(&mut self, content: &[u8]) -> Result<(), StoreError> {
        self.open.as_mut().ok_or_else(|| failed("no volume is open"))?.append(content)
    }

    fn seal(&mut self) -> Result<(Vec<Row>, u64), StoreError> {
        self.open.take().ok_or_else(|| failed("no volume is open"))?.seal()
    }
}

impl Drop for NewDatabases {
    fn drop(&mut self) {
        self.open = None;
        self.started.iter().for_each(|id| self.directory.delete(*id));
    }
}

/// The volumes of one job. Dropping the writer deletes them, unless it was finished.
#[derive(Debug)]
pub(crate) struct VolumeWriter {
    /// Whether the job's new SSTables get index copies.
    pub keeps_index_copies: bool,
    builder: VolumeBuilder,
    databases: NewDatabases,
    probes: DiskProbes,
}

impl VolumeWriter {
    pub(super) fn new(
        directory: Arc<VolumeDirectory>,
        probes: DiskProbes,
        volume_bytes_max: u64,
    ) -> VolumeWriter {
        let databases = NewDatabases { directory, open: None, started: Vec::new() };
        VolumeWriter {
            keeps_index_copies: false,
            builder: VolumeBuilder::new(ROW_BYTES, volume_bytes_max),
            databases,
            probes,
        }
    }

    /// Appends the bundle that starts at chunk `first` of a table. After an error, drop the writer.
    pub fn append(&mut self, table: TableId, first: u32, bundle: &[Bytes]) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        self.builder.append(&mut self.databases, table, first, bundle)
    }

    /// Seals the open volume. All volumes are then durable and verified.
    pub fn seal(&mut self) -> Result<(), StoreError> {
        let _call = self.probes.begin_delayed();
        self.builder.seal(&mut self.databases)
    }

    /// Seals the open volume, and returns all row maps. If the catalogue does not list the volumes, the next
    /// start deletes them.
    pub fn finish(mut self) -> Result<Vec<Arc<RowMap>>, StoreError> {
        if !self.builder.is_sealed() {
            self.seal()?;
        }
        let maps = self.builder.finish(&mut self.databases)?;
        self.databases.started.clear();
        Ok(maps)
    }

    /// Makes sled write the complete rows of the open volume to its file.
    #[cfg(test)]
    pub fn flush(&self) {
        self.databases.open.as_ref().unwrap().flush();
    }
}
