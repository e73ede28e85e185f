//! Tests of writing, sealing, reading and restoring volumes, without a store.
//!
//! I-107: a listed volume is sealed, verified and never changed. The listed volumes hold every byte of every
//! table that does not await migration. Also checked by `node/disk/src/catalogue/tests.rs`.

use super::*;
use anser_storage::conformance::shard::noise;
use anser_storage::table::block::{self, BlockWriter};
use anser_storage::volume::ROW_BYTES;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const TABLE: TableId = TableId(7);

/// A set of volumes in a temporary directory.
struct Fixture {
    directory: tempfile::TempDir,
    volumes: Volumes,
}

/// The chunks of a table with blocks of these sizes, and the number and content of each block.
struct Sample {
    table: TableId,
    chunks: Vec<Vec<u8>>,
    blocks: Vec<(u32, Bytes)>,
}

impl Sample {
    fn new(table: TableId, sizes: impl IntoIterator<Item = usize>) -> Sample {
        let mut sample = Sample { table, chunks: Vec::new(), blocks: Vec::new() };
        for size in sizes {
            let number = sample.chunks.len() as u32;
            let mut writer = BlockWriter::default();
            writer.push(b"key", &noise(table.0 << 32 | u64::from(number), size));
            let content = writer.finish();
            let packed = block::pack(&content, anser_model::ring::Compression::Off, Vec::new());
            sample.chunks.extend(chunk::cut(table, number, &packed));
            sample.blocks.push((number, content.into()));
        }
        sample
    }

    /// About `rows` rows of blocks, some of which have several chunks.
    fn of_rows(table: TableId, rows: usize) -> Sample {
        Sample::new(table, [4000, 300, 20_000].into_iter().cycle().take(rows * 31))
    }

    fn bundles(&self) -> impl Iterator<Item = (u32, Vec<Bytes>)> {
        let bundles =
            self.chunks.chunks(8).map(|chunks| Vec::from_iter(chunks.iter().cloned().map(Bytes::from)));
        (0..).step_by(8).zip(bundles)
    }

    fn write_to(&self, writer: &mut VolumeWriter) {
        self.bundles().for_each(|(first, bundle)| writer.append(self.table, first, &bundle).unwrap());
    }
}

impl Fixture {
    fn new() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let volumes =
            Volumes::new(directory.path().to_path_buf(), VolumeIndex::default(), 2, DiskProbes::default());
        Fixture { directory, volumes }
    }

    fn commit(&self, writer: VolumeWriter) -> Vec<Arc<RowMap>> {
        let added = writer.finish().unwrap();
        self.volumes.apply(VolumeChange { added: added.clone(), replaced: Vec::new() }, |_| true);
        added
    }

    fn write(&self, samples: &[&Sample], volume_bytes_max: u64) -> Vec<Arc<RowMap>> {
        let mut writer = self.volumes.writer(volume_bytes_max);
        samples.iter().for_each(|sample| sample.write_to(&mut writer));
        self.commit(writer)
    }

    fn file(&self, id: u64) -> PathBuf {
        self.volumes.path_of(id).join(database::FILE)
    }

    fn on_disk(&self) -> usize {
        fs::read_dir(self.directory.path()).unwrap().count()
    }

    /// The blocks that are reported as corrupt. All others must be right.
    fn lost_blocks(&self, sample: &Sample) -> usize {
        let is_lost =
            |(number, content): &&(u32, Bytes)| match self.volumes.blocks(sample.table, *number, 1, 1) {
                Ok(blocks) => {
                    assert!(blocks == [content.clone()], "block {number} is wrong");
                    false
                }
                Err(StoreError::Corrupt(_)) => true,
                Err(error) => panic!("{error}"),
            };
        sample.blocks.iter().filter(is_lost).count()
    }

    fn assert_holds(&self, sample: &Sample) {
        assert_eq!(self.lost_blocks(sample), 0);
        for (first, bundle) in sample.bundles() {
            assert!(self.volumes.chunks_from(sample.table, first).unwrap() == bundle);
        }
    }
}

/// Flips one bit of a file.
pub(crate) fn flip(path: &Path, offset: u64, bit: u8) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1 << bit], offset).unwrap();
}

#[test]
fn tables_span_volumes_of_bounded_size_and_are_read_back() {
    const VOLUME_BYTES_MAX: u64 = 600_000;
    let fixture = Fixture::new();
    let small = [1, 2, 3].map(|table| Sample::new(TableId(table), [100, 5000]));
    let large = Sample::of_rows(TABLE, 10);
    let maps = fixture.write(&[&small[0], &small[1], &large, &small[2]], VOLUME_BYTES_MAX);
    assert!(maps.len() > 3 && maps[0].extents.len() == 3, "small tables share a volume");
    assert!(maps.iter().all(|map| map.data_bytes() < VOLUME_BYTES_MAX + (40 << 10)));
    small.iter().chain([&large]).for_each(|sample| fixture.assert_holds(sample));
    for (index, (number, _)) in large.blocks.iter().enumerate() {
        let expected = large.blocks[index..].iter().take(5).map(|(_, content)| content);
        let read = fixture.volumes.blocks(TABLE, *number, 5, number % 12).unwrap();
        assert!(read.iter().eq(expected), "blocks from {number}");
    }
    let end = large.chunks.len() as u32;
    assert!(matches!(fixture.volumes.blocks(TABLE, end, 1, 1), Err(StoreError::Corrupt(_))));
    assert_eq!(fixture.volumes.chunks_from(TABLE, end.next_multiple_of(8)), Ok(Vec::new()));
}

#[test]
fn tables_that_are_written_alternately_are_read_back() {
    let fixture = Fixture::new();
    let samples = [1, 2].map(|table| Sample::of_rows(TableId(table), 2));
    let mut writer = fixture.volumes.writer(1 << 20);
    for (one, other) in samples[0].bundles().zip(samples[1].bundles()) {
        writer.append(samples[0].table, one.0, &one.1).unwrap();
        writer.append(samples[1].table, other.0, &other.1).unwrap();
    }
    fixture.commit(writer);
    samples.iter().for_each(|sample| fixture.assert_holds(sample));
}

#[test]
fn sled_reads_a_copy_of_a_volume_through_its_own_interface() {
    let fixture = Fixture::new();
    let sample = Sample::of_rows(TABLE, 20);
    let [map] = fixture.write(&[&sample], 64 << 20).try_into().unwrap();
    assert!(map.file_bytes < map.data_bytes() / 100 * 103 + ROW_BYTES as u64, "each row is written once");
    let copy = tempfile::tempdir().unwrap();
    crate::tests::copy(&fixture.volumes.path_of(map.id), copy.path());
    let db = sled::Config::new().path(copy.path()).segment_size(2 << 20).open().unwrap();
    let mut data = Vec::new();
    for number in 0..map.rows.len() as u32 - 1 {
        let value = db.open_tree(format!("row/{number}")).unwrap().get("row").unwrap().unwrap();
        assert_eq!((&value[..8], &value[24..28]), (b"ANSERRW1".as_slice(), number.to_le_bytes().as_slice()));
        data.extend_from_slice(&value[28..]);
    }
    assert!(data == sample.chunks.concat());
}

#[test]
fn volume_that_differs_from_what_was_written_is_not_sealed() {
    let fixture = Fixture::new();
    let mut writer = fixture.volumes.writer(64 << 20);
    Sample::of_rows(TABLE, 3).write_to(&mut writer);
    writer.flush();
    flip(&fixture.file(0), 100_000, 0);
    let error = writer.finish().unwrap_err();
    assert!(matches!(&error, StoreError::Failed(reason) if reason.contains("row 0 differs")), "{error}");
    assert_eq!(fixture.on_disk(), 0);
}

#[test]
fn abandoned_writer_deletes_its_volumes() {
    let fixture = Fixture::new();
    let mut writer = fixture.volumes.writer(300_000);
    Sample::of_rows(TABLE, 3).write_to(&mut writer);
    assert!(fixture.on_disk() > 1);
    drop(writer);
    assert_eq!(fixture.on_disk(), 0);
}

#[test]
fn volume_is_deleted_with_its_last_table() {
    let fixture = Fixture::new();
    let samples = [1, 2].map(|table| Sample::new(TableId(table), [4000]));
    fixture.write(&samples.each_ref(), 1 << 20);
    fixture.volumes.drop_tables(&[TableId(1)]);
    let [usage] = fixture.volumes.usage().try_into().unwrap();
    assert_eq!(usage.dead_bytes, samples[0].chunks[0].len() as u64);
    assert_eq!(fixture.volumes.cached_block(TableId(1), 0, 1), None);
    fixture.assert_holds(&samples[1]);
    assert_eq!(fixture.volumes.index().next_table_min(), 3);
    fixture.volumes.drop_tables(&[TableId(2)]);
    assert_eq!((fixture.on_disk(), fixture.volumes.usage()), (0, Vec::new()));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs reads from the page cache")]
fn non_blocking_read_takes_only_small_blocks_of_open_files() {
    let fixture = Fixture::new();
    let sample = Sample::new(TABLE, [100, 30_000, 50_000]);
    fixture.write(&[&sample], 1 << 20);
    let cached = |chunks| {
        let read = |(number, _): &(u32, Bytes)| fixture.volumes.cached_block(TABLE, *number, chunks);
        Vec::from_iter(sample.blocks.iter().map(read))
    };
    assert_eq!(cached(1), [None, None, None]);
    fixture.assert_holds(&sample);
    let content = |index: usize| Some(vec![sample.blocks[index].1.clone()]);
    for expected_chunks in [1, 4, 8] {
        assert_eq!(cached(expected_chunks), [content(0), content(1), None]);
    }
}

#[test]
fn any_one_row_is_restored_from_parity() {
    let fixture = Fixture::new();
    let sample = Sample::of_rows(TABLE, 4);
    let [map] = fixture.write(&[&sample], 64 << 20).try_into().unwrap();
    let original = fs::read(fixture.file(map.id)).unwrap();
    for (number, row) in map.rows.iter().enumerate() {
        let mut damaged = original.clone();
        damaged[row.offset as usize..][..row.bytes as usize].fill(0);
        fs::write(fixture.file(map.id), damaged).unwrap();
        assert_eq!(fixture.volumes.damaged_rows(&map), Ok(vec![number]));
        fixture.assert_holds(&sample);
    }
    assert!(fixture.volumes.usage()[0].is_damaged);
}

#[test]
fn damage_in_two_rows_costs_only_the_blocks_in_common_columns() {
    let fixture = Fixture::new();
    let sample = Sample::of_rows(TABLE, 4);
    let [map] = fixture.write(&[&sample], 64 << 20).try_into().unwrap();
    let damage = |row: usize, column| flip(&fixture.file(map.id), map.rows[row].offset + column, 3);
    damage(0, 1000);
    damage(1, 100_000);
    assert_eq!(fixture.lost_blocks(&sample), 0);
    damage(2, 1000);
    assert_eq!(fixture.lost_blocks(&sample), 2);
}

#[test]
fn short_file_is_read_again_once_a_complete_one_takes_its_name() {
    let fixture = Fixture::new();
    let sample = Sample::of_rows(TABLE, 4);
    let [map] = fixture.write(&[&sample], 64 << 20).try_into().unwrap();
    let file = fixture.file(map.id);
    let complete = file.with_extension("complete");
    fs::rename(&file, &complete).unwrap();
    fs::write(&file, "short").unwrap();
    assert_eq!(fixture.lost_blocks(&sample), sample.blocks.len());
    fs::rename(&complete, &file).unwrap();
    fixture.assert_holds(&sample);
}

#[test]
fn truncated_or_missing_file_is_corruption() {
    let fixture = Fixture::new();
    let sample = Sample::of_rows(TABLE, 4);
    let [map] = fixture.write(&[&sample], 64 << 20).try_into().unwrap();
    File::options().write(true).open(fixture.file(map.id)).unwrap().set_len(map.rows[2].offset).unwrap();
    let lost = fixture.lost_blocks(&sample);
    assert!(lost > 0 && lost < sample.blocks.len() * 2 / 3, "{lost}");
    fixture.volumes.descriptors.close_all();
    fs::remove_file(fixture.file(map.id)).unwrap();
    assert_eq!(fixture.lost_blocks(&sample), sample.blocks.len());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the paths of open files")]
fn sealed_volumes_keep_no_descriptor_beyond_the_cache() {
    let fixture = Fixture::new();
    let sample = Sample::of_rows(TABLE, 4);
    assert!(fixture.write(&[&sample], 50_000).len() > 10);
    fixture.assert_holds(&sample);
    let is_own = |file: &PathBuf| file.starts_with(fixture.directory.path());
    let open_files = || crate::platform::open_files().into_iter().filter(is_own).count();
    // One of sled's threads may briefly outlive a database.
    crate::tests::wait_until("only the cached files are open", || open_files() == 2);
}
