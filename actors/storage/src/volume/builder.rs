//! Cuts the tables of one flush, compaction or rewrite into the rows of as many volumes as their size
//! requires, and computes each volume's parity row.
//!
//! Invariant: at most one volume is open, and it exceeds the size limit by less than a bundle. That bounds
//! the memory which sled holds for it.
//!
//! Invariant (I-200): a volume holds either only index copies, or none. The copies wait in memory, and
//! usually take one volume at the end of the job.

use super::map::{ChunkExtent, Row, RowMap, xor_into};
use crate::store::{IndexCopy, StoreError};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::TableId;
use bytes::Bytes;

/// A table starts a new volume if the open one has this size, or half of its limit. Large tables thus have
/// their own volumes, which are deleted with them. Small tables share the fixed cost of a volume.
const SHARED_BYTES_MAX: u64 = 16 << 20;

/// Writes the files of new volumes, one at a time.
pub trait RowSink {
    /// Starts a volume, and returns its ID.
    fn create(&mut self) -> Result<u64, StoreError>;
    /// Writes the next row of the volume.
    fn append_row(&mut self, content: &[u8]) -> Result<(), StoreError>;
    /// Makes the volume durable. Returns its rows and the size of its file.
    fn seal(&mut self) -> Result<(Vec<Row>, u64), StoreError>;
}

/// A volume that is being written.
#[derive(Debug, Default)]
struct OpenVolume {
    id: u64,
    extents: Vec<ChunkExtent>,
    data_bytes: u64,
    row_bytes: usize,
    /// The row being filled.
    row: Vec<u8>,
    /// The XOR of the rows written so far.
    parity: Vec<u8>,
}

impl OpenVolume {
    fn new(id: u64, row_bytes: usize) -> OpenVolume {
        OpenVolume { id, row_bytes, row: Vec::with_capacity(row_bytes), ..OpenVolume::default() }
    }

    /// Adds data, and writes the rows that it fills.
    fn push(&mut self, sink: &mut impl RowSink, mut data: &[u8]) -> Result<(), StoreError> {
        self.data_bytes += data.len() as u64;
        while let Some((head, tail)) = data.split_at_checked(self.row_bytes - self.row.len()) {
            self.row.extend_from_slice(head);
            self.end_row(sink)?;
            data = tail;
        }
        self.row.extend_from_slice(data);
        Ok(())
    }

    fn end_row(&mut self, sink: &mut impl RowSink) -> Result<(), StoreError> {
        sink.append_row(&self.row)?;
        self.parity.resize(self.parity.len().max(self.row.len()), 0);
        xor_into(&mut self.parity, &self.row);
        self.row.clear();
        Ok(())
    }

    fn seal(mut self, sink: &mut impl RowSink) -> Result<RowMap, StoreError> {
        if !self.row.is_empty() {
            self.end_row(sink)?;
        }
        sink.append_row(&self.parity)?;
        let (rows, file_bytes) = sink.seal()?;
        let id = self.id;
        RowMap::new(id, file_bytes, rows, self.extents)
            .ok_or_else(|| StoreError::Failed(format!("volume {id} does not match its tables")))
    }
}

/// A bundle of an index copy that is in no volume yet.
#[derive(Debug)]
struct CopyBundle {
    table: TableId,
    first: u32,
    chunks: Vec<Bytes>,
}

/// The volumes of one job. After an error, they must be abandoned.
#[derive(Debug)]
pub struct VolumeBuilder {
    row_bytes: usize,
    volume_bytes_max: u64,
    open: Option<OpenVolume>,
    sealed: Vec<Arc<RowMap>>,
    copies: Vec<CopyBundle>,
    copy_bytes: u64,
}

impl VolumeBuilder {
    /// A builder of volumes with rows of `row_bytes`. A node must use [`ROW_BYTES`](super::ROW_BYTES).
    pub fn new(row_bytes: usize, volume_bytes_max: u64) -> VolumeBuilder {
        assert!(row_bytes > 0, "rows cannot be empty");
        VolumeBuilder {
            row_bytes,
            volume_bytes_max,
            open: None,
            sealed: Vec::new(),
            copies: Vec::new(),
            copy_bytes: 0,
        }
    }

    /// Appends the bundle that starts at chunk `first` of a table.
    pub fn append(
        &mut self,
        sink: &mut impl RowSink,
        table: TableId,
        first: u32,
        bundle: &[Bytes],
    ) -> Result<(), StoreError> {
        let shared_bytes_max = SHARED_BYTES_MAX.min(self.volume_bytes_max / 2);
        if IndexCopy::is_copy(table) {
            self.copy_bytes += bundle.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
            self.copies.push(CopyBundle { table, first, chunks: bundle.to_vec() });
            return if self.copy_bytes >= shared_bytes_max { self.seal(sink) } else { Ok(()) };
        }
        let bytes_max = if first == 0 { shared_bytes_max } else { self.volume_bytes_max };
        if self.open.as_ref().is_some_and(|open| open.data_bytes >= bytes_max) {
            self.seal_open(sink)?;
        }
        self.write(sink, table, first, bundle)
    }

    /// Adds a bundle to the open volume, or to a new one.
    fn write(
        &mut self,
        sink: &mut impl RowSink,
        table: TableId,
        first: u32,
        bundle: &[Bytes],
    ) -> Result<(), StoreError> {
        let open = match &mut self.open {
            Some(open) => open,
            None => self.open.insert(OpenVolume::new(sink.create()?, self.row_bytes)),
        };
        let continues =
            |extent: &mut ChunkExtent| extent.table() == table && extent.end() == u64::from(first);
        let mut extent = open.extents.pop_if(continues).unwrap_or_else(|| ChunkExtent::new(table, first));
        for chunk in bundle {
            let too_large = |_| StoreError::Failed(format!("a chunk of table {} is too large", table.0));
            extent.lengths.push(u16::try_from(chunk.len()).map_err(too_large)?);
            open.push(sink, chunk)?;
        }
        open.extents.push(extent);
        Ok(())
    }

    /// Seals the open volume, and writes the waiting index copies to another. All chunks are then durable.
    pub fn seal(&mut self, sink: &mut impl RowSink) -> Result<(), StoreError> {
        self.seal_open(sink)?;
        for CopyBundle { table, first, chunks } in core::mem::take(&mut self.copies) {
            self.write(sink, table, first, &chunks)?;
        }
        self.copy_bytes = 0;
        self.seal_open(sink)
    }

    /// Whether all chunks so far are durable.
    pub fn is_sealed(&self) -> bool {
        self.open.is_none() && self.copies.is_empty()
    }

    fn seal_open(&mut self, sink: &mut impl RowSink) -> Result<(), StoreError> {
        if let Some(open) = self.open.take() {
            self.sealed.push(Arc::new(open.seal(sink)?));
        }
        Ok(())
    }

    /// Seals the open volume, and returns the row maps of all volumes.
    pub fn finish(mut self, sink: &mut impl RowSink) -> Result<Vec<Arc<RowMap>>, StoreError> {
        self.seal(sink)?;
        Ok(self.sealed)
    }
}
