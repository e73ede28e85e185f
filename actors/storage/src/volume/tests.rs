//! Tests of row maps, parity and rewrites, on volumes in memory.

mod redundancy;

use super::*;
use crate::conformance::records::{decode_row_map, small_map};
use crate::conformance::shard::noise;
use crate::store::{ChunkReader, ChunkSource, ChunkStore, StoreError};
use crate::table::chunk;
use anser_machine::TableId;
use bytes::Bytes;
use proptest::prelude::*;
use std::cell::RefCell;

const TABLE: TableId = TableId(7);
/// Two and a half of the sample's chunks, which have 100 bytes each.
const SMALL_ROW_BYTES: usize = 250;

/// Files that consist of their rows. A volume's ID is the index of its file.
#[derive(Clone, Default)]
pub(crate) struct MemoryFiles {
    files: Vec<Vec<u8>>,
    open_rows: Vec<Row>,
    /// The volumes that were reported for a survey.
    suspects: RefCell<Vec<u64>>,
}

impl MemoryFiles {
    /// Writes whole tables to new volumes.
    pub fn write(&mut self, tables: impl IntoIterator<Item = (TableId, Vec<Vec<u8>>)>) -> VolumeChange {
        let mut builder = VolumeBuilder::new(SMALL_ROW_BYTES, 20_000);
        for (table, chunks) in tables {
            let chunks = Vec::from_iter(chunks.into_iter().map(Bytes::from));
            for (first, bundle) in (0..).step_by(8).zip(chunks.chunks(8)) {
                builder.append(self, table, first, bundle).unwrap();
            }
        }
        VolumeChange { added: builder.finish(self).unwrap(), replaced: Vec::new() }
    }

    /// All chunks of a table.
    pub fn read(&self, index: &VolumeIndex, table: TableId) -> Vec<Vec<u8>> {
        let volumes = VolumeReader { index, files: self };
        let mut reader = ChunkReader::of(table);
        (0..).map_while(|number| reader.chunk(&volumes, number).unwrap()).map(Vec::from).collect()
    }
}

impl RowSink for MemoryFiles {
    fn create(&mut self) -> Result<u64, StoreError> {
        self.files.push(Vec::new());
        Ok(self.files.len() as u64 - 1)
    }

    fn append_row(&mut self, content: &[u8]) -> Result<(), StoreError> {
        let file = self.files.last_mut().unwrap();
        self.open_rows.push(Row::at(file.len() as u64, content));
        file.extend_from_slice(content);
        Ok(())
    }

    fn seal(&mut self) -> Result<(Vec<Row>, u64), StoreError> {
        Ok((std::mem::take(&mut self.open_rows), self.files.last().unwrap().len() as u64))
    }
}

impl VolumeFiles for MemoryFiles {
    fn on_suspect(&self, map: &RowMap, _finding: &str) {
        self.suspects.borrow_mut().push(map.id);
    }

    fn read_at(&self, volume: u64, offset: u64, target: &mut [u8]) -> Result<(), StoreError> {
        let stored = self.files[volume as usize].get(offset as usize..offset as usize + target.len());
        target.copy_from_slice(stored.ok_or_else(|| StoreError::Corrupt("the file is short".into()))?);
        Ok(())
    }
}

/// Eleven chunks: four full rows and a short one. The parity row starts at byte 1100 of the file.
fn sample() -> Vec<Vec<u8>> {
    let chunk = |number: u32| chunk::cut(TABLE, number, &noise(number.into(), 87)).next().unwrap();
    (0..11).map(chunk).collect()
}

/// A volume with the sample.
struct Fixture {
    files: MemoryFiles,
    index: VolumeIndex,
}

impl Fixture {
    fn damaged_at(offsets: &[usize]) -> Fixture {
        let mut files = MemoryFiles::default();
        let mut index = VolumeIndex::default();
        index.apply(files.write([(TABLE, sample())]), |_| true);
        offsets.iter().for_each(|offset| files.files[0][*offset] ^= 1);
        Fixture { files, index }
    }

    fn reader(&self) -> VolumeReader<'_, MemoryFiles> {
        VolumeReader { index: &self.index, files: &self.files }
    }

    fn lost_chunks(&self) -> Vec<usize> {
        let written = sample();
        let read = self.files.read(&self.index, TABLE);
        (0..written.len()).filter(|number| read[*number] != written[*number]).collect()
    }

    fn chosen(&self) -> Vec<u64> {
        choose_rewrite(&self.index.usage(), DiskActivity::Writing, 1 << 20)
    }
}

/// The input and the output of a rewrite.
struct Job<'a> {
    input: &'a Fixture,
    builder: RefCell<VolumeBuilder>,
    files: RefCell<MemoryFiles>,
}

impl ChunkSource for Job<'_> {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        self.input.reader().chunks_from(table, first)
    }
}

impl ChunkStore for Job<'_> {
    fn append(&self, table: TableId, first: u32, bundle: &[Bytes]) -> Result<(), StoreError> {
        self.builder.borrow_mut().append(&mut *self.files.borrow_mut(), table, first, bundle)
    }
}

#[test]
fn any_damaged_byte_is_restored_and_has_its_volume_rewritten() {
    for offset in 0..1100 {
        let fixture = Fixture::damaged_at(&[offset]);
        assert!(fixture.lost_chunks().is_empty(), "byte {offset}");
        assert_eq!(fixture.chosen(), [0], "byte {offset}");
    }
}

#[test]
fn only_damage_in_common_columns_is_beyond_parity() {
    let table: [(&[usize], &[usize]); 4] = [
        (&[10, 450], &[]),
        // Both parts of a chunk that spans two rows.
        (&[240, 260], &[]),
        (&[10, 510], &[0, 5]),
        (&[10, 1110], &[0]),
    ];
    for (offsets, lost) in table {
        assert_eq!(Fixture::damaged_at(offsets).lost_chunks(), lost, "{offsets:?}");
    }
}

#[test]
fn only_a_scrub_finds_a_damaged_parity_row() {
    let fixture = Fixture::damaged_at(&[1110]);
    assert!(fixture.lost_chunks().is_empty() && fixture.chosen().is_empty());
    let first_bad = (0..6).find(|row| !fixture.reader().scrub_row(0, *row).unwrap());
    assert_eq!((first_bad, fixture.chosen()), (Some(5), vec![0]));
}

#[test]
fn the_chunks_of_a_corrupt_row_are_salvaged_one_by_one() {
    let mut fixture = Fixture::damaged_at(&[]);
    fixture.files.files[0].truncate(220);
    assert_eq!(fixture.reader().chunks_from(TABLE, 0).unwrap().len(), 2);
    assert!(matches!(fixture.reader().chunks_from(TABLE, 2), Err(StoreError::Corrupt(_))));
}

#[test]
fn rewrite_of_a_damaged_volume_yields_the_original() {
    let mut fixture = Fixture::damaged_at(&[910]);
    let mut rewrite = Rewrite::of_volumes(&fixture.index, vec![0]);
    let builder = RefCell::new(VolumeBuilder::new(SMALL_ROW_BYTES, 1 << 20));
    let job = Job { input: &fixture, builder, files: RefCell::new(fixture.files.clone()) };
    assert!(rewrite.step(&job, |_| true).unwrap());
    let mut files = job.files.into_inner();
    let added = job.builder.into_inner().finish(&mut files).unwrap();
    fixture.index.apply(rewrite.finish(added), |_| true);
    assert_eq!(fixture.index.take_unused(), [0]);
    assert_eq!(files.files[1], Fixture::damaged_at(&[]).files.files[0]);
    assert_eq!(files.read(&fixture.index, TABLE), sample());
}

#[test]
fn row_map_has_its_golden_bytes() {
    let map = small_map(300, [TableId(1), TableId(2)]);
    assert_eq!(format!("row_map {:x}\n", Bytes::from(map.encode())), include_str!("golden.txt"));
    assert_eq!(RowMap::decode(&map.encode()), Some(map));
}

#[test]
fn row_map_that_does_not_cover_its_data_is_refused() {
    let changes: [fn(&mut RowMap); 5] = [
        |map| map.extents[0].lengths[0] += 1,
        |map| map.extents[0].first = 1,
        |map| map.extents.clear(),
        |map| map.rows.truncate(1),
        |map| map.file_bytes = 900,
    ];
    for change in changes {
        let mut map = small_map(1, [TableId(1), TableId(2)]);
        change(&mut map);
        assert_eq!(RowMap::decode(&map.encode()), None);
    }
}

proptest! {
    #[test]
    fn decoding_a_changed_row_map_does_not_panic(changes in prop::collection::vec(any::<(usize, u8)>(), 0..4)) {
        let mut input = small_map(1, [TableId(1), TableId(2)]).encode();
        input.truncate(input.len() - 4);
        for (position, byte) in changes {
            let position = position % input.len();
            input[position] = byte;
        }
        decode_row_map(&input);
    }
}
