//! Large indexes make new SSTables sparse, and a fetch knows the size of its block.

use crate::conformance::shard::{fingerprint, key, state};
use crate::conformance::table_store::MemoryTables;
use crate::store::recovery;
use crate::table::TableMeta;
use crate::{Engine, EngineLimits, Lookup};
use anser_machine::{
    CompactionInputs, DiskRequest, FetchId, Lsn, Outbox, StoredTable, Superseded, TableIndexes,
};

const KEYS: u32 = 600;

/// Flushes new keys with values of 1 kB.
fn flush(engine: &mut Engine, store: &mut MemoryTables, run: u32) -> StoredTable {
    for number in run * KEYS..(run + 1) * KEYS {
        let state = state(number.into(), 1000);
        let fingerprint = fingerprint(&key(number), &state);
        engine.insert(&key(number), state, fingerprint, Lsn(u64::from(number) + 1), Superseded::NOTHING);
    }
    let (frozen, through) = engine.freeze_early().unwrap();
    let tables = store.flush(&frozen, through);
    engine.flushed(tables.clone(), through).unwrap();
    tables.into_iter().next().unwrap()
}

/// An engine whose indexes are large after one flush.
fn small_engine() -> Engine {
    Engine::new(EngineLimits { cache_bytes: 16 << 10, ..EngineLimits::default() })
}

fn open(stored: &StoredTable) -> TableMeta {
    TableMeta::open(stored.id, stored.meta.clone()).unwrap()
}

#[test]
fn sstables_are_sparse_once_the_indexes_are_large_and_stay_so_in_merges() {
    let mut engine = small_engine();
    let mut store = MemoryTables::default();
    let [dense, sparse] = [0, 1].map(|run| open(&flush(&mut engine, &mut store, run)));
    assert_eq!((dense.indexes(), sparse.indexes()), (TableIndexes::Dense, TableIndexes::Sparse));
    assert_eq!((dense.block_count(), sparse.block_count()), (200, 40));
    assert!(sparse.index_bytes() < 3 * KEYS as usize, "{} bytes", sparse.index_bytes());

    let inputs = CompactionInputs::Adjacent(vec![dense.id(), sparse.id()]);
    let merged = open(&store.compact(&inputs, &Default::default()).unwrap().added[0]);
    assert_eq!((merged.indexes(), merged.block_count()), (TableIndexes::Sparse, 80));
}

#[test]
fn fetch_names_the_chunks_of_a_sparse_block() {
    let mut engine = small_engine();
    let mut store = MemoryTables::default();
    flush(&mut engine, &mut store, 0);
    flush(&mut engine, &mut store, 1);
    for number in KEYS..2 * KEYS {
        let Lookup::Fetch(search) = engine.lookup(&key(number), &mut Outbox::new()) else { panic!() };
        let DiskRequest::Fetch { table, block, chunks: 4, .. } = search.request(FetchId(0)) else { panic!() };
        let content = recovery::read_block(&store.chunks, table, block).unwrap();
        let found = engine.resume_for_write(search, content, &mut Outbox::new());
        assert!(matches!(found, Lookup::Table { state: stored } if stored == state(number.into(), 1000)));
    }
}
