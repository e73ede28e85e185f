//! Tests of the volumes of index copies, of suspect volumes, and of the rewrites that restore redundancy.
//!
//! I-200: no volume holds both an index copy and another kind of table. Also checked by the catalogue, at
//! each commit.

use super::{Fixture, Job, MemoryFiles, SMALL_ROW_BYTES};
use crate::conformance::damage::{sample, sample_hashes};
use crate::conformance::table_store::MemoryTables;
use crate::store::index_copy::{read_hashes, tests::with_copy};
use crate::store::{IndexCopy, Surveys};
use crate::volume::{Rewrite, VolumeBuilder, VolumeIndex};
use anser_machine::{Lsn, TableId};
use std::cell::RefCell;

#[test]
fn index_copies_of_a_job_share_volumes_only_with_each_other() {
    let volumes_for = |copy_chunks: usize| {
        let pair = |id| {
            [(TableId(id), vec![vec![1; 100]]), (IndexCopy::id_for(id), vec![vec![2; 100]; copy_chunks])]
        };
        let maps = MemoryFiles::default().write((0..4).flat_map(pair)).added;
        for map in &maps {
            let is_copy = IndexCopy::is_copy(map.extents[0].table());
            assert!(map.extents.iter().all(|extent| IndexCopy::is_copy(extent.table()) == is_copy));
            assert!(map.data_bytes() < 11_000, "too many copies have waited in memory");
        }
        maps.len()
    };
    assert_eq!(volumes_for(1), 2);
    assert!(volumes_for(150) > 6);
}

#[test]
fn short_or_missing_file_is_damage_at_once() {
    for (file_bytes, is_damaged) in [(Some(1350), false), (None, false), (Some(1349), true), (Some(0), true)]
    {
        let fixture = Fixture::damaged_at(&[]);
        fixture.reader().check_sizes(|_| file_bytes);
        assert_eq!(fixture.chosen().len(), usize::from(is_damaged));
        assert_eq!(fixture.files.suspects.take().len(), usize::from(is_damaged));
    }
}

#[test]
fn damage_beyond_parity_makes_its_volume_a_suspect_once() {
    for (offsets, reports) in [([10, 450], 0), ([10, 510], 1)] {
        let fixture = Fixture::damaged_at(&offsets);
        fixture.lost_chunks();
        assert_eq!(fixture.files.suspects.take().len(), reports);
    }
}

#[test]
fn rewrite_restores_an_index_from_its_copy() {
    let (store, table, copy) = with_copy();
    let original = store.chunks.all_of(table.id);
    // The parity row is computed afterwards, so it cannot restore the chunk.
    store.flip_bit(table.id, store.manifest.tables[0].meta_at);
    let mut fixture = Fixture { files: MemoryFiles::default(), index: VolumeIndex::default() };
    let written = fixture.files.write([table.id, copy.id()].map(|id| (id, store.chunks.all_of(id))));
    fixture.index.apply(written, |_| true);
    let mut surveys = Surveys::default();
    surveys.suspect([table.id]);
    while surveys.select(&store.manifest) {
        if let Some(report) = surveys.step(&fixture.reader()).unwrap() {
            fixture.reader().restore_index(&report);
        }
    }

    let mut rewrite =
        Rewrite::of_volumes(&fixture.index, fixture.chosen()).restoring_indexes(&store.manifest);
    let builder = RefCell::new(VolumeBuilder::new(SMALL_ROW_BYTES, 1 << 20));
    let job = Job { input: &fixture, builder, files: RefCell::new(fixture.files.clone()) };
    assert!(rewrite.step(&job, |_| true).unwrap());
    let mut files = job.files.into_inner();
    let added = job.builder.into_inner().finish(&mut files).unwrap();
    fixture.index.apply(rewrite.finish(added), |_| true);
    assert!(files.read(&fixture.index, table.id) == original);
}

#[test]
fn older_sstables_get_their_copies_together_unless_they_are_damaged() {
    let mut store = MemoryTables::default();
    let tables = [(); 3].map(|()| store.flush(&sample(), Lsn(0)).remove(0));
    store.flip_bit(tables[1].id, 9);
    let mut surveys = Surveys::default();
    surveys.on_scrubbed(&store.manifest.tables[0]);
    let mut ids = (3..).map(TableId);
    let mut rewrite =
        Rewrite::of_index_copies(surveys.next_copies(&store.manifest), &mut || ids.next().unwrap());
    while !rewrite.step(&store.chunks, |_| true).unwrap() {}
    assert!(store.manifest.set_index_copies(&rewrite.take_rebuilt()).is_empty());
    let read = |copy| read_hashes(&store.chunks, copy, 0..=u32::MAX).unwrap();
    let hashes = [0, 1, 2].map(|at: usize| store.manifest.tables[at].copy.map(read));
    assert_eq!(hashes, [Some(sample_hashes(&tables[0])), None, Some(sample_hashes(&tables[2]))]);
    assert_eq!(store.manifest.next_table, 6);
}

#[test]
fn rewrite_gives_way_to_a_survey_only_once() {
    let fixture = Fixture::damaged_at(&[10, 510]);
    for is_first in [true, false] {
        let rewrite = Rewrite::of_volumes(&fixture.index, vec![fixture.index.usage()[0].id]);
        fixture.lost_chunks();
        assert_eq!(rewrite.has_new_suspect(&fixture.index), is_first);
    }
}
