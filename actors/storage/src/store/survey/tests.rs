//! Tests of what surveys find, and of when the shards learn of it.
//!
//! I-204: once a volume has lost data, a survey reports all its lost blocks to their shards. Also checked by
//! `node/disk/src/tests/volume_damage.rs`.

use super::*;
use crate::conformance::damage::{SAMPLE_KEYS, sample};
use crate::conformance::table_store::{MemoryChunks, MemoryTables};
use crate::store::index_copy::tests::with_copy;
use anser_machine::{CompactionInputs, DamagedPart, FrozenMemtable, Lsn, Separation};
use bytes::Bytes;

/// Completes the surveys, which must cover one SSTable.
fn only_report(surveys: &mut Surveys, store: &impl ChunkSource, manifest: &Manifest) -> SurveyReport {
    let mut reports = Vec::new();
    while surveys.select(manifest) {
        reports.extend(surveys.step(store).unwrap());
    }
    assert!(reports.len() == 1 && !surveys.has_suspects(), "{reports:?}");
    reports.remove(0)
}

fn suspecting(table: TableId) -> Surveys {
    let mut surveys = Surveys::default();
    surveys.suspect([table]);
    surveys
}

#[test]
fn blocks_around_a_lost_index_are_reported_at_each_recovery() {
    let (store, table, _) = with_copy();
    let TableEntry { meta_at, chunks, .. } = store.manifest.tables[0];
    assert!([0, 5, meta_at].iter().all(|chunk| store.flip_bit(table.id, *chunk)));
    let mut surveys = suspecting(table.id);
    let report = only_report(&mut surveys, &store.chunks, &store.manifest);
    let parts = Vec::from_iter(report.damage.iter().map(|damage| damage.part.clone()));
    assert_eq!(parts, [DamagedPart::Block(0), DamagedPart::Block(5)]);
    assert_eq!(report.restorable_index, Some(meta_at..chunks));
    assert!(surveys.feedback(report.clone()).is_none(), "the shard has no SSTables yet");
    for _ in 0..2 {
        surveys.on_recovery(0, BTreeSet::new());
        assert_eq!(only_report(&mut surveys, &store.chunks, &store.manifest), report);
        assert!(surveys.feedback(report.clone()).is_some());
    }
}

#[test]
fn lost_values_are_found_after_a_compaction_has_moved_their_heads() {
    let mut store = MemoryTables::default();
    let separation = Separation { inline_bytes_max: 10, table_bytes_min: 0 };
    let table = store.flush(&FrozenMemtable { separation, ..sample() }, Lsn(0)).remove(0);
    let (values, _) = store.manifest.tables[0].value_tables[0];
    store.chunks.drop_table(values);
    let mut surveys = suspecting(values);
    assert!(surveys.select(&store.manifest));
    let compacted = store.compact(&CompactionInputs::Single(table.id), &Default::default()).unwrap();
    let report = only_report(&mut surveys, &store.chunks, &store.manifest);
    assert_eq!((report.sstable, report.damage.len()), (compacted.added[0].id, SAMPLE_KEYS as usize));
}

#[test]
fn scrub_has_a_damaged_copy_replaced_and_costs_no_key() {
    let (store, table, copy) = with_copy();
    let mut surveys = Surveys::default();
    for is_damaged in [false, true] {
        surveys.on_scrubbed(&store.manifest.tables[0]);
        assert!(only_report(&mut surveys, &store.chunks, &store.manifest).damage.is_empty());
        assert_eq!(surveys.next_copies(&store.manifest).len(), usize::from(is_damaged));
        store.flip_bit(copy.id(), 1);
    }
    surveys.on_rebuilt(&RebuiltCopies::from([(table.id, None)]));
    assert!(!surveys.needs_copies());
}

/// A store in which every read of table 0 fails with an I/O error.
struct FailingTable<'a>(&'a MemoryChunks);

impl ChunkSource for FailingTable<'_> {
    fn chunks_from(&self, table: TableId, first: u32) -> Result<Vec<Bytes>, StoreError> {
        if table == TableId(0) {
            return Err(StoreError::Unreadable("injected error".into()));
        }
        self.0.chunks_from(table, first)
    }
}

#[test]
fn io_errors_cost_blocks_only_after_a_recovery_has_retried_the_index() {
    let (store, table, _) = with_copy();
    let failing = FailingTable(&store.chunks);
    let mut surveys = suspecting(table.id);
    assert!(only_report(&mut surveys, &failing, &store.manifest).damage.is_empty());
    surveys.on_recovery(0, BTreeSet::from([table.id]));
    let report = only_report(&mut surveys, &failing, &store.manifest);
    assert_eq!(report.damage.len(), store.manifest.tables[0].meta_at as usize);
}

#[test]
fn failed_compaction_reports_each_lost_block_once() {
    let (mut store, table, _) = with_copy();
    assert!([2, 3, 5].iter().all(|chunk| store.flip_bit(table.id, *chunk)));
    let failure = store.compact(&CompactionInputs::Single(table.id), &Default::default()).unwrap_err();
    let parts = Vec::from_iter(failure.damage.into_iter().map(|damage| damage.part));
    assert_eq!(parts, [2, 3, 5].map(DamagedPart::Block));
}

#[test]
fn table_awaits_a_repair_while_it_has_lost_parts_and_is_listed() {
    let (mut store, table, copy) = with_copy();
    let mut surveys = Surveys::default();
    // The index is lost only with the second flip.
    for (id, chunk) in [(table.id, store.manifest.tables[0].meta_at), (copy.id(), copy.meta_at)] {
        assert!(surveys.awaiting_repair(&store.manifest).is_empty());
        store.flip_bit(id, chunk);
        surveys.suspect([table.id]);
        only_report(&mut surveys, &store.chunks, &store.manifest);
    }
    assert_eq!(surveys.awaiting_repair(&store.manifest), BTreeSet::from([table.id]));
    store.manifest.wipe(0, table.group);
    assert!(surveys.awaiting_repair(&store.manifest).is_empty());
}
