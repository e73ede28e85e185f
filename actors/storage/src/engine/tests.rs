//! Model-based tests of the engine against a map, through freezes, flushes, fetches and restarts.

mod dropping;
mod feeds;
mod fetches;
mod merkle;
mod ranges;
mod sparse;
mod tombstones;

use super::*;
use crate::compaction::Compaction;
use crate::conformance::table_store::MemoryChunks;
use crate::merkle_deltas::fingerprint_of;
use crate::record;
use crate::store::{Manifest, TableEntry, install, recovery};
use anser_machine::{CompactionInputs, DiskRequest, FetchId, Outbox};
use anser_model::ring::KeyPosition;
use anser_model::state::{Supersedes, Write};
use anser_model::{
    DotAuthor, Hlc, InstanceId, Key, KeyState, KeyspaceId, NodeId, PartitionId, RequestId, VersionBody,
};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// A synchronous disk, built on the real store logic.
#[derive(Default)]
struct Store {
    chunks: MemoryChunks,
    manifest: Manifest,
    log: Vec<LogRecord>,
    next: u64,
}

fn listed(tables: Vec<(TableEntry, Bytes)>) -> (Vec<TableEntry>, Vec<StoredTable>) {
    tables.into_iter().map(|(entry, meta)| (entry.clone(), entry.with(meta))).unzip()
}

impl Store {
    fn flush(&mut self, frozen: &FrozenMemtable, through: Lsn) -> Vec<StoredTable> {
        let next = &mut self.next;
        let mut next_id = || {
            *next += 1;
            TableId(*next)
        };
        let tables = install::write_frozen(&self.chunks, &mut next_id, 0, frozen).unwrap();
        let (entries, stored) = listed(tables);
        self.manifest.install(0, entries, through);
        stored
    }

    /// Merges `count` adjacent SSTables of a group after its `skip` newest, or prunes a single one. Returns
    /// the removed and added SSTables.
    fn merge(&mut self, group: u16, skip: usize, count: usize) -> Option<(Vec<TableId>, Vec<StoredTable>)> {
        self.begin_merge(group, skip, count).map(|merge| self.end_merge(merge))
    }

    fn begin_merge(&self, group: u16, skip: usize, count: usize) -> Option<Compaction> {
        let mut tables: Vec<&TableEntry> =
            self.manifest.tables.iter().filter(|table| table.group == group).collect();
        tables.sort_by_key(|table| std::cmp::Reverse(table.age));
        let inputs: Vec<TableId> =
            tables.into_iter().skip(skip).take(count).map(|table| TableId(table.id)).collect();
        let inputs = if let [alone] = inputs[..] {
            CompactionInputs::Single(alone)
        } else {
            CompactionInputs::Adjacent(inputs)
        };
        Compaction::begin(&self.chunks, &self.manifest, 0, &inputs, &UncompressedKeyspaces::default())
            .unwrap()
    }

    fn end_merge(&mut self, mut merge: Compaction) -> (Vec<TableId>, Vec<StoredTable>) {
        let next = &mut self.next;
        let mut next_id = || {
            *next += 1;
            TableId(*next)
        };
        while !merge.step(&self.chunks, 700, &mut next_id).unwrap() {}
        let merged = merge.finish();
        let (entries, mut added) = listed(merged.added);
        self.manifest.replace(&merged.removed, entries, merged.clear_through);
        self.manifest.fill_dropped(&mut added);
        for table in &merged.removed {
            self.chunks.drop_table(*table);
        }
        (merged.removed, added)
    }

    fn fetch(&self, table: TableId, block: u32) -> Bytes {
        recovery::read_block(&self.chunks, table, block).unwrap()
    }

    fn fetch_range(&self, range: &BlockRange) -> Vec<Bytes> {
        let DiskRequest::Fetch { table, block, count, .. } = range.request(FetchId(0)) else {
            unreachable!()
        };
        recovery::read_blocks(&self.chunks, table, block, count).unwrap()
    }

    fn has(&self, table: TableId) -> bool {
        self.manifest.lists(table)
    }

    fn reopen(&self, limits: EngineLimits) -> Engine {
        let mut engine = Engine::new(limits);
        engine
            .recovered_tables(recovery::tables_of(&self.chunks, &self.manifest, 0).unwrap().tables)
            .unwrap();
        let through = self.manifest.flushed(0);
        let rest: Vec<LogRecord> = self.log.iter().filter(|record| record.lsn > through).cloned().collect();
        engine.recovered_log(&rest, |_, _| ()).unwrap();
        engine
    }
}

fn key(number: u16) -> StoreKey {
    StoreKey::new(
        PartitionId(number % 3 * 16),
        KeyspaceId(1),
        KeyPosition(u32::from(number / 3).wrapping_mul(0x9e37_79b9)),
        &Key::new(format!("key{}", number / 3).into_bytes()).unwrap(),
    )
}

/// An encoded state with a value of `length` bytes. Its dot derives from `number` and `length`.
fn state(number: u16, length: usize) -> Bytes {
    let value: Bytes = (0..length).map(|at| (at * usize::from(number + 1) % 253) as u8).collect();
    let counter = 1 + u64::from(number) + (length as u64) * 1000;
    let write = Write {
        rid: RequestId { writer: 1, seq: counter },
        issued: Hlc(1),
        expires: None,
        body: VersionBody::Value(value),
        seen: Supersedes::Present,
        retry: false,
    };
    let mut state = KeyState::default();
    state.mint(DotAuthor { node: NodeId([7; 16]), life: InstanceId(1) }, counter, &write).unwrap();
    state.encode()
}

fn fingerprint(key: &StoreKey, state: Option<&Bytes>) -> Fingerprint {
    state.map_or(Fingerprint::NONE, |state| fingerprint_of(key.as_bytes(), state).unwrap())
}

fn superseded(key: &StoreKey, state: Option<&Bytes>) -> Superseded {
    Superseded::of(state.map_or(&[], |state| state), fingerprint(key, state))
}

/// Inserts a state that replaces the key's state in the memtables.
fn put(engine: &mut Engine, number: u16, state: Bytes, lsn: u64) {
    let key = key(number);
    let before = engine.remembered(&key).map(|(state, _)| state);
    let replaces = superseded(&key, before.as_ref());
    let new = fingerprint(&key, Some(&state));
    engine.insert(&key, state, new, Lsn(lsn), replaces);
}

/// Looks up a key, fetching blocks as needed. Calls `meanwhile` before delivering each block.
fn get(
    engine: &mut Engine,
    store: &Store,
    key: &StoreKey,
    meanwhile: &mut dyn FnMut(&mut Engine),
) -> Option<Bytes> {
    let mut out = Outbox::new();
    let mut lookup = engine.lookup(key, &mut out);
    for _ in 0..100 {
        match lookup {
            Lookup::Memory { state, .. } | Lookup::Table { state } => return Some(state),
            Lookup::Absent => return None,
            Lookup::Fetch(search) => {
                meanwhile(engine);
                let block = store.fetch(search.table(), search.place().1);
                lookup = engine.resume(search, block, &mut out);
            }
            Lookup::Corrupt(damage) => panic!("corruption: {damage:?}"),
        }
    }
    panic!("the lookup does not terminate")
}

#[derive(Clone, Debug)]
enum Step {
    Insert {
        key: u16,
        length: usize,
    },
    Flush,
    Get(u16),
    /// A write and a flush occur during the fetch.
    GetMeanwhile {
        key: u16,
        length: usize,
    },
    /// The SSTable is compacted away during the fetch.
    GetMerged(u16),
    Compaction {
        group: u16,
        skip: usize,
        count: usize,
    },
    Scan {
        partition: u16,
        entries: usize,
        bytes: usize,
    },
    /// Writes, flushes and compactions occur during the fetches.
    Batch {
        first: u16,
        keys: usize,
        length: usize,
    },
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..60_u16, prop_oneof![9 => 0..400_usize, 1 => 4000..9000_usize])
            .prop_map(|(key, length)| Step::Insert { key, length }),
        1 => Just(Step::Flush),
        4 => (0..70_u16).prop_map(Step::Get),
        1 => (0..60_u16, 0..400_usize).prop_map(|(key, length)| Step::GetMeanwhile { key, length }),
        1 => (0..60_u16).prop_map(Step::GetMerged),
        1 => (0..3_u16, 0..3_usize, 2..5_usize)
            .prop_map(|(group, skip, count)| Step::Compaction { group, skip, count }),
        1 => (0..3_u16, 1..9_usize, 0..2000_usize)
            .prop_map(|(partition, entries, bytes)| Step::Scan { partition, entries, bytes }),
        1 => (0..60_u16, 0..30_usize, 0..400_usize)
            .prop_map(|(first, keys, length)| Step::Batch { first, keys, length }),
        1 => Just(Step::Reopen),
    ]
}

struct Model {
    engine: Engine,
    store: Store,
    map: BTreeMap<u16, Bytes>,
    frozen: Vec<(Arc<FrozenMemtable>, Lsn)>,
    limits: EngineLimits,
}

impl Model {
    fn new(limits: EngineLimits) -> Model {
        let store = Store::default();
        let map = BTreeMap::new();
        Model { engine: Engine::new(limits), store, map, frozen: Vec::new(), limits }
    }

    fn insert(&mut self, number: u16, length: usize) {
        if self.engine.is_full() {
            self.flush();
        }
        let lsn = Lsn(self.store.log.len() as u64 + 1);
        let key = key(number);
        let state = state(number, length);
        let replaces = superseded(&key, self.map.get(&number));
        let encoded = record::encode(&key, &state, replaces);
        self.store.log.push(LogRecord { lsn, bytes: encoded.bytes });
        self.engine.insert(&key, encoded.state, fingerprint(&key, Some(&state)), lsn, replaces);
        self.map.insert(number, state);
        self.frozen.extend(self.engine.freeze());
        assert!(self.frozen.len() <= self.limits.frozen_max);
    }

    fn flush(&mut self) {
        if self.frozen.is_empty() {
            return;
        }
        let (frozen, through) = self.frozen.remove(0);
        let tables = self.store.flush(&frozen, through);
        self.engine.flushed(tables, through).unwrap();
        self.frozen.extend(self.engine.freeze());
    }

    fn merge(&mut self, group: u16, skip: usize, count: usize) {
        if let Some((removed, added)) = self.store.merge(group, skip, count) {
            self.engine.replaced(&removed, added).unwrap();
        }
    }

    /// Scans a partition page by page, and compares the result with the map.
    fn scan(&mut self, partition: u16, entries: usize, bytes: usize) {
        let mut shown: Vec<(StoreKey, Bytes)> = Vec::new();
        let begin = |after: Option<&StoreKey>| Scan::new(PartitionId(partition * 16), after, entries, bytes);
        let mut scan = begin(None);
        for number in 0..100 {
            if number % 3 == 2 {
                // A new scan must return the same as a continued one.
                scan = begin(shown.last().map(|(key, _)| key));
            }
            let page = loop {
                match self.engine.scan(&mut scan) {
                    ScanStep::Page(page) => break page,
                    ScanStep::Fetch(ranges) => {
                        assert!(!ranges.is_empty());
                        for range in ranges {
                            scan.hold(&range, self.store.fetch_range(&range));
                        }
                        assert!(scan.is_ready());
                    }
                    ScanStep::Corrupt(_) => panic!("corrupt block"),
                }
            };
            let last = page.entries.last().map(|(key, _)| key);
            assert!(!page.more || begin(last).continues(&scan));
            assert!(page.entries.len() <= entries && (page.more || page.entries.len() < 100));
            assert!(!page.more || !page.entries.is_empty());
            shown.extend(page.entries);
            if !page.more {
                break;
            }
        }
        let mut expected: Vec<(StoreKey, Bytes)> = self
            .map
            .iter()
            .filter(|(number, _)| *number % 3 == partition)
            .map(|(number, state)| (key(*number), state.clone()))
            .collect();
        expected.sort();
        assert_eq!(shown, expected);
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Insert { key, length } => self.insert(key, length),
            Step::Flush => self.flush(),
            Step::Get(number) => {
                let found = get(&mut self.engine, &self.store, &key(number), &mut |_| ());
                assert_eq!(found, self.map.get(&number).cloned(), "key {number}");
            }
            Step::GetMeanwhile { key: number, length } => {
                let mut out = Outbox::new();
                let Lookup::Fetch(search) = self.engine.lookup(&key(number), &mut out) else { return };
                let block = self.store.fetch(search.table(), search.place().1);
                self.insert(number, length);
                self.insert(number + 1, length);
                self.flush();
                self.flush();
                let found = match self.engine.resume(search, block, &mut out) {
                    Lookup::Memory { state, .. } | Lookup::Table { state } => Some(state),
                    Lookup::Absent => None,
                    Lookup::Fetch(_) => get(&mut self.engine, &self.store, &key(number), &mut |_| ()),
                    Lookup::Corrupt(_) => panic!("corrupt block"),
                };
                assert_eq!(found, self.map.get(&number).cloned(), "key {number}, written during the fetch");
            }
            Step::GetMerged(number) => {
                let mut out = Outbox::new();
                let Lookup::Fetch(search) = self.engine.lookup(&key(number), &mut out) else { return };
                (0..3).for_each(|skip| self.merge(number % 3, skip, 3));
                if self.store.has(search.table()) {
                    return;
                }
                let found = match self.engine.again(&search, &mut out) {
                    Lookup::Memory { state, .. } | Lookup::Table { state } => Some(state),
                    Lookup::Absent => None,
                    Lookup::Fetch(_) => get(&mut self.engine, &self.store, &key(number), &mut |_| ()),
                    Lookup::Corrupt(_) => panic!("corrupt block"),
                };
                assert_eq!(found, self.map.get(&number).cloned(), "key {number}, compacted during the fetch");
            }
            Step::Compaction { group, skip, count } => self.merge(group, skip, count),
            Step::Scan { partition, entries, bytes } => self.scan(partition, entries, bytes),
            Step::Batch { first, keys, length } => {
                // The keys are deliberately unsorted.
                let numbers: Vec<u16> =
                    (0..70).cycle().skip(usize::from(first)).step_by(11).take(keys).collect();
                let mut written = 0;
                let (found, _) = fetches::batch(self, &numbers, &mut |model, _| {
                    written += 1;
                    if written <= 3 {
                        model.insert(first + written, length);
                        model.flush();
                        model.merge(first % 3, 0, 3);
                    }
                });
                let expected: Vec<_> = numbers.iter().map(|number| self.map.get(number).cloned()).collect();
                assert_eq!(found, expected, "{numbers:?}");
            }
            Step::Reopen => {
                self.engine = self.store.reopen(self.limits);
                self.frozen.clear();
                self.frozen.extend(self.engine.freeze());
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn engine_matches_a_map(steps in prop::collection::vec(step(), 1..250), cache_bytes in 0..60_000_usize) {
        let limits = EngineLimits { memtable_bytes: 4000, frozen_max: 2, cache_bytes };
        let mut model = Model::new(limits);
        steps.into_iter().for_each(|step| model.step(step));
        for number in 0..70 {
            model.step(Step::Get(number));
        }
        model.step(Step::Reopen);
        for number in 0..70 {
            model.step(Step::Get(number));
        }
    }
}

#[test]
fn memtable_bytes_are_exact_and_a_full_engine_is_reported() {
    use crate::memtable::ENTRY_OVERHEAD_BYTES;
    let limits = EngineLimits { memtable_bytes: 1000, frozen_max: 1, cache_bytes: 0 };
    let mut engine = Engine::new(limits);
    let entry = 2 * key(1).as_bytes().len() + ENTRY_OVERHEAD_BYTES;
    put(&mut engine, 1, state(1, 100), 1);
    assert_eq!(engine.memtable_bytes(), entry + state(1, 100).len());
    put(&mut engine, 1, state(1, 30), 2);
    assert_eq!(engine.memtable_bytes(), entry + state(1, 30).len());
    assert_eq!(engine.freeze(), None);
    put(&mut engine, 2, state(2, 2000), 3);
    let (frozen, through) = engine.freeze().unwrap();
    assert_eq!((frozen.entries.len(), through), (2, Lsn(3)));
    let both = state(1, 30).len() + state(2, 2000).len();
    assert_eq!(engine.memtable_bytes(), 2 * entry + both, "a frozen memtable counts until it is flushed");
    assert!(!engine.is_full());
    put(&mut engine, 2, state(2, 2000), 4);
    assert!(engine.is_full());
    assert_eq!(engine.freeze(), None, "the flush queue is full");
    let tables = Store::default().flush(&frozen, through);
    engine.flushed(tables, through).unwrap();
    assert!(!engine.is_full());
    assert_eq!(engine.memtable_bytes(), entry + state(2, 2000).len());
    assert!(engine.freeze().is_some());
}

#[test]
fn overwrites_do_not_pin_the_log_forever() {
    let limits = EngineLimits { memtable_bytes: 1000, frozen_max: 1, cache_bytes: 0 };
    let mut engine = Engine::new(limits);
    let mut written = 0;
    let frozen = (1..100).find_map(|lsn| {
        put(&mut engine, 1, state(1, 100), lsn);
        written += state(1, 100).len() + key(1).as_bytes().len();
        engine.freeze().map(|(frozen, through)| (frozen.entries.len(), through == Lsn(lsn)))
    });
    assert_eq!(frozen, Some((1, true)));
    let bound = LOG_PER_MEMTABLE * limits.memtable_bytes;
    assert!((bound..bound + 300).contains(&written), "{written}");
    assert_eq!(engine.freeze(), None, "an empty memtable is not frozen");
}

#[test]
fn memtable_hit_includes_its_lsn() {
    let mut engine = Engine::new(EngineLimits::default());
    put(&mut engine, 1, state(1, 5), 7);
    let mut out = Outbox::new();
    assert!(matches!(engine.lookup(&key(1), &mut out), Lookup::Memory { lsn: Lsn(7), .. }));
    assert!(matches!(engine.lookup(&key(2), &mut out), Lookup::Absent));
}
