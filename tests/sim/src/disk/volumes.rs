//! The volumes of a simulated disk, which the production code cuts, indexes, reads and restores.
//!
//! Every chunk is also kept as the engine wrote it. Each read of a damaged disk is compared with that copy.

use super::report::Reporter;
use super::volume_file::{ChunkId, ROW_BYTES, Spot, VolumeFile};
use crate::recorder::Situation;
use anser_machine::TableId;
use anser_storage::store::{ChunkSource, ChunkStore, StoreError};
use anser_storage::volume::{
    ChunkExtent, ChunkSpan, DiskActivity, Row, RowMap, RowSink, VolumeBuilder, VolumeChange, VolumeFiles,
    VolumeIndex, VolumeReader, choose_rewrite,
};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// Small, so that tables with large values span volumes.
const VOLUME_BYTES_MAX: u64 = 128 << 10;
/// Stands for sled's framing before each row.
const ROW_HEADER: &[u8] = b"row";

/// The chunks of each table, before any damage.
#[derive(Clone, Debug, Default)]
pub(super) struct WrittenChunks(BTreeMap<TableId, Vec<Bytes>>);

impl WrittenChunks {
    pub fn of(&self, table: TableId) -> &[Bytes] {
        self.0.get(&table).map_or(&[], Vec::as_slice)
    }
}

impl ChunkSource for WrittenChunks {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        Ok(Vec::from_iter(self.of(table).get(first as usize).cloned()))
    }
}

/// The files of one job.
#[derive(Debug)]
struct NewFiles {
    next_id: Rc<Cell<u64>>,
    contents: Vec<Vec<u8>>,
    /// The rows of the last file, until it is sealed.
    rows: Vec<Row>,
}

impl RowSink for NewFiles {
    fn create(&mut self) -> Result<u64, StoreError> {
        self.contents.push(Vec::new());
        Ok(self.next_id.replace(self.next_id.get() + 1))
    }

    fn append_row(&mut self, content: &[u8]) -> Result<(), StoreError> {
        let file = self.contents.last_mut().expect("an open volume");
        file.extend_from_slice(ROW_HEADER);
        self.rows.push(Row::at(file.len() as u64, content));
        file.extend_from_slice(content);
        Ok(())
    }

    fn seal(&mut self) -> Result<(Vec<Row>, u64), StoreError> {
        let file_bytes = self.contents.last().expect("an open volume").len() as u64;
        Ok((std::mem::take(&mut self.rows), file_bytes))
    }
}

/// The output of a flush, compaction or rewrite. A crash loses it unless it was sealed.
#[derive(Debug)]
pub(super) struct VolumeOutput {
    builder: VolumeBuilder,
    files: NewFiles,
    chunks: BTreeMap<ChunkId, Bytes>,
    /// Whether the job's new SSTables get index copies.
    pub keeps_index_copies: bool,
}

/// A snapshot of the sealed volumes.
#[derive(Debug)]
pub(super) struct VolumesImage {
    files: BTreeMap<u64, VolumeFile>,
    written: WrittenChunks,
}

/// The volumes of one disk.
#[derive(Debug, Default)]
pub(super) struct SimVolumes {
    pub index: VolumeIndex,
    /// The sealed volumes, whether they are listed or not.
    pub files: BTreeMap<u64, VolumeFile>,
    pub written: WrittenChunks,
    /// The chunks of readable tables that are beyond parity.
    pub lost: BTreeSet<ChunkId>,
    /// Whether any volume in the index is damaged.
    pub has_errors: bool,
    /// The tables of the volumes that may have lost data, until the surveys take them.
    pub suspects: RefCell<BTreeSet<TableId>>,
    /// The tables that a rewrite could not read. Their volumes stay until they are dropped.
    pub immovable: BTreeSet<TableId>,
    /// Whether damage was found or a table dropped since the last fruitless search for a rewrite.
    may_need_rewrite: Cell<bool>,
    next_id: Rc<Cell<u64>>,
    reporter: Reporter,
}

impl SimVolumes {
    pub fn new(reporter: Reporter) -> SimVolumes {
        SimVolumes { reporter, ..SimVolumes::default() }
    }

    /// Adopts the index of the catalogue, and deletes all other volumes.
    pub fn open(&mut self, index: VolumeIndex) {
        self.files.retain(|id, _| index.map(*id).is_some());
        self.written.0.retain(|table, _| index.has_table(*table));
        self.index = index;
        self.suspects.get_mut().clear();
        self.immovable.clear();
        self.reader().check_sizes(|id| self.files.get(&id).map(|file| file.content.len() as u64));
        self.may_need_rewrite.set(true);
        self.assess();
    }

    pub fn image(&self) -> VolumesImage {
        VolumesImage { files: self.files.clone(), written: self.written.clone() }
    }

    /// Restores a snapshot. No table is readable before the next start.
    pub fn restore(&mut self, image: VolumesImage) {
        self.files = image.files;
        self.written = image.written;
        self.index = VolumeIndex::default();
        self.assess();
    }

    pub fn new_output(&self) -> VolumeOutput {
        let files = NewFiles { next_id: self.next_id.clone(), contents: Vec::new(), rows: Vec::new() };
        VolumeOutput {
            builder: VolumeBuilder::new(ROW_BYTES, VOLUME_BYTES_MAX),
            files,
            chunks: BTreeMap::new(),
            keeps_index_copies: false,
        }
    }

    /// The store of a job with this output.
    pub fn writing_to<'a>(&'a self, output: &'a mut VolumeOutput) -> VolumeJob<'a> {
        VolumeJob { input: self, output: RefCell::new(output) }
    }

    /// Makes an output durable, and returns its row maps.
    pub fn seal(&mut self, output: VolumeOutput) -> Result<Vec<Arc<RowMap>>, StoreError> {
        let VolumeOutput { builder, mut files, mut chunks, .. } = output;
        let maps = builder.finish(&mut files)?;
        for (map, content) in maps.iter().zip(files.contents) {
            let mut file = VolumeFile::new(map.clone(), content);
            for ((table, number), range) in file.chunks() {
                let chunk = chunks.remove(&(table, number)).expect("an appended chunk");
                let originals = self.written.0.entry(table).or_default();
                match originals.get(number as usize) {
                    None => originals.push(chunk),
                    Some(original) if *original == chunk => {}
                    Some(original) => {
                        // A rewrite copies a chunk that is beyond parity as it finds it.
                        let was_lost = self.lost.contains(&(table, number));
                        self.reporter.check(was_lost, || format!("the copy of chunk {number} of {table:?}"));
                        for (at, position) in range.enumerate() {
                            file.inherit(Spot::of(position), original[at] ^ chunk[at]);
                        }
                    }
                }
            }
            self.reporter.sometimes_if(Situation::LostChunkCopied, file.has_errors());
            self.files.insert(map.id, file);
        }
        Ok(maps)
    }

    /// Applies a change that both catalogues have recorded.
    pub fn apply(&mut self, change: VolumeChange, is_listed: impl Fn(TableId) -> bool) {
        let is_repair =
            change.replaced.iter().filter_map(|id| self.files.get(id)).any(VolumeFile::has_errors);
        self.reporter.sometimes_if(Situation::DamagedVolumeRewritten, is_repair);
        self.index.apply(change, is_listed);
        self.delete_unused();
    }

    /// Removes tables that neither catalogue lists any longer.
    pub fn drop_tables(&mut self, tables: &[TableId]) {
        for table in tables {
            self.index.remove_table(*table);
            self.written.0.remove(table);
            self.may_need_rewrite.set(true);
        }
        self.delete_unused();
    }

    fn delete_unused(&mut self) {
        for id in self.index.take_unused() {
            self.files.remove(&id);
        }
        self.assess();
    }

    /// Updates the oracle's verdict, after a change of the index or of a file.
    pub fn assess(&mut self) {
        self.lost.clear();
        self.has_errors = false;
        for (id, file) in &self.files {
            if file.has_errors() && self.index.map(*id).is_some() {
                self.has_errors = true;
                self.lost.extend(file.lost_chunks().filter(|(table, _)| self.index.has_table(*table)));
            }
        }
    }

    /// Whether a table has a chunk that is beyond parity.
    pub fn is_corrupt(&self, table: TableId) -> bool {
        self.lost.iter().any(|(other, _)| *other == table)
    }

    /// The volumes to rewrite next, if there are any. Those with a table in `awaiting_repair` stay.
    pub fn due_for_rewrite(&self, awaiting_repair: &BTreeSet<TableId>) -> Vec<u64> {
        if !self.may_need_rewrite.get() {
            return Vec::new();
        }
        let mut usage = self.index.usage();
        let immovable = &self.immovable | awaiting_repair;
        if !immovable.is_empty() {
            let is_movable = |span: &ChunkSpan| !immovable.contains(&span.table);
            usage.retain(|volume| self.index.live_spans(volume.id).iter().all(is_movable));
        }
        let chosen = choose_rewrite(&usage, DiskActivity::Writing, VOLUME_BYTES_MAX);
        // A repair can end the wait without dropping a table.
        self.may_need_rewrite.set(!chosen.is_empty() || !awaiting_repair.is_empty());
        chosen
    }

    /// Verifies the rows of the volumes that are scrubbed with a table.
    pub fn scrub_rows(&self, table: TableId) -> Result<(), StoreError> {
        for id in self.index.scrubbed_with(table) {
            let mut row = 0;
            while self.reader().scrub_row(id, row)? {
                row += 1;
            }
            self.reporter.sometimes_if(Situation::ParityRowScrubbed, row == self.files[&id].parity_row());
        }
        Ok(())
    }

    /// Reads one chunk, as a fetch does.
    pub fn chunk(&self, table: TableId, number: u32) -> Result<Option<Bytes>, StoreError> {
        let read = self.reader().chunk(table, number);
        self.audit(table, number, read.as_ref().ok().and_then(Option::as_ref));
        read
    }

    pub fn reader(&self) -> VolumeReader<'_, SimVolumes> {
        VolumeReader { index: &self.index, files: self }
    }

    /// Requires that a chunk was read as it was written, unless it is beyond parity.
    fn audit(&self, table: TableId, number: u32, read: Option<&Bytes>) {
        if self.has_errors && self.index.has_table(table) && !self.lost.contains(&(table, number)) {
            let original = self.written.of(table).get(number as usize);
            self.reporter.check(read == original, || format!("chunk {number} of {table:?}"));
        }
    }
}

impl VolumeFiles for SimVolumes {
    fn read_at(&self, volume: u64, offset: u64, target: &mut [u8]) -> Result<(), StoreError> {
        let file = self.files.get(&volume).expect("a listed volume exists");
        let start = offset as usize;
        let Some(stored) = file.content.get(start..start + target.len()) else {
            return Err(StoreError::Corrupt(format!("volume {volume} is missing or short")));
        };
        target.copy_from_slice(stored);
        Ok(())
    }

    fn on_restored(&self) {
        self.reporter.sometimes_if(Situation::ChunkRestored, true);
    }

    fn on_suspect(&self, map: &RowMap, _finding: &str) {
        self.suspects.borrow_mut().extend(map.extents.iter().map(ChunkExtent::table));
    }

    fn on_damaged(&self, _volume: u64, _finding: &str) {
        self.may_need_rewrite.set(true);
    }
}

impl ChunkSource for SimVolumes {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        let read = self.reader().chunks_from(table, first);
        let chunks = read.as_deref().unwrap_or_default();
        // Only the first chunk is required.
        for index in 0..chunks.len().max(1) {
            self.audit(table, first + index as u32, chunks.get(index));
        }
        read
    }
}

/// The store of a flush, compaction or rewrite.
pub(super) struct VolumeJob<'a> {
    input: &'a SimVolumes,
    output: RefCell<&'a mut VolumeOutput>,
}

impl ChunkSource for VolumeJob<'_> {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        self.input.chunks_from(table, first)
    }
}

impl ChunkStore for VolumeJob<'_> {
    fn append(&self, table: TableId, first: u32, bundle: &[Bytes]) -> Result<(), StoreError> {
        let mut output = self.output.borrow_mut();
        let VolumeOutput { builder, files, chunks, .. } = &mut **output;
        chunks.extend((first..).zip(bundle).map(|(number, chunk)| ((table, number), chunk.clone())));
        builder.append(files, table, first, bundle)
    }

    fn keeps_index_copies(&self) -> bool {
        self.output.borrow().keeps_index_copies
    }
}
