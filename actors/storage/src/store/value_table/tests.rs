//! The life cycle of value tables on an in-memory store: flush, reads, compaction, relocation and drops.
//!
//! I-100: a value table is complete and durable before one manifest write lists it together with its heads.
//! Also checked by the crash tests of `node/disk`.
//!
//! I-101: every head of a listed SSTable leads to a state with the same key and fingerprint. Also checked by
//! `anser store check`.
//!
//! I-102: a value table is listed until the manifest write that removes its last reference, and is then
//! dropped unless it is pinned. A read that this interrupts starts again. Also checked by
//! `actors/storage/src/conformance`.
//!
//! I-105: relocation changes no read result and no Merkle sum.

use crate::catalogue::tests::after_each_crash;
use crate::compaction::Compaction;
use crate::conformance::shard::{fingerprint, state, tree, within};
use crate::conformance::table_store::{MemoryChunks, MemoryTables};
use crate::store::check::{Finding, Location, check};
use crate::store::memory::Memory;
use crate::store::{Manifest, StoreError, TableEntry, install, recovery, value_tables_of};
use crate::table::TableMeta;
use crate::{BatchStep, Engine, EngineLimits, Lookup, LookupBatch, PendingLookup, Scan, ScanStep, StoreKey};
use anser_machine::{CompactionInputs, DiskRequest, FetchId, Lsn, Outbox, Separation, Superseded, TableId};
use anser_model::{Key, KeyspaceId, PartitionId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const LARGE: usize = 5_000;
/// Two partitions of the first group, and one of the second.
const PARTITIONS: [u16; 3] = [0, 1, 16];

fn key(number: u32) -> StoreKey {
    let partition = PartitionId(PARTITIONS[number as usize % PARTITIONS.len()]);
    StoreKey::new(
        partition,
        KeyspaceId(1),
        within(number),
        &Key::new(number.to_string().into_bytes()).unwrap(),
    )
}

fn corruptions(chunks: &MemoryChunks, manifest: &Manifest) -> Vec<Location> {
    let mut places = Vec::new();
    check(&Memory::default(), chunks, manifest, 1, &mut |finding| {
        if let Finding::Corruption { place, .. } = finding {
            places.push(place);
        }
    });
    places
}

struct Fixture {
    engine: Engine,
    store: MemoryTables,
    expected: BTreeMap<StoreKey, Bytes>,
    writes: u64,
}

impl Fixture {
    fn new() -> Fixture {
        let mut engine = Engine::new(EngineLimits { cache_bytes: 0, ..EngineLimits::default() });
        engine.separate_values(Separation { table_bytes_min: 2 * LARGE, ..Separation::default() });
        Fixture { engine, store: MemoryTables::default(), expected: BTreeMap::new(), writes: 0 }
    }

    /// A store with one value table, which both groups reference.
    fn flushed() -> Fixture {
        let mut fixture = Fixture::new();
        fixture.put(0..12, LARGE);
        fixture.put(12..18, 100);
        fixture.flush();
        fixture
    }

    fn put(&mut self, numbers: impl IntoIterator<Item = u32>, length: usize) {
        for key in numbers.into_iter().map(key) {
            self.writes += 1;
            let state = state(self.writes, length);
            let before = self.expected.insert(key.clone(), state.clone());
            let replaces =
                before.map_or(Superseded::NOTHING, |old| Superseded::of(&old, fingerprint(&key, &old)));
            self.engine.insert(&key, state.clone(), fingerprint(&key, &state), Lsn(self.writes), replaces);
        }
    }

    fn flush(&mut self) {
        let (frozen, through) = self.engine.freeze_early().unwrap();
        self.engine.flushed(self.store.flush(&frozen, through), through).unwrap();
    }

    fn sstables(&self, group: u16) -> Vec<TableId> {
        self.engine.tables().iter().filter(|table| table.group == group).map(|table| table.id).collect()
    }

    fn value_tables(&self) -> Vec<TableId> {
        value_tables_of(&self.store.manifest.tables).into_keys().collect()
    }

    /// Returns the bytes written.
    fn compact(&mut self, inputs: &CompactionInputs) -> Result<usize, StoreError> {
        let replacement = self.store.compact(inputs, &Arc::default())?;
        self.engine.replaced(&replacement.removed, replacement.added).unwrap();
        Ok(usize::try_from(replacement.bytes).unwrap())
    }

    /// Relocates all values of a group's oldest SSTable.
    fn relocate(&mut self, group: u16) -> Result<usize, StoreError> {
        let table = self.sstables(group).pop().unwrap();
        self.compact(&CompactionInputs::Relocation { table, value_tables: self.value_tables() })
    }

    fn drop_partition(&mut self, partition: u16) {
        let trees = Arc::new(BTreeSet::from([tree(partition)]));
        let number = TableId(self.store.manifest.next_table);
        self.store.manifest.drop_trees(0, number, &trees, Lsn(self.writes), true);
        let _request = self.engine.drop_trees(trees, Lsn(self.writes));
        self.engine.trees_dropped();
        self.expected.retain(|key, _| key.parts().unwrap().0.0 != partition);
    }

    fn fetch(&self, request: &DiskRequest) -> Vec<Bytes> {
        let DiskRequest::Fetch { table, block, count, .. } = *request else { panic!("{request:?}") };
        recovery::read_blocks(&self.store.chunks, table, block, count).unwrap()
    }

    fn block(&self, search: &PendingLookup) -> Bytes {
        self.fetch(&search.request(FetchId(0))).remove(0)
    }

    fn finish(&mut self, lookup: Lookup) -> Option<Bytes> {
        match lookup {
            Lookup::Memory { state, .. } | Lookup::Table { state } => Some(state),
            Lookup::Absent => None,
            Lookup::Fetch(search) => {
                let next = self.engine.resume(search.clone(), self.block(&search), &mut Outbox::new());
                self.finish(next)
            }
            Lookup::Corrupt(_) => panic!("{lookup:?}"),
        }
    }

    /// A lookup that has found the key's head.
    fn at_head(&mut self, number: u32) -> PendingLookup {
        let mut lookup = self.engine.lookup(&key(number), &mut Outbox::new());
        loop {
            let Lookup::Fetch(search) = lookup else { panic!("no head: {lookup:?}") };
            if search.head().is_some() {
                return search;
            }
            lookup = self.engine.resume(search.clone(), self.block(&search), &mut Outbox::new());
        }
    }

    /// The entries of a partition, and the number of fetches.
    fn scan(&mut self, partition: u16) -> (Vec<(StoreKey, Bytes)>, usize) {
        let mut scan = Scan::new(PartitionId(partition), None, usize::MAX, usize::MAX);
        let mut fetches = 0;
        loop {
            match self.engine.scan(&mut scan) {
                ScanStep::Page(page) => return (page.entries, fetches),
                ScanStep::Fetch(ranges) => {
                    fetches += ranges.len();
                    ranges.iter().for_each(|range| scan.hold(range, self.fetch(&range.request(FetchId(0)))));
                }
                corrupt @ ScanStep::Corrupt(_) => panic!("{corrupt:?}"),
            }
        }
    }

    fn batch(&mut self) -> Vec<Bytes> {
        let mut batch = LookupBatch::new(self.expected.keys().cloned().collect()).unwrap();
        loop {
            match self.engine.batch(&mut batch, &mut Outbox::new()) {
                BatchStep::Done(found) => return found.into_iter().filter_map(|found| found.state).collect(),
                BatchStep::Fetch(ranges) => {
                    ranges.iter().for_each(|range| batch.hold(range, self.fetch(&range.request(FetchId(0)))));
                }
                corrupt @ BatchStep::Corrupt(_) => panic!("{corrupt:?}"),
            }
        }
    }

    /// Checks the store with its Merkle sums, that it has no unlisted table, and every kind of read.
    fn verify(&mut self) {
        let MemoryTables { chunks, manifest, .. } = &self.store;
        assert_eq!(corruptions(chunks, manifest), []);
        assert!(chunks.tables().iter().all(|table| manifest.lists(*table)), "a table has leaked");
        for (key, state) in self.expected.clone() {
            let lookup = self.engine.lookup(&key, &mut Outbox::new());
            assert_eq!(self.finish(lookup), Some(state));
        }
        let scanned: BTreeMap<_, _> = PARTITIONS.into_iter().flat_map(|at| self.scan(at).0).collect();
        assert_eq!(scanned, self.expected);
        assert!(self.batch().iter().eq(self.expected.values()));
    }
}

#[test]
fn flush_separates_large_states_if_there_are_enough() {
    let mut fixture = Fixture::flushed();
    fixture.verify();
    assert!(fixture.engine.tables().iter().all(|table| table.bytes < LARGE as u64));
    assert_eq!(fixture.scan(0).1, 2, "one fetch for the heads, and one for their adjacent values");
    fixture.put([0], LARGE);
    fixture.flush();
    assert_eq!(fixture.value_tables().len(), 1);
    fixture.verify();
}

#[test]
fn merge_copies_heads_and_the_last_reference_unlists_a_value_table() {
    let mut fixture = Fixture::flushed();
    fixture.put(0..12, LARGE);
    fixture.flush();
    for (group, value_tables) in [(0, 2), (1, 1)] {
        assert!(fixture.compact(&CompactionInputs::Adjacent(fixture.sstables(group))).unwrap() < LARGE);
        assert_eq!(fixture.value_tables().len(), value_tables);
        fixture.verify();
    }
}

#[test]
fn relocation_copies_only_live_states_and_changes_no_read() {
    let mut fixture = Fixture::flushed();
    let vacated = fixture.value_tables()[0];
    fixture.put([3, 4, 6], 100);
    fixture.flush();
    for (group, live_states) in [(0, 5), (1, 4)] {
        assert!(fixture.value_tables().contains(&vacated));
        let bytes = fixture.relocate(group).unwrap();
        fixture.verify();
        assert_eq!(bytes / LARGE, live_states);
    }
    assert!(!fixture.value_tables().contains(&vacated));
}

#[test]
fn pruned_sstables_keep_their_merkle_deltas_but_no_obsolete_value() {
    let mut fixture = Fixture::new();
    for length in [LARGE, LARGE, 100] {
        fixture.put([0, 1], length);
        fixture.flush();
    }
    for table in fixture.sstables(0).split_off(1) {
        fixture.compact(&CompactionInputs::Single(table)).unwrap();
    }
    assert_eq!(fixture.value_tables(), []);
    fixture.verify();
    fixture.compact(&CompactionInputs::Adjacent(fixture.sstables(0).split_off(1))).unwrap();
    fixture.verify();
}

#[test]
fn interrupted_value_read_returns_the_current_state() {
    let interruptions: [fn(&mut Fixture); 4] = [
        |fixture| fixture.put([0], LARGE),
        |fixture| {
            fixture.put(0..3, LARGE);
            fixture.flush();
        },
        |fixture| assert!(fixture.relocate(0).and(fixture.relocate(1)).is_ok()),
        |fixture| fixture.drop_partition(0),
    ];
    for interrupt in interruptions {
        let mut fixture = Fixture::flushed();
        let search = fixture.at_head(0);
        let block = fixture.block(&search);
        interrupt(&mut fixture);
        let restarted = fixture.engine.again(&search, &mut Outbox::new());
        for lookup in [restarted, fixture.engine.resume(search, block, &mut Outbox::new())] {
            assert_eq!(fixture.finish(lookup).as_ref(), fixture.expected.get(&key(0)));
        }
    }
}

#[test]
fn unrelated_flush_does_not_repeat_a_value_read() {
    let mut fixture = Fixture::flushed();
    let search = fixture.at_head(0);
    let block = fixture.block(&search);
    fixture.put([3], LARGE);
    fixture.flush();
    assert!(matches!(fixture.engine.resume(search, block, &mut Outbox::new()), Lookup::Table { .. }));
}

#[test]
fn dropped_bytes_include_the_referenced_values() {
    let mut fixture = Fixture::flushed();
    fixture.drop_partition(1);
    let before = fixture.engine.tables()[0].clone();
    assert_eq!(before.dropped_values / LARGE as u64, 4);
    fixture.compact(&CompactionInputs::Single(before.id)).unwrap();
    let after = &fixture.engine.tables()[0];
    assert_eq!(
        (after.dropped_values, after.value_bytes()),
        (0, before.value_bytes() - before.dropped_values)
    );
    fixture.verify();
}

#[test]
fn wrong_corrupt_and_missing_values_are_detected() {
    let mut fixture = Fixture::flushed();
    fixture.verify();
    let [search, other] = [0, 3].map(|number| fixture.at_head(number));
    let lookup = fixture.engine.resume(search, fixture.block(&other), &mut Outbox::new());
    assert!(
        matches!(lookup, Lookup::Corrupt(ref damage) if [damage.sstable] == *fixture.sstables(0)),
        "{lookup:?}"
    );

    fixture.store.chunks.edit(other.table(), 0, |chunk| chunk[1000] ^= 1);
    assert_eq!(
        corruptions(&fixture.store.chunks, &fixture.store.manifest),
        [Location::Value { table: other.table().0, shard: 0, block: 0 }]
    );
    assert!(matches!(fixture.relocate(0), Err(StoreError::Corrupt(_))));

    fixture.store.chunks.drop_table(other.table());
    assert_eq!(corruptions(&fixture.store.chunks, &fixture.store.manifest).len(), 12);
}

#[test]
fn crash_at_any_point_of_a_flush_and_a_relocation_leaves_every_listed_head_resolvable() {
    let mut fixture = Fixture::new();
    fixture.put([0, 1, 3], LARGE);
    let (frozen, through) = fixture.engine.freeze_early().unwrap();
    let chunks = MemoryChunks::default();
    let mut ids = (0..).map(TableId);
    let mut next_id = || ids.next().unwrap();
    let mut manifest = Manifest::default();
    let written = install::write_frozen(&chunks, &mut next_id, 0, &frozen).unwrap();
    manifest.install(0, written.into_iter().map(|(entry, _)| entry), through);
    let flushed = manifest.clone();

    let inputs = CompactionInputs::Relocation { table: TableId(1), value_tables: vec![TableId(0)] };
    let mut relocation = Compaction::begin(&chunks, &manifest, 0, &inputs, &Arc::default()).unwrap().unwrap();
    while !relocation.step(&chunks, 1, &mut next_id).unwrap() {}
    let done = relocation.finish();
    manifest.replace(&done.removed, done.added.into_iter().map(|(entry, _)| entry), 0);

    let mut outcomes = Vec::new();
    for (found, crashed) in after_each_crash(&chunks, &[Manifest::default(), flushed, manifest]) {
        assert_eq!(corruptions(&crashed, &found), []);
        outcomes.push(Vec::from_iter(crashed.tables().iter().map(|table| table.0)));
    }
    assert_eq!(outcomes, [vec![], vec![0, 1], vec![2, 3]]);
}

#[test]
fn manifest_with_value_tables_matches_golden_bytes() {
    let entry = |id, value_tables: &[(TableId, u64)]| TableEntry {
        id,
        value_tables: value_tables.into(),
        ..TableEntry::default()
    };
    let shared = (TableId(7), 300);
    let tables = vec![entry(8, &[(TableId(2), 100), shared]), entry(9, &[shared])];
    let manifest = Manifest { tables, ..Manifest::default() };
    let fields = b"\x05\0\0\0\0\x02\x08\0\0\0\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\0\0\0\0";
    let drops = b"\0\0";
    let value_tables = b"\x02\x02\x64\x07\xac\x02";
    let references = b"\x02\x02\0\0\x01\x01";
    let encoded = manifest.encode();
    assert_eq!(encoded[..encoded.len() - 4], [&fields[..], drops, value_tables, references].concat());
    assert_eq!(Manifest::decode(&encoded), Ok(manifest));
}

#[test]
fn flush_with_a_value_table_matches_golden_bytes() {
    let mut fixture = Fixture::new();
    fixture.engine.separate_values(Separation { inline_bytes_max: 2, table_bytes_min: 0 });
    fixture.engine.set_uncompressed(Arc::new([KeyspaceId(1)].into()));
    fixture.put([1], 3);
    fixture.flush();
    // The golden bytes have the chunk behind its length, as the table database does.
    let chunk = fixture.store.chunks.all_of(TableId(0)).concat();
    let bundle = Bytes::from([(chunk.len() as u32).to_le_bytes().as_slice(), chunk.as_slice()].concat());
    let meta = recovery::meta_of(&fixture.store.chunks, &fixture.store.manifest.tables[0]).unwrap();
    let meta = TableMeta::old_metadata(&meta, 4);
    assert!(TableMeta::open(TableId(1), meta.clone()).unwrap().references().includes(TableId(0)));
    let block = recovery::read_block(&fixture.store.chunks, TableId(1), 0).unwrap();
    let found =
        format!("value_table_bundle {bundle:x}\nsstable_block {block:x}\nsstable_metadata {meta:x}\n");
    assert_eq!(found, include_str!("golden.txt"));
}

#[test]
fn pin_keeps_its_values_and_dropped_trees_through_relocations_and_drops() {
    let mut fixture = Fixture::flushed();
    fixture.drop_partition(1);
    fixture.put([0, 3], LARGE);
    let trees = BTreeSet::from([tree(0), tree(1)]);
    assert!(fixture.engine.pin(&trees).is_none(), "the memtable must be frozen first");
    let (frozen, through) = fixture.engine.freeze_early().unwrap();
    let mut pin = fixture.engine.pin(&trees).unwrap();
    assert!(fixture.store.pins.pin(0, FetchId(1), pin.tables().clone()));
    let mut expected = fixture.expected.clone();
    expected.retain(|key, _| key.parts().unwrap().0 == PartitionId(0));

    fixture.engine.flushed(fixture.store.flush(&frozen, through), through).unwrap();
    fixture.put([0, 1, 6], LARGE);
    fixture.flush();
    fixture.relocate(0).unwrap();
    fixture.relocate(1).unwrap();
    fixture.drop_partition(0);
    assert_eq!(fixture.store.pins.deferred().len(), 2, "one SSTable and the value table");

    let mut found = BTreeMap::new();
    for partition in [0, 1].map(PartitionId) {
        let mut scan = Scan::new(partition, None, usize::MAX, usize::MAX);
        let page = loop {
            match pin.scan_heads(&mut scan, &|_, _| true) {
                ScanStep::Page(page) => break page,
                ScanStep::Fetch(ranges) => {
                    ranges
                        .iter()
                        .for_each(|range| scan.hold(range, fixture.fetch(&range.request(FetchId(0)))));
                }
                ScanStep::Corrupt(damage) => panic!("{damage:?}"),
            }
        };
        found.extend(page.entries.into_iter().map(|(key, stored)| (key, stored.state().unwrap().clone())));
    }
    assert!(found == expected);
}
