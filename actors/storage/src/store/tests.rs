//! Tests of cells, the manifest and recovery on an in-memory store, with crashes at arbitrary points.

use super::cell::PIECE_BYTES;
use super::cell::{DurableCell, sweep_tree};
use super::memory::Memory;
use super::*;
use crate::catalogue::tests::after_each_crash;
use crate::conformance::table_store::MemoryChunks;
use crate::conformance::trees::{TreeStoreFixture, check};
use crate::table::TableMeta;
use anser_machine::{FrozenMemtable, Lsn, MemtableEntry, SlotName, StoredTable, Superseded, TableId};
use anser_model::merkle::Fingerprint;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Each simulated crash keeps a longer prefix of the unsynced changes.
#[derive(Default)]
struct InMemory(usize);

impl TreeStoreFixture for InMemory {
    type Trees = Memory;

    fn fresh(&mut self) -> Memory {
        Memory::default()
    }

    fn reopened(&mut self, trees: Memory) -> Memory {
        assert_eq!(trees.unsynced(), 0);
        trees
    }

    fn killed(&mut self, trees: Memory) -> Memory {
        self.0 += 1;
        trees.crash(self.0 % (trees.unsynced() + 1))
    }
}

#[test]
fn memory_store_passes_conformance_checks() {
    check(&mut InMemory::default());
}

const CELL: DurableCell = DurableCell { tree: TreeName::Slots, name: 7 };

fn content(byte: u8, length: usize) -> Vec<u8> {
    (0..length).map(|at| byte.wrapping_add((at % 251) as u8)).collect()
}

#[test]
fn tree_names_round_trip() {
    for name in [TreeName::Manifest, TreeName::Slots, TreeName::Log(12), TreeName::Table(TableId(3))] {
        assert_eq!(TreeName::parse(&name.to_string()), Some(name));
    }
    for name in ["", "log", "log/", "log/x", "sst/-1", "manifest/1", "__sled__default"] {
        assert_eq!(TreeName::parse(name), None, "{name}");
    }
}

fn keys_in(trees: &Memory) -> usize {
    let mut keys = 0;
    trees
        .walk(CELL.tree, &mut |_, _| {
            keys += 1;
            core::ops::ControlFlow::Continue(())
        })
        .unwrap();
    keys
}

/// The number of keys that a cell needs: its head and its pieces.
fn keys_of(content: &[u8]) -> usize {
    if content.len() > PIECE_BYTES { 1 + content.len().div_ceil(PIECE_BYTES) } else { 1 }
}

#[test]
fn cell_write_is_atomic() {
    for (old, new) in [(10, 20), (10, 100_000), (100_000, 10), (100_000, 70_000), (0, PIECE_BYTES)] {
        let old = content(1, old);
        let new = content(2, new);
        let trees = Memory::default();
        assert_eq!(CELL.read(&trees), Ok(None));
        CELL.write(&trees, &old).unwrap().sweep(&trees).unwrap();
        trees.sync().unwrap();
        let stale = CELL.write(&trees, &new).unwrap();
        let changes = trees.unsynced();
        for kept in 0..=changes {
            let crashed = trees.crash(kept);
            sweep_tree(&crashed, CELL.tree).unwrap();
            let expected = if kept == changes { &new } else { &old };
            assert_eq!(CELL.read(&crashed).unwrap().as_deref(), Some(expected.as_slice()), "{kept}");
            assert_eq!(keys_in(&crashed), keys_of(expected), "swept");
        }
        trees.sync().unwrap();
        stale.sweep(&trees).unwrap();
        assert_eq!(keys_in(&trees), keys_of(&new), "swept");
        assert_eq!(CELL.read(&trees).unwrap().as_deref(), Some(new.as_slice()));
    }
}

#[test]
fn bit_flip_in_a_cell_is_detected() {
    for length in [20, 40_000] {
        let trees = Memory::default();
        CELL.write(&trees, &content(1, length)).unwrap().sweep(&trees).unwrap();
        let mut places = Vec::new();
        trees
            .walk(CELL.tree, &mut |key, value| {
                places.extend((0..value.len()).step_by(97.min(value.len())).map(|at| (key.to_vec(), at)));
                core::ops::ControlFlow::Continue(())
            })
            .unwrap();
        for (key, at) in places {
            trees.edit(CELL.tree, &key, |value| value[at] ^= 8);
            assert!(matches!(CELL.read(&trees), Err(StoreError::Corrupt(_))), "{key:?} {at}");
            trees.edit(CELL.tree, &key, |value| value[at] ^= 8);
        }
    }
}

#[test]
fn slots_map_to_cells_and_a_corrupt_slot_fails_recovery() {
    let cells = [
        (SlotName::Ring, 3, 1),
        (SlotName::Incarnation, 3, 2),
        (SlotName::Peers, 3, 3),
        (SlotName::ReplicaStatus, 0, 16),
        (SlotName::ReplicaStatus, 3, 19),
    ];
    for (slot, shard, name) in cells {
        let cell = DurableCell::of(slot, shard);
        assert_eq!(cell, DurableCell { tree: TreeName::Slots, name });
        let trees = Memory::default();
        cell.write(&trees, &content(1, 70)).unwrap().sweep(&trees).unwrap();
        recovery::open(&trees, Manifest::default()).unwrap();
        trees.edit(TreeName::Slots, &[name], |value| value[30] ^= 1);
        assert!(
            matches!(recovery::open(&trees, Manifest::default()), Err(StoreError::Corrupt(_))),
            "{slot:?}"
        );
    }
}

#[test]
fn wipe_removes_only_its_group() {
    let entry = |id, shard, group| TableEntry {
        id,
        shard,
        group,
        age: id,
        data_bytes: 0,
        obsoletes: 0,
        pruned: id,
        may_lack: id,
        meta_at: 0,
        chunks: 1,
        bytes: 1,
        value_tables: [].into(),
        copy: None,
    };
    let tables = vec![entry(1, 0, 0), entry(2, 0, 1), entry(3, 1, 1), entry(4, 0, 1)];
    let mut manifest = Manifest { tables, ..Manifest::default() };
    assert_eq!(manifest.wipe(0, 1), [TableId(2), TableId(4)]);
    assert_eq!(manifest.tables.iter().map(|table| table.id).collect::<Vec<_>>(), [1, 3]);
    assert_eq!(manifest.wipe(0, 1), []);
}

#[test]
fn manifest_matches_golden_bytes() {
    let manifest = Manifest {
        changes: 9,
        next_table: 3,
        next_segment: 300,
        flushed: BTreeMap::from([(1, 5)]),
        tables: vec![TableEntry {
            id: 2,
            shard: 1,
            group: 7,
            age: 2,
            data_bytes: 7,
            obsoletes: 8,
            pruned: 10,
            may_lack: 11,
            meta_at: 4,
            chunks: 5,
            bytes: 6,
            value_tables: [].into(),
            copy: None,
        }],
        segments: vec![299],
        drops: Drops::default(),
    };
    let bytes = manifest.encode();
    assert_eq!(
        bytes,
        b"\x03\x09\x03\xac\x02\x01\x01\x05\x01\x02\x01\x07\x02\x07\x08\x0a\x0b\x04\x05\x06\x01\xab\x02\x82\x35\xda\x42",
        "{}",
        bytes.escape_ascii()
    );
    assert_eq!(Manifest::decode(&bytes), Ok(manifest));
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        assert_eq!(Manifest::decode(&flipped), Err(BadManifest), "byte {at}");
        assert_eq!(Manifest::decode(&bytes[..at]), Err(BadManifest), "cut at {at}");
    }
}

fn frozen(keys: std::ops::Range<u32>, byte: u8) -> FrozenMemtable {
    let stored = |key: u32| MemtableEntry {
        state: content(byte, key as usize * 7 % 900).into(),
        lsn: Lsn(1),
        fingerprint: Fingerprint::NONE,
        replaces: Superseded::NOTHING,
    };
    keys.map(|key| (Bytes::from(format!("key{key:06}")).into(), stored(key))).collect()
}

fn install(store: &MemoryChunks, manifest: &mut Manifest, id: u64, frozen: &FrozenMemtable, through: u64) {
    let tables = install::write_frozen(store, &mut || TableId(id), 0, frozen).unwrap();
    manifest.install(0, tables.into_iter().map(|(entry, _)| entry), Lsn(through));
}

#[test]
fn sstable_install_is_atomic() {
    let store = MemoryChunks::default();
    let mut before = Manifest::default();
    install(&store, &mut before, 1, &frozen(0..100, 1), 10);
    let mut after = before.clone();
    install(&store, &mut after, 2, &frozen(50..150, 2), 20);
    let mut outcomes = Vec::new();
    for (manifest, crashed) in after_each_crash(&store, &[before, after]) {
        let tables = recovery::tables_of(&crashed, &manifest, 0).unwrap().tables;
        outcomes.push(Vec::from_iter(tables.iter().map(|table| table.id.0)));
        for StoredTable { id, meta, .. } in tables {
            let table = TableMeta::open(id, meta).unwrap();
            assert!(table.blocks().all(|block| recovery::read_block(&crashed, id, block).is_ok()));
        }
    }
    assert_eq!(outcomes, [vec![1], vec![1, 2]]);
}

#[test]
fn bit_flip_in_an_sstable_is_detected() {
    let store = MemoryChunks::default();
    let mut manifest = Manifest::default();
    let mut states = frozen(0..60, 1);
    states.entries.insert(
        &Bytes::from_static(b"keylarge").into(),
        MemtableEntry {
            state: noise(20_000),
            lsn: Lsn(1),
            fingerprint: Fingerprint::NONE,
            replaces: Superseded::NOTHING,
        },
    );
    install(&store, &mut manifest, 1, &states, 10);
    let entry = manifest.tables[0].clone();
    let meta = recovery::tables_of(&store, &manifest, 0).unwrap().tables.remove(0).meta;
    let blocks: Vec<u32> = TableMeta::open(TableId(1), meta).unwrap().blocks().collect();
    assert!(entry.chunks > 8 && blocks.len() < entry.chunks as usize);
    let intact = store.all_of(TableId(1));
    for chunk in 0..entry.chunks {
        let length = intact[chunk as usize].len();
        for at in (0..length).step_by(61).chain([length - 1]) {
            let mut chunks = intact.clone();
            chunks[chunk as usize][at] ^= 2;
            store.replace(TableId(1), &chunks);
            if chunk >= entry.meta_at {
                let read = recovery::tables_of(&store, &manifest, 0).unwrap();
                assert_eq!(
                    (read.tables, Vec::from_iter(read.corrupt.iter().map(|table| (table.id, table.group)))),
                    (vec![], vec![(TableId(1), entry.group)]),
                    "chunk {chunk}, byte {at}"
                );
            } else {
                let block = *blocks.iter().rev().find(|block| **block <= chunk).unwrap();
                let read = recovery::read_block(&store, TableId(1), block);
                assert!(matches!(read, Err(StoreError::Corrupt(_))), "chunk {chunk}, byte {at}");
                // The preceding blocks are still returned.
                let before = blocks.iter().position(|other| *other == block).unwrap();
                let run = recovery::read_blocks(&store, TableId(1), 0, 64);
                assert_eq!(run.map_or(0, |run| run.len()), before, "chunk {chunk}, byte {at}");
            }
            store.replace(TableId(1), &intact);
        }
    }
}

fn noise(length: usize) -> Bytes {
    let mut word = 1_u64;
    let mut next = || {
        word = word.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (word >> 56) as u8
    };
    (0..length).map(|_| next()).collect()
}

#[test]
fn recovery_returns_each_shards_unflushed_records() {
    let trees = Memory::default();
    let manifest = Manifest {
        next_segment: 3,
        segments: vec![1, 2],
        flushed: BTreeMap::from([(0, 2), (5, 40)]),
        ..Manifest::default()
    };
    let put = |segment: u64, entries: &[(u32, u64)]| {
        let mut group = log::Content::default();
        for (shard, lsn) in entries {
            group.push(*shard, Lsn(*lsn), Bytes::copy_from_slice(&lsn.to_le_bytes()));
        }
        let piece = &log::pieces(segment, 0, &group).next().unwrap();
        trees.put(TreeName::Log(segment), &0_u64.to_be_bytes(), piece).unwrap();
    };
    put(1, &[(0, 1), (0, 2), (1, 1), (0, 3)]);
    // The second segment repeats a live record of the first, after newer records.
    put(2, &[(0, 4), (0, 3), (1, 2)]);
    let opened = recovery::open(&trees, manifest.clone()).unwrap();
    assert!(opened.has_reached(0, 2, 1) && !opened.has_reached(0, 2, 2) && !opened.has_reached(1, 2, 1));
    assert!(!opened.has_reached(0, 3, 1), "the segment never existed");
    assert!(opened.has_reached(0, 0, 9), "the segment was dropped");
    let log_of = |shard| {
        let (records, next) = recovery::log_of(&trees, &opened.manifest, shard).unwrap();
        (records.iter().map(|record| record.lsn.0).collect::<Vec<_>>(), next.0)
    };
    assert_eq!(log_of(0), (vec![3, 4], 5));
    assert_eq!(log_of(1), (vec![1, 2], 3));
    assert_eq!(log_of(5), (vec![], 41));
    assert_eq!(log_of(6), (vec![], 1));
    let mut unflushed = opened.unflushed;
    for shard in [0, 1, 5, 6] {
        let read = unflushed.take_once(&opened.manifest, shard);
        assert_eq!(read, recovery::log_of(&trees, &opened.manifest, shard).ok(), "shard {shard}");
        assert_eq!(unflushed.take_once(&opened.manifest, shard), None, "the shard may have written since");
    }
    let rest = recovery::unflushed_in(&trees, &opened.manifest, 1).unwrap();
    assert_eq!(rest.iter().map(|entry| (entry.shard, entry.lsn.0)).collect::<Vec<_>>(), [(1, 1), (0, 3)]);
    put(2, &[(0, 5), (0, 3), (1, 2)]);
    let gap = recovery::log_of(&trees, &opened.manifest, 0);
    assert!(matches!(gap, Err(StoreError::Corrupt(_))), "an LSN is missing from valid segments: {gap:?}");
    assert!(
        matches!(recovery::open(&trees, manifest.clone()), Err(StoreError::Corrupt(_))),
        "the store does not open"
    );
    assert_eq!(log_of(1), (vec![1, 2], 3), "other shards are unaffected");
    put(2, &[(0, 4), (0, 3), (1, 2)]);
    log::begin(&trees, 7).unwrap();
    let next = recovery::open(&trees, manifest.clone()).map(|opened| opened.manifest.next_segment);
    assert_eq!(next, Ok(8), "the number of an unlisted segment is not reused");
    assert!(!trees.names().unwrap().contains(&TreeName::Log(7)));
    trees.drop_tree(TreeName::Log(2)).unwrap();
    assert!(
        matches!(recovery::open(&trees, manifest.clone()), Err(StoreError::Corrupt(_))),
        "a segment is missing"
    );
}

#[test]
fn shard_recovers_while_other_shards_write() {
    let trees = Memory::default();
    let manifest = Manifest { next_segment: 4, segments: vec![1, 2, 3], ..Manifest::default() };
    let put = |segment: u64, at: u64, lsn: u64| {
        let mut group = log::Content::default();
        group.push(0, Lsn(lsn), Bytes::copy_from_slice(b"record"));
        trees
            .put(TreeName::Log(segment), &at.to_be_bytes(), &log::pieces(segment, at, &group).next().unwrap())
            .unwrap();
    };
    (1..=3).for_each(|segment| log::begin(&trees, segment).unwrap());
    put(1, 0, 1);
    put(2, 0, 2);
    // A reader that is between two keys while both are written sees only the later one.
    put(2, 2, 4);
    let log_of = || {
        let (records, next) = recovery::log_of(&trees, &manifest, 0)?;
        Ok((records.iter().map(|record| record.lsn.0).collect::<Vec<_>>(), next.0))
    };
    assert_eq!(log_of(), Ok((vec![1, 2], 3)), "replay stops at the first unwritten key");
    assert!(
        matches!(recovery::open(&trees, manifest.clone()), Err(StoreError::Corrupt(_))),
        "opening allows no concurrent writes"
    );
    put(2, 1, 3);
    put(1, 2, 9);
    assert!(matches!(log_of(), Err(StoreError::Corrupt(_))), "a sealed segment has no holes");
}
