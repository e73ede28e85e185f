//! Tests of compaction on an in-memory store, with crashes at arbitrary points.

use super::Compaction;
use crate::catalogue::tests::after_each_crash;
use crate::conformance::table_store::MemoryChunks;
use crate::store::{Manifest, TableEntry, install, recovery};
use crate::table::{TableMeta, block};
use anser_machine::{
    CompactionInputs, FrozenMemtable, Lsn, MemtableEntry, Superseded, TableId, UncompressedKeyspaces,
};
use anser_model::merkle::Fingerprint;
use anser_model::{KeyState, KeyspaceId};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

type Map = BTreeMap<Bytes, Bytes>;

fn key(partition: u16, number: u32) -> Bytes {
    [&partition.to_be_bytes()[..], &number.to_be_bytes()].concat().into()
}

fn state(age: u8, number: u32) -> Bytes {
    vec![age; 30 + number as usize % 900].into()
}

struct Fixture {
    chunks: MemoryChunks,
    manifest: Manifest,
    next: u64,
    plain: UncompressedKeyspaces,
    /// The expected result of each lookup.
    map: Map,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture {
            chunks: MemoryChunks::default(),
            manifest: Manifest::default(),
            next: 1,
            plain: UncompressedKeyspaces::default(),
            map: Map::new(),
        }
    }

    fn flush(&mut self, age: u8, keys: impl Iterator<Item = (u16, u32)>) {
        let mut frozen = FrozenMemtable::default();
        for (partition, number) in keys {
            let key = key(partition, number);
            let state = state(age, number);
            let before = self.map.insert(key.clone(), state.clone());
            let replaces =
                before.map_or(Superseded::NOTHING, |before| Superseded::of(&before, Fingerprint(1)));
            frozen.entries.insert(
                &key.into(),
                MemtableEntry { state, lsn: Lsn(1), fingerprint: Fingerprint(1), replaces },
            );
        }
        self.install(&frozen);
    }

    fn install(&mut self, frozen: &FrozenMemtable) {
        let next = &mut self.next;
        let mut next_id = || {
            *next += 1;
            TableId(*next)
        };
        let tables = install::write_frozen(&self.chunks, &mut next_id, 0, frozen).unwrap();
        self.manifest.install(0, tables.into_iter().map(|(entry, _)| entry), Lsn(1));
    }

    fn ids(&self) -> Vec<TableId> {
        self.manifest.tables.iter().map(|table| TableId(table.id)).collect()
    }

    fn merge(&mut self, inputs: &[TableId], step_bytes: usize) -> bool {
        self.compact(&CompactionInputs::Adjacent(inputs.to_vec()), step_bytes)
    }

    fn compact(&mut self, inputs: &CompactionInputs, step_bytes: usize) -> bool {
        let Some(mut merge) =
            Compaction::begin(&self.chunks, &self.manifest, 0, inputs, &self.plain).unwrap()
        else {
            return false;
        };
        let next = &mut self.next;
        let mut next_id = || {
            *next += 1;
            TableId(*next)
        };
        while !merge.step(&self.chunks, step_bytes, &mut next_id).unwrap() {}
        let merged = merge.finish();
        let added = merged.added.into_iter().map(|(entry, _)| entry);
        self.manifest.replace(&merged.removed, added, merged.clear_through);
        true
    }
}

/// The newest state of every key in the store's SSTables.
fn content(chunks: &MemoryChunks, manifest: &Manifest) -> Map {
    let mut tables: Vec<&TableEntry> = manifest.tables.iter().collect();
    tables.sort_by_key(|table| table.age);
    let mut map = Map::new();
    for entry in tables {
        let meta = recovery::tables_of(chunks, manifest, 0).unwrap().tables;
        let meta = meta.into_iter().find(|table| table.id.0 == entry.id).unwrap().meta;
        let table = TableMeta::open(TableId(entry.id), meta).unwrap();
        for number in table.blocks() {
            let content = recovery::read_block(chunks, table.id(), number).unwrap();
            map.extend(block::entries(&content).unwrap());
        }
    }
    map
}

fn three_runs() -> Fixture {
    let mut store = Fixture::new();
    store.flush(1, (0..40).map(|number| (3, number)));
    store.flush(2, (20..60).map(|number| (4, number)).chain((0..10).map(|number| (3, number * 2))));
    store.flush(3, (0..50).map(|number| (3, number * 3)));
    store
}

#[test]
fn compaction_applies_the_current_compression_setting() {
    let mut store = Fixture::new();
    let key = |number: u8| Bytes::from(vec![0, 0, 0, 0, 0, 5, 0, 0, 0, number, b'k']);
    let entry = |number| {
        let state = Bytes::from(vec![number; 2000]);
        (
            key(number).into(),
            MemtableEntry {
                state,
                lsn: Lsn(1),
                fingerprint: Fingerprint::NONE,
                replaces: Superseded::NOTHING,
            },
        )
    };
    store.install(&(0..100).map(entry).collect());
    let mut compact = |plain: &[KeyspaceId]| {
        store.plain = Arc::new(plain.iter().copied().collect());
        assert!(store.merge(&store.ids(), usize::MAX));
        assert_eq!(content(&store.chunks, &store.manifest).len(), 100);
        store.manifest.tables[0].bytes
    };
    let compressed = compact(&[KeyspaceId(4)]);
    assert!(compressed < 20_000, "{compressed}");
    assert!(compact(&[KeyspaceId(4), KeyspaceId(5)]) > 200_000);
    assert_eq!(compact(&[]), compressed);
}

#[test]
fn crash_during_compaction_changes_no_lookup() {
    let mut store = three_runs();
    let before = store.manifest.clone();
    let inputs = store.ids();
    assert!(store.merge(&inputs, 500));
    let mut table_counts = Vec::new();
    for (manifest, crashed) in after_each_crash(&store.chunks, &[before, store.manifest.clone()]) {
        assert_eq!(content(&crashed, &manifest), store.map);
        table_counts.push(crashed.tables().len());
    }
    assert_eq!(table_counts, [3, 1]);
}

#[test]
fn obsolete_bytes_are_tracked_until_reclaimed() {
    let mut store = three_runs();
    let obsoletes =
        |store: &Fixture| store.manifest.tables.iter().map(|table| table.obsoletes).collect::<Vec<_>>();
    let data_bytes = |numbers: &mut dyn Iterator<Item = u32>| -> u64 {
        numbers.map(|number| (key(3, number).len() + state(0, number).len()) as u64).sum()
    };
    let second = data_bytes(&mut (0..10).map(|number| number * 2));
    let third = data_bytes(&mut (0..14).map(|number| number * 3));
    assert_eq!(obsoletes(&store), [0, second, third]);
    let newest = store.ids().split_off(1);
    assert!(store.merge(&newest, usize::MAX));
    let both = data_bytes(&mut [0, 6, 12, 18].into_iter());
    assert_eq!(obsoletes(&store), [0, second + third - both]);
    let all = store.ids();
    assert!(store.merge(&all, usize::MAX));
    assert_eq!(obsoletes(&store), [0]);
}

#[test]
fn pruning_removes_superseded_entries_and_changes_no_lookup() {
    for step_bytes in [1, 500, usize::MAX] {
        let mut store = three_runs();
        let expected = store.map.clone();
        let ages: Vec<u64> = store.manifest.tables.iter().map(|table| table.age).collect();
        let oldest = store.ids()[0];
        assert!(store.compact(&CompactionInputs::Single(oldest), step_bytes));
        assert!(!store.compact(&CompactionInputs::Single(oldest), step_bytes), "the input no longer exists");
        assert_eq!(content(&store.chunks, &store.manifest), expected);
        let pruned = store.manifest.tables.last().unwrap();
        assert_eq!((pruned.age, pruned.pruned, pruned.obsoletes), (ages[0], ages[2], 0));
        // Of 40 keys, 10 are in the second run, 14 in the third and 4 in both. The first key is always kept.
        let left =
            (0..40).filter(|number| *number == 0 || (number % 2 != 0 || *number >= 20) && number % 3 != 0);
        let data_bytes =
            left.map(|number| (key(3, number).len() + state(1, number).len()) as u64).sum::<u64>();
        assert_eq!(pruned.data_bytes, data_bytes);
        // A pruned SSTable merges like any other. The output is pruned only as far as all inputs were.
        let ids = store.ids();
        assert!(store.merge(&[ids[2], ids[0]], 500));
        let merged = store.manifest.tables.last().unwrap();
        assert_eq!((merged.age, merged.pruned), (ages[1], ages[1]), "the second run was not pruned");
        assert_eq!(content(&store.chunks, &store.manifest), expected);
    }
}

#[test]
fn pruned_entries_no_longer_count_as_obsolete_after_a_merge() {
    let mut store = three_runs();
    let ids = store.ids();
    assert!(store.compact(&CompactionInputs::Single(ids[0]), 500));
    store.flush(4, [(3, 1), (3, 100)].into_iter());
    let newest = store.ids()[3];
    assert!(store.merge(&[ids[1], ids[2], newest], 500));
    let merged = store.manifest.tables.last().unwrap();
    let one = (key(3, 1).len() + state(0, 1).len()) as u64;
    assert_eq!(merged.obsoletes, one, "otherwise the oldest would be pruned repeatedly");
}

#[test]
fn pruning_an_entirely_obsolete_sstable_keeps_its_first_key() {
    let mut store = Fixture::new();
    store.flush(1, (10..20).map(|number| (3, number)));
    store.flush(2, (0..30).map(|number| (3, number)));
    store.flush(3, [(3, 5), (3, 25)].into_iter());
    let expected = store.map.clone();
    let ids = store.ids();
    assert!(store.compact(&CompactionInputs::Single(ids[0]), 500));
    let pruned = store.manifest.tables.last().unwrap();
    assert_eq!(pruned.data_bytes, (key(3, 10).len() + state(1, 10).len()) as u64);
    assert_eq!(content(&store.chunks, &store.manifest), expected);
    let data_bytes = |store: &Fixture, age| {
        store.manifest.tables.iter().find(|table| table.age == age).unwrap().data_bytes
    };
    let newest = ids[2];
    let before = data_bytes(&store, newest.0);
    assert!(store.compact(&CompactionInputs::Single(newest), 500));
    assert_eq!(data_bytes(&store, newest.0), before, "the newest SSTable keeps each entry exactly once");
    assert_eq!(content(&store.chunks, &store.manifest), expected);
}

#[test]
fn pruning_does_not_keep_the_bytes_of_a_large_first_entry() {
    let mut store = Fixture::new();
    let state = Bytes::from(vec![7; 100_000]);
    let large =
        MemtableEntry { state, lsn: Lsn(1), fingerprint: Fingerprint::NONE, replaces: Superseded::NOTHING };
    store.install(&[(key(3, 1).into(), large)].into_iter().collect());
    store.flush(2, [(3, 1)].into_iter());
    assert!(store.compact(&CompactionInputs::Single(store.ids()[0]), 500));
    let pruned = store.manifest.tables.last().unwrap();
    assert_eq!(pruned.data_bytes, (key(3, 1).len() + crate::table::PURGED_STATE.len()) as u64);
    assert_eq!(content(&store.chunks, &store.manifest), store.map);
}

#[test]
fn purged_keys_are_omitted_only_with_the_oldest_sstable() {
    let mut store = three_runs();
    let keys = content(&store.chunks, &store.manifest);
    let purged: Vec<Bytes> = keys.keys().step_by(2).cloned().collect();
    let nothing = Bytes::from_static(crate::table::PURGED_STATE);
    assert_eq!(nothing, KeyState::default().encode());
    let entry = |key: &Bytes| {
        let stored = MemtableEntry {
            state: nothing.clone(),
            lsn: Lsn(1),
            fingerprint: Fingerprint::NONE,
            replaces: Superseded::of(&keys[key], Fingerprint(1)),
        };
        (key.clone().into(), stored)
    };
    store.install(&purged.iter().map(entry).collect());
    let newest = store.ids().split_off(2);
    assert!(store.merge(&newest, 500));
    assert!(
        content(&store.chunks, &store.manifest).values().any(|state| *state == nothing),
        "older SSTables still exist"
    );
    let all = store.ids();
    assert!(store.merge(&all, 500));
    assert!(content(&store.chunks, &store.manifest).keys().eq(keys.keys().skip(1).step_by(2)));
}

#[test]
fn only_adjacent_sstables_of_one_group_are_merged() {
    let mut store = three_runs();
    let ids = store.ids();
    assert!(!store.merge(&[ids[0], ids[2]], 500), "not adjacent");
    assert!(!store.merge(&[ids[0], TableId(99)], 500), "an input does not exist");
    assert!(!store.merge(&[], 500));
    store.flush(4, [(16, 1)].into_iter());
    let ids = store.ids();
    assert!(!store.merge(&[ids[2], ids[3]], 500), "another group");
    assert_eq!(content(&store.chunks, &store.manifest), store.map);
}

#[test]
fn large_outputs_are_split_at_partition_boundaries() {
    let mut store = Fixture::new();
    let noise = |number: u32| -> Bytes {
        let mut word = u64::from(number) | 1 << 40;
        let next = |_| {
            word ^= word << 13;
            word ^= word >> 7;
            word ^= word << 17;
            word as u8
        };
        (0..1 << 20).map(next).collect()
    };
    for age in 0..2 {
        let keys =
            (0..30_u32).map(|number| (key((number / 10) as u16, number * 2 + age), noise(number * 2 + age)));
        let frozen: FrozenMemtable = keys
            .map(|(key, state)| {
                (
                    key.into(),
                    MemtableEntry {
                        state,
                        lsn: Lsn(1),
                        fingerprint: Fingerprint::NONE,
                        replaces: Superseded::NOTHING,
                    },
                )
            })
            .collect();
        let next = &mut store.next;
        let mut next_id = || {
            *next += 1;
            TableId(*next)
        };
        let tables = install::write_frozen(&store.chunks, &mut next_id, 0, &frozen).unwrap();
        store.manifest.install(0, tables.into_iter().map(|(entry, _)| entry), Lsn(1));
    }
    let inputs = store.ids();
    assert!(store.merge(&inputs, usize::MAX));
    let tables = recovery::tables_of(&store.chunks, &store.manifest, 0).unwrap().tables;
    let partitions: Vec<(u8, u8)> = tables
        .into_iter()
        .map(|stored| TableMeta::open(stored.id, stored.meta).unwrap())
        .map(|table| (table.range().0[1], table.range().1[1]))
        .collect();
    assert_eq!(partitions, [(0, 0), (1, 1), (2, 2)]);
    assert!(store.manifest.tables.windows(2).all(|pair| pair[0].age == pair[1].age));
}
