//! Model-based tests of dropping Merkle trees amid flushes, compactions and crashes: earlier data is never
//! visible, later writes survive, and the space is reclaimed.

use super::*;
use anser_model::merkle::{HashSum, MerkleTree};
use std::collections::BTreeSet;

/// The number of partitions, all in one group, and of keyspaces in each.
const PARTITIONS: u16 = 2;
const KEYSPACES: u16 = 3;
const TREES: u16 = PARTITIONS * KEYSPACES;
const KEYS: u16 = 90;
const LIMITS: EngineLimits = EngineLimits { memtable_bytes: 6_000, frozen_max: 2, cache_bytes: 3_000 };

fn tree(number: u16) -> TreeId {
    let partition = PartitionId(number % PARTITIONS);
    TreeId { partition, keyspace: KeyspaceId(1 + u32::from(number % TREES / PARTITIONS)) }
}

fn within(number: u16) -> KeyPosition {
    KeyPosition(u32::from(number / TREES).wrapping_mul(0x9e37_79b9))
}

fn key(number: u16) -> StoreKey {
    let TreeId { partition, keyspace } = tree(number);
    StoreKey::new(partition, keyspace, within(number), &Key::new(number.to_string().into_bytes()).unwrap())
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Write { from: u16, keys: u16, length: usize },
    Flush,
    Compaction { skip: usize, count: usize },
    Drop { trees: u16, meanwhile: Meanwhile },
    Crash,
}

/// The activity that overlaps with a drop.
#[derive(Clone, Copy, Debug)]
enum Meanwhile {
    Nothing,
    /// Other keys are written.
    Write,
    /// A compaction starts before the drop and finishes after it.
    Compaction {
        skip: usize,
        count: usize,
    },
    /// A crash before the disk has recorded the drop.
    CrashBefore,
    /// A crash after the disk has recorded the drop.
    CrashAfter,
}

fn change() -> impl Strategy<Value = Change> {
    let merge = || (0..4_usize, 1..6_usize);
    let meanwhile = prop_oneof![
        2 => Just(Meanwhile::Nothing),
        2 => Just(Meanwhile::Write),
        4 => merge().prop_map(|(skip, count)| Meanwhile::Compaction { skip, count }),
        1 => Just(Meanwhile::CrashBefore),
        1 => Just(Meanwhile::CrashAfter),
    ];
    prop_oneof![
        6 => (0..KEYS, 1..40_u16, 0..300_usize)
            .prop_map(|(from, keys, length)| Change::Write { from, keys, length }),
        3 => Just(Change::Flush),
        4 => merge().prop_map(|(skip, count)| Change::Compaction { skip, count }),
        3 => (1..1_u16 << TREES, meanwhile).prop_map(|(trees, meanwhile)| Change::Drop { trees, meanwhile }),
        2 => Just(Change::Crash),
    ]
}

struct Dropping {
    engine: Engine,
    store: Store,
    map: BTreeMap<u16, Bytes>,
    frozen: Vec<(Arc<FrozenMemtable>, Lsn)>,
}

impl Dropping {
    fn new() -> Dropping {
        let store = Store::default();
        let map = BTreeMap::new();
        Dropping { engine: Engine::new(LIMITS), store, map, frozen: Vec::new() }
    }

    fn write(&mut self, number: u16, length: usize) {
        while self.engine.is_full() {
            self.flush();
        }
        let lsn = Lsn(self.store.log.len() as u64 + 1);
        let key = key(number);
        let state = state(number, length);
        let before = get(&mut self.engine, &self.store, &key, &mut |_| ());
        assert_eq!(before.as_ref(), self.map.get(&number), "{number}");
        let replaces = superseded(&key, before.as_ref());
        let encoded = record::encode(&key, &state, replaces);
        self.store.log.push(LogRecord { lsn, bytes: encoded.bytes });
        self.engine.insert(&key, encoded.state, fingerprint(&key, Some(&state)), lsn, replaces);
        self.map.insert(number, state);
        self.frozen.extend(self.engine.freeze());
    }

    fn flush(&mut self) {
        if !self.frozen.is_empty() {
            let (frozen, through) = self.frozen.remove(0);
            let tables = self.store.flush(&frozen, through);
            self.engine.flushed(tables, through).unwrap();
            self.frozen.extend(self.engine.freeze());
        }
    }

    fn merge(&mut self, skip: usize, count: usize) {
        if let Some(merge) = self.store.begin_merge(0, skip, count) {
            self.end_merge(merge);
        }
    }

    fn end_merge(&mut self, merge: Compaction) {
        let (removed, added) = self.store.end_merge(merge);
        self.engine.replaced(&removed, added).unwrap();
    }

    fn drop_trees(&mut self, bits: u16, meanwhile: Meanwhile) {
        let is_dropped = |number: &u16| bits >> (number % TREES) & 1 != 0;
        let under_way = match meanwhile {
            Meanwhile::Compaction { skip, count } => self.store.begin_merge(0, skip, count),
            Meanwhile::Nothing | Meanwhile::Write | Meanwhile::CrashBefore | Meanwhile::CrashAfter => None,
        };
        let trees: BTreeSet<TreeId> = (0..TREES).filter(is_dropped).map(tree).collect();
        let request = self.engine.drop_trees(Arc::new(trees), Lsn(self.store.log.len() as u64));
        let DiskRequest::DropTrees { trees, through, is_log_done } = request else { unreachable!() };
        if let Meanwhile::CrashBefore = meanwhile {
            return self.crash();
        }
        self.map.retain(|number, _| !is_dropped(number));
        self.check("the drop request");
        if let Meanwhile::Write = meanwhile {
            (0..KEYS)
                .step_by(7)
                .filter(|number| !is_dropped(number))
                .for_each(|number| self.write(number, 250));
        }
        // The disk processes requests in order.
        let asked_before = self.frozen.iter().filter(|(_, last)| *last <= through).count();
        (0..asked_before).for_each(|_| self.flush());
        self.store.next += 1;
        let number = TableId(self.store.next);
        self.store.manifest.drop_trees(0, number, &trees, through, is_log_done);
        if let Meanwhile::CrashAfter = meanwhile {
            return self.crash();
        }
        self.engine.trees_dropped();
        if let Some(merge) = under_way {
            self.end_merge(merge);
        }
    }

    fn crash(&mut self) {
        // Round-trip the manifest through its encoding.
        self.store.manifest = Manifest::decode(&self.store.manifest.encode()).unwrap();
        let manifest = &self.store.manifest;
        let mut engine = Engine::new(LIMITS);
        engine
            .recovered_tables(recovery::tables_of(&self.store.chunks, manifest, 0).unwrap().tables)
            .unwrap();
        let is_live = |record: &&LogRecord| {
            record.lsn > manifest.flushed(0) && !manifest.is_dropped(0, record.lsn, &record.bytes)
        };
        let rest: Vec<LogRecord> = self.store.log.iter().filter(is_live).cloned().collect();
        engine.recovered_log(&rest, |_, _| ()).unwrap();
        self.engine = engine;
        self.frozen = self.engine.freeze().into_iter().collect();
    }

    fn check(&mut self, when: &str) {
        for number in 0..KEYS {
            let found = get(&mut self.engine, &self.store, &key(number), &mut |_| ());
            assert_eq!(found.as_ref(), self.map.get(&number), "{number} after {when}");
        }
        for partition in 0..PARTITIONS {
            let shown = merkle::all_of(&mut self.engine, &self.store, partition);
            let there = self.map.iter().filter(|(number, _)| *number % PARTITIONS == partition);
            let there: BTreeMap<StoreKey, Bytes> =
                there.map(|(number, state)| (key(*number), state.clone())).collect();
            assert!(shown.into_iter().eq(there), "partition {partition} after {when}");
        }
        for of in 0..TREES {
            let TreeId { partition, keyspace } = tree(of);
            let kept = self.engine.leaves(partition, keyspace).cloned().unwrap_or_else(|| MerkleTree::new(0));
            let mut expected = MerkleTree::new(kept.depth());
            for (number, state) in self.map.iter().filter(|(number, _)| *number % TREES == of) {
                expected.change(within(*number), HashSum::of(fingerprint(&key(*number), Some(state))));
            }
            assert_eq!(kept, expected, "tree {of} after {when}");
        }
    }

    /// Flushes all memtables.
    fn flush_all(&mut self) {
        while !self.frozen.is_empty() {
            self.flush();
        }
        self.frozen.extend(self.engine.freeze_early());
        self.flush();
    }
}

#[test]
fn keyspace_sizes_follow_flushes_restarts_and_drops() {
    let mut dropping = Dropping::new();
    // The first keyspace has the trees 0 and 1, and the second one the trees 2 and 3.
    for number in (0..3000).filter(|number| number % TREES < 2) {
        dropping.write(number, 200);
    }
    for number in (0..600).filter(|number| (2..4).contains(&(number % TREES))) {
        dropping.write(number, 200);
    }
    dropping.flush_all();
    dropping.merge(0, usize::MAX);
    let sizes = dropping.engine.keyspace_bytes();
    let [large, small] = [1, 2].map(|id| sizes[&KeyspaceId(id)]);
    assert_eq!(sizes.len(), 2);
    // The true ratio is 5, and each end of a tree is known only to within a block.
    assert!((3 * small..7 * small).contains(&large), "{sizes:?}");
    let unassigned = dropping.engine.table_bytes() - large - small;
    assert!(unassigned < small / 100, "{unassigned} bytes beside {sizes:?}");
    dropping.crash();
    assert_eq!(dropping.engine.keyspace_bytes(), sizes);

    let _request = dropping.engine.drop_trees(Arc::new([tree(0), tree(1)].into()), Lsn(1200));
    assert_eq!(dropping.engine.keyspace_bytes(), [(KeyspaceId(2), small)].into());
}

#[test]
fn deltas_of_a_pruned_sstable_outlive_its_keys() {
    let mut dropping = Dropping::new();
    let of = |trees: &'static [u16]| (0..30).filter(|number| trees.contains(&(number % TREES)));
    of(&[0, 2]).for_each(|number| dropping.write(number, 10));
    dropping.flush_all();
    of(&[2]).for_each(|number| dropping.write(number, 20));
    dropping.flush_all();
    // Only the delta remains of the older SSTable's second tree.
    dropping.merge(1, 1);
    dropping.drop_trees(1, Meanwhile::Nothing);
    assert!(dropping.engine.tables().iter().any(|table| table.dropped > 0));
    dropping.merge(1, 1);
    assert!(
        dropping.engine.tables().iter().all(|table| table.dropped == 0),
        "otherwise it would be rewritten forever"
    );
    dropping.crash();
    dropping.check("a crash");
    dropping.merge(0, 2);
    dropping.crash();
    dropping.check("a full compaction");
    assert_eq!((dropping.store.manifest.tables.len(), dropping.store.manifest.drops.is_empty()), (1, true));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn dropped_data_is_never_visible(changes in prop::collection::vec(change(), 1..25)) {
        let mut dropping = Dropping::new();
        for change in changes {
            match change {
                Change::Write { from, keys, length } => {
                    (from..from + keys).for_each(|number| dropping.write(number % KEYS, length));
                }
                Change::Flush => dropping.flush(),
                Change::Compaction { skip, count } => dropping.merge(skip, count),
                Change::Drop { trees, meanwhile } => dropping.drop_trees(trees, meanwhile),
                Change::Crash => dropping.crash(),
            }
            dropping.check(&format!("{change:?}"));
        }
        // The log is released only up to the last record that is not dropped.
        dropping.write(0, 1);
        dropping.flush_all();
        dropping.merge(0, usize::MAX);
        dropping.check("a full compaction");
        prop_assert!(dropping.store.manifest.drops.is_empty(), "drop markers remain: {:?}", dropping.store.manifest);
        let data_bytes: u64 = dropping.map.iter().map(|(number, state)| (key(*number).as_bytes().len() + state.len()) as u64).sum();
        prop_assert_eq!(dropping.store.manifest.tables.iter().map(|table| table.data_bytes).sum::<u64>(), data_bytes);
    }
}
