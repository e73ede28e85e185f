//! Tests that the engine's Merkle trees match its contents through flushes, compactions, group wipes and
//! crashes.

use super::*;
use anser_model::merkle::{HashSum, MerkleTree, TreeId};
use anser_model::ring::KeyPosition;

/// The partitions of the test keys, each in a different group.
const PARTITIONS: [u16; 3] = [0, 16, 32];

/// The engine's entries in a partition.
pub fn all_of(engine: &mut Engine, store: &Store, partition: u16) -> Vec<(StoreKey, Bytes)> {
    let mut scan = Scan::new(PartitionId(partition), None, usize::MAX, usize::MAX);
    loop {
        match engine.scan(&mut scan) {
            ScanStep::Page(page) => return page.entries,
            ScanStep::Fetch(ranges) => {
                for range in ranges {
                    scan.hold(&range, store.fetch_range(&range));
                }
            }
            ScanStep::Corrupt(_) => panic!("corrupt block"),
        }
    }
}

/// Computes a Merkle tree from scratch.
fn summed_up(entries: &[(StoreKey, Bytes)], depth: u8) -> MerkleTree {
    let mut tree = MerkleTree::new(depth);
    for (key, state) in entries {
        let within = u32::from_be_bytes(*key.as_bytes()[6..].first_chunk().unwrap());
        tree.change(KeyPosition(within), HashSum::of(fingerprint(key, Some(state))));
    }
    tree
}

fn check(engine: &mut Engine, store: &Store, when: &dyn std::fmt::Debug) {
    for partition in PARTITIONS {
        let entries = all_of(engine, store, partition);
        let driver = engine.leaves(PartitionId(partition), KeyspaceId(1));
        let depth = driver.map_or(0, MerkleTree::depth);
        let driver = driver.cloned().unwrap_or_else(|| MerkleTree::new(0));
        assert_eq!(driver, summed_up(&entries, depth), "partition {partition} after {when:?}");
    }
}

#[derive(Clone, Copy, Debug)]
enum Change {
    /// Write `keys` consecutive keys.
    Write {
        from: u16,
        keys: u16,
        length: usize,
    },
    Flush,
    Compaction {
        group: u16,
        skip: usize,
        count: usize,
    },
    /// Restart, and complete the wipe of a group.
    Wipe(u16),
    Crash,
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        6 => (0..600_u16, 1..60_u16, 0..300_usize)
            .prop_map(|(from, keys, length)| Change::Write { from, keys, length }),
        3 => Just(Change::Flush),
        3 => (0..3_u16, 0..3_usize, 1..6_usize)
            .prop_map(|(group, skip, count)| Change::Compaction { group, skip, count }),
        2 => (0..3_u16).prop_map(Change::Wipe),
        2 => Just(Change::Crash),
    ]
}

/// An engine and its store, driven in the same way as by the replica actor.
struct Driver {
    engine: Engine,
    store: Store,
    frozen: Vec<(Arc<FrozenMemtable>, Lsn)>,
    limits: EngineLimits,
}

impl Driver {
    fn write(&mut self, number: u16, length: usize) {
        if self.engine.is_full() {
            self.flush();
        }
        let lsn = Lsn(self.store.log.len() as u64 + 1);
        let key = key(number);
        let state = state(number, length);
        let before = get(&mut self.engine, &self.store, &key, &mut |_| ());
        let replaces = superseded(&key, before.as_ref());
        let encoded = record::encode(&key, &state, replaces);
        self.store.log.push(LogRecord { lsn, bytes: encoded.bytes });
        self.engine.insert(&key, encoded.state, fingerprint(&key, Some(&state)), lsn, replaces);
        self.freeze();
    }

    fn freeze(&mut self) {
        self.frozen.extend(self.engine.freeze());
    }

    /// Flushes the oldest frozen memtable.
    fn flush(&mut self) {
        if self.frozen.is_empty() {
            return;
        }
        let (frozen, through) = self.frozen.remove(0);
        let tables = self.store.flush(&frozen, through);
        self.engine.flushed(tables, through).unwrap();
        self.freeze();
    }

    fn merge(&mut self, group: u16, skip: usize, count: usize) {
        if let Some((removed, added)) = self.store.merge(group, skip, count) {
            self.engine.replaced(&removed, added).unwrap();
        }
    }

    /// Crashes and recovers.
    fn crash(&mut self) {
        let mut engine = Engine::new(self.limits);
        let tables = recovery::tables_of(&self.store.chunks, &self.store.manifest, 0).unwrap().tables;
        engine.recovered_tables(tables).unwrap();
        let through = self.store.manifest.flushed(0);
        let rest: Vec<LogRecord> =
            self.store.log.iter().filter(|record| record.lsn > through).cloned().collect();
        rest.chunks(7).for_each(|records| engine.recovered_log(records, |_, _| ()).unwrap());
        self.engine = engine;
        self.frozen.clear();
        self.freeze();
    }

    fn wipe(&mut self, group: u16) {
        for table in self.store.manifest.wipe(0, group) {
            self.store.chunks.drop_table(table);
        }
        self.crash();
    }

    fn change(&mut self, change: Change) {
        match change {
            Change::Write { from, keys, length } => {
                (from..from + keys).for_each(|number| self.write(number, length));
            }
            Change::Flush => self.flush(),
            Change::Compaction { group, skip, count } => self.merge(group, skip, count),
            Change::Wipe(group) => self.wipe(group),
            Change::Crash => self.crash(),
        }
        check(&mut self.engine, &self.store, &change);
    }
}

fn driver(limits: EngineLimits) -> Driver {
    let engine = Engine::new(limits);
    Driver { engine, store: Store::default(), frozen: Vec::new(), limits }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn merkle_trees_match_the_contents(
        changes in prop::collection::vec(change(), 1..40), memtable_bytes in 4000..40_000_usize,
    ) {
        let mut driver = driver(EngineLimits { memtable_bytes, frozen_max: 2, cache_bytes: 1 << 20 });
        changes.into_iter().for_each(|change| driver.change(change));
        driver.change(Change::Crash);
    }
}

#[test]
fn sstables_limit_tree_depth_until_the_oldest_is_compacted() {
    // The tree alone exceeds this cache size.
    let mut driver = driver(EngineLimits { memtable_bytes: 20_000, frozen_max: 1, cache_bytes: 400 });
    let depth = |driver: &Driver| driver.engine.leaves(PartitionId(0), KeyspaceId(1)).unwrap().depth();
    let id = TreeId { partition: PartitionId(0), keyspace: KeyspaceId(1) };
    let write = |driver: &mut Driver, keys: std::ops::Range<u16>| {
        keys.for_each(|number| driver.write(number * 3, 10));
        while !driver.frozen.is_empty() {
            driver.flush();
        }
        check(&mut driver.engine, &driver.store, &"a write");
    };
    write(&mut driver, 0..60);
    assert!(driver.store.manifest.tables.len() == 1 && depth(&driver) == 0);
    write(&mut driver, 60..400);
    assert_eq!(depth(&driver), 0, "the first SSTable's delta has one leaf");
    assert!(driver.engine.tables().iter().any(|table| table.coarse));
    assert_eq!(driver.engine.trees.keys_max(id), Some(i64::MAX), "no retry until the SSTables change");
    assert!(driver.engine.tree_bytes() > size_of::<HashSum>() * 17, "finer deltas are retained");
    driver.crash();
    assert_eq!(depth(&driver), 0);
    let tables = driver.store.manifest.tables.len();
    driver.merge(0, 0, tables - 1);
    check(&mut driver.engine, &driver.store, &"a merge without the oldest");
    assert_eq!(depth(&driver), 0);
    driver.merge(0, 0, 2);
    check(&mut driver.engine, &driver.store, &"a full compaction");
    assert_eq!(depth(&driver), 1);
    let cache = driver.engine.cache.bytes_max();
    let trees = driver.engine.tree_bytes();
    let index = driver.engine.index_bytes();
    assert_eq!(cache, driver.limits.cache_bytes_given(trees + index), "SSTable metadata shrinks the cache");
    assert!(index > 0 && cache < driver.limits.cache_bytes, "beside {trees} and {index} bytes");
    assert_eq!(driver.engine.trees.keys_max(id), Some(1024));
    assert!(driver.engine.tables().iter().all(|table| !table.coarse));
    let tree_bytes = driver.engine.leaves(PartitionId(0), KeyspaceId(1)).unwrap().bytes();
    assert_eq!(driver.engine.tree_bytes(), tree_bytes, "no delta is retained");
    driver.crash();
    assert_eq!(depth(&driver), 1);
    check(&mut driver.engine, &driver.store, &"a crash");
}

#[test]
fn merge_without_the_pruned_keys_does_not_deepen_trees() {
    let mut driver = driver(EngineLimits::default());
    let write = |driver: &mut Driver, keys: std::ops::Range<u16>| {
        keys.for_each(|number| driver.write(number * 3, 10));
        driver.frozen.extend(driver.engine.freeze_early());
        driver.flush();
    };
    write(&mut driver, 0..60);
    write(&mut driver, 60..100);
    write(&mut driver, 0..30);
    driver.merge(0, 2, 1);
    check(&mut driver.engine, &driver.store, &"pruning the oldest");
    driver.merge(0, 1, 2);
    driver.crash();
    check(&mut driver.engine, &driver.store, &"a merge without the superseding SSTable");
    let depth = |driver: &Driver| driver.engine.leaves(PartitionId(0), KeyspaceId(1)).unwrap().depth();
    assert_eq!(depth(&driver), 0);
    driver.merge(0, 0, 2);
    driver.crash();
    check(&mut driver.engine, &driver.store, &"a full compaction");
    assert_eq!(depth(&driver), 1);
}

#[test]
fn trees_deepen_as_the_memtable_grows() {
    let mut engine = Engine::new(EngineLimits::default());
    for number in 0..200 {
        put(&mut engine, number * 3, state(number, 1), u64::from(number) + 1);
        let tree = engine.leaves(PartitionId(0), KeyspaceId(1)).unwrap();
        assert_eq!((tree.depth(), tree.root().keys), (u8::from(number >= 64), i64::from(number) + 1));
    }
    check(&mut engine, &Store::default(), &"all");
    assert_eq!(engine.leaves(PartitionId(7), KeyspaceId(1)), None);
}

#[test]
fn sstable_without_a_delta_may_change_any_tree_with_data() {
    let mut store = Store::default();
    let key = key(0);
    let state = state(0, 1);
    for (lsn, before) in [(Lsn(1), None), (Lsn(2), Some(&state))] {
        let mut memtable = crate::memtable::Memtable::new();
        memtable.insert(&key, state.clone(), fingerprint(&key, Some(&state)), lsn, superseded(&key, before));
        let frozen = memtable.freeze(Default::default());
        store.flush(&frozen, lsn);
    }
    let engine = store.reopen(EngineLimits::default());
    let newest = engine.extent_of(&engine.damage_at(&key).unwrap()).unwrap().table;
    let tree = |keyspace| TreeId { partition: PartitionId(0), keyspace: KeyspaceId(keyspace) };
    assert!(engine.may_change(&newest, tree(1)));
    assert!(!engine.may_change(&newest, tree(2)));
}

#[test]
fn cache_yields_to_metadata_but_keeps_a_minimum() {
    let limits = EngineLimits { cache_bytes: 800, ..EngineLimits::default() };
    let table = [(0, 800), (800, 800), (801, 799), (1500, 100), (1501, 100), (usize::MAX, 100)];
    for (trees, cache) in table {
        assert_eq!(limits.cache_bytes_given(trees), cache, "with {trees} bytes of trees");
    }
}
